"""The guard pool: route verification, arming, replies and shutdown."""

import queue
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from threading import Event, Thread
from typing import Any

import pytest

from stressor.core import events as ev
from stressor.engine.abort import ColdKiller
from stressor.engine.dialling import Dialling
from stressor.engine.fleet import Fleet, Member
from stressor.engine.loop import EventQueue
from stressor.engine.opening import Opened, Opener
from stressor.engine.reach import Way
from stressor.engine.reports import Reports
from stressor.model import Host, Route, Transport, Trip, TripLimit
from stressor.remote.base import Channel, Completed, Outcome, Remote, TimedOut, Unreachable
from stressor.remote.base import UnreachableReason as Why
from stressor.testing.clock import ManualClock
from stressor.testing.remote import FakeChannel, FakeFault, FakeHost, FakeRemote
from tests.threads import no_threads

HOST = Host("n1", (Route("127.0.0.1"),))


def armed(rehearsal: str | None) -> tuple[ev.Event, FakeHost]:
    """Arm a host whose guard never replies. Return the first event and the host."""
    events: EventQueue = queue.SimpleQueue()
    machine = FakeHost(HOST)
    fleet = Fleet(
        "r1",
        ManualClock(),
        events,
        lambda _host: FakeRemote(machine),
        lambda _host: rehearsal,
        ("guard",),
    )
    fleet.arm((HOST,), left_s=60.0, beat_s=5.0)
    return events.get(timeout=10.0), machine


def test_i1_no_guard_is_armed_where_the_abort_route_failed_its_rehearsal() -> None:
    event, machine = armed("auth: no key fits")
    assert isinstance(event, ev.GuardRefused)
    assert event.reason == "abort route check failed: auth: no key fits"
    assert machine.calls == []


def test_i1_the_guard_is_opened_after_the_rehearsal() -> None:
    event, machine = armed(None)
    assert isinstance(event, ev.GuardRefused)
    assert event.reason.startswith("protocol: ")
    assert machine.calls == [("guard",)]


TWO_WAYS = Host("n1", (Route("127.0.0.1"), Route("127.0.0.2")))


def guard(line: str) -> tuple[str, ...]:
    """A guard that acknowledges every command."""
    number, verb, *_ = line.split()
    return (f"{number} ok {verb} timer=ok",)


def answering(one: Host, outcome: Outcome) -> FakeHost:
    """A host that answers `id -u` with `outcome` and can start a guard."""
    return FakeHost(one, commands={("id", "-u"): outcome}, channels={("guard",): guard})


class Machine:
    """A host that accepts only certain transports and addresses."""

    def __init__(self, *works: tuple[Transport, str]) -> None:
        self.works = works
        self.dialled: list[tuple[Transport, str]] = []

    def connect(self, host: Host, route: int = 0) -> Remote:
        way = host.transport, host.routes[route].address
        self.dialled.append(way)
        if way in self.works:
            return FakeRemote(answering(host, Completed(0, b"0\n", b"", 0.1)))
        refused = any(address == way[1] for _, address in self.works)
        if refused:
            return FakeRemote(answering(host, Unreachable(host.name, Why.AUTH, "no key fits")))
        return FakeRemote(FakeHost(host, fault=FakeFault.UNREACHABLE))


@contextmanager
def started(machine: Machine) -> Iterator[tuple[Fleet, ColdKiller, EventQueue]]:
    """Start a pool and its killer, wired as in a run."""
    events: EventQueue = queue.SimpleQueue()
    killer = ColdKiller(machine.connect)
    fleet = Fleet(
        "r1",
        ManualClock(),
        events,
        machine.connect,
        killer.rehearse,
        ("guard",),
        dialling=killer.dialling,
    )
    fleet.start()
    try:
        yield fleet, killer, events
    finally:
        fleet.close()


@pytest.mark.parametrize(
    ("works", "facts"),
    [
        ((Transport.PARAMIKO, "127.0.0.1"), ("transport=paramiko", "route=1")),
        ((Transport.PARAMIKO, "127.0.0.2"), ("transport=paramiko", "route=2")),
        ((Transport.OPENSSH, "127.0.0.1"), ("transport=openssh", "route=1", "fell-back=auth")),
        ((Transport.OPENSSH, "127.0.0.2"), ("transport=openssh", "route=2", "fell-back=auth")),
    ],
)
def test_a_host_is_armed_by_the_first_way_that_works_and_says_which(
    works: tuple[Transport, str], facts: tuple[str, ...]
) -> None:
    machine = Machine(works)
    with started(machine) as (fleet, _, events):
        fleet.arm((TWO_WAYS,), left_s=60.0, beat_s=5.0)
        event = events.get(timeout=30.0)
    assert event == ev.GuardArmed(0.0, "n1", ("timer=ok", *facts))
    assert machine.dialled[-1] == works


def test_no_order_overtakes_the_arming() -> None:
    """A guard rejects a heartbeat before `arm`, which ends the run. This happened with 200 hosts."""
    beats = list[Thread]()

    class Beaten(dict[str, Member]):
        def __setitem__(self, name: str, member: Member) -> None:
            super().__setitem__(name, member)
            beats.append(Thread(target=fleet.order, args=("beat",)))
            beats[0].start()
            beats[0].join(0.2)

    with started(Machine((Transport.PARAMIKO, "127.0.0.1"))) as (fleet, _, events):
        fleet.members = Beaten()
        fleet.arm((HOST,), left_s=60.0, beat_s=5.0)
        seen = [type(events.get(timeout=30.0)) for _ in range(2)]
        beats[0].join(30.0)
    assert seen == [ev.GuardArmed, ev.GuardAcknowledged]


def test_a_host_that_is_reached_after_the_others_were_told_to_quit_is_not_armed() -> None:
    with started(Machine((Transport.PARAMIKO, "127.0.0.1"))) as (fleet, _, events):
        fleet.quit()
        fleet.arm((HOST,), left_s=60.0, beat_s=5.0)
        assert events.get(timeout=30.0) == ev.GuardRefused(0.0, "n1", "the run ended during arming")


def boasting(line: str) -> tuple[str, ...]:
    """A guard that also sends a proof for the next, unsent command."""
    number = int(line.split()[0])
    proof = "state=CLEAN stopped=0 scans=2 took_ms=1 detail=grep"
    return (*guard(line), f"! proof {number + 1} {proof}", f"! proof {number} {proof}")


def test_i5_a_proof_of_an_order_that_nobody_gave_is_no_evidence() -> None:
    one = Host("n1", (Route("127.0.0.1"),))
    machine = FakeHost(
        one,
        commands={("id", "-u"): Completed(0, b"0\n", b"", 0.1)},
        channels={("guard",): boasting},
    )
    events: EventQueue = queue.SimpleQueue()
    killer = ColdKiller(lambda _host, _route: FakeRemote(machine))
    fleet = Fleet(
        "r1",
        ManualClock(),
        events,
        lambda _host: FakeRemote(machine),
        killer.rehearse,
        ("guard",),
        dialling=killer.dialling,
    )
    fleet.start()
    try:
        fleet.arm((one,), left_s=60.0, beat_s=5.0)
        seen = [events.get(timeout=30.0), events.get(timeout=30.0)]
        with pytest.raises(queue.Empty):
            events.get(timeout=0.2)
    finally:
        fleet.close()
    assert [type(event) for event in seen] == [ev.GuardArmed, ev.HostProven]


def test_i1_the_guard_goes_by_the_way_that_its_abort_was_rehearsed_by() -> None:
    """Both routes work for the guard, but verification succeeded over the second one with OpenSSH."""
    machine = Machine((Transport.OPENSSH, "127.0.0.2"))
    with started(machine) as (fleet, killer, events):
        assert killer.rehearse(TWO_WAYS) is None
        machine.works = tuple((t, r.address) for t in Transport for r in TWO_WAYS.routes)
        machine.dialled.clear()
        fleet.arm((TWO_WAYS,), left_s=60.0, beat_s=5.0)
        assert isinstance(events.get(timeout=30.0), ev.GuardArmed)
    assert set(machine.dialled) == {(Transport.OPENSSH, "127.0.0.2")}


def opened(machine: FakeHost, dialling: Dialling) -> str:
    """Return why the channel could not be opened."""
    found = Opener(lambda _: FakeRemote(machine), dialling, ("guard",)).open(machine.host, 60.0)
    assert isinstance(found, str)
    return found


def test_a_lost_connection_is_opened_again_with_jitter_and_not_for_ever() -> None:
    pauses = list[float]()

    class Dropping(FakeRemote):
        def open_channel(self, argv: object, *, deadline_s: float) -> Unreachable:
            return Unreachable("n1", Why.LOST, "hung up")

    dialling = Dialling(pause=pauses.append, chance=lambda: 0.5)
    opener = Opener(lambda _: Dropping(FakeHost(HOST)), dialling, ("guard",))
    assert opener.open(HOST, 60.0) == "lost: hung up"
    assert len(pauses) == 2
    assert 1.5 < pauses[0] < pauses[1]


def test_what_another_try_cannot_better_is_told_at_once() -> None:
    dialling = Dialling(pause=lambda _: pytest.fail("there was a second try"))
    assert opened(FakeHost(HOST), dialling).startswith("protocol: ")
    assert opened(FakeHost(HOST, fault=FakeFault.FROZEN), dialling).startswith("the guard did not start")
    assert opened(FakeHost(replace(HOST, routes=())), dialling) == "no route"


def test_a_silent_route_leaves_half_of_the_time_to_the_next() -> None:
    given = list[tuple[str, float]]()

    class Timed(FakeRemote):
        def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
            (route,) = self.host.routes
            given.append((route.address, deadline_s))
            return super().open_channel(argv, deadline_s=deadline_s)

    def connect(host: Host) -> Remote:
        silent = host.routes[0].address == "127.0.0.1"
        if silent:
            return Timed(FakeHost(host, fault=FakeFault.FROZEN))
        return Timed(answering(host, Completed(0, b"", b"", 0.0)))

    found = Opener(connect, Dialling(), ("guard",)).open(TWO_WAYS, 60.0)
    assert isinstance(found, Opened)
    assert found.way.route == 1
    assert [address for address, _ in given] == ["127.0.0.1", "127.0.0.2"]
    assert given[0][1] <= 30.0 < given[1][1]


def test_a_host_that_no_thread_is_left_for_is_refused() -> None:
    with no_threads():
        event, _ = armed(None)
    assert isinstance(event, ev.GuardRefused)
    assert event.reason == "cannot start a thread on this machine"


class Watched(FakeRemote):
    """Records `close`, and opens its channel only when `may_open` is set."""

    def __init__(self, machine: FakeHost) -> None:
        super().__init__(machine)
        self.asked, self.may_open, self.closed = Event(), Event(), Event()

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        self.asked.set()
        assert self.may_open.wait(30.0)
        return super().open_channel(argv, deadline_s=deadline_s)

    def close(self) -> None:
        self.closed.set()


@contextmanager
def watched() -> Iterator[tuple[Fleet, Watched, FakeHost]]:
    """Yield a pool that is in the middle of arming its host."""
    machine = answering(HOST, Completed(0, b"", b"", 0.0))
    remote, events = Watched(machine), EventQueue()
    fleet = Fleet("r1", ManualClock(), events, lambda _: remote, lambda _: None, ("guard",))
    fleet.start()
    try:
        fleet.arm((HOST,), left_s=60.0, beat_s=5.0)
        assert remote.asked.wait(30.0)
        yield fleet, remote, machine
    finally:
        fleet.close()


def test_a_closed_fleet_leaves_no_connection_behind() -> None:
    with watched() as (fleet, remote, _):
        remote.may_open.set()
        assert isinstance(fleet.events.get(timeout=30.0), ev.GuardArmed)
        assert not remote.closed.is_set()
        fleet.close()
        assert remote.closed.is_set()


def test_a_guard_that_was_lost_leaves_no_connection_either() -> None:
    with watched() as (fleet, remote, machine):
        remote.may_open.set()
        assert isinstance(fleet.events.get(timeout=30.0), ev.GuardArmed)
        machine.drop_channels()
        assert isinstance(fleet.events.get(timeout=30.0), ev.GuardLost)
        fleet.close()
        assert remote.closed.is_set()


def test_i1_a_reader_that_fails_is_a_guard_lost_and_not_silence(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with watched() as (fleet, remote, machine):
        remote.may_open.set()
        assert isinstance(fleet.events.get(timeout=30.0), ev.GuardArmed)
        monkeypatch.setattr(machine.opened[0], "receive", lambda: 1 / 0)
        machine.opened[0].say("2 ok beat")
        event = fleet.events.get(timeout=30.0)
    assert isinstance(event, ev.GuardLost)
    assert event.reason == "guard reader thread failed: ZeroDivisionError: division by zero"


def test_no_guard_is_armed_for_a_run_that_has_ended_meanwhile() -> None:
    """Another host refused while this login was in progress."""
    with watched() as (fleet, remote, machine):
        fleet.close()
        remote.may_open.set()
        assert remote.closed.wait(30.0)
        assert machine.opened[0].sent == []


def test_i1_an_answer_to_an_earlier_beat_is_no_round_trip() -> None:
    """The reply was in transit when the host froze."""
    with watched() as (fleet, remote, machine):
        remote.may_open.set()
        assert isinstance(fleet.events.get(timeout=30.0), ev.GuardArmed)
        machine.fault = FakeFault.FROZEN
        fleet.order("beat")
        advance(fleet, 1.0)
        machine.opened[0].say("2 ok beat")
        assert isinstance(fleet.events.get(timeout=30.0), ev.GuardAcknowledged)
        assert fleet.round_trip(("n1",), 0.1) == ("n1",)
        machine.fault = FakeFault.NONE
        assert fleet.round_trip(("n1",), 30.0) == ()


def test_i5_a_proof_that_was_held_up_is_as_old_as_its_order() -> None:
    with watched() as (fleet, remote, machine):
        remote.may_open.set()
        assert isinstance(fleet.events.get(timeout=30.0), ev.GuardArmed)
        machine.fault = FakeFault.FROZEN
        fleet.order("prove")
        advance(fleet, 7.0)
        machine.opened[0].say("! proof 2 state=CLEAN stopped=0 scans=2 took_ms=400 detail=grep")
        event = fleet.events.get(timeout=30.0)
    assert isinstance(event, ev.HostProven)
    assert event.proof.took_s == 7.0


def advance(fleet: Fleet, span_s: float) -> None:
    assert isinstance(fleet.clock, ManualClock)
    fleet.clock.advance(span_s)


class Leaving(dict[int, tuple[str, float]]):
    """Removes another guard from the pool while these commands are being read."""

    def __init__(self, members: dict[str, Member]) -> None:
        super().__init__()
        self.members = members

    def values(self) -> Any:
        self.members.pop("n2")
        return super().values()


def test_guards_that_quit_while_others_are_waited_for_do_no_harm() -> None:
    events = EventQueue()
    fleet = Fleet("r1", ManualClock(), events, lambda _: FakeRemote(FakeHost(HOST)), lambda _: None, ())
    for name in ("n1", "n2"):
        remote = FakeRemote(FakeHost(HOST))
        way, channel = Way(HOST, HOST, 0), FakeChannel(FakeHost(HOST), guard)
        fleet.members[name] = Member(name, way, remote, channel, channel.fileno(), Reports(name))
    fleet.members["n1"].pending = Leaving(fleet.members)
    fleet.wait_quit(1.0)
    assert list(fleet.members) == ["n1"]


def test_limits_go_out_with_the_order_to_arm() -> None:
    """The etcd limit goes only to hosts with a metrics URL. The reply lists what each host can enforce."""
    events: EventQueue = queue.SimpleQueue()
    way = (Route("127.0.0.1"),)
    hosts = (Host("n1", way, etcd_metrics_url="http://127.0.0.1:2381/metrics"), Host("n2", way))
    answer = "1 ok arm cgroup=v2 limit_flush=refused:old-diskstats"
    machines = {host.name: FakeHost(host, channels={("guard",): lambda _: (answer,)}) for host in hosts}
    fleet = Fleet(
        "r1",
        ManualClock(),
        events,
        lambda host: FakeRemote(machines[host.name]),
        lambda _host: None,
        ("guard",),
        "ann@ops:7",
    )
    fleet.start()
    limits = (TripLimit(Trip.FLUSH, 0.5, 5.0), TripLimit(Trip.ETCD_FSYNC, 2.5, 10.0))
    fleet.arm(hosts, left_s=60.0, beat_s=5.0, limits=limits)
    said = (events.get(timeout=10.0), events.get(timeout=10.0))
    fleet.close()
    facts = ("cgroup=v2", "limit_flush=refused:old-diskstats")
    assert [one.facts[:2] for one in said if isinstance(one, ev.GuardArmed)] == [facts, facts]
    fsync = "etcd_fsync=4.096:10:http://127.0.0.1:2381/metrics"
    sent = [machine.opened[0].sent for machine in machines.values()]
    assert sent == [
        [f"1 arm r1 60 5 ann@ops:7 flush=500:5 {fsync}"],
        ["1 arm r1 60 5 ann@ops:7 flush=500:5"],
    ]


@pytest.mark.parametrize(("said", "late_s"), [("late_s=598", {"n1": 598.0}), ("late_s=none", {"n1": 0.0}), ("", {})])
def test_what_a_guard_leaves_when_it_quits_is_kept(said: str, late_s: dict[str, float]) -> None:
    def leaving(line: str) -> tuple[str, ...]:
        number, verb, *_ = line.split()
        return (f"{number} ok {verb} {said if verb == 'quit' else ''}".rstrip(),)

    class Leaving(Machine):
        def connect(self, host: Host, route: int = 0) -> Remote:
            root = Completed(0, b"0\n", b"", 0.1)
            one = FakeHost(host, commands={("id", "-u"): root}, channels={("guard",): leaving})
            return FakeRemote(one)

    with started(Leaving()) as (fleet, _, events):
        fleet.arm((HOST,), left_s=60.0, beat_s=5.0)
        assert isinstance(events.get(timeout=30.0), ev.GuardArmed)
        fleet.quit()
        fleet.wait_quit(10.0)
        assert fleet.late_s == late_s
