"""A host must have its node's boot ID, in preflight and when its guard is armed. The API is an imitation."""

import queue
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.kube.nodes import map_node_boot_ids
from stressor.access.ssh.connect import connect
from stressor.access.state.lifeline import read_or_create_lifeline
from stressor.base.common.checks import CheckLevel
from stressor.base.common.clock import BootClock
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.engine.controller import events as ev
from stressor.load.preflight.cluster_collector import ClusterChecker
from stressor.load.preflight.host_identity import KUBELET_REPORT_S, check_boot_ids
from stressor.load.preflight.service import PreflightRequest, collect_result, parse_accept_options
from stressor.safety.cluster.lifeline_update import publish_inventory
from stressor.safety.guard.pool import GuardPool, GuardTranslator
from stressor.safety.guard.protocol import parse_guard_line
from stressor.safety.guard.script import build_guard_command
from tests.support.fake_clock import ManualClock
from tests.support.fake_kube import FakeKube
from tests.support.sshd import running_sshd

HOST = Host("n1", (Route("127.0.0.2"), Route("127.0.0.3")), frozenset({Role.WORKER}))
LOCAL_BOOT_ID = Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def set_boot_id(kube, node, boot_id):
    kube.api.objects[f"/api/v1/nodes/{node}"]["status"]["nodeInfo"]["bootID"] = boot_id


def build_cluster(**boot_ids):
    kube = FakeKube()
    for node, boot_id in boot_ids.items():
        kube.api.add_node(node)
        set_boot_id(kube, node, boot_id)
    return kube


@pytest.mark.parametrize(
    ("by_route", "node_boot_id", "code", "waited_s"),
    [
        ({0: "a", 1: "a"}, "a", "", 0),
        ({0: "b"}, "b", "", 0),  # Nodes in containers can share a kernel.
        ({0: "b"}, "a", "host-is-another-node", 0),
        ({0: "a", 1: "b"}, "a", "host-is-another-node", 0),
        ({0: "x"}, "a", "boot-id-mismatch", KUBELET_REPORT_S),
        ({0: None}, "a", "host-boot-id-unknown", 0),
        ({0: ""}, "", "node-boot-id-unknown", 0),
    ],
)
def test_i1_every_route_must_have_the_boot_id_of_the_node(by_route, node_boot_id, code, waited_s):
    kube, clock = build_cluster(n1=node_boot_id, n2="b"), ManualClock()
    started_s = clock.now_s()
    (finding,) = check_boot_ids((HOST,), {"n1": by_route}, kube, now_s=clock.now_s, sleep=clock.advance)
    assert (finding.level, finding.code) == (CheckLevel.FAIL if code else CheckLevel.PASS, code)
    assert clock.now_s() - started_s == waited_s


def test_kubelet_gets_time_to_report_a_reboot():
    kube = build_cluster(n1="old")
    (finding,) = check_boot_ids((HOST,), {"n1": {0: "new"}}, kube, sleep=lambda _: set_boot_id(kube, "n1", "new"))
    assert finding.level is CheckLevel.PASS


@pytest.mark.parametrize("role", [Role.BYSTANDER, Role.ETCD])
def test_host_without_a_node_role_is_not_compared(role):
    hosts, kube = (replace(HOST, roles=frozenset({role})),), build_cluster(n1="a")
    assert check_boot_ids(hosts, {"n1": {0: "x"}}, kube) == ()
    assert map_node_boot_ids(hosts, kube.list_nodes(deadline_s=1.0)) == {}


def test_i1_boot_id_check_cannot_be_accepted():
    with pytest.raises(ConfigError, match="cannot be accepted"):
        parse_accept_options(["boot-id=I am sure"])


@pytest.mark.parametrize(
    ("fact", "nodes", "expected"),
    [
        ("boot_id=a", {"n1": "a"}, ev.GuardArmed),
        ("boot_id=b", {"n1": "a"}, ev.GuardRefused),
        ("boot_id=-", {"n1": "-"}, ev.GuardRefused),
        ("timer=ok", {"n1": ""}, ev.GuardRefused),
        ("boot_id=a", {}, ev.GuardRefused),
    ],
)
def test_i11_guard_with_a_wrong_or_unknown_boot_id_is_not_armed(fact, nodes, expected):
    boot_ids = map_node_boot_ids((HOST,), build_cluster(**nodes).list_nodes(deadline_s=1.0))
    translator = GuardTranslator("n1", boot_ids.get("n1"))
    (event,) = translator.translate_message(parse_guard_line(f"1 ok arm {fact}"), ("arm", 0.0), 1.0)
    assert isinstance(event, expected)


@pytest.mark.ssh
@pytest.mark.parametrize("is_node", [True, False])
def test_i1_real_guard_arms_only_on_its_node(tmp_path, is_node):
    events = queue.SimpleQueue()
    command = build_guard_command(state_dir=str(tmp_path / "run"))
    pool = GuardPool("rbootid", BootClock.start(), events, connect, lambda _: None, command)
    pool.node_boot_ids = {"n1": LOCAL_BOOT_ID if is_node else "another"}
    with running_sshd(tmp_path) as sshd:
        pool.start()
        try:
            pool.arm((replace(HOST, routes=(sshd.route(),)),), left_s=30.0, heartbeat_timeout_s=30.0)
            event = events.get(timeout=30.0)
        finally:
            pool.quit()
            pool.wait_for_quit(10.0)
            pool.close()
    assert isinstance(event, ev.GuardArmed if is_node else ev.GuardRefused), event
    assert LOCAL_BOOT_ID in str(event)


@pytest.mark.ssh
@pytest.mark.parametrize("is_node", [True, False])
def test_i11_preflight_stores_a_new_route_and_the_uid_only_for_the_right_machine(tmp_path, monkeypatch, is_node):
    kube = build_cluster(n1=LOCAL_BOOT_ID if is_node else "another", n2=LOCAL_BOOT_ID)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setattr(ClusterChecker, "run", lambda checker: checker.check_cluster(kube))
    for module in ("load.preflight.service", "safety.cluster.identity"):
        monkeypatch.setattr(f"stressor.{module}.open_cluster", lambda _: kube)
    lifeline = publish_inventory(tmp_path, Inventory("c", (HOST,))).lifeline
    with running_sshd(tmp_path / "sshd") as sshd:
        inventory = Inventory("c", (replace(HOST, routes=(sshd.route(),)),))
        request = PreflightRequest(inventory, lifeline, 0.5, frozenset({"boot-id"}), updates_lifeline=True)
        result = collect_result(request, print)
    stored = read_or_create_lifeline(tmp_path, "c")
    expected = (0, inventory.hosts, kube.get_cluster_uid(deadline_s=1.0)) if is_node else (3, (HOST,), None)
    assert (result.exit_code, stored.hosts, stored.cluster_uid) == expected
