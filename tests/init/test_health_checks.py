"""`stressor init --health-check`, and its advice for Rancher."""

import re
import shlex

import pytest

from stressor.errors import ConfigError
from tests.init.test_bystanders import INVENTORY, hosts, run_init, site, update_inventory
from tests.support.inventories import load_inventory

__all__ = ["hosts", "site"]
SHOP = "shop=https://shop.example/healthz?key=s3cr3t"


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


def test_printed_command_adds_the_check_of_rancher(hosts):
    assert "--health-check" not in run_init("--dry-run").output
    kubeconfig = hosts.workspace.kubeconfig
    server = "https://rancher.example:8443/k8s/clusters/c-1"
    kubeconfig.write_text(re.sub(r"https://[^\s\"',]+", server, kubeconfig.read_text()))
    (command,) = re.findall(r"stressor init (.*--health-check.*)", run_init().output)
    assert run_init(*shlex.split(command)).exit_code == 0
    assert list_checks() == [("rancher", "https://rancher.example:8443/healthz", "")]
