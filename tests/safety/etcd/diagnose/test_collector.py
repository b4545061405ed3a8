"""Fact collection from fake hosts. One failure must not affect the other queries."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import count
from typing import Any

import pytest

from stressor.access.net.tunnel import HostEndpoint
from stressor.access.ssh.base import (
    LOOPBACK,
    CommandOutcome,
    Completed,
    Remote,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Host, Role, Route
from stressor.safety.etcd.diagnose.collector import EtcdDiagnoser
from stressor.safety.etcd.diagnose.member_client import MemberClient, ResponseStore
from stressor.safety.etcd.model.diagnosis import ClusterState, Diagnosis, MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import RequestResult
from stressor.safety.etcd.probes.facts import HostResponses
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote, PortHandler
from tests.support.paths import FIXTURE_DIR

RECORDED = FIXTURE_DIR / "member"
LOOK = re.sub(
    "(?m)^argv:19027=--(cert|key|trusted|peer|client).*\n",
    "",
    (RECORDED / "scan-kubeadm.txt").read_text().replace("=https://", "=http://"),
)
FRAMES: Mapping[str, str] = {
    "process_scan": LOOK,
    "installation": (RECORDED / "installation-kubeadm.txt").read_text(),
    "data_dir": (RECORDED / "data-dir.txt").read_text(),
    "start_config": "stressor-facts start_config\nsearched=yes\nend start_config\n",
}
READ_BY_ALL = {"/v3/kv/range", "/health", "/livez", "/readyz"}


def build_response(status: int, body: bytes) -> bytes:
    return b"HTTP/1.1 %d x\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


def build_etcd_responses(number: int) -> Mapping[str, bytes]:
    """Return the responses of member `number`, by path."""
    status = json.loads((RECORDED / "status.json").read_text())
    listed = json.loads((RECORDED / "member-list.json").read_text())["members"]
    status["header"]["member_id"] = listed[number - 1]["ID"]
    return {
        "/metrics": (RECORDED / "metrics.txt").read_bytes(),
        "/v3/maintenance/status": json.dumps(status).encode(),
        "/v3/cluster/member/list": (RECORDED / "member-list.json").read_bytes(),
        "/v3/maintenance/hashkv": (RECORDED / "hashkv.json").read_bytes(),
    }


def make_host(number: int, lacking: Sequence[str] = (), frames: Mapping[str, str] = FRAMES, **changes: Any) -> FakeHost:
    """Return a kubeadm node with a healthy member without TLS. Scripts in `lacking` time out."""

    def script(argv: tuple[str, ...], stdin: bytes) -> CommandOutcome:
        del stdin
        frame_names = re.findall(r"stressor-facts (\w+)", " ".join(argv))
        if not frame_names or frame_names[0] in lacking:
            return TimedOut(f"n{number}", 6.0)
        return Completed(0, frames.get(frame_names[0], "").encode(), b"", 0.1)

    def serve(request: bytes) -> bytes:
        path = request.split(b" ")[1].decode()
        body = b"{}" if path in READ_BY_ALL else build_etcd_responses(number).get(path)
        return build_response(404, b"") if body is None else build_response(200, body)

    host = Host(
        f"n{number}",
        (Route("192.0.2.1"), Route("192.0.2.2")),
        frozenset({Role.CONTROL_PLANE}),
        etcd_metrics_url="http://127.0.0.1:2381/metrics",
    )
    defaults: dict[str, Any] = {
        "commands": {
            ("sh",): script,
            ("true",): Completed(0, b"", b"", 0.1),
            ("date",): Completed(0, b"1797502100.5\n", b"", 0.1),
        },
        "ports": {2379: serve, 2381: serve},
    }
    return FakeHost(host, **(defaults | changes))


class UnresponsiveRemote(FakeRemote):
    """A host whose etcd client port never responds."""

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        if port == 2379:
            return TimedOut(self.host.name, deadline_s)
        return super().forward(port, deadline_s=deadline_s, address=address)


def diagnose_hosts(
    *machines: FakeHost, unresponsive: str = "", prove: bool = False
) -> tuple[Diagnosis, tuple[MemberFacts, ...]]:
    """Diagnose hosts whose first route is unreachable.

    The clock advances 12 s per reading, so two samples are far enough apart for a proof regardless of thread order.
    """
    clock = count(0, 12)
    by_name = {fake.host.name: fake for fake in machines}

    def connect(host: Host, route: int) -> Remote:
        if route == 0:
            return FakeRemote(FakeHost(host, fault=FakeFault.UNREACHABLE))
        machine = by_name[host.name]
        return UnresponsiveRemote(machine) if host.name == unresponsive else FakeRemote(machine)

    diagnoser = EtcdDiagnoser(
        connect, prove, now_s=lambda: float(next(clock)), unix_s=lambda: 1797502100.5, sleep=lambda _span_s: None
    )
    return diagnoser.diagnose([fake.host for fake in machines])


def test_members_are_reached_over_their_second_route() -> None:
    result, facts = diagnose_hosts(*(make_host(number) for number in (1, 2, 3)))
    assert [item.state for item in result.members] == [MemberState.HEALTHY] * 3
    assert result.cluster is ClusterState.HEALTHY
    assert {item.hashes[0].hash for item in facts} == {1084519789}
    assert {item.clock_offset_s for item in facts} == {0.0}


@pytest.mark.parametrize(
    "url", ["https://127.0.0.1:9978/metrics", "http://[::1]:2381/metrics", "http://127.0.0.1:99999/x"]
)
def test_a_metrics_url_that_the_gates_cannot_read_does_not_break_the_diagnosis(url):
    member = make_host(1)
    member = replace(member, host=replace(member.host, etcd_metrics_url=url))
    diagnosis, _ = diagnose_hosts(member, make_host(2), make_host(3))
    assert [finding.state for finding in diagnosis.members] == [MemberState.HEALTHY] * 3


def test_i11_member_whose_start_configuration_timed_out_may_not_be_paused() -> None:
    diagnosis, _ = diagnose_hosts(make_host(1, lacking=("start_config",)), make_host(2), make_host(3))
    assert diagnosis.cluster is ClusterState.HEALTHY
    assert [check.is_safe for check in diagnosis.pause_checks] == [False, True, True]


@pytest.mark.parametrize(("needed_s", "is_safe"), [(5, True), (1000, False)])
def test_search_that_timed_out_is_retried_with_longer_limits_within_the_deadline(needed_s, is_safe):
    host, limits_s = make_host(1), []
    run_script = host.commands[("sh",)]

    def run_slowly(argv, stdin):
        if "stressor-facts start_config" in argv[2]:
            limits_s.append(argv[4])
            if not argv[4].isdigit() or int(argv[4]) < needed_s:
                output = FRAMES["start_config"].replace("searched", "unread=/a\ntimed-out=/a\nsearched")
                return Completed(0, output.encode(), b"", 0.1)
        return run_script(argv, stdin)

    _, (member,) = diagnose_hosts(replace(host, commands={**host.commands, ("sh",): run_slowly}))
    assert member.is_restart_safe is is_safe
    assert ("timed out reading /a" in member.problem) is not is_safe
    assert limits_s[:2] == ["3", "9"]
    assert max(map(int, limits_s)) < 20


def add_progress(serve: PortHandler) -> PortHandler:
    """Wrap `serve` so that the applied index advances."""
    index = count(9)

    def moved(request: bytes) -> bytes:
        answer = serve(request).replace(b"applied_total 8", b"applied_total %d" % next(index))
        head, _, body = answer.partition(b"\r\n\r\n")
        return build_response(int(head.split()[1]), body)

    return moved


def test_wedge_without_kernel_evidence_needs_prove() -> None:
    peers = [make_host(number) for number in (1, 3)]
    for peer in peers:
        peer.ports = {port: add_progress(serve) for port, serve in peer.ports.items()}
    quick, _ = diagnose_hosts(peers[0], make_host(2), peers[1], unresponsive="n2")
    assert (quick.members[1].state, quick.members[1].kill_evidence) == (MemberState.WEDGED_UNPROVEN, ())
    assert quick.next_command == "stressor diagnose --prove"
    proven, facts = diagnose_hosts(peers[0], make_host(2), peers[1], unresponsive="n2", prove=True)
    assert [item.took_s > 8.95 for item in facts[1].linearizable] == [True] * 3
    assert (proven.members[1].state, proven.members[1].kill_evidence) == (
        MemberState.WEDGED,
        (WedgeEvidence.THREE_TIMEOUTS,),
    )


def test_unreachable_host_does_not_affect_the_others() -> None:
    away = make_host(2, fault=FakeFault.UNREACHABLE)
    result, facts = diagnose_hosts(make_host(1), away, make_host(3))
    assert [item.state for item in result.members][::2] == [MemberState.HEALTHY] * 2
    assert result.members[1].state is MemberState.UNKNOWN
    assert "silent: no answer" in facts[1].problem
    assert result.cluster is ClusterState.DEGRADED


def test_metrics_and_health_are_read_when_scripts_time_out() -> None:
    """The processes are unknown, but the inventory's metrics URL still works."""
    result, (facts, *_) = diagnose_hosts(make_host(1, lacking=("process_scan", "installation", "data_dir")))
    assert facts.processes is None
    assert facts.counters
    assert facts.linearizable[0].ok is True, "/health reads like a client"
    assert "processes: output incomplete after 6 s" in facts.problem
    assert result.members[0].state is MemberState.HEALTHY


@pytest.mark.parametrize(
    ("changes", "has_scan", "is_scan_missing"),
    [
        ({}, True, False),
        ({"lacking": ("process_scan",)}, False, True),
        ({"fault": FakeFault.UNREACHABLE}, False, False),
        ({"commands": {("true",): Unreachable("n1", UnreachableReason.REFUSED, "Connection refused")}}, False, False),
        ({"fault": FakeFault.KEY_CHANGED}, False, False),
    ],
    ids=["scan done", "scan timed out", "host silent", "SSH refused", "host key changed"],
)
def test_scan_is_missing_only_after_a_login_without_a_scan(changes, has_scan, is_scan_missing):
    """Recovery and restore take a missing scan to mean that the host is on, and that etcd may run there."""
    _, (member,) = diagnose_hosts(make_host(1, **changes))
    assert (member.processes is not None, member.is_scan_missing) == (has_scan, is_scan_missing)


@pytest.mark.parametrize(
    ("changes", "is_unread"),
    [({}, False), ({"lacking": ("installation",)}, True), ({"fault": FakeFault.UNREACHABLE}, False)],
)
def test_installation_is_unread_only_after_a_login_without_it(changes, is_unread):
    _, (member,) = diagnose_hosts(make_host(1, **changes))
    assert member.is_installation_unread is is_unread


def test_missing_root_is_reported_as_a_problem() -> None:
    other = LOOK.replace("user=root\n", "")
    _, (facts,) = diagnose_hosts(make_host(1, frames={**FRAMES, "process_scan": other}))
    assert "log in as root" in facts.problem


def probe_unresponsive_member(host: FakeHost) -> RequestResult | None:
    """Make a read that times out on `host`."""

    class Silent(FakeRemote):
        def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> TimedOut:
            return TimedOut(self.host.name, deadline_s)

    store, silent = ResponseStore(HostResponses(), Deadline.after(20.0)), Silent(host)
    client = MemberClient(store, FakeRemote(host), silent, silent, lambda: 0.0, lambda _: None)
    return client.probe_endpoint(HostEndpoint("127.0.0.1", 2379), "/v3/kv/range", {}, 9.0)


def test_timeout_counts_only_while_the_host_responds() -> None:
    """Otherwise a network outage would look like three wedged members."""
    result = probe_unresponsive_member(make_host(1))
    assert result is not None
    assert result.ok is None
    assert probe_unresponsive_member(make_host(1, fault=FakeFault.FROZEN)) is None


def test_store_returns_at_the_deadline_with_partial_results() -> None:
    from threading import Event

    forever, store = Event(), ResponseStore(HostResponses(), Deadline.after(0.05))

    def broken() -> None:
        raise OSError("gone")

    store.run_tasks(forever.wait, broken, lambda: store.update(data_dir="/d"))  # type: ignore[arg-type]
    forever.set()
    assert store.responses.data_dir == "/d"
    assert store.responses.problems == ("OSError: gone",)
