"""Kills over new SSH connections: proofs, route order and the budget."""

import threading
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import pairwise

import pytest

from stressor.engine.abort import ColdKiller, concluded, judge
from stressor.engine.dialling import AUTH_RETRY_S, Dialling
from stressor.engine.reach import Way, own_ways
from stressor.engine.sweep import Line, Sweep
from stressor.model import Host, HostState, Route, Transport
from stressor.remote.base import Completed, Outcome, Remote, TimedOut, Unreachable
from stressor.remote.base import UnreachableReason as Why
from stressor.testing.clock import ManualClock
from stressor.testing.remote import FakeFault, FakeHost, FakeRemote
from tests.threads import no_threads

CLEAN = b"! hello kill r1 boot=1.0\n! proof 0 state=CLEAN stopped=0 scans=2 took_ms=400 detail=x\n"
STOPPED = CLEAN.replace(b"state=CLEAN stopped=0", b"state=STOPPED stopped=3")


def host(name: str = "n1", routes: int = 1) -> Host:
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
def test_i5_only_the_hosts_own_word_is_evidence(outcome: Outcome, state: HostState) -> None:
    assert judge("n1", outcome).state is state


def test_i5_an_answer_about_another_run_is_no_evidence() -> None:
    of_r1 = Completed(0, STOPPED, b"", 0.1)
    assert judge("n1", of_r1, "r1").state is HostState.STOPPED
    assert judge("n1", of_r1, "r2").state is HostState.UNVERIFIED
    lying = FakeHost(host(), commands={("sh",): of_r1})
    assert killer(lying).kill(lying.host, "r2", "test", 0.0).state is HostState.UNVERIFIED


def killer(*machines: FakeHost) -> ColdKiller:
    by_name = {machine.host.name: machine for machine in machines}
    return ColdKiller(lambda one, _route: FakeRemote(by_name[one.name]))


def test_the_next_route_is_taken_when_the_first_is_dead() -> None:
    target = host(routes=2)
    ways = {
        0: FakeHost(target, fault=FakeFault.UNREACHABLE),
        1: FakeHost(target, commands={("sh",): Completed(0, STOPPED, b"", 0.1)}),
    }

    def connect(_host: Host, route: int) -> Remote:
        return FakeRemote(ways[route])

    proof = ColdKiller(connect).kill(target, "r1", "test", 0.0)
    assert (proof.state, proof.stopped) == (HostState.STOPPED, 3)


def test_a_host_that_says_0_and_does_nothing_is_unverified() -> None:
    liar = FakeHost(host(), fault=FakeFault.LYING)
    assert killer(liar).kill(liar.host, "r1", "test", 0.0).state is HostState.UNVERIFIED


def sweep_of(clock: ManualClock, budget_s: float, *machines: FakeHost) -> Sweep:
    return Sweep(killer(*machines), clock.now_s, clock.advance, budget_s)


def test_every_host_is_tried_until_proven_or_the_budget_ends() -> None:
    clock = ManualClock()
    well = FakeHost(host("well"), commands={("sh",): Completed(0, CLEAN, b"", 0.1)})
    dead = FakeHost(host("dead"), fault=FakeFault.UNREACHABLE)
    lines = list(sweep_of(clock, 6.0, well, dead).run((well.host, dead.host), "r1", "test", 0.0))
    last = {line.proof.host: line for line in lines if line.last}
    assert last["well"].proof.state is HostState.CLEAN
    assert last["dead"].proof.state is HostState.UNREACHABLE
    assert last["dead"].attempt > 1
    assert clock.now_s() <= 6.0


def test_a_changed_key_is_not_tried_again() -> None:
    other = FakeHost(host(), fault=FakeFault.KEY_CHANGED)
    lines = list(sweep_of(ManualClock(), 60.0, other).run((other.host,), "r1", "test", 0.0))
    assert [line.proof.state for line in lines] == [HostState.KEY_CHANGED]


def rehearsed(*answers: Outcome) -> str | None:
    target = host(routes=len(answers))
    ways = [FakeHost(target, commands={("id", "-u"): answer}) for answer in answers]
    return ColdKiller(lambda _host, route: FakeRemote(ways[route])).rehearse(target)


def test_i1_a_login_as_root_on_one_route_is_a_rehearsed_abort() -> None:
    assert rehearsed(Completed(0, b"Welcome to n1\n0\n", b"", 0.1)) is None
    assert rehearsed(TimedOut("n1", 8.0), Completed(0, b"0\n", b"", 0.1)) is None


@pytest.mark.parametrize(
    ("outcome", "why"),
    [
        (Completed(0, b"1000\n", b"", 0.1), "not root, UID is 1000"),
        (Completed(0, b"", b"", 0.1), "not root, UID is unknown"),
        (Completed(127, b"0\n", b"", 0.1), "`id -u` exited 127"),
        (TimedOut("n1", 8.0), "login timed out after 8 s"),
        (Unreachable("n1", Why.SUDO, "a password is required"), "sudo: a password is required"),
    ],
)
def test_i1_what_does_not_show_root_is_no_rehearsed_abort(outcome: Outcome, why: str) -> None:
    assert rehearsed(outcome) == why


WAIT_S = 60.0


def silent(why: Why = Why.SILENT) -> Unreachable:
    return Unreachable("n1", why, f"it is {why}")


def tried(*answers: Outcome, routes: int = 1) -> tuple[HostState, tuple[Why, ...], bool, str]:
    """Summarize one outcome per route."""
    ways = own_ways(host(routes=max(routes, len(answers))))
    killed = concluded(host(), list(zip(ways, answers, strict=False)))
    return killed.proof.state, killed.reasons, killed.final, killed.proof.detail


@pytest.mark.parametrize(
    ("answers", "state", "final"),
    [
        ((), HostState.UNREACHABLE, False),
        ((silent(), silent(Why.KEY_CHANGED)), HostState.KEY_CHANGED, False),
        ((silent(Why.KEY_CHANGED), silent(Why.KEY_CHANGED)), HostState.KEY_CHANGED, True),
        ((silent(Why.KEY_CHANGED), TimedOut("n1", 8.0)), HostState.UNVERIFIED, False),
        ((silent(), TimedOut("n1", 8.0)), HostState.UNVERIFIED, False),
        ((TimedOut("n1", 8.0), Completed(0, CLEAN, b"", 0.1)), HostState.CLEAN, False),
    ],
)
def test_who_got_in_knows_more_than_who_did_not(answers: Sequence[Outcome], state: HostState, final: bool) -> None:
    found = tried(*answers)
    assert (found[0], found[2]) == (state, final)


def test_a_proof_says_that_another_route_shows_another_key() -> None:
    _, _, _, detail = tried(silent(Why.KEY_CHANGED), Completed(0, CLEAN, b"", 0.1))
    assert "via route 2, 127.0.0.2" in detail
    assert "route 1 has a changed host key" in detail


def test_a_frozen_route_does_not_eat_the_time_of_the_next() -> None:
    target, thawed = host(routes=2), threading.Event()

    def frozen(_argv: tuple[str, ...], _stdin: bytes) -> Outcome:
        thawed.wait(WAIT_S)
        return silent()

    ways = [
        FakeHost(target, commands={("sh",): frozen}),
        FakeHost(target, commands={("sh",): Completed(0, STOPPED, b"", 0.1)}),
    ]
    killer = ColdKiller(lambda _host, route: FakeRemote(ways[route]), stagger_s=0.01)
    try:
        proof = killer.kill(target, "r1", "test", 0.0)
        assert not thawed.is_set()
    finally:
        thawed.set()
    assert (proof.state, proof.stopped) == (HostState.STOPPED, 3)
    assert proof.detail.endswith("via route 2, 127.0.0.2")


def test_a_changed_key_on_one_route_leaves_the_others() -> None:
    target = host(routes=2)
    ways = [
        FakeHost(target, fault=FakeFault.KEY_CHANGED),
        FakeHost(target, commands={("sh",): Completed(0, CLEAN, b"", 0.1)}),
    ]
    proof = ColdKiller(lambda _host, route: FakeRemote(ways[route])).kill(target, "r1", "t", 0.0)
    assert proof.state is HostState.CLEAN


class Paramikoless:
    """A host that only OpenSSH can log in to. Records each connection."""

    def __init__(self, why: Why, answer: Outcome, target: Host | None = None) -> None:
        self.host = target or host()
        self.why, self.answer = why, answer
        self.dialled: list[tuple[Transport, int]] = []

    def connect(self, one: Host, route: int) -> Remote:
        self.dialled.append((one.transport, route))
        answer = self.answer if one.transport is Transport.OPENSSH else silent(self.why)
        commands = {("sh",): answer, ("id", "-u"): answer}
        return FakeRemote(FakeHost(one, commands=commands))


@pytest.mark.parametrize("why", [Why.AUTH, Why.PROTOCOL, Why.LOST])
def test_openssh_does_what_paramiko_cannot(why: Why) -> None:
    odd = Paramikoless(why, Completed(0, STOPPED, b"", 0.1))
    proof = ColdKiller(odd.connect).kill(odd.host, "r1", "test", 0.0)
    assert proof.state is HostState.STOPPED
    assert proof.detail.endswith("using openssh")
    assert odd.dialled == [(Transport.PARAMIKO, 0), (Transport.OPENSSH, 0)]


@pytest.mark.parametrize("why", [Why.REFUSED, Why.SILENT, Why.KEY_CHANGED, Why.SUDO])
def test_openssh_is_not_asked_what_it_would_answer_the_same(why: Why) -> None:
    odd = Paramikoless(why, Completed(0, STOPPED, b"", 0.1))
    ColdKiller(odd.connect).kill(odd.host, "r1", "test", 0.0)
    assert odd.dialled == [(Transport.PARAMIKO, 0)]


def test_i1_the_transport_that_was_rehearsed_is_the_one_that_kills() -> None:
    odd = Paramikoless(Why.AUTH, Completed(0, b"0\n", b"", 0.1), host(routes=2))
    killer = ColdKiller(odd.connect)
    assert killer.rehearse(odd.host) is None
    odd.dialled.clear()
    odd.answer = Completed(0, CLEAN, b"", 0.1)
    assert killer.kill(odd.host, "r1", "test", 0.0).state is HostState.CLEAN
    assert odd.dialled == [(Transport.OPENSSH, 0)]


def test_a_host_that_only_openssh_reached_and_now_does_not_is_told() -> None:
    odd = Paramikoless(Why.AUTH, Completed(0, b"0\n", b"", 0.1))
    killer = ColdKiller(odd.connect)
    assert killer.rehearse(odd.host) is None
    odd.answer = silent(Why.REFUSED)
    assert killer.rehearse(odd.host) == "refused: it is refused"
    assert killer.dialling.reach.proven(odd.host) is None


def test_a_rehearsal_tries_lost_connections_again_with_a_pause_between() -> None:
    answers, pauses = [silent(Why.LOST)] * 2, list[float]()
    machine = FakeHost(
        Host("n1", (Route("127.0.0.1"),), transport=Transport.OPENSSH),
        commands={("id", "-u"): lambda *_: answers.pop() if answers else ROOT},
    )
    dialling = Dialling(pause=pauses.append, chance=lambda: 0.0)
    killer = ColdKiller(lambda *_: FakeRemote(machine), dialling)
    assert killer.rehearse(machine.host) is None
    assert len(pauses) == 2
    assert 0 < pauses[0] < pauses[1]


def test_a_refused_login_is_rehearsed_once() -> None:
    odd = Paramikoless(Why.AUTH, silent(Why.AUTH))
    killer = ColdKiller(odd.connect, Dialling(pause=lambda _: pytest.fail("a second try")))
    assert killer.rehearse(odd.host) == "auth: it is auth"
    assert odd.dialled == [(Transport.PARAMIKO, 0), (Transport.OPENSSH, 0)]


def test_a_backend_that_breaks_is_no_proof_and_holds_nobody_up() -> None:
    def connect(_host: Host, _route: int) -> Remote:
        raise RuntimeError("a bug")

    proof = ColdKiller(connect).kill(host(), "r1", "test", 0.0)
    assert proof.state is HostState.UNREACHABLE
    assert "RuntimeError: a bug" in proof.detail


ROOT = Completed(0, b"0\n", b"", 0.1)
NEAR, FAR = host("near"), Host("far", (Route("127.0.0.7", host_key="ssh-ed25519 FAR"),))


class Partition:
    """`far` is reachable only through `near`. Its direct route fails with `reason`."""

    def __init__(self, why: Why, over: Outcome) -> None:
        self.why, self.over = why, over
        self.detours: list[Route] = []

    def connect(self, one: Host, route: int) -> Remote:
        if one.name == "near":
            return FakeRemote(FakeHost(one, commands={("sh",): Completed(0, CLEAN, b"", 0.1)}))
        answer: Outcome = Unreachable("far", self.why, "nothing")
        if route == 1:
            self.detours.append(one.routes[route])
            answer = self.over
        return FakeRemote(FakeHost(one, commands={("sh",): answer}))

    def swept(self, budget_s: float = 6.0) -> list[Line]:
        clock, killer = ManualClock(), ColdKiller(self.connect)
        # Seed the cache as arming would, because the fake clock gives `near` no time to answer first.
        killer.dialling.reach.worked(Way(NEAR, NEAR, 0))
        sweep = Sweep(killer, clock.now_s, clock.advance, budget_s, lambda: 0.0)
        return list(sweep.run((NEAR, FAR), "r1", "test", 0.0))


def last_of(lines: Sequence[Line], name: str) -> Line:
    (line,) = [line for line in lines if line.last and line.proof.host == name]
    return line


def test_an_abort_goes_around_by_another_host_that_answered() -> None:
    cut = Partition(Why.NO_ROUTE, Completed(0, STOPPED, b"", 0.1))
    line = last_of(cut.swept(), "far")
    assert line.proof.state is HostState.STOPPED
    assert line.proof.detail.endswith("via jump host near")
    route = cut.detours[0]
    assert (route.address, route.host_key) == ("127.0.0.7", "ssh-ed25519 FAR")
    assert [jump.address for jump in route.jumps] == ["127.0.0.1"]


def test_another_key_at_the_end_of_a_detour_is_another_machine_and_no_changed_key() -> None:
    cut = Partition(Why.NO_ROUTE, Unreachable("far", Why.KEY_CHANGED, "other key"))
    assert last_of(cut.swept(), "far").proof.state is HostState.UNREACHABLE
    assert cut.detours


@pytest.mark.parametrize("why", [Why.AUTH, Why.SUDO, Why.KEY_CHANGED])
def test_nobody_goes_around_what_the_host_itself_said(why: Why) -> None:
    cut = Partition(why, Completed(0, STOPPED, b"", 0.1))
    assert last_of(cut.swept(), "far").proof.state is not HostState.STOPPED
    assert cut.detours == []


def test_a_detour_is_no_rehearsed_route() -> None:
    cut = Partition(Why.NO_ROUTE, ROOT)
    killer = ColdKiller(cut.connect)
    killer.dialling.reach.worked(Way(NEAR, NEAR, 0))
    assert killer.rehearse(FAR) is not None
    assert cut.detours == []


def test_refused_logins_are_far_between() -> None:
    odd, clock, at_s = Paramikoless(Why.AUTH, silent(Why.AUTH)), ManualClock(), list[float]()
    sweep = Sweep(ColdKiller(odd.connect), clock.now_s, clock.advance, 60.0, lambda: 0.5)
    at_s += [line.at_s for line in sweep.run((odd.host,), "r1", "test", 0.0)]
    assert len(at_s) > 1
    assert all(b - a >= 2 * AUTH_RETRY_S for a, b in pairwise(at_s))


def test_a_machine_without_a_thread_left_kills_all_the_same() -> None:
    well = FakeHost(host(), commands={("sh",): Completed(0, STOPPED, b"", 0.1)})
    with no_threads():
        assert killer(well).kill(well.host, "r1", "test", 0.0).state is HostState.STOPPED


def test_a_sweep_waits_for_threads_and_leaves_out_no_host() -> None:
    machines = [FakeHost(host(f"n{at}"), commands={("sh",): Completed(0, STOPPED, b"", 0.1)}) for at in range(3)]
    with ExitStack() as stack:
        stack.enter_context(no_threads())
        looks = iter((0.0, 1.0))

        def now_s() -> float:
            """Make threads available again after the second call."""
            at_s = next(looks, None)
            if at_s is None:
                stack.close()
            return at_s or 2.0

        sweep = Sweep(killer(*machines), now_s, lambda _s: None, 60.0)
        lines = list(sweep.run(tuple(one.host for one in machines), "r1", "test", 0.0))
    assert {line.proof.host for line in lines} == {"n0", "n1", "n2"}
    assert {line.proof.state for line in lines} == {HostState.STOPPED}
