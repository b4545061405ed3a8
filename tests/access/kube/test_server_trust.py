"""stressor trusts the servers that kubectl trusts, also with Python's strict default contexts."""

import json
import socket

import pytest
from click.testing import CliRunner

from stressor.access.kube.client import connect_cluster
from stressor.access.kube.model import UntrustedServerError
from stressor.access.net.client import create_trust_context
from stressor.access.ssh import connect
from stressor.main import stressor
from tests.support.api_server import Authority, serve_api
from tests.support.fake_kube import FakeKube
from tests.support.inventories import load_inventory

OLD_AUTHORITY = Authority("old", has_key_identifiers=False)
CLUSTER_UID = "3f2a9c1e-0000-4000-8000-000000000001"


@pytest.fixture
def server(tmp_path):
    with serve_api(OLD_AUTHORITY, tmp_path, lambda identity, path: 200) as api:
        yield api


def list_nodes(server, authority, cluster=None):
    login = authority.build_login(server.url, {"token": "sesame"}, cluster)
    return connect_cluster(login).list_nodes(deadline_s=10.0)


@pytest.mark.slow
def test_api_server_without_key_identifiers_is_trusted(server):
    assert list_nodes(server, OLD_AUTHORITY) == ()
    assert server.requests == [("sesame", "/api/v1/nodes")]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("authority", "cluster"),
    [(Authority("old", has_key_identifiers=False), {}), (OLD_AUTHORITY, {"tls-server-name": "other.example"})],
)
def test_api_server_with_another_ca_or_name_gets_no_request(server, authority, cluster):
    with pytest.raises(UntrustedServerError):
        list_nodes(server, authority, cluster)
    assert server.requests == []


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::urllib3.exceptions.InsecureRequestWarning")
def test_insecure_skip_tls_verify_accepts_any_ca(server):
    assert list_nodes(server, Authority("other"), {"insecure-skip-tls-verify": True}) == ()


@pytest.mark.slow
def test_web_server_without_key_identifiers_is_trusted(server, tmp_path):
    ca_file = tmp_path / "ca.pem"
    ca_file.write_bytes(OLD_AUTHORITY.pem)
    context = create_trust_context(ca_file)
    with (
        socket.create_connection(("127.0.0.1", server.port)) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as stream,
    ):
        assert stream.getpeercert()["subject"] == ((("commonName", "server"),),)


@pytest.fixture
def run_init(server, tmp_path, monkeypatch):
    """Return a function that runs `stressor init` with a kubeconfig that trusts the given CA."""
    cluster = FakeKube().api
    cluster.add_node("cp1", control_plane=True)
    server.documents["/api/v1/nodes"] = {"kind": "NodeList", "items": [cluster.objects["/api/v1/nodes/cp1"]]}
    server.documents["/api/v1/namespaces/kube-system"] = {"metadata": {"name": "kube-system", "uid": CLUSTER_UID}}
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(connect, "connect_with_fallback", lambda host: pytest.fail(f"logged in to {host.name}"))

    def run(authority):
        login = authority.build_login(server.url, {"token": "sesame"})
        (tmp_path / "kubeconfig").write_text(json.dumps(login.document))
        return CliRunner().invoke(stressor, ["init", "--kubeconfig", "kubeconfig", "--ssh-config", "none"])

    return run


def test_init_reads_the_nodes_of_a_server_whose_ca_has_no_key_identifier(run_init, tmp_path):
    result = run_init(OLD_AUTHORITY)
    assert result.exit_code == 4, "init logged in to no host"
    inventory_path = tmp_path / "inventory.yaml"
    assert [host.name for host in load_inventory(inventory_path).hosts] == ["cp1"]
    assert CLUSTER_UID in inventory_path.read_text()


def test_init_sends_no_request_to_a_server_with_another_ca(run_init, server, tmp_path):
    result = run_init(Authority("old", has_key_identifiers=False))
    assert "CERTIFICATE_VERIFY_FAILED" in str(result.exception)
    assert server.requests == []
    assert not (tmp_path / "inventory.yaml").exists()
