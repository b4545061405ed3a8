"""The guard pool: route verification, arming, replies and shutdown."""

import queue
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from threading import Event, Thread, current_thread
from typing import Any

import pytest

from stressor.access.ssh import host_keys
from stressor.access.ssh.base import Channel, CommandOutcome, Completed, Remote, TimedOut, Unreachable
from stressor.access.ssh.base import UnreachableReason as Why
from stressor.access.ssh.dialer import ChannelOpener, Dialer, OpenChannel
from stressor.base.model.hosts import Host, Route, Transport
from stressor.base.model.signals import Trip, TripLimit
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.safety.abort.kill import SshKiller
from stressor.safety.guard.pool import GuardConnection, GuardPool, GuardTranslator
from tests.safety.guard.trees import eventually
from tests.support.fake_clock import ManualClock
from tests.support.fake_ssh import FakeChannel, FakeFault, FakeHost, FakeRemote
from tests.support.thread_limits import exhaust_threads

HOST = Host("n1", (Route("127.0.0.1"),))


def arm_host(route_error: str | None) -> tuple[ev.Event, FakeHost]:
    """Arm a host whose guard never replies. Return the first event and the host."""
    events: EventQueue = queue.SimpleQueue()
    machine = FakeHost(HOST)
    pool = GuardPool(
        "r1", ManualClock(), events, lambda _host: FakeRemote(machine), lambda _host: route_error, ("guard",)
    )
    pool.arm((HOST,), left_s=60.0, heartbeat_timeout_s=5.0)
    return events.get(timeout=10.0), machine


def test_i1_failed_route_check_prevents_arming() -> None:
    event, machine = arm_host("auth: no key fits")
    assert isinstance(event, ev.GuardRefused)
    assert event.reason == "abort route check failed: auth: no key fits"
    assert machine.calls == []


def test_i1_guard_is_opened_after_route_check() -> None:
    event, machine = arm_host(None)
    assert isinstance(event, ev.GuardRefused)
    assert event.reason.startswith("protocol: ")
    assert machine.calls == [("guard",)]


TWO_ROUTES = Host("n1", (Route("127.0.0.1"), Route("127.0.0.2")))


def acknowledge_all(line: str) -> tuple[str, ...]:
    """A guard that acknowledges every command."""
    number, command, *_ = line.split()
    return (f"{number} ok {command} timer=ok",)


def make_guarded_host(host: Host, outcome: CommandOutcome) -> FakeHost:
    """A host that answers `id -u` with `outcome` and can start a guard."""
    return FakeHost(host, commands={("id", "-u"): outcome}, channels={("guard",): acknowledge_all})


class FakeNetwork:
    """A host that accepts only certain transports and addresses."""

    def __init__(self, *works: tuple[Transport, str]) -> None:
        self.works = works
        self.dialled: list[tuple[Transport, str]] = []

    def connect(self, host: Host, route: int = 0) -> Remote:
        target = host.transport, host.routes[route].address
        self.dialled.append(target)
        if target in self.works:
            return FakeRemote(make_guarded_host(host, Completed(0, b"0\n", b"", 0.1)))
        refused = any(address == target[1] for _, address in self.works)
        if refused:
            return FakeRemote(make_guarded_host(host, Unreachable(host.name, Why.AUTH, "no key fits")))
        return FakeRemote(FakeHost(host, fault=FakeFault.UNREACHABLE))


@contextmanager
def start_pool(machine: FakeNetwork) -> Iterator[tuple[GuardPool, SshKiller, EventQueue]]:
    """Start a pool and its killer, wired as in a run."""
    events: EventQueue = queue.SimpleQueue()
    killer = SshKiller(machine.connect)
    pool = GuardPool(
        "r1", ManualClock(), events, machine.connect, killer.verify_abort_route, ("guard",), dialer=killer.dialer
    )
    pool.start()
    try:
        yield pool, killer, events
    finally:
        pool.close()


@pytest.mark.parametrize(
    ("works", "facts"),
    [
        ((Transport.PARAMIKO, "127.0.0.1"), ("transport=paramiko", "route=1")),
        ((Transport.PARAMIKO, "127.0.0.2"), ("transport=paramiko", "route=2")),
        ((Transport.OPENSSH, "127.0.0.1"), ("transport=openssh", "route=1", "fell-back=auth")),
        ((Transport.OPENSSH, "127.0.0.2"), ("transport=openssh", "route=2", "fell-back=auth")),
    ],
)
def test_host_is_armed_over_first_working_route(works: tuple[Transport, str], facts: tuple[str, ...]) -> None:
    machine = FakeNetwork(works)
    with start_pool(machine) as (pool, _, events):
        pool.arm((TWO_ROUTES,), left_s=60.0, heartbeat_timeout_s=5.0)
        event = events.get(timeout=30.0)
    assert event == ev.GuardArmed(0.0, "n1", ("timer=ok", *facts))
    assert machine.dialled[-1] == works


def test_i6_threads_that_keep_deadlines_never_read_known_hosts(monkeypatch: pytest.MonkeyPatch) -> None:
    readers = list[str]()

    def load_trusted_keys(_route: Route) -> host_keys.TrustedKeys:
        readers.append(current_thread().name)
        return host_keys.TrustedKeys(())

    monkeypatch.setattr(host_keys, "load_trusted_keys", load_trusted_keys)
    with start_pool(FakeNetwork((Transport.PARAMIKO, "127.0.0.2"))) as (pool, killer, events):
        killer.kill(TWO_ROUTES, "r1", "test", None)
        pool.arm((TWO_ROUTES,), left_s=60.0, heartbeat_timeout_s=5.0)
        assert isinstance(events.get(timeout=30.0), ev.GuardArmed)
    assert readers == ["arm-n1"]


def test_arm_is_sent_before_any_broadcast() -> None:
    """A guard rejects a heartbeat before `arm`, which ends the run. This happened with 200 hosts."""
    heartbeats = list[Thread]()

    class HeartbeatOnInsert(dict[str, GuardConnection]):
        def __setitem__(self, name: str, member: GuardConnection) -> None:
            super().__setitem__(name, member)
            heartbeats.append(Thread(target=pool.send_command, args=("beat",)))
            heartbeats[0].start()
            heartbeats[0].join(0.2)

    with start_pool(FakeNetwork((Transport.PARAMIKO, "127.0.0.1"))) as (pool, _, events):
        pool.connections = HeartbeatOnInsert()
        pool.arm((HOST,), left_s=60.0, heartbeat_timeout_s=5.0)
        seen = [type(events.get(timeout=30.0)) for _ in range(2)]
        heartbeats[0].join(30.0)
    assert seen == [ev.GuardArmed, ev.GuardAcknowledged]


def test_host_reached_after_quit_is_not_armed() -> None:
    with start_pool(FakeNetwork((Transport.PARAMIKO, "127.0.0.1"))) as (pool, _, events):
        pool.quit()
        pool.arm((HOST,), left_s=60.0, heartbeat_timeout_s=5.0)
        assert events.get(timeout=30.0) == ev.GuardRefused(0.0, "n1", "the run ended during arming")


def send_premature_proof(line: str) -> tuple[str, ...]:
    """A guard that also sends a proof for the next, unsent command."""
    number = int(line.split()[0])
    proof = "state=CLEAN stopped=0 scans=2 took_ms=1 detail=grep"
    return (*acknowledge_all(line), f"! proof {number + 1} {proof}", f"! proof {number} {proof}")


def test_i5_proof_for_unsent_command_is_ignored() -> None:
    host = Host("n1", (Route("127.0.0.1"),))
    machine = FakeHost(
        host, commands={("id", "-u"): Completed(0, b"0\n", b"", 0.1)}, channels={("guard",): send_premature_proof}
    )
    events: EventQueue = queue.SimpleQueue()
    killer = SshKiller(lambda _host, _route: FakeRemote(machine))
    pool = GuardPool(
        "r1",
        ManualClock(),
        events,
        lambda _host: FakeRemote(machine),
        killer.verify_abort_route,
        ("guard",),
        dialer=killer.dialer,
    )
    pool.start()
    try:
        pool.arm((host,), left_s=60.0, heartbeat_timeout_s=5.0)
        seen = [events.get(timeout=30.0), events.get(timeout=30.0)]
        with pytest.raises(queue.Empty):
            events.get(timeout=0.2)
    finally:
        pool.close()
    assert [type(event) for event in seen] == [ev.GuardArmed, ev.HostProven]


def test_i1_guard_uses_verified_route() -> None:
    """Both routes work for the guard, but verification succeeded over the second one with OpenSSH."""
    machine = FakeNetwork((Transport.OPENSSH, "127.0.0.2"))
    with start_pool(machine) as (pool, killer, events):
        assert killer.verify_abort_route(TWO_ROUTES) is None
        machine.works = tuple((t, r.address) for t in Transport for r in TWO_ROUTES.routes)
        machine.dialled.clear()
        pool.arm((TWO_ROUTES,), left_s=60.0, heartbeat_timeout_s=5.0)
        assert isinstance(events.get(timeout=30.0), ev.GuardArmed)
    assert set(machine.dialled) == {(Transport.OPENSSH, "127.0.0.2")}


def get_open_error(machine: FakeHost, dialer: Dialer) -> str:
    """Return why the channel could not be opened."""
    result = ChannelOpener(lambda _: FakeRemote(machine), dialer, ("guard",)).open(machine.host, 60.0)
    assert isinstance(result, str)
    return result


def test_lost_connection_is_retried_with_bounded_backoff() -> None:
    pauses = list[float]()

    class Dropping(FakeRemote):
        def open_channel(self, argv: object, *, deadline_s: float) -> Unreachable:
            return Unreachable("n1", Why.LOST, "hung up")

    dialer = Dialer(sleep=pauses.append, jitter=lambda: 0.5)
    opener = ChannelOpener(lambda _: Dropping(FakeHost(HOST)), dialer, ("guard",))
    assert opener.open(HOST, 60.0) == "lost: hung up"
    assert len(pauses) == 2
    assert 1.5 < pauses[0] < pauses[1]


def test_permanent_failure_is_not_retried() -> None:
    dialer = Dialer(sleep=lambda _: pytest.fail("there was a second try"))
    assert get_open_error(FakeHost(HOST), dialer).startswith("protocol: ")
    assert get_open_error(FakeHost(HOST, fault=FakeFault.FROZEN), dialer).startswith("the guard did not start")
    assert get_open_error(FakeHost(replace(HOST, routes=())), dialer) == "no route"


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
        return Timed(make_guarded_host(host, Completed(0, b"", b"", 0.0)))

    result = ChannelOpener(connect, Dialer(), ("guard",)).open(TWO_ROUTES, 60.0)
    assert isinstance(result, OpenChannel)
    assert result.candidate.route == 1
    assert [address for address, _ in given] == ["127.0.0.1", "127.0.0.2"]
    assert given[0][1] <= 30.0 < given[1][1]


def test_host_is_refused_when_no_thread_is_available() -> None:
    with exhaust_threads():
        event, _ = arm_host(None)
    assert isinstance(event, ev.GuardRefused)
    assert event.reason == "cannot start a thread on this machine"


class ObservedRemote(FakeRemote):
    """Records `close`, and opens its channel only when `may_open` is set."""

    def __init__(self, machine: FakeHost) -> None:
        super().__init__(machine)
        self.open_requested, self.may_open, self.closed = Event(), Event(), Event()

    def open_channel(self, argv: Sequence[str], *, deadline_s: float) -> Channel | Unreachable | TimedOut:
        self.open_requested.set()
        assert self.may_open.wait(30.0)
        return super().open_channel(argv, deadline_s=deadline_s)

    def close(self) -> None:
        self.closed.set()


@contextmanager
def start_arming() -> Iterator[tuple[GuardPool, ObservedRemote, FakeHost]]:
    """Yield a pool that is in the middle of arming its host."""
    machine = make_guarded_host(HOST, Completed(0, b"", b"", 0.0))
    remote, events = ObservedRemote(machine), EventQueue()
    pool = GuardPool("r1", ManualClock(), events, lambda _: remote, lambda _: None, ("guard",))
    pool.start()
    try:
        pool.arm((HOST,), left_s=60.0, heartbeat_timeout_s=5.0)
        assert remote.open_requested.wait(30.0)
        yield pool, remote, machine
    finally:
        pool.close()


def test_close_closes_all_connections() -> None:
    with start_arming() as (pool, remote, _):
        remote.may_open.set()
        assert isinstance(pool.events.get(timeout=30.0), ev.GuardArmed)
        assert not remote.closed.is_set()
        pool.close()
        assert remote.closed.is_set()


def test_close_closes_connection_of_lost_guard() -> None:
    with start_arming() as (pool, remote, machine):
        remote.may_open.set()
        assert isinstance(pool.events.get(timeout=30.0), ev.GuardArmed)
        machine.drop_channels()
        assert isinstance(pool.events.get(timeout=30.0), ev.GuardLost)
        pool.close()
        assert remote.closed.is_set()


def test_i1_reader_failure_reports_guard_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    with start_arming() as (pool, remote, machine):
        remote.may_open.set()
        assert isinstance(pool.events.get(timeout=30.0), ev.GuardArmed)
        monkeypatch.setattr(machine.opened[0], "receive", lambda: 1 / 0)
        machine.opened[0].push_lines("2 ok beat")
        event = pool.events.get(timeout=30.0)
    assert isinstance(event, ev.GuardLost)
    assert event.reason == "guard reader thread failed: ZeroDivisionError: division by zero"


def test_guard_is_not_armed_after_close() -> None:
    """Another host refused while this login was in progress."""
    with start_arming() as (pool, remote, machine):
        pool.close()
        remote.may_open.set()
        assert remote.closed.wait(30.0)
        assert machine.opened[0].sent == []


def test_i1_reply_to_earlier_heartbeat_does_not_count() -> None:
    """The reply was in transit when the host froze."""
    with start_arming() as (pool, remote, machine):
        remote.may_open.set()
        assert isinstance(pool.events.get(timeout=30.0), ev.GuardArmed)
        machine.fault = FakeFault.FROZEN
        pool.send_command("beat")
        advance_clock(pool, 1.0)
        machine.opened[0].push_lines("2 ok beat")
        assert isinstance(pool.events.get(timeout=30.0), ev.GuardAcknowledged)
        assert pool.find_unresponsive_hosts(("n1",), 0.1) == ("n1",)
        machine.fault = FakeFault.NONE
        assert pool.find_unresponsive_hosts(("n1",), 30.0) == ()


def test_i5_delayed_proof_is_dated_to_its_command() -> None:
    with start_arming() as (pool, remote, machine):
        remote.may_open.set()
        assert isinstance(pool.events.get(timeout=30.0), ev.GuardArmed)
        machine.fault = FakeFault.FROZEN
        pool.send_command("prove")
        advance_clock(pool, 7.0)
        machine.opened[0].push_lines("! proof 2 state=CLEAN stopped=0 scans=2 took_ms=400 detail=grep")
        event = pool.events.get(timeout=30.0)
    assert isinstance(event, ev.HostProven)
    assert event.proof.took_s == 7.0


def advance_clock(pool: GuardPool, span_s: float) -> None:
    assert isinstance(pool.clock, ManualClock)
    pool.clock.advance(span_s)


class RemovingOnRead(dict[int, tuple[str, float]]):
    """Removes another guard from the pool while these commands are being read."""

    def __init__(self, members: dict[str, GuardConnection]) -> None:
        super().__init__()
        self.members = members

    def values(self) -> Any:
        self.members.pop("n2")
        return super().values()


def test_wait_for_quit_tolerates_concurrent_removal() -> None:
    events = EventQueue()
    pool = GuardPool("r1", ManualClock(), events, lambda _: FakeRemote(FakeHost(HOST)), lambda _: None, ())
    for name in ("n1", "n2"):
        remote = FakeRemote(FakeHost(HOST))
        channel = FakeChannel(FakeHost(HOST), acknowledge_all)
        pool.connections[name] = GuardConnection(name, remote, channel, channel.fileno(), GuardTranslator(name))
    pool.connections["n1"].pending = RemovingOnRead(pool.connections)
    pool.wait_for_quit(1.0)
    assert list(pool.connections) == ["n1"]


def test_arm_command_includes_limits() -> None:
    """The etcd limit goes only to hosts with a metrics URL. The reply lists what each host can enforce."""
    events: EventQueue = queue.SimpleQueue()
    routes = (Route("127.0.0.1"),)
    hosts = (Host("n1", routes, etcd_metrics_url="http://127.0.0.1:2381/metrics"), Host("n2", routes))
    answer = "1 ok arm cgroup=v2 limit_flush=refused:old-diskstats"
    machines = {host.name: FakeHost(host, channels={("guard",): lambda _: (answer,)}) for host in hosts}
    pool = GuardPool(
        "r1",
        ManualClock(),
        events,
        lambda host: FakeRemote(machines[host.name]),
        lambda _host: None,
        ("guard",),
        "ann@ops:7",
    )
    pool.start()
    limits = (TripLimit(Trip.FLUSH, 0.5, 5.0), TripLimit(Trip.ETCD_FSYNC, 2.5, 10.0))
    pool.arm(hosts, left_s=60.0, heartbeat_timeout_s=5.0, limits=limits)
    replies = (events.get(timeout=10.0), events.get(timeout=10.0))
    pool.close()
    facts = ("cgroup=v2", "limit_flush=refused:old-diskstats")
    assert [event.facts[:2] for event in replies if isinstance(event, ev.GuardArmed)] == [facts, facts]
    fsync = "etcd_fsync=4.096:10:http://127.0.0.1:2381/metrics"
    sent = [machine.opened[0].sent for machine in machines.values()]
    assert sent == [[f"1 arm r1 60 5 ann@ops:7 flush=500:5 {fsync}"], ["1 arm r1 60 5 ann@ops:7 flush=500:5"]]


@pytest.mark.parametrize(("output", "late_s"), [("late_s=598", {"n1": 598.0}), ("late_s=none", {"n1": 0.0}), ("", {})])
def test_late_kill_duration_is_recorded_on_quit(output: str, late_s: dict[str, float]) -> None:
    def answer_quit(line: str) -> tuple[str, ...]:
        number, command, *_ = line.split()
        return (f"{number} ok {command} {output if command == 'quit' else ''}".rstrip(),)

    class QuittingNetwork(FakeNetwork):
        def connect(self, host: Host, route: int = 0) -> Remote:
            root = Completed(0, b"0\n", b"", 0.1)
            machine = FakeHost(host, commands={("id", "-u"): root}, channels={("guard",): answer_quit})
            return FakeRemote(machine)

    with start_pool(QuittingNetwork()) as (pool, _, events):
        pool.arm((HOST,), left_s=60.0, heartbeat_timeout_s=5.0)
        assert isinstance(events.get(timeout=30.0), ev.GuardArmed)
        pool.quit()
        pool.wait_for_quit(10.0)
        assert pool.late_s == late_s


@pytest.mark.parametrize(
    ("host_count", "frozen_count", "expected"),
    [(3, 0, ["2 kill test"]), (16, 0, ["2 kill test hold", "3 scan"]), (16, 1, ["2 kill test hold", "3 scan"])],
)
def test_large_pool_holds_its_scans_but_not_for_a_frozen_host(host_count, frozen_count, expected):
    hosts = [replace(HOST, name=f"n{index}") for index in range(host_count)]
    machines = {host.name: FakeHost(host, channels={("guard",): acknowledge_all}) for host in hosts}
    events = queue.SimpleQueue()
    pool = GuardPool("r1", ManualClock(), events, lambda h: FakeRemote(machines[h.name]), lambda _: None, ("guard",))
    pool.start()
    try:
        pool.arm(hosts, left_s=60.0, heartbeat_timeout_s=5.0)
        assert all(isinstance(events.get(timeout=10), ev.GuardArmed) for _ in hosts)
        for host in hosts[:frozen_count]:
            machines[host.name].fault = FakeFault.FROZEN
        pool.send_kill("test")
        assert eventually(lambda: all(machine.opened[0].sent[1:] == expected for machine in machines.values()))
    finally:
        pool.close()
