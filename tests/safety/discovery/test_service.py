"""Storing discovered settings, and their effect on an inventory that is loaded later."""

from dataclasses import replace

import pytest

from stressor.access.inventory.discovered import apply_discovered
from stressor.access.inventory.loader import open_inventory
from stressor.access.ssh.base import UnreachableReason
from stressor.access.state.discovered_members import StoredMember, get_members_path, read_members, write_members
from stressor.base.common.metrics_url import DEFAULT_URL
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.engine.controller.etcd_coverage import list_coverage_gaps
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.load.preflight import host_discovery
from stressor.load.preflight.host_collector import HostInspector
from stressor.safety.cluster.lifeline_update import publish_lifeline
from stressor.safety.discovery.service import refresh_discovery
from stressor.safety.storage.isolation import list_etcd_locations
from tests.load.plan.test_service import PlanDirectory
from tests.safety.discovery.hosts import BYSTANDER, ImitatedHost, Process
from tests.support.etcd_tls import serve_metrics
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote

INVENTORY = Inventory("c", (BYSTANDER,))
MEMBER = StoredMember(("127.0.0.1:22",), "rke2", DEFAULT_URL, data_dir="/gone/etcd", election_timeout_s=0.5)


def test_a_bystander_with_only_an_address_is_watched_after_discovery(tmp_path):
    assert list(list_coverage_gaps(INVENTORY))
    with serve_metrics(None) as server:
        argv = ("etcd", f"--data-dir={tmp_path}", f"--listen-metrics-urls=http://127.0.0.1:{server.port}")
        result = refresh_discovery(INVENTORY, tmp_path, lambda *_: ImitatedHost(Process(argv, (server.port,))))
    assert apply_discovered(INVENTORY, read_members(tmp_path, "c")) == result.inventory
    assert result.inventory.hosts[0].etcd_metrics_url == server.url
    assert not list(list_coverage_gaps(result.inventory))
    assert [location.path for location in list_etcd_locations(result.inventory)] == [str(tmp_path)]
    assert publish_lifeline(tmp_path, "c", result.inventory.hosts, 1.0).lifeline.hosts == (BYSTANDER,)


@pytest.mark.parametrize(
    "remote",
    [
        *(FakeRemote(FakeHost(BYSTANDER, fault=fault)) for fault in FakeFault),
        ImitatedHost(user=""),
        ImitatedHost(Process(("etcd", "--config-file=/gone/config"))),
    ],
)
def test_i11_a_failed_discovery_replaces_nothing(tmp_path, remote):
    write_members(tmp_path, "c", {"mgmt1": MEMBER})
    (host,) = refresh_discovery(INVENTORY, tmp_path, lambda *_: remote).inventory.hosts
    assert read_members(tmp_path, "c") == {"mgmt1": MEMBER}
    assert (host.etcd_metrics_url, host.election_timeout_s) == (DEFAULT_URL, 0.5)


def test_i11_a_member_whose_metrics_do_not_answer_keeps_its_url(tmp_path):
    write_members(tmp_path, "c", {"mgmt1": MEMBER})
    refresh_discovery(INVENTORY, tmp_path, lambda *_: ImitatedHost(Process(("etcd", "--election-timeout=300"))))
    assert read_members(tmp_path, "c") == {"mgmt1": replace(MEMBER, election_timeout_s=0.3, has_tls_client=True)}


@pytest.mark.parametrize(
    ("data_dir", "ports", "expected"),
    [("/gone/moved", (), (None, DEFAULT_URL)), ("/gone/etcd", (2380,), ("/gone/etcd", None))],
)
def test_i11_values_that_the_running_member_contradicts_are_dropped(tmp_path, data_dir, ports, expected):
    write_members(tmp_path, "c", {"mgmt1": MEMBER})
    remote = ImitatedHost(Process(("etcd", f"--data-dir={data_dir}"), ports))
    (host,) = refresh_discovery(INVENTORY, tmp_path, lambda *_: remote).inventory.hosts
    assert (host.etcd_data_dir, host.etcd_metrics_url) == expected


@pytest.mark.parametrize("milliseconds", ["50001", "9" * 400, "\N{SUPERSCRIPT TWO}"], ids=["long", "infinite", "digit"])
def test_i11_an_impossible_election_timeout_replaces_nothing(tmp_path, milliseconds):
    write_members(tmp_path, "c", {"mgmt1": MEMBER})
    remote = ImitatedHost(Process(("etcd", f"--election-timeout={milliseconds}")))
    refresh_discovery(INVENTORY, tmp_path, lambda *_: remote)
    assert read_members(tmp_path, "c")["mgmt1"].election_timeout_s == 0.5


def test_a_removed_member_is_forgotten(tmp_path):
    write_members(tmp_path, "c", {"mgmt1": MEMBER})
    assert refresh_discovery(INVENTORY, tmp_path, lambda *_: ImitatedHost()).inventory == INVENTORY


def test_i11_a_host_without_a_discovery_stays_a_member():
    hosts = tuple(Host(name, BYSTANDER.routes, frozenset({Role.CONTROL_PLANE})) for name in ("cp1", "cp2"))
    inventory = apply_discovered(Inventory("c", hosts), {"cp1": MEMBER})
    assert [host.name for host in list_etcd_hosts(inventory.hosts)] == ["cp1", "cp2"]


@pytest.mark.parametrize(
    ("change", "url", "data_dir"),
    [
        ({"etcd_metrics_url": "http://[::1]:1/metrics"}, "http://[::1]:1/metrics", "/gone/etcd"),
        ({"etcd_data_dir": "/data"}, DEFAULT_URL, "/data"),
        ({"no_etcd_reason": "a worker"}, None, None),
        ({"routes": (Route("127.0.0.9"),)}, None, None),
        ({"roles": frozenset({Role.WORKER})}, None, "/gone/etcd"),
    ],
)
def test_the_inventory_overrides_discovery(change, url, data_dir):
    (host,) = apply_discovered(Inventory("c", (replace(BYSTANDER, **change),)), {"mgmt1": MEMBER}).hosts
    assert (host.etcd_metrics_url, host.etcd_data_dir) == (url, data_dir)


@pytest.mark.parametrize(
    ("old", "new"), [("{", ""), ('"schema": 1', '"schema": 2'), ("0.5", "0.0"), ("0.5", '"5"'), ('"distro"', '"x"')]
)
def test_i11_a_damaged_file_is_an_error(tmp_path, old, new):
    write_members(tmp_path, "c", {"mgmt1": MEMBER})
    path = get_members_path(tmp_path, "c")
    path.write_text(path.read_text().replace(old, new))
    with pytest.raises(ConfigError, match="remove it and run `stressor preflight`"):
        read_members(tmp_path, "c")


def test_a_saved_plan_runs_with_values_that_were_discovered_later(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    folder = PlanDirectory(tmp_path)
    folder.write_plan_file()
    write_members(
        tmp_path, open_inventory(folder.inventory).cluster, {"n1": replace(MEMBER, endpoints=("192.0.2.1:22",))}
    )
    assert folder.load_saved_plan().plan.member_timeouts_s == {"n1": 0.5}


def test_inventory_variables_for_certificates_and_the_timeout(tmp_path):
    path = tmp_path / "inventory.yaml"
    head = "all: {vars: {stressor_cluster: c}}\ncontrol_plane:\n  hosts:\n    cp1:\n      ansible_host: 192.0.2.1\n"
    variables = ["election_timeout: 2500ms", "etcd_ca_file: /ca", "etcd_cert_file: /c", "etcd_key_file: /k"]
    path.write_text(head + "".join(f"      stressor_{line}\n" for line in variables))
    (host,) = open_inventory(path).hosts
    assert (host.election_timeout_s, host.etcd_ca_file, host.etcd_cert_file, host.etcd_key_file) == (
        2.5,
        "/ca",
        "/c",
        "/k",
    )
    for line, message in (("etcd_cert_file: /c", "or neither"), ("election_timeout: 0s", "above 0")):
        path.write_text(f"{head}      stressor_{line}\n")
        with pytest.raises(ConfigError, match=message):
            open_inventory(path)


@pytest.mark.parametrize(("probe_result", "logins"), [(UnreachableReason.SILENT, 0), (None, 1)])
def test_preflight_does_not_wait_for_an_unreachable_host_again(tmp_path, monkeypatch, probe_result, logins):
    host, probes = Host("cp1", (Route("127.0.0.1", 1),), frozenset({Role.CONTROL_PLANE})), []
    machine = FakeHost(host, fault=FakeFault.FROZEN)
    monkeypatch.setattr(host_discovery, "probe_ssh_banner", lambda *args: probes.append(args) or probe_result)
    monkeypatch.setattr(host_discovery, "connect_with_fallback", lambda *_, **__: FakeRemote(machine))
    session = host_discovery.DiscoverySession()
    session.refresh(Inventory("c", (host,)), tmp_path)
    findings = HostInspector(session.connect, probe=session.probes.probe).inspect_host(host)
    assert (findings[0].check, findings[0].level.name) == ("login", "FAIL")
    assert (len(probes), len(machine.calls)) == (1, logins)
