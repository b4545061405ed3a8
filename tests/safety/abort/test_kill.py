"""Kills over new SSH connections: proofs, route order and the budget."""

import threading
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import pairwise

import pytest

from stressor.access.ssh.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable
from stressor.access.ssh.base import UnreachableReason as Why
from stressor.access.ssh.dialer import AUTH_RETRY_S, Dialer
from stressor.access.ssh.routing import RouteCandidate, list_direct_routes
from stressor.base.model.hosts import Host, Route, Transport
from stressor.base.model.outcomes import HostState
from stressor.safety.abort.kill import ClusterKiller, KillProgress, SshKiller, evaluate_kill_outcome, summarize_attempt
from stressor.safety.guard.protocol import StoppedRun
from tests.support.fake_clock import ManualClock
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote
from tests.support.thread_limits import exhaust_threads

CLEAN = b"! hello kill r1 boot=1.0\n! proof 0 state=CLEAN stopped=0 scans=2 took_ms=400 detail=x\n"
STOPPED = CLEAN.replace(b"state=CLEAN stopped=0", b"state=STOPPED stopped=3")


def make_host(name: str = "n1", routes: int = 1) -> Host:
    return Host(name, tuple(Route(f"127.0.0.{i + 1}") for i in range(routes)))


@pytest.mark.parametrize(
    ("outcome", "state"),
    [
        (Completed(0, CLEAN, b"", 0.1), HostState.CLEAN),
        (Completed(0, STOPPED, b"", 0.1), HostState.STOPPED),
        (Completed(0, b"", b"", 0.1), HostState.UNVERIFIED),
        (Completed(0, b"all is well\n", b"", 0.1), HostState.UNVERIFIED),
        (TimedOut("n1", 8.0), HostState.UNVERIFIED),
        (Unreachable("n1", Why.NO_ROUTE, "no route"), HostState.UNREACHABLE),
        (Unreachable("n1", Why.KEY_CHANGED, "other key"), HostState.KEY_CHANGED),
    ],
)
def test_i5_only_a_proof_line_is_evidence(outcome: CommandOutcome, state: HostState) -> None:
    assert evaluate_kill_outcome("n1", outcome).state is state


def test_i5_an_answer_about_another_run_is_no_evidence() -> None:
    of_r1 = Completed(0, STOPPED, b"", 0.1)
    assert evaluate_kill_outcome("n1", of_r1, "r1").state is HostState.STOPPED
    assert evaluate_kill_outcome("n1", of_r1, "r2").state is HostState.UNVERIFIED
    lying = FakeHost(make_host(), commands={("sh",): of_r1})
    assert make_killer(lying).kill(lying.host, "r2", "test", 0.0).state is HostState.UNVERIFIED


def make_killer(*machines: FakeHost) -> SshKiller:
    by_name = {machine.host.name: machine for machine in machines}
    return SshKiller(lambda target, _route: FakeRemote(by_name[target.name]))


def test_the_next_route_is_taken_when_the_first_is_dead() -> None:
    target = make_host(routes=2)
    machines = {
        0: FakeHost(target, fault=FakeFault.UNREACHABLE),
        1: FakeHost(target, commands={("sh",): Completed(0, STOPPED, b"", 0.1)}),
    }

    def connect(_host: Host, route: int) -> Remote:
        return FakeRemote(machines[route])

    proof = SshKiller(connect).kill(target, "r1", "test", 0.0)
    assert (proof.state, proof.stopped) == (HostState.STOPPED, 3)


def test_exit_0_without_proof_is_unverified() -> None:
    liar = FakeHost(make_host(), fault=FakeFault.LYING)
    assert make_killer(liar).kill(liar.host, "r1", "test", 0.0).state is HostState.UNVERIFIED


def make_cluster_killer(clock: ManualClock, budget_s: float, *machines: FakeHost) -> ClusterKiller:
    return ClusterKiller(make_killer(*machines), clock.now_s, clock.advance, budget_s)


def test_every_host_is_tried_until_proven_or_the_budget_ends() -> None:
    clock = ManualClock()
    healthy = FakeHost(make_host("well"), commands={("sh",): Completed(0, CLEAN, b"", 0.1)})
    dead = FakeHost(make_host("dead"), fault=FakeFault.UNREACHABLE)
    lines = list(make_cluster_killer(clock, 6.0, healthy, dead).run((healthy.host, dead.host), "r1", "test", 0.0))
    last = {line.proof.host: line for line in lines if line.last}
    assert last["well"].proof.state is HostState.CLEAN
    assert last["dead"].proof.state is HostState.UNREACHABLE
    assert last["dead"].attempt > 1
    assert clock.now_s() <= 6.0


def test_a_changed_key_is_not_tried_again() -> None:
    other = FakeHost(make_host(), fault=FakeFault.KEY_CHANGED)
    lines = list(make_cluster_killer(ManualClock(), 60.0, other).run((other.host,), "r1", "test", 0.0))
    assert [line.proof.state for line in lines] == [HostState.KEY_CHANGED]


def verify_routes(*outcomes: CommandOutcome) -> str | None:
    target = make_host(routes=len(outcomes))
    machines = [FakeHost(target, commands={("id", "-u"): answer}) for answer in outcomes]
    return SshKiller(lambda _host, route: FakeRemote(machines[route])).verify_abort_route(target)


def test_i1_root_login_on_any_route_passes_verification() -> None:
    assert verify_routes(Completed(0, b"Welcome to n1\n0\n", b"", 0.1)) is None
    assert verify_routes(TimedOut("n1", 8.0), Completed(0, b"0\n", b"", 0.1)) is None


@pytest.mark.parametrize(
    ("outcome", "reason"),
    [
        (Completed(0, b"1000\n", b"", 0.1), "not root, UID is 1000"),
        (Completed(0, b"", b"", 0.1), "not root, UID is unknown"),
        (Completed(127, b"0\n", b"", 0.1), "`id -u` exited 127"),
        (TimedOut("n1", 8.0), "login timed out after 8 s"),
        (Unreachable("n1", Why.SUDO, "a password is required"), "sudo: a password is required"),
    ],
)
def test_i1_verification_fails_without_root(outcome: CommandOutcome, reason: str) -> None:
    assert verify_routes(outcome) == reason


WAIT_S = 60.0


def make_unreachable(reason: Why = Why.SILENT) -> Unreachable:
    return Unreachable("n1", reason, f"it is {reason}")


def summarize_outcomes(*outcomes: CommandOutcome, routes: int = 1) -> tuple[HostState, tuple[Why, ...], bool, str]:
    """Summarize one outcome per route."""
    candidates = list_direct_routes(make_host(routes=max(routes, len(outcomes))))
    attempt = summarize_attempt(make_host(), list(zip(candidates, outcomes, strict=False)))
    return attempt.proof.state, attempt.reasons, attempt.final, attempt.proof.detail


@pytest.mark.parametrize(
    ("outcomes", "state", "final"),
    [
        ((), HostState.UNREACHABLE, False),
        ((make_unreachable(), make_unreachable(Why.KEY_CHANGED)), HostState.KEY_CHANGED, False),
        ((make_unreachable(Why.KEY_CHANGED), make_unreachable(Why.KEY_CHANGED)), HostState.KEY_CHANGED, True),
        ((make_unreachable(Why.KEY_CHANGED), TimedOut("n1", 8.0)), HostState.UNVERIFIED, False),
        ((make_unreachable(), TimedOut("n1", 8.0)), HostState.UNVERIFIED, False),
        ((TimedOut("n1", 8.0), Completed(0, CLEAN, b"", 0.1)), HostState.CLEAN, False),
    ],
)
def test_most_informative_outcome_wins(outcomes: Sequence[CommandOutcome], state: HostState, final: bool) -> None:
    result = summarize_outcomes(*outcomes)
    assert (result[0], result[2]) == (state, final)


def test_proof_notes_changed_key_on_other_route() -> None:
    _, _, _, detail = summarize_outcomes(make_unreachable(Why.KEY_CHANGED), Completed(0, CLEAN, b"", 0.1))
    assert "via route 2, 127.0.0.2" in detail
    assert "route 1 has a changed host key" in detail


def test_frozen_route_does_not_delay_the_next() -> None:
    target, thawed = make_host(routes=2), threading.Event()

    def frozen(_argv: tuple[str, ...], _stdin: bytes) -> CommandOutcome:
        thawed.wait(WAIT_S)
        return make_unreachable()

    machines = [
        FakeHost(target, commands={("sh",): frozen}),
        FakeHost(target, commands={("sh",): Completed(0, STOPPED, b"", 0.1)}),
    ]
    killer = SshKiller(lambda _host, route: FakeRemote(machines[route]), stagger_s=0.01)
    try:
        proof = killer.kill(target, "r1", "test", 0.0)
        assert not thawed.is_set()
    finally:
        thawed.set()
    assert (proof.state, proof.stopped) == (HostState.STOPPED, 3)
    assert proof.detail.endswith("via route 2, 127.0.0.2")


def test_changed_key_on_one_route_does_not_block_others() -> None:
    target = make_host(routes=2)
    machines = [
        FakeHost(target, fault=FakeFault.KEY_CHANGED),
        FakeHost(target, commands={("sh",): Completed(0, CLEAN, b"", 0.1)}),
    ]
    proof = SshKiller(lambda _host, route: FakeRemote(machines[route])).kill(target, "r1", "t", 0.0)
    assert proof.state is HostState.CLEAN


class OpenSshOnlyHost:
    """A host that only OpenSSH can log in to. Records each connection."""

    def __init__(self, reason: Why, answer: CommandOutcome, target: Host | None = None) -> None:
        self.host = target or make_host()
        self.reason, self.answer = reason, answer
        self.dialled: list[tuple[Transport, int]] = []

    def connect(self, target: Host, route: int) -> Remote:
        self.dialled.append((target.transport, route))
        answer = self.answer if target.transport is Transport.OPENSSH else make_unreachable(self.reason)
        commands = {("sh",): answer, ("id", "-u"): answer}
        return FakeRemote(FakeHost(target, commands=commands))


@pytest.mark.parametrize("reason", [Why.AUTH, Why.PROTOCOL, Why.LOST])
def test_kill_falls_back_to_openssh(reason: Why) -> None:
    machine = OpenSshOnlyHost(reason, Completed(0, STOPPED, b"", 0.1))
    proof = SshKiller(machine.connect).kill(machine.host, "r1", "test", 0.0)
    assert proof.state is HostState.STOPPED
    assert proof.detail.endswith("using openssh")
    assert machine.dialled == [(Transport.PARAMIKO, 0), (Transport.OPENSSH, 0)]


@pytest.mark.parametrize("reason", [Why.REFUSED, Why.SILENT, Why.KEY_CHANGED, Why.SUDO])
def test_no_openssh_fallback_for_other_failures(reason: Why) -> None:
    machine = OpenSshOnlyHost(reason, Completed(0, STOPPED, b"", 0.1))
    SshKiller(machine.connect).kill(machine.host, "r1", "test", 0.0)
    assert machine.dialled == [(Transport.PARAMIKO, 0)]


def test_i1_kill_uses_verified_transport() -> None:
    machine = OpenSshOnlyHost(Why.AUTH, Completed(0, b"0\n", b"", 0.1), make_host(routes=2))
    killer = SshKiller(machine.connect)
    assert killer.verify_abort_route(machine.host) is None
    machine.dialled.clear()
    machine.answer = Completed(0, CLEAN, b"", 0.1)
    assert killer.kill(machine.host, "r1", "test", 0.0).state is HostState.CLEAN
    assert machine.dialled == [(Transport.OPENSSH, 0)]


def test_failed_verification_clears_cached_route() -> None:
    machine = OpenSshOnlyHost(Why.AUTH, Completed(0, b"0\n", b"", 0.1))
    killer = SshKiller(machine.connect)
    assert killer.verify_abort_route(machine.host) is None
    machine.answer = make_unreachable(Why.REFUSED)
    assert killer.verify_abort_route(machine.host) == "refused: it is refused"
    assert killer.dialer.route_cache.get_working_route(machine.host) is None


def test_verification_retries_lost_connections_with_backoff() -> None:
    outcomes, pauses = [make_unreachable(Why.LOST)] * 2, list[float]()
    machine = FakeHost(
        Host("n1", (Route("127.0.0.1"),), transport=Transport.OPENSSH),
        commands={("id", "-u"): lambda *_: outcomes.pop() if outcomes else ROOT},
    )
    dialer = Dialer(sleep=pauses.append, jitter=lambda: 0.0)
    killer = SshKiller(lambda *_: FakeRemote(machine), dialer)
    assert killer.verify_abort_route(machine.host) is None
    assert len(pauses) == 2
    assert 0 < pauses[0] < pauses[1]


def test_verification_does_not_retry_refused_login() -> None:
    machine = OpenSshOnlyHost(Why.AUTH, make_unreachable(Why.AUTH))
    killer = SshKiller(machine.connect, Dialer(sleep=lambda _: pytest.fail("a second try")))
    assert killer.verify_abort_route(machine.host) == "auth: it is auth"
    assert machine.dialled == [(Transport.PARAMIKO, 0), (Transport.OPENSSH, 0)]


def test_backend_exception_gives_unreachable() -> None:
    def connect(_host: Host, _route: int) -> Remote:
        raise RuntimeError("a bug")

    proof = SshKiller(connect).kill(make_host(), "r1", "test", 0.0)
    assert proof.state is HostState.UNREACHABLE
    assert "RuntimeError: a bug" in proof.detail


ROOT = Completed(0, b"0\n", b"", 0.1)
NEAR, FAR = make_host("near"), Host("far", (Route("127.0.0.7", host_key="ssh-ed25519 FAR"),))


class PartitionedNetwork:
    """`far` is reachable only through `near`. Its direct route fails with `reason`."""

    def __init__(self, reason: Why, detour_outcome: CommandOutcome) -> None:
        self.reason, self.detour_outcome = reason, detour_outcome
        self.detours: list[Route] = []

    def connect(self, target: Host, route: int) -> Remote:
        if target.name == "near":
            return FakeRemote(FakeHost(target, commands={("sh",): Completed(0, CLEAN, b"", 0.1)}))
        answer: CommandOutcome = Unreachable("far", self.reason, "nothing")
        if route == 1:
            self.detours.append(target.routes[route])
            answer = self.detour_outcome
        return FakeRemote(FakeHost(target, commands={("sh",): answer}))

    def kill_all(self, budget_s: float = 6.0) -> list[KillProgress]:
        clock, killer = ManualClock(), SshKiller(self.connect)
        # Seed the cache as arming would, because the fake clock gives `near` no time to answer first.
        killer.dialer.route_cache.record_success(RouteCandidate(NEAR, NEAR, 0))
        sweep = ClusterKiller(killer, clock.now_s, clock.advance, budget_s, lambda: 0.0)
        return list(sweep.run((NEAR, FAR), "r1", "test", 0.0))


def find_final_result(lines: Sequence[KillProgress], name: str) -> KillProgress:
    (line,) = [line for line in lines if line.last and line.proof.host == name]
    return line


def test_kill_detours_through_responsive_host() -> None:
    network = PartitionedNetwork(Why.NO_ROUTE, Completed(0, STOPPED, b"", 0.1))
    line = find_final_result(network.kill_all(), "far")
    assert line.proof.state is HostState.STOPPED
    assert line.proof.detail.endswith("via jump host near")
    route = network.detours[0]
    assert (route.address, route.host_key) == ("127.0.0.7", "ssh-ed25519 FAR")
    assert [jump.address for jump in route.jumps] == ["127.0.0.1"]


def test_other_key_behind_detour_gives_unreachable() -> None:
    network = PartitionedNetwork(Why.NO_ROUTE, Unreachable("far", Why.KEY_CHANGED, "other key"))
    assert find_final_result(network.kill_all(), "far").proof.state is HostState.UNREACHABLE
    assert network.detours


@pytest.mark.parametrize("reason", [Why.AUTH, Why.SUDO, Why.KEY_CHANGED])
def test_no_detour_after_failure_reported_by_host(reason: Why) -> None:
    network = PartitionedNetwork(reason, Completed(0, STOPPED, b"", 0.1))
    assert find_final_result(network.kill_all(), "far").proof.state is not HostState.STOPPED
    assert network.detours == []


def test_verification_does_not_use_detours() -> None:
    network = PartitionedNetwork(Why.NO_ROUTE, ROOT)
    killer = SshKiller(network.connect)
    killer.dialer.route_cache.record_success(RouteCandidate(NEAR, NEAR, 0))
    assert killer.verify_abort_route(FAR) is not None
    assert network.detours == []


def test_refused_logins_are_retried_slowly() -> None:
    machine, clock, at_s = OpenSshOnlyHost(Why.AUTH, make_unreachable(Why.AUTH)), ManualClock(), list[float]()
    sweep = ClusterKiller(SshKiller(machine.connect), clock.now_s, clock.advance, 60.0, lambda: 0.5)
    at_s += [line.at_s for line in sweep.run((machine.host,), "r1", "test", 0.0)]
    assert len(at_s) > 1
    assert all(b - a >= 2 * AUTH_RETRY_S for a, b in pairwise(at_s))


def test_kill_runs_when_no_thread_is_available() -> None:
    healthy = FakeHost(make_host(), commands={("sh",): Completed(0, STOPPED, b"", 0.1)})
    with exhaust_threads():
        assert make_killer(healthy).kill(healthy.host, "r1", "test", 0.0).state is HostState.STOPPED


def test_cluster_kill_waits_for_threads_and_covers_all_hosts() -> None:
    machines = [
        FakeHost(make_host(f"n{index}"), commands={("sh",): Completed(0, STOPPED, b"", 0.1)}) for index in range(3)
    ]
    with ExitStack() as stack:
        stack.enter_context(exhaust_threads())
        readings = iter((0.0, 1.0))

        def now_s() -> float:
            """Make threads available again after the second call."""
            at_s = next(readings, None)
            if at_s is None:
                stack.close()
            return at_s or 2.0

        sweep = ClusterKiller(make_killer(*machines), now_s, lambda _s: None, 60.0)
        lines = list(sweep.run(tuple(machine.host for machine in machines), "r1", "test", 0.0))
    assert {line.proof.host for line in lines} == {"n0", "n1", "n2"}
    assert {line.proof.state for line in lines} == {HostState.STOPPED}


@pytest.mark.parametrize(
    ("outcome", "is_dated"),
    [
        (Completed(0, b"! stopped r1 processes=- age_ms=10\n! stopped r1 processes=89 age_ms=600\n", b"", 1.0), True),
        (Completed(0, b"! stopped r1 processes=- age_ms=6000\n", b"", 8.0), False),
        (TimedOut("n1", 8.0, b"! stopped r1 processes=89 age_ms=600\n"), True),
    ],
)
def test_only_a_report_after_the_proof_names_a_stopped_run(outcome, is_dated):
    host = Host("n1", (Route("127.0.0.1"),))
    attempt = summarize_attempt(host, [(RouteCandidate(host, host, 0), outcome)])
    assert attempt.stopped_runs == ((StoppedRun("r1", 89, 0.6),) if is_dated else ())


def test_a_slow_host_whose_guard_acknowledged_gets_one_login() -> None:
    target, routes = make_host(routes=2), []

    def answer_slowly(_argv: tuple[str, ...], _stdin: bytes) -> CommandOutcome:
        threading.Event().wait(0.2)
        return Completed(0, STOPPED, b"", 0.2)

    def connect(_host, route):
        routes.append(route)
        return FakeRemote(FakeHost(target, commands={("sh",): answer_slowly}))

    proof = SshKiller(connect, stagger_s=0.01, acknowledged={target.name}).kill(target, "r1", "test", 0.0)
    assert (proof.state, routes) == (HostState.STOPPED, [0])
