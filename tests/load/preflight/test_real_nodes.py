"""Placement on tainted workers and all-role nodes, and the address to which pods send API load."""

from contextlib import ExitStack
from ipaddress import ip_address
from types import SimpleNamespace

import pytest
import yaml
from cryptography import x509

from stressor.access.kube.apiserver import HealthProbe
from stressor.access.kube.connection import ApiServerCredentials, ApiTarget
from stressor.access.kube.credentials import StaticSource
from stressor.access.kube.model import Credential
from stressor.base.common.run_options import RunOptions
from stressor.load.plan.preview import preview_plan
from stressor.load.plan.service import load_plan_source
from stressor.load.preflight import fit_service
from stressor.measure.workloads.api_distributed import spec
from stressor.safety.cluster.api_servers import ApiServers
from tests.contract.kube.test_readyz import make_key_pair, serve_tls
from tests.load.plan.test_overview import INVENTORY
from tests.load.plan.test_stages import fit_soak, load_soak
from tests.support.fitting_cluster import FittingCluster
from tests.support.inventories import load_inventory


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return FittingCluster(tmp_path).install(monkeypatch)


def set_hosts(cluster, workers, control_plane=("cp1", "cp2", "cp3")):
    inventory = yaml.safe_load(INVENTORY)
    for group, names in (("workers", workers), ("control_plane", control_plane)):
        inventory[group]["hosts"] = {name: inventory[group]["hosts"].get(name, {}) for name in names}
    cluster.write_inventory(yaml.safe_dump(inventory))


def taint_first_worker(cluster, effect="NoSchedule"):
    cluster.get_node("w1")["spec"]["taints"] = [{"key": "gpu", "effect": effect}]
    return fit_service.fetch_unavailable_workers(load_inventory(cluster.folder / "inventory.yaml"))


def get_target(source):
    """Return the servers on the generator's command line."""
    return spec.build_command(source.plan.steps[0].params, 10.0)[4]


@pytest.mark.parametrize(
    ("effect", "settings", "node"),
    [
        ("NoSchedule", (), "w2"),
        ("NoExecute", (), "w2"),
        ("PreferNoSchedule", (), "w1"),
        ("NoSchedule", ("pods-held.tolerations=[{key: gpu, operator: Exists}]",), "w1"),
    ],
)
def test_tainted_worker_is_used_only_if_tolerated(cluster, effect, settings, node):
    plan = cluster.fit(*settings, phases="pods-held", unavailable=taint_first_worker(cluster, effect)).source.plan
    assert plan.steps[0].nodes == (node,)
    assert [excluded.name for excluded in plan.excluded_nodes] == (["w1"] if node == "w2" else [])


@pytest.mark.parametrize(
    ("workers", "settings"),
    [(("w1",), ()), (("cp1", "w1"), ()), (("w1", "w2"), ("pods-held.placement={nodes: [w1]}",))],
)
def test_named_or_only_worker_gets_the_toleration_as_advice(cluster, workers, settings):
    set_hosts(cluster, workers)
    plan = cluster.fit(*settings, phases="pods-held", unavailable=taint_first_worker(cluster)).source.plan
    assert "tolerations" in plan.unmeasured[0].command


@pytest.mark.parametrize(("hosts", "address"), [(("cp1", "cp2", "cp3"), "192.0.2.2"), (("cp1",), "192.0.2.1")])
def test_generator_shares_its_servers_node_only_on_a_single_node(cluster, hosts, address):
    set_hosts(cluster, hosts, hosts)
    source = cluster.fit(phases="api").unfitted
    assert (source.plan.steps[0].nodes, get_target(source)) == (("cp1",), f"https://{address}:6443")


def answer_ready(stream):
    stream.recv(65536)
    stream.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


@pytest.fixture
def certify(cluster, monkeypatch):
    """Make cp1's SSH address a floating IP. The function starts its API server on loopback, with these SANs."""
    addresses = [{"type": "InternalIP", "address": address} for address in ("10.0.0.1", "fd00::1")]
    cluster.get_node("cp1")["status"]["addresses"] = addresses
    with ExitStack() as stack:

        def start_server(*addresses, name="localhost"):
            names = (x509.DNSName("localhost"), x509.DNSName(name))
            identity = make_key_pair(*names, *(x509.IPAddress(ip_address(address)) for address in addresses))
            url = stack.enter_context(serve_tls(identity, cluster.folder, answer_ready))
            credentials = ApiServerCredentials(StaticSource(Credential()), identity.certificate, "localhost")
            probe = HealthProbe(ApiTarget(url, credentials))
            access = SimpleNamespace(probe=probe, result=probe.fetch_readyz(5.0))
            monkeypatch.setattr(ApiServers, "select_access", lambda *_: access)

        yield start_server


@pytest.mark.parametrize("variable", ["", "stressor_internal_ip: 10.0.0.1, "])
@pytest.mark.parametrize(
    ("names", "address"),
    [(("192.0.2.1", "10.0.0.1"), "10.0.0.1"), (("fd00::1",), "[fd00::1]"), (("192.0.2.1",), "192.0.2.1")],
)
def test_pods_use_an_address_that_the_certificate_names(cluster, certify, variable, names, address):
    cluster.write_inventory(INVENTORY.replace("cp1: {", "cp1: {" + variable))
    certify(*names)
    fitted = cluster.fit(phases="api")
    assert get_target(fitted.source) == f"https://{address}:6443"
    assert get_target(fitted.unfitted) == ("https://10.0.0.1:6443" if variable else "https://192.0.2.1:6443")


def list_connect_options(params):
    return [word for word in spec.build_command(params, 10.0) if word.startswith("-connect-to=")]


def set_internal_ip(cluster, address):
    cluster.get_node("cp1")["status"]["addresses"] = [{"type": "InternalIP", "address": address}]


@pytest.mark.parametrize(
    ("internal_ip", "settings", "address"),
    [
        ("192.0.2.1", (), "192.0.2.1"),
        ("10.0.0.1", (), "10.0.0.1"),
        ("fd00::1", (), "192.0.2.1"),
        ("10.0.0.1", ("api.params.servers=https://192.0.2.1:6443",), "192.0.2.1"),
    ],
)
def test_certificate_like_openshifts_is_verified_by_the_service_name(cluster, certify, internal_ip, settings, address):
    set_internal_ip(cluster, internal_ip)
    certify(name=spec.SERVICE_NAME)
    fitted, path = cluster.fit(*settings, phases="api"), cluster.folder / "plan.json"
    preview_plan(fitted.source, RunOptions(), fit_to_cluster=None, out=path, force=False)
    for source in (fitted.source, load_plan_source(path, RunOptions(), {})):
        assert get_target(source) == "https://kubernetes.default.svc:1"
        options = list_connect_options(source.plan.steps[0].params)
        assert options == [f"-connect-to=kubernetes.default.svc:1:{address}:6443"]


def test_stages_keep_each_server_that_is_verified_by_the_service_name(cluster, certify):
    certify("192.0.2.2", name=spec.SERVICE_NAME)
    step = fit_soak(cluster, load_soak()).plan.steps[0]
    (generator,) = (part for part in step.parts if part.kind == spec.KIND)
    assert list_connect_options(generator.params) == [
        "-connect-to=kubernetes.default.svc:1:10.0.0.1:6443",
        "-connect-to=kubernetes.default.svc:3:192.0.2.3:6443",
    ]


@pytest.mark.parametrize("internal_ip", ["192.0.2.1", "10.0.0.1"])
def test_certificate_without_any_address_falls_back(cluster, certify, internal_ip):
    set_internal_ip(cluster, internal_ip)
    certify()
    fitted = cluster.fit(phases="api")
    assert fitted.source.plan.steps[0].kind == "api"
    assert "pods cannot verify the API server on cp1" in fitted.notes[0]


@pytest.mark.slow
def test_operators_addresses_are_kept(cluster, certify):
    certify("10.0.0.1", "192.0.2.1", "192.0.2.99")
    written = "https://192.0.2.1:6443"
    assert get_target(cluster.fit(f"api.params.servers={written}", phases="api").source) == written
    cluster.write_inventory(INVENTORY.replace(written, "https://192.0.2.99:6443"))
    assert get_target(cluster.fit(phases="api").source) == "https://192.0.2.99:6443"


def test_saved_plan_keeps_its_node_and_address(cluster, certify):
    certify("10.0.0.1")
    fitted, path = cluster.fit(phases="api", unavailable=taint_first_worker(cluster)), cluster.folder / "plan.json"
    preview_plan(fitted.source, RunOptions(), fit_to_cluster=None, out=path, force=False)
    saved = load_plan_source(path, RunOptions(), {})
    assert (saved.plan.steps[0].nodes, get_target(saved), saved.notes) == (("w2",), "https://10.0.0.1:6443", ())
