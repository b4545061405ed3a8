"""`stressor init --health-check`, and its advice for Rancher."""

import os
import re
import shlex
import ssl
from base64 import b64encode
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from stressor.base.errors import ConfigError
from stressor.engine.signals.health_reader import build_health_reader
from tests.load.init.test_bystanders import INVENTORY, hosts, run_init, site, update_inventory
from tests.support.certificates import write_certificate
from tests.support.http_recorder import build_response, serve_recorder
from tests.support.inventories import load_inventory

__all__ = ["hosts", "site"]
SHOP = "shop=https://shop.example/healthz?key=s3cr3t"
TOKEN_VARIABLE, CA_FILE = "RANCHER_HEALTH_TOKEN", Path("rancher-ca.pem")


def list_checks():
    return [(check.name, check.url, check.query) for check in load_inventory(INVENTORY).health_checks]


def test_checks_are_added_to_a_new_and_an_existing_inventory():
    result = run_init("--health-check", SHOP, "--no-bystanders", "own disks")
    assert (result.exit_code, "s3cr3t" in result.output) == (0, False)
    INVENTORY.write_text(f"# my edit\n{INVENTORY.read_text()}")
    assert update_inventory("--health-check", "db=http://192.0.2.9:8080/").exit_code == 0
    assert sorted(list_checks()) == [
        ("db", "http://192.0.2.9:8080/", ""),
        ("shop", "https://shop.example/healthz", "key=s3cr3t"),
    ]
    assert INVENTORY.read_text().startswith("# my edit\n")


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (SHOP, "already has the health check shop"),
        (SHOP.partition("=")[2], "write it as NAME=URL"),
        ("db=https://me:s3cr3t@db.example", "token_file"),
        ("cp1=https://db.example", "also the name of a host"),
    ],
)
def test_bad_check_changes_nothing(value, expected):
    run_init("--health-check", SHOP)
    before = INVENTORY.read_text()
    with pytest.raises(ConfigError, match=expected) as raised:
        update_inventory("--health-check", value)
    assert (INVENTORY.read_text(), "s3cr3t" in str(raised.value)) == (before, False)


def test_dry_runs_print_no_query_string():
    new = run_init("--health-check", SHOP, "--dry-run").output
    run_init("--health-check", SHOP)
    for output in (new, update_inventory("--health-check", "db=http://192.0.2.9/", "--dry-run").output):
        assert ("shop.example/healthz" in output, "s3cr3t" in output) == (True, False)


@pytest.fixture
def rancher(hosts, tmp_path, monkeypatch):
    """Point the kubeconfig at an imitated Rancher with its own CA. Only its Kubernetes paths need a token and etcd."""
    certificate = write_certificate(tmp_path / "server.pem", "CN=rancher", 3600)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate)
    state = SimpleNamespace(has_quorum=True)

    def respond(_, request):
        if request.path == "/healthz":
            return build_response(200)
        if request.authorization != "Bearer own-token" or not request.path.startswith("/k8s/clusters/local/api/"):
            return build_response(401)
        return build_response(200 if state.has_quorum else 500)

    monkeypatch.delenv(TOKEN_VARIABLE, raising=False)
    with serve_recorder(respond, tls) as server:
        state.server, state.ca_file = server, certificate
        set_cluster(hosts, server, {"certificate-authority-data": b64encode(certificate.read_bytes()).decode()})
        yield state


def set_cluster(hosts, server, settings):
    kubeconfig = yaml.safe_load(hosts.workspace.kubeconfig.read_text())
    for entry in kubeconfig["clusters"]:
        entry["cluster"] = {"server": f"{server.url}/k8s/clusters/c-1", **settings}
    hosts.workspace.kubeconfig.write_text(yaml.safe_dump(kubeconfig))


def read_status():
    (check,) = load_inventory(INVENTORY).health_checks
    return build_health_reader(check, os.environ).read(0.0)[1].value


def test_printed_command_adds_a_check_that_sees_the_etcd_of_rancher(rancher, monkeypatch):
    (command,) = re.findall(r"stressor init (.*--health-check.*)", run_init().output)
    monkeypatch.setenv(TOKEN_VARIABLE, "own-token")
    output = run_init(*shlex.split(command)).output
    assert ("only a bystander" in output, "own-token" in output + INVENTORY.read_text()) == (False, False)
    assert read_status() == 200
    rancher.has_quorum = False
    assert read_status() == 500


def test_without_its_token_the_check_of_rancher_sends_none_and_names_its_limit(rancher):
    assert "only a bystander sees Rancher's etcd" in run_init("--dry-run").output
    assert "only a bystander sees Rancher's etcd" in run_init("--health-check", "rancher").output
    assert read_status() == 200
    assert [request.authorization for request in rancher.server.requests] == [None]


def test_ca_file_of_the_kubeconfig_is_used_in_place(hosts, rancher):
    set_cluster(hosts, rancher.server, {"certificate-authority": str(rancher.ca_file)})
    run_init("--health-check", "rancher")
    assert (read_status(), CA_FILE.exists()) == (200, False)


def test_ca_is_not_written_in_a_dry_run_or_over_another_file(rancher):
    run_init()
    update_inventory("--health-check", "rancher", "--dry-run")
    assert not CA_FILE.exists()
    CA_FILE.write_text("another CA")
    with pytest.raises(ConfigError, match=CA_FILE.name):
        update_inventory("--health-check", "rancher")
    assert (list_checks(), CA_FILE.read_text()) == ([], "another CA")
    CA_FILE.write_bytes(rancher.ca_file.read_bytes())
    update_inventory("--health-check", "rancher")
    assert read_status() == 200


def test_kubeconfig_without_rancher_gets_no_check_of_rancher():
    assert "--health-check" not in run_init().output
    with pytest.raises(ConfigError, match="does not go through Rancher"):
        update_inventory("--health-check", "rancher")
