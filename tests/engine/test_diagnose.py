"""Fact collection from fake hosts. One failure must not affect the other queries."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from stressor.core.member import ClusterState, Diagnosis, MemberFacts, MemberState, Sign, Try
from stressor.engine.diagnose import Diagnoser
from stressor.engine.etcd_asks import EtcdAsks
from stressor.engine.sheet import Sheet
from stressor.model import Host, Role, Route
from stressor.probes.member_facts import Answers
from stressor.remote.base import (
    LOOPBACK,
    CommandOutcome,
    Completed,
    Remote,
    Stream,
    TimedOut,
    Unreachable,
)
from stressor.remote.deadline import Deadline
from stressor.remote.endpoint import Endpoint
from stressor.testing.remote import FakeFault, FakeHost, FakeRemote, Serve

RECORDED = Path(__file__).parents[1] / "probes" / "fixtures" / "member"
LOOK = re.sub(
    "(?m)^argv:19027=--(cert|key|trusted|peer|client).*\n",
    "",
    (RECORDED / "look-kubeadm.txt").read_text().replace("=https://", "=http://"),
)
FRAMES: Mapping[str, str] = {
    "look": LOOK,
    "site": (RECORDED / "site-kubeadm.txt").read_text(),
    "place": (RECORDED / "place.txt").read_text(),
}
READ_BY_ALL = {"/v3/kv/range", "/health", "/livez", "/readyz"}


def page(status: int, body: bytes) -> bytes:
    return b"HTTP/1.1 %d x\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


def etcd(number: int) -> Mapping[str, bytes]:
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


def machine(number: int, lacking: Sequence[str] = (), frames: Mapping[str, str] = FRAMES, **changes: Any) -> FakeHost:
    """Return a kubeadm node with a healthy member without TLS. Scripts in `lacking` time out."""

    def script(argv: tuple[str, ...], stdin: bytes) -> CommandOutcome:
        del stdin
        asked = re.findall(r"stressor-facts (\w+)", " ".join(argv))
        if not asked or asked[0] in lacking:
            return TimedOut(f"n{number}", 6.0)
        return Completed(0, frames.get(asked[0], "").encode(), b"", 0.1)

    def serve(request: bytes) -> bytes:
        path = request.split(b" ")[1].decode()
        found = b"{}" if path in READ_BY_ALL else etcd(number).get(path)
        return page(404, b"") if found is None else page(200, found)

    host = Host(
        f"n{number}",
        (Route("192.0.2.1"), Route("192.0.2.2")),
        frozenset({Role.CONTROL_PLANE}),
        etcd_metrics_url="http://127.0.0.1:2381/metrics",
    )
    whole: dict[str, Any] = {
        "commands": {
            ("sh",): script,
            ("true",): Completed(0, b"", b"", 0.1),
            ("date",): Completed(0, b"1797502100.5\n", b"", 0.1),
        },
        "ports": {2379: serve, 2381: serve},
    }
    return FakeHost(host, **(whole | changes))


class Deaf(FakeRemote):
    """A host whose etcd client port never responds."""

    def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> Stream | Unreachable | TimedOut:
        if port == 2379:
            return TimedOut(self.host.name, deadline_s)
        return super().forward(port, deadline_s=deadline_s, address=address)


def asked(*machines: FakeHost, deaf: str = "", prove: bool = False) -> tuple[Diagnosis, tuple[MemberFacts, ...]]:
    """Diagnose hosts whose first route is unreachable.

    The clock advances 12 s per reading, so two samples are far enough apart for a proof regardless of thread order.
    """
    clock = count(0, 12)
    by_name = {one.host.name: one for one in machines}

    def connect(host: Host, route: int) -> Remote:
        if route == 0:
            return FakeRemote(FakeHost(host, fault=FakeFault.UNREACHABLE))
        machine = by_name[host.name]
        return Deaf(machine) if host.name == deaf else FakeRemote(machine)

    asks = Diagnoser(
        connect,
        prove,
        now_s=lambda: float(next(clock)),
        unix_s=lambda: 1797502100.5,
        pause=lambda _span_s: None,
    )
    return asks.diagnose([one.host for one in machines])


def test_three_healthy_members_over_their_second_route() -> None:
    found, facts = asked(*(machine(number) for number in (1, 2, 3)))
    assert [one.state for one in found.members] == [MemberState.HEALTHY] * 3
    assert found.cluster is ClusterState.HEALTHY
    assert {one.hashes[0].hash for one in facts} == {1084519789}
    assert {one.clock_offset_s for one in facts} == {0.0}


@pytest.mark.parametrize(
    "url",
    ["https://127.0.0.1:9978/metrics", "http://[::1]:2381/metrics", "http://127.0.0.1:99999/x"],
)
def test_a_metrics_url_that_the_gates_cannot_read_does_not_break_the_diagnosis(url):
    member = machine(1)
    member = replace(member, host=replace(member.host, etcd_metrics_url=url))
    diagnosis, _ = asked(member, machine(2), machine(3))
    assert [finding.state for finding in diagnosis.members] == [MemberState.HEALTHY] * 3


def progress(serve: Serve) -> Serve:
    """Wrap `serve` so that the applied index advances."""
    index = count(9)

    def moved(request: bytes) -> bytes:
        answer = serve(request).replace(b"applied_total 8", b"applied_total %d" % next(index))
        head, _, body = answer.partition(b"\r\n\r\n")
        return page(int(head.split()[1]), body)

    return moved


def test_only_three_silent_reads_prove_a_wedge_without_a_sign_of_the_kernel() -> None:
    peers = [machine(number) for number in (1, 3)]
    for peer in peers:
        peer.ports = {port: progress(serve) for port, serve in peer.ports.items()}
    quick, _ = asked(peers[0], machine(2), peers[1], deaf="n2")
    assert (quick.members[1].state, quick.members[1].signs) == (MemberState.WEDGED_UNPROVEN, ())
    assert quick.next_command == "stressor diagnose --prove"
    proven, facts = asked(peers[0], machine(2), peers[1], deaf="n2", prove=True)
    assert [one.took_s > 8.95 for one in facts[1].linearizable] == [True] * 3
    assert (proven.members[1].state, proven.members[1].signs) == (
        MemberState.WEDGED,
        (Sign.THREE_SILENCES,),
    )


def test_a_host_that_is_away_leaves_the_others() -> None:
    away = machine(2, fault=FakeFault.UNREACHABLE)
    found, facts = asked(machine(1), away, machine(3))
    assert [one.state for one in found.members][::2] == [MemberState.HEALTHY] * 2
    assert found.members[1].state is MemberState.UNKNOWN
    assert "silent: no answer" in facts[1].problem
    assert found.cluster is ClusterState.DEGRADED


def test_scripts_without_an_answer_leave_etcds_own_pages() -> None:
    """The processes are unknown, but the inventory's metrics URL still works."""
    found, (facts, *_) = asked(machine(1, lacking=("look", "site", "place")))
    assert facts.processes is None
    assert facts.counters
    assert facts.linearizable[0].ok is True, "/health reads like a client"
    assert "processes: output incomplete after 6 s" in facts.problem
    assert found.members[0].state is MemberState.HEALTHY


def test_a_user_who_is_not_root_is_said() -> None:
    other = LOOK.replace("user=root\n", "")
    _, (facts,) = asked(machine(1, frames={**FRAMES, "look": other}))
    assert "log in as root" in facts.problem


def tried(host: FakeHost) -> Try | None:
    """Make a read that times out on `host`."""

    class Silent(FakeRemote):
        def forward(self, port: int, *, deadline_s: float, address: str = LOOPBACK) -> TimedOut:
            return TimedOut(self.host.name, deadline_s)

    sheet, silent = Sheet(Answers(), Deadline.after(20.0)), Silent(host)
    asks = EtcdAsks(sheet, FakeRemote(host), silent, silent, lambda: 0.0, lambda _: None)
    return asks.tried(Endpoint("127.0.0.1", 2379), "/v3/kv/range", {}, 9.0)


def test_silence_is_etcds_only_while_its_host_answers() -> None:
    """Otherwise a network outage would look like three wedged members."""
    found = tried(machine(1))
    assert found is not None
    assert found.ok is None
    assert tried(machine(1, fault=FakeFault.FROZEN)) is None


def test_a_sheet_ends_in_time_and_keeps_what_is_there() -> None:
    from threading import Event

    forever, sheet = Event(), Sheet(Answers(), Deadline.after(0.05))

    def broken() -> None:
        raise OSError("gone")

    sheet.all(forever.wait, broken, lambda: sheet.note(data_dir="/d"))  # type: ignore[arg-type]
    forever.set()
    assert sheet.told.data_dir == "/d"
    assert sheet.told.problems == ("OSError: gone",)
