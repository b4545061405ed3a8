"""Handshake limits, route staggering and retry delays."""

import queue
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from stressor.engine.dialling import (
    ARMING_TRIES,
    AUTH_RETRY_S,
    HANDSHAKES,
    JITTER,
    JUMP_HANDSHAKES,
    LOST_RETRY_MOST_S,
    RETRY_S,
    Handshakes,
    Lane,
    Race,
    retry_after_s,
    worth_another_try,
)
from stressor.engine.reach import Way, own_ways
from stressor.model import Host, Route
from stressor.remote.base import UnreachableReason as Why

GATE, OTHER = Route("192.0.2.1"), Route("192.0.2.2")
PENALTY_S, SHUT_OUT_S = 5.0, 15.0
"""sshd_config(5), PerSourcePenalties: authfail and min."""


@pytest.mark.parametrize(
    ("reasons", "attempt", "base_s"),
    [
        ([], 1, RETRY_S),
        ([Why.SILENT], 5, RETRY_S),
        ([Why.REFUSED], 1, RETRY_S),
        ([Why.LOST], 1, RETRY_S),
        ([Why.LOST], 2, 2 * RETRY_S),
        ([Why.LOST], 9, LOST_RETRY_MOST_S),
        ([Why.AUTH], 1, 2 * AUTH_RETRY_S),
        ([Why.AUTH, Why.LOST, Why.AUTH], 1, 2 * AUTH_RETRY_S),
        ([Why.AUTH] * 4, 1, 4 * AUTH_RETRY_S),
    ],
)
def test_the_next_try_waits_as_its_reason_asks(reasons: list[Why], attempt: int, base_s: float) -> None:
    assert retry_after_s(reasons, attempt, 0.0) == pytest.approx(base_s)
    assert base_s < retry_after_s(reasons, attempt, 0.999) < base_s * (1.0 + JITTER)


@pytest.mark.parametrize("refused", range(1, 7))
def test_refused_logins_are_forgotten_before_the_next_try(refused: int) -> None:
    """sshd's penalty decays by one second per second. One route over both transports stays below the block limit."""
    left_s = refused * PENALTY_S - retry_after_s([Why.AUTH] * refused, 1, 0.0)
    assert left_s <= 0.0
    assert 2 * PENALTY_S < SHUT_OUT_S


@pytest.mark.parametrize(
    ("reasons", "attempt", "again"),
    [
        ({Why.LOST}, 1, True),
        ({Why.LOST}, ARMING_TRIES - 1, True),
        ({Why.LOST}, ARMING_TRIES, False),
        ({Why.AUTH}, 1, False),
        ({Why.LOST, Why.AUTH}, 1, False),
        ({Why.SILENT}, 1, False),
        (set(), 1, False),
    ],
)
def test_arming_tries_again_what_was_only_lost(reasons: set[Why], attempt: int, again: bool) -> None:
    assert worth_another_try(reasons, attempt) is again


def frozen_clock() -> float:
    return 0.0


def held(stack: ExitStack, turns: Handshakes, routes: Iterator[Route]) -> int:
    """Count how many of `routes` get a slot while none is released."""
    count = 0
    for route in routes:
        try:
            stack.enter_context(turns.turn(route, 0.0))
        except TimeoutError:
            return count
        count += 1
    return count


def behind(*jumps: Route) -> Iterator[Route]:
    return (Route(f"10.0.0.{at}", jumps=jumps) for at in range(200))


@pytest.mark.parametrize(
    ("jumps", "limit"),
    [((), HANDSHAKES), ((GATE,), JUMP_HANDSHAKES), ((GATE, OTHER), JUMP_HANDSHAKES)],
)
def test_so_many_handshakes_at_once_and_no_more(jumps: tuple[Route, ...], limit: int) -> None:
    turns = Handshakes(frozen_clock)
    with ExitStack() as stack:
        assert held(stack, turns, behind(*jumps)) == limit
    with ExitStack() as stack:
        assert held(stack, turns, behind(*jumps)) == limit


def test_each_jump_host_has_turns_of_its_own_and_those_without_have_theirs() -> None:
    turns = Handshakes(frozen_clock)
    with ExitStack() as stack:
        assert held(stack, turns, behind(GATE)) == JUMP_HANDSHAKES
        assert held(stack, turns, behind(OTHER)) == JUMP_HANDSHAKES
        assert held(stack, turns, behind()) == HANDSHAKES


def test_a_chain_takes_a_turn_at_each_of_its_jump_hosts() -> None:
    turns = Handshakes(frozen_clock)
    with ExitStack() as stack:
        assert held(stack, turns, behind(OTHER, GATE)) == JUMP_HANDSHAKES
        assert held(stack, turns, behind(GATE)) == 0
        assert held(stack, turns, behind(OTHER)) == 0


def test_frozen_handshakes_keep_nobody_out_for_long() -> None:
    at_s = [0.0]
    turns = Handshakes(lambda: at_s[0])
    with ExitStack() as stack:
        assert held(stack, turns, behind(GATE)) == JUMP_HANDSHAKES
        at_s[0] += 2.0
        assert held(stack, turns, behind(GATE)) == JUMP_HANDSHAKES


HOST = Host("n1", tuple(Route(f"10.{net}.0.1") for net in range(3)))
WAYS = own_ways(HOST)
WAIT_S = 60.0


class Ways:
    """Three routes whose results the test supplies."""

    def __init__(self) -> None:
        self.begun: queue.SimpleQueue[int] = queue.SimpleQueue()
        self.answers = [queue.SimpleQueue[str]() for _ in WAYS]
        self.heard: list[tuple[int, str]] = []
        self.left = list(WAYS)

    def supply(self) -> Way | None:
        return self.left.pop(0) if self.left else None

    def attempt(self, way: Way, _lane: Lane) -> str:
        self.begun.put(way.route)
        try:
            return self.answers[way.route].get(timeout=WAIT_S)
        except queue.Empty:
            # The race, and possibly the test, has already ended.
            return "silence"

    def decides(self, way: Way, answer: str) -> bool:
        self.heard.append((way.route, answer))
        return answer == "proof"

    def race(
        self,
        stagger_s: float,
        attempt: Callable[[Way, Lane], str] | None = None,
        limit_s: float = WAIT_S,
        handshakes: Handshakes | None = None,
    ) -> threading.Thread:
        race = Race[str](self.supply, attempt or self.attempt, self.decides, lambda _: "late")
        work = (handshakes or Handshakes(), stagger_s, limit_s)
        thread = threading.Thread(target=race.run, args=work, daemon=True)
        thread.start()
        return thread


def ended(thread: threading.Thread) -> bool:
    thread.join(WAIT_S)
    return not thread.is_alive()


def test_the_next_way_begins_beside_a_silent_one_and_the_first_proof_wins() -> None:
    ways = Ways()
    race = ways.race(0.01)
    # A hundredth of a second apart: a thread that is late on a busy machine may be overtaken.
    assert sorted(ways.begun.get(timeout=WAIT_S) for _ in WAYS) == [0, 1, 2]
    ways.answers[1].put("proof")
    assert ended(race)
    assert ways.heard == [(1, "proof")]


def test_the_first_way_goes_on_beside_the_next() -> None:
    ways = Ways()
    race = ways.race(0.01)
    # A hundredth of a second apart: a thread that is late on a busy machine may be overtaken.
    assert sorted(ways.begun.get(timeout=WAIT_S) for _ in WAYS) == [0, 1, 2]
    ways.answers[0].put("proof")
    assert ended(race)
    assert ways.heard == [(0, "proof")]


def test_the_next_way_begins_at_once_after_one_that_failed() -> None:
    ways = Ways()
    race = ways.race(WAIT_S)
    for route in range(3):
        assert ways.begun.get(timeout=WAIT_S) == route
        ways.answers[route].put("no")
    assert ended(race)
    assert ways.heard == [(0, "no"), (1, "no"), (2, "no")]


def test_no_further_way_begins_after_a_proof() -> None:
    ways = Ways()
    race = ways.race(WAIT_S)
    assert ways.begun.get(timeout=WAIT_S) == 0
    ways.answers[0].put("proof")
    assert ended(race)
    assert ways.left == list(WAYS[1:])


def test_an_attempt_that_never_comes_back_does_not_keep_the_others_answers() -> None:
    ways = Ways()
    race = ways.race(0.01, limit_s=0.2)
    assert ended(race)
    assert sorted(ways.heard) == [(0, "late"), (1, "late"), (2, "late")]


def test_waiting_for_a_turn_is_no_silence() -> None:
    turns = Handshakes(frozen_clock)
    with ExitStack() as stack:
        held(stack, turns, behind())
        lane, entered = Lane(turns, lambda: True), threading.Event()

        def dial() -> None:
            with lane.turn(Route("10.0.0.1"), WAIT_S):
                entered.set()

        thread = threading.Thread(target=dial, daemon=True)
        thread.start()
        while not lane.waiting:
            thread.join(0.001)
        assert not lane.silent(0.0)
    assert entered.wait(WAIT_S)
    assert ended(thread)
    assert lane.inside


def test_who_has_queued_has_a_turn_when_the_host_s_time_begins() -> None:
    turns, at = Handshakes(frozen_clock), Route("10.0.0.1")
    lane = Lane(turns, lambda: True)
    with ExitStack() as stack:
        with lane.queue(at):
            assert held(stack, turns, behind()) == HANDSHAKES - 1
            with lane.turn(at, 0.0):
                assert held(stack, turns, behind()) == 0
            assert held(stack, turns, behind()) == 1
        with pytest.raises(TimeoutError), lane.turn(at, 0.0):
            pytest.fail("the reserved slot was already used")


def test_a_turn_that_no_handshake_used_is_given_back() -> None:
    turns = Handshakes(frozen_clock)
    lane = Lane(turns, lambda: True)
    with ExitStack() as stack:
        with lane.queue(Route("10.0.0.1")):
            assert held(stack, turns, behind()) == HANDSHAKES - 1
        assert held(stack, turns, behind()) == 1


def test_who_waits_for_a_turn_is_not_given_up() -> None:
    ways, turns = Ways(), Handshakes(frozen_clock)

    def attempt(_way: Way, lane: Lane) -> str:
        with lane.queue(Route("10.0.0.1")):
            return "proof"

    with ExitStack() as stack:
        held(stack, turns, behind())
        race = ways.race(0.01, attempt, limit_s=0.05, handshakes=turns)
        race.join(0.3)
        assert race.is_alive()
        assert ways.heard == []
    assert ended(race)
    assert ways.heard == [(0, "proof")]


def test_a_turn_that_comes_after_the_answer_is_given_back() -> None:
    turns = Handshakes(frozen_clock)
    lane = Lane(turns, lambda: False)
    with pytest.raises(TimeoutError, match="another route"), lane.turn(Route("10.0.0.1"), 1.0):
        pytest.fail("the handshake is no longer needed")
    with ExitStack() as stack:
        assert held(stack, turns, behind()) == HANDSHAKES


def test_where_logins_are_slow_a_way_is_not_silent_so_soon() -> None:
    turns = Handshakes(frozen_clock)
    lane = Lane(turns, lambda: True)
    assert lane.silent(0.0)
    for span_s in (1000.0, 0.0, 0.0):
        turns.took(span_s)
    assert not lane.silent(0.0)
    for _ in range(100_000):
        turns.took(0.0)
    lane.since_s -= 1.0
    assert lane.silent(0.0)
