"""The race between the run's guards and new SSH connections: ordering, and which proof wins."""

import threading
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

import pytest

from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import HostProof, HostState, Survivor
from stressor.safety.abort import race
from stressor.safety.abort.control_client import (
    HEAD_START_S,
    ControlCallback,
    ControlClosed,
    KillAcknowledged,
    RelayedProof,
    RequestAccepted,
)
from stressor.safety.abort.kill import KillProgress
from stressor.safety.abort.race import (
    RELAYED_DETAIL,
    AbortEvent,
    AbortRace,
    AbortRequester,
    SshKillStarted,
    merge_proofs,
)
from stressor.safety.guard.protocol import StoppedRun
from tests.support.thread_limits import exhaust_threads

WAIT_S = 20.0
HOSTS = (Host("a", ()), Host("b", ()), Host("c", ()))
DEFAULTS = {host.name: HostProof(host.name, HostState.UNREACHABLE, detail="silent") for host in HOSTS}


def make_clean_proof(host: str) -> HostProof:
    return HostProof(host, HostState.CLEAN, 0, (), 0.6)


def make_stopped_proof(host: str, count: int = 5) -> HostProof:
    return HostProof(host, HostState.STOPPED, count, (), 0.4)


@dataclass
class FakeClusterKill:
    """Yields `lines` and records the order of the hosts in `orders`."""

    lines: tuple[KillProgress, ...] = ()
    hold: threading.Event | None = None
    orders: list[str] = field(default_factory=list)
    expired: bool = False

    def __call__(self, hosts: tuple[Host, ...]) -> Iterator[KillProgress]:
        self.orders += [host.name for host in hosts]
        yield from self.lines
        if self.hold is not None:
            self.expired = not self.hold.wait(WAIT_S)


def final_result(proof: HostProof) -> KillProgress:
    return KillProgress(1.0, proof, 1, last=True)


def retried_result(proof: HostProof) -> KillProgress:
    return KillProgress(1.0, proof, 1, last=False)


class JumpingClock:
    """Jumps past every deadline after `reads` calls, so that tests never wait."""

    def __init__(self, reads: int) -> None:
        self.reads = reads

    def __call__(self) -> float:
        self.reads -= 1
        return 0.0 if self.reads >= 0 else 1e6


def make_requester(*messages: object) -> AbortRequester:
    def ask(on_message: ControlCallback) -> None:
        for message in messages:
            on_message(message)  # type: ignore[arg-type]

    return ask


def zero_clock() -> float:
    return 0.0


def make_race(
    kill_hosts: FakeClusterKill, *requests: AbortRequester, counts: bool = True, budget_s: float = WAIT_S
) -> AbortRace:
    return AbortRace(kill_hosts, requests, zero_clock, budget_s, trust_relayed=counts)


def collect_events(abort_race: AbortRace) -> list[AbortEvent]:
    return list(abort_race.run(HOSTS))


ALL_CLEAN = tuple(final_result(make_clean_proof(host.name)) for host in HOSTS)


def test_ssh_kill_starts_at_once_without_a_run() -> None:
    ssh_kill = FakeClusterKill(ALL_CLEAN)
    assert collect_events(make_race(ssh_kill)) == [SshKillStarted(0, 3), *ALL_CLEAN]
    assert ssh_kill.orders == ["a", "b", "c"]


def test_dead_run_gets_no_head_start() -> None:
    ssh_kill = FakeClusterKill(ALL_CLEAN)
    events = collect_events(make_race(ssh_kill, make_requester(ControlClosed("Connection refused"))))
    assert events[:2] == [ControlClosed("Connection refused"), SshKillStarted(0, 3)]


def test_unacknowledged_hosts_are_killed_first() -> None:
    ssh_kill = FakeClusterKill(ALL_CLEAN)
    requester = make_requester(RequestAccepted(), KillAcknowledged("a"), KillAcknowledged("c"), ControlClosed("ended"))
    collect_events(make_race(ssh_kill, requester))
    assert ssh_kill.orders == ["b", "a", "c"]


def test_the_head_start_ends_when_every_guard_has_reported(monkeypatch):
    monkeypatch.setattr(race, "HEAD_START_S", WAIT_S)
    acknowledgements = [KillAcknowledged(host.name) for host in HOSTS]
    reports = [RelayedProof(make_stopped_proof(host.name)) for host in HOSTS]
    events = collect_events(make_race(FakeClusterKill(ALL_CLEAN), make_requester(*acknowledgements, *reports)))
    assert events[:7] == [*acknowledgements, *reports, SshKillStarted(3, 0)]


def test_acknowledgements_without_proof_skip_no_host() -> None:
    ssh_kill, stay = FakeClusterKill(ALL_CLEAN), threading.Event()

    def lie(on_message: ControlCallback) -> None:
        for host in HOSTS:
            on_message(KillAcknowledged(host.name))
        stay.wait(WAIT_S)

    abort_race = make_race(ssh_kill, lie)
    events = collect_events(abort_race)
    stay.set()
    assert SshKillStarted(3, 0) in events
    assert sorted(ssh_kill.orders) == ["a", "b", "c"]
    assert abort_race.collect_proofs(DEFAULTS) == {host.name: make_clean_proof(host.name) for host in HOSTS}


def test_frozen_run_delays_only_by_head_start() -> None:
    """The run accepts the request and never replies."""
    stay = threading.Event()
    at_s = iter([0.0, 0.1, HEAD_START_S + 0.001])
    ssh_kill = FakeClusterKill(ALL_CLEAN)

    def freeze(_hear: ControlCallback) -> None:
        stay.wait(WAIT_S)

    abort_race = AbortRace(ssh_kill, (freeze,), lambda: next(at_s, 1.0), WAIT_S)
    events = collect_events(abort_race)
    stay.set()
    assert events == [SshKillStarted(0, 3), *ALL_CLEAN]


def test_hung_ssh_kill_is_abandoned_at_budget() -> None:
    hold = threading.Event()
    abort_race = AbortRace(
        FakeClusterKill((final_result(make_clean_proof("a")),), hold=hold), (), JumpingClock(2), 60.0
    )
    list(abort_race.run(HOSTS))
    hold.set()
    assert abort_race.collect_proofs(DEFAULTS)["b"] == DEFAULTS["b"]


def test_hosts_without_result_stay_unreachable() -> None:
    abort_race = make_race(FakeClusterKill((final_result(make_clean_proof("a")),)))
    list(abort_race.run(HOSTS))
    assert [abort_race.collect_proofs(DEFAULTS)[name].state for name in "abc"] == [
        HostState.CLEAN,
        HostState.UNREACHABLE,
        HostState.UNREACHABLE,
    ]


def test_interrupt_returns_results_so_far() -> None:
    hold = threading.Event()
    abort_race = make_race(FakeClusterKill((final_result(make_clean_proof("a")),), hold=hold))
    for event in abort_race.run(HOSTS):
        if event == final_result(make_clean_proof("a")):
            abort_race.interrupt()
    hold.set()
    assert abort_race.collect_proofs(DEFAULTS) == {**DEFAULTS, "a": make_clean_proof("a")}


def test_host_proven_by_guard_is_not_retried() -> None:
    hold = threading.Event()
    silent = HostProof("a", HostState.UNREACHABLE, detail="no banner")
    ssh_kill = FakeClusterKill(
        (retried_result(silent), final_result(make_clean_proof("b")), final_result(make_clean_proof("c"))), hold=hold
    )
    abort_race = make_race(
        ssh_kill, make_requester(RequestAccepted(), RelayedProof(make_stopped_proof("a")), ControlClosed("ended"))
    )
    events = collect_events(abort_race)
    hold.set()
    assert events[-1] == final_result(make_clean_proof("c"))
    assert not ssh_kill.expired, "it was waited for until the sweep gave up"
    assert abort_race.collect_proofs(DEFAULTS)["a"].state is HostState.STOPPED
    assert abort_race.collect_proofs(DEFAULTS)["a"].detail == RELAYED_DETAIL


def test_i5_relayed_proofs_do_not_cover_several_runs() -> None:
    silent = tuple(final_result(HostProof(h.name, HostState.UNREACHABLE)) for h in HOSTS)
    messages = (RelayedProof(make_stopped_proof(h.name)) for h in HOSTS)
    abort_race = make_race(FakeClusterKill(silent), make_requester(*messages, ControlClosed("ended")), counts=False)
    collect_events(abort_race)
    assert {p.state for p in abort_race.collect_proofs(DEFAULTS).values()} == {HostState.UNREACHABLE}


STUCK = HostProof("a", HostState.SURVIVORS, 1, (Survivor(7, "fio", "D", "w", 3.0),), 5.0)
CHANGED = HostProof("a", HostState.KEY_CHANGED, detail="a shows another key")
SILENT = HostProof("a", HostState.UNVERIFIED, detail="no answer for 8 s")
DOUBTFUL = HostProof("a", HostState.UNVERIFIED, 0, (), 2.0, "proc")


@pytest.mark.parametrize("direct", [STUCK, CHANGED, DOUBTFUL])
def test_i5_direct_failure_outranks_relayed_success(direct: HostProof) -> None:
    assert merge_proofs(direct, make_stopped_proof("a")) == direct


@pytest.mark.parametrize("direct", [SILENT, None])
def test_relayed_proof_is_used_and_labelled_without_direct_reply(direct: HostProof | None) -> None:
    result = merge_proofs(direct, make_stopped_proof("a"))
    assert result is not None
    assert (result.state, result.stopped, result.detail) == (HostState.STOPPED, 5, RELAYED_DETAIL)
    worse = merge_proofs(direct, STUCK)
    assert worse is not None
    assert worse.state is HostState.SURVIVORS


def test_guard_kill_count_is_kept() -> None:
    result = settle_host(make_stopped_proof("a"), direct=make_clean_proof("a"))
    assert (result.state, result.stopped, result.detail) == (HostState.STOPPED, 5, "")
    assert settle_host(make_stopped_proof("a"), direct=make_stopped_proof("a", 9)) == make_stopped_proof("a", 9)
    assert merge_proofs(None, None) is None


def settle_host(*relayed, direct, counts=True):
    """Return the result of host `a` after these reports of its guard, and then one over a new connection."""
    requester = make_requester(*map(RelayedProof, relayed), ControlClosed("ended"))
    abort_race = make_race(FakeClusterKill((final_result(direct),)), requester, counts=counts)
    collect_events(abort_race)
    return abort_race.collect_proofs(DEFAULTS)["a"]


def test_a_later_empty_scan_does_not_erase_the_kill_count():
    result = settle_host(make_stopped_proof("a", 89), make_clean_proof("a"), direct=make_stopped_proof("a", 1))
    assert (result.state, result.stopped) == (HostState.STOPPED, 89)


def test_a_kill_by_another_machines_run_is_counted_and_named():
    progress = replace(final_result(make_clean_proof("a")), stopped_runs=(StoppedRun("r1", 89, 0.5),))
    abort_race = make_race(FakeClusterKill((progress,)))
    (shown,) = (event.proof for event in collect_events(abort_race) if isinstance(event, KillProgress))
    assert shown == abort_race.collect_proofs(DEFAULTS)["a"]
    assert (shown.state, shown.stopped, abort_race.stopped_runs) == (HostState.STOPPED, 89, {"r1"})


@pytest.mark.parametrize(
    ("guard_uptime_s", "counts", "state"),
    [(100.5, True, HostState.STOPPED), (99.5, True, HostState.SURVIVORS), (100.5, False, HostState.SURVIVORS)],
)
def test_survivors_stand_unless_a_newer_scan_of_the_same_load_is_clean(guard_uptime_s, counts, state):
    relayed = replace(make_stopped_proof("a"), uptime_s=guard_uptime_s)
    assert settle_host(relayed, direct=replace(STUCK, uptime_s=100.0), counts=counts).state is state


@pytest.mark.parametrize("late_report", [replace(DOUBTFUL, uptime_s=99.5), DOUBTFUL])
def test_an_older_or_missing_scan_does_not_replace_a_guards_proof(late_report):
    newer = replace(make_stopped_proof("a"), uptime_s=100.0)
    assert settle_host(newer, late_report, direct=SILENT).state is HostState.STOPPED


def test_i11_a_newer_inconclusive_scan_replaces_a_guards_proof():
    older = replace(make_stopped_proof("a"), uptime_s=99.5)
    assert settle_host(older, replace(DOUBTFUL, uptime_s=100.0), direct=SILENT).state is HostState.UNVERIFIED


def test_ssh_kill_runs_when_no_thread_is_available() -> None:
    sweep = FakeClusterKill(tuple(final_result(make_clean_proof(host.name)) for host in HOSTS))
    abort_race = AbortRace(sweep, (lambda _hear: pytest.fail("the run was contacted"),), lambda: 0.0, 60.0)
    with exhaust_threads():
        events = list(abort_race.run(HOSTS))
    assert [line for line in events if isinstance(line, KillProgress)] == list(sweep.lines)
