"""The race between the run's guards and new SSH connections: ordering, and which proof wins."""

import threading
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest

from stressor.cli.abort_race import PASSED_ON, Ask, Cold, Race, Told, weighed
from stressor.engine.control import HEAD_START_S, Accepted, Acknowledged, Gone, Hear, Proven
from stressor.engine.sweep import Line
from stressor.model import Host, HostProof, HostState, Survivor
from tests.threads import no_threads

WAIT_S = 20.0
HOSTS = (Host("a", ()), Host("b", ()), Host("c", ()))
KNOWN = {host.name: HostProof(host.name, HostState.UNREACHABLE, detail="silent") for host in HOSTS}


def clean(host: str) -> HostProof:
    return HostProof(host, HostState.CLEAN, 0, (), 0.6)


def stopped(host: str, count: int = 5) -> HostProof:
    return HostProof(host, HostState.STOPPED, count, (), 0.4)


@dataclass
class Sweeping:
    """Yields `lines` and records the order of the hosts in `orders`."""

    lines: tuple[Line, ...] = ()
    hold: threading.Event | None = None
    orders: list[str] = field(default_factory=list)
    expired: bool = False

    def __call__(self, hosts: tuple[Host, ...]) -> Iterator[Line]:
        self.orders += [host.name for host in hosts]
        yield from self.lines
        if self.hold is not None:
            self.expired = not self.hold.wait(WAIT_S)


def last(proof: HostProof) -> Line:
    return Line(1.0, proof, 1, last=True)


def again(proof: HostProof) -> Line:
    return Line(1.0, proof, 1, last=False)


class Jumping:
    """Jumps past every deadline after `reads` calls, so that tests never wait."""

    def __init__(self, looks: int) -> None:
        self.looks = looks

    def __call__(self) -> float:
        self.looks -= 1
        return 0.0 if self.looks >= 0 else 1e6


def saying(*words: object) -> Ask:
    def ask(hear: Hear) -> None:
        for word in words:
            hear(word)  # type: ignore[arg-type]

    return ask


def zero() -> float:
    return 0.0


def race(sweeping: Sweeping, *asks: Ask, counts: bool = True, budget_s: float = WAIT_S) -> Race:
    return Race(sweeping, asks, zero, budget_s, counts=counts)


def told(one: Race) -> list[Told]:
    return list(one.run(HOSTS))


ALL_CLEAN = tuple(last(clean(host.name)) for host in HOSTS)


def test_without_a_run_the_cold_kill_goes_at_once() -> None:
    cold = Sweeping(ALL_CLEAN)
    assert told(race(cold)) == [Cold(0, 3), *ALL_CLEAN]
    assert cold.orders == ["a", "b", "c"]


def test_a_run_that_is_gone_costs_no_head_start() -> None:
    cold = Sweeping(ALL_CLEAN)
    happened = told(race(cold, saying(Gone("Connection refused"))))
    assert happened[:2] == [Gone("Connection refused"), Cold(0, 3)]


def test_hosts_without_acknowledgement_are_gone_to_first_and_the_others_as_well() -> None:
    cold = Sweeping(ALL_CLEAN)
    asked = saying(Accepted(), Acknowledged("a"), Acknowledged("c"), Gone("ended"))
    told(race(cold, asked))
    assert cold.orders == ["b", "a", "c"]


def test_a_lying_run_that_acknowledges_everything_delays_nothing() -> None:
    cold, stay = Sweeping(ALL_CLEAN), threading.Event()

    def lie(hear: Hear) -> None:
        for host in HOSTS:
            hear(Acknowledged(host.name))
        stay.wait(WAIT_S)

    one = race(cold, lie)
    happened = told(one)
    stay.set()
    assert Cold(3, 0) in happened
    assert sorted(cold.orders) == ["a", "b", "c"]
    assert one.proofs(KNOWN) == {host.name: clean(host.name) for host in HOSTS}


def test_a_frozen_run_costs_the_head_start_and_no_more() -> None:
    """The run accepts the request and never replies."""
    stay = threading.Event()
    at_s = iter([0.0, 0.1, HEAD_START_S + 0.001])
    cold = Sweeping(ALL_CLEAN)

    def freeze(_hear: Hear) -> None:
        stay.wait(WAIT_S)

    one = Race(cold, (freeze,), lambda: next(at_s, 1.0), WAIT_S)
    happened = told(one)
    stay.set()
    assert happened == [Cold(0, 3), *ALL_CLEAN]


def test_a_sweep_that_hangs_is_left_at_the_budget() -> None:
    hold = threading.Event()
    one = Race(Sweeping((last(clean("a")),), hold=hold), (), Jumping(2), 60.0)
    list(one.run(HOSTS))
    hold.set()
    assert one.proofs(KNOWN)["b"] == KNOWN["b"]


def test_a_sweep_that_ends_early_makes_no_verdict_better() -> None:
    one = race(Sweeping((last(clean("a")),)))
    list(one.run(HOSTS))
    assert [one.proofs(KNOWN)[name].state for name in "abc"] == [
        HostState.CLEAN,
        HostState.UNREACHABLE,
        HostState.UNREACHABLE,
    ]


def test_who_leaves_gets_the_verdict_of_now() -> None:
    hold = threading.Event()
    one = race(Sweeping((last(clean("a")),), hold=hold))
    for happened in one.run(HOSTS):
        if happened == last(clean("a")):
            one.leave()
    hold.set()
    assert one.proofs(KNOWN) == {**KNOWN, "a": clean("a")}


def test_a_starved_host_that_its_guard_has_proven_is_not_tried_until_the_budget() -> None:
    hold = threading.Event()
    silent = HostProof("a", HostState.UNREACHABLE, detail="no banner")
    cold = Sweeping((again(silent), last(clean("b")), last(clean("c"))), hold=hold)
    one = race(cold, saying(Accepted(), Proven(stopped("a")), Gone("ended")))
    happened = told(one)
    hold.set()
    assert happened[-1] == last(clean("c"))
    assert not cold.expired, "it was waited for until the sweep gave up"
    assert one.proofs(KNOWN)["a"].state is HostState.STOPPED
    assert one.proofs(KNOWN)["a"].detail == PASSED_ON


def test_i5_what_one_of_several_runs_passes_on_is_no_proof_of_all() -> None:
    silent = tuple(last(HostProof(h.name, HostState.UNREACHABLE)) for h in HOSTS)
    words = (Proven(stopped(h.name)) for h in HOSTS)
    one = race(Sweeping(silent), saying(*words, Gone("ended")), counts=False)
    told(one)
    assert {p.state for p in one.proofs(KNOWN).values()} == {HostState.UNREACHABLE}


STUCK = HostProof("a", HostState.SURVIVORS, 1, (Survivor(7, "fio", "D", "w", 3.0),), 5.0)
CHANGED = HostProof("a", HostState.KEY_CHANGED, detail="a shows another key")
SILENT = HostProof("a", HostState.UNVERIFIED, detail="no answer for 8 s")
DOUBTFUL = HostProof("a", HostState.UNVERIFIED, 0, (), 2.0, "proc")


@pytest.mark.parametrize("own", [STUCK, CHANGED, DOUBTFUL])
def test_i5_bad_news_of_our_own_beats_good_news_passed_on(own: HostProof) -> None:
    assert weighed(own, stopped("a")) == own


@pytest.mark.parametrize("own", [SILENT, None])
def test_silence_is_no_word_and_the_guards_proof_stands_by_name(own: HostProof | None) -> None:
    found = weighed(own, stopped("a"))
    assert found is not None
    assert (found.state, found.stopped, found.detail) == (HostState.STOPPED, 5, PASSED_ON)
    worse = weighed(own, STUCK)
    assert worse is not None
    assert worse.state is HostState.SURVIVORS


def test_what_the_guard_killed_before_we_came_is_counted() -> None:
    found = weighed(clean("a"), stopped("a"))
    assert found is not None
    assert (found.state, found.stopped, found.detail) == (HostState.STOPPED, 5, "")
    assert weighed(stopped("a", 9), stopped("a")) == stopped("a", 9)
    thawed = weighed(clean("a"), STUCK)
    assert thawed is not None
    assert thawed.state is HostState.STOPPED
    assert weighed(None, None) is None


def test_without_a_thread_to_spare_the_cold_kill_goes_all_the_same() -> None:
    sweep = Sweeping(tuple(last(clean(host.name)) for host in HOSTS))
    race = Race(sweep, (lambda _hear: pytest.fail("the run was contacted"),), lambda: 0.0, 60.0)
    with no_threads():
        told = list(race.run(HOSTS))
    assert [line for line in told if isinstance(line, Line)] == list(sweep.lines)
