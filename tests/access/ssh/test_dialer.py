"""Handshake limits, route staggering and retry delays."""

import queue
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from stressor.access.ssh.base import UnreachableReason as Why
from stressor.access.ssh.dialer import (
    ARMING_TRIES,
    AUTH_RETRY_S,
    JITTER,
    MAX_HANDSHAKES,
    MAX_JUMP_HANDSHAKES,
    MAX_LOST_RETRY_S,
    RETRY_S,
    HandshakeLimiter,
    RouteProgress,
    RouteRace,
    can_retry_arming,
    compute_retry_delay_s,
)
from stressor.access.ssh.routing import RouteCandidate, list_direct_routes
from stressor.base.model.hosts import Host, Route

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
        ([Why.LOST], 9, MAX_LOST_RETRY_S),
        ([Why.AUTH], 1, 2 * AUTH_RETRY_S),
        ([Why.AUTH, Why.LOST, Why.AUTH], 1, 2 * AUTH_RETRY_S),
        ([Why.AUTH] * 4, 1, 4 * AUTH_RETRY_S),
    ],
)
def test_retry_delay_depends_on_failure_reason(reasons: list[Why], attempt: int, base_s: float) -> None:
    assert compute_retry_delay_s(reasons, attempt, 0.0) == pytest.approx(base_s)
    assert base_s < compute_retry_delay_s(reasons, attempt, 0.999) < base_s * (1.0 + JITTER)


@pytest.mark.parametrize("refused", range(1, 7))
def test_auth_penalties_expire_before_retry(refused: int) -> None:
    """sshd's penalty decays by one second per second. One route over both transports stays below the block limit."""
    left_s = refused * PENALTY_S - compute_retry_delay_s([Why.AUTH] * refused, 1, 0.0)
    assert left_s <= 0.0
    assert 2 * PENALTY_S < SHUT_OUT_S


@pytest.mark.parametrize(
    ("reasons", "attempt", "expected"),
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
def test_arming_retries_only_lost_connections(reasons: set[Why], attempt: int, expected: bool) -> None:
    assert can_retry_arming(reasons, attempt) is expected


def frozen_clock() -> float:
    return 0.0


def count_granted_slots(stack: ExitStack, limiter: HandshakeLimiter, routes: Iterator[Route]) -> int:
    """Count how many of `routes` get a slot while none is released."""
    count = 0
    for route in routes:
        try:
            stack.enter_context(limiter.hold_slot(route, 0.0))
        except TimeoutError:
            return count
        count += 1
    return count


def make_routes(*jumps: Route) -> Iterator[Route]:
    return (Route(f"10.0.0.{index}", jumps=jumps) for index in range(200))


@pytest.mark.parametrize(
    ("jumps", "limit"), [((), MAX_HANDSHAKES), ((GATE,), MAX_JUMP_HANDSHAKES), ((GATE, OTHER), MAX_JUMP_HANDSHAKES)]
)
def test_concurrent_handshakes_are_limited(jumps: tuple[Route, ...], limit: int) -> None:
    limiter = HandshakeLimiter(frozen_clock)
    with ExitStack() as stack:
        assert count_granted_slots(stack, limiter, make_routes(*jumps)) == limit
    with ExitStack() as stack:
        assert count_granted_slots(stack, limiter, make_routes(*jumps)) == limit


def test_each_jump_host_has_separate_limit() -> None:
    limiter = HandshakeLimiter(frozen_clock)
    with ExitStack() as stack:
        assert count_granted_slots(stack, limiter, make_routes(GATE)) == MAX_JUMP_HANDSHAKES
        assert count_granted_slots(stack, limiter, make_routes(OTHER)) == MAX_JUMP_HANDSHAKES
        assert count_granted_slots(stack, limiter, make_routes()) == MAX_HANDSHAKES


def test_jump_chain_takes_a_slot_at_each_hop() -> None:
    limiter = HandshakeLimiter(frozen_clock)
    with ExitStack() as stack:
        assert count_granted_slots(stack, limiter, make_routes(OTHER, GATE)) == MAX_JUMP_HANDSHAKES
        assert count_granted_slots(stack, limiter, make_routes(GATE)) == 0
        assert count_granted_slots(stack, limiter, make_routes(OTHER)) == 0


def test_stalled_handshakes_lose_their_slots() -> None:
    at_s = [0.0]
    limiter = HandshakeLimiter(lambda: at_s[0])
    with ExitStack() as stack:
        assert count_granted_slots(stack, limiter, make_routes(GATE)) == MAX_JUMP_HANDSHAKES
        at_s[0] += 2.0
        assert count_granted_slots(stack, limiter, make_routes(GATE)) == MAX_JUMP_HANDSHAKES


HOST = Host("n1", tuple(Route(f"10.{net}.0.1") for net in range(3)))
CANDIDATES = list_direct_routes(HOST)
WAIT_S = 60.0


class FakeRoutes:
    """Three routes whose results the test supplies."""

    def __init__(self) -> None:
        self.begun: queue.SimpleQueue[int] = queue.SimpleQueue()
        self.answers = [queue.SimpleQueue[str]() for _ in CANDIDATES]
        self.results: list[tuple[int, str]] = []
        self.pending = list(CANDIDATES)

    def next_route(self) -> RouteCandidate | None:
        return self.pending.pop(0) if self.pending else None

    def attempt(self, candidate: RouteCandidate, _lane: RouteProgress) -> str:
        self.begun.put(candidate.route)
        try:
            return self.answers[candidate.route].get(timeout=WAIT_S)
        except queue.Empty:
            # The race, and possibly the test, has already ended.
            return "silence"

    def is_decisive(self, candidate: RouteCandidate, answer: str) -> bool:
        self.results.append((candidate.route, answer))
        return answer == "proof"

    def start_race(
        self,
        stagger_s: float,
        attempt: Callable[[RouteCandidate, RouteProgress], str] | None = None,
        limit_s: float = WAIT_S,
        handshakes: HandshakeLimiter | None = None,
    ) -> threading.Thread:
        race = RouteRace[str](self.next_route, attempt or self.attempt, self.is_decisive, lambda _: "late")
        work = (handshakes or HandshakeLimiter(), stagger_s, limit_s)
        thread = threading.Thread(target=race.run, args=work, daemon=True)
        thread.start()
        return thread


def has_ended(thread: threading.Thread) -> bool:
    thread.join(WAIT_S)
    return not thread.is_alive()


def test_stalled_route_starts_next_and_first_proof_wins() -> None:
    routes = FakeRoutes()
    race = routes.start_race(0.01)
    # A hundredth of a second apart: a thread that is late on a busy machine may be overtaken.
    assert sorted(routes.begun.get(timeout=WAIT_S) for _ in CANDIDATES) == [0, 1, 2]
    routes.answers[1].put("proof")
    assert has_ended(race)
    assert routes.results == [(1, "proof")]


def test_first_route_continues_after_next_starts() -> None:
    routes = FakeRoutes()
    race = routes.start_race(0.01)
    # A hundredth of a second apart: a thread that is late on a busy machine may be overtaken.
    assert sorted(routes.begun.get(timeout=WAIT_S) for _ in CANDIDATES) == [0, 1, 2]
    routes.answers[0].put("proof")
    assert has_ended(race)
    assert routes.results == [(0, "proof")]


def test_failed_route_starts_next_immediately() -> None:
    routes = FakeRoutes()
    race = routes.start_race(WAIT_S)
    for route in range(3):
        assert routes.begun.get(timeout=WAIT_S) == route
        routes.answers[route].put("no")
    assert has_ended(race)
    assert routes.results == [(0, "no"), (1, "no"), (2, "no")]


def test_no_route_starts_after_proof() -> None:
    routes = FakeRoutes()
    race = routes.start_race(WAIT_S)
    assert routes.begun.get(timeout=WAIT_S) == 0
    routes.answers[0].put("proof")
    assert has_ended(race)
    assert routes.pending == list(CANDIDATES[1:])


def test_attempts_that_never_return_time_out() -> None:
    routes = FakeRoutes()
    race = routes.start_race(0.01, limit_s=0.2)
    assert has_ended(race)
    assert sorted(routes.results) == [(0, "late"), (1, "late"), (2, "late")]


def test_waiting_for_slot_is_not_a_stall() -> None:
    limiter = HandshakeLimiter(frozen_clock)
    with ExitStack() as stack:
        count_granted_slots(stack, limiter, make_routes())
        progress, entered = RouteProgress(limiter, lambda: True), threading.Event()

        def dial() -> None:
            with progress.hold_slot(Route("10.0.0.1"), WAIT_S):
                entered.set()

        thread = threading.Thread(target=dial, daemon=True)
        thread.start()
        while not progress.waiting:
            thread.join(0.001)
        assert not progress.is_stalled(0.0)
    assert entered.wait(WAIT_S)
    assert has_ended(thread)
    assert progress.logged_in


def test_reserved_slot_is_used_once() -> None:
    limiter, route = HandshakeLimiter(frozen_clock), Route("10.0.0.1")
    progress = RouteProgress(limiter, lambda: True)
    with ExitStack() as stack:
        with progress.reserve_slot(route):
            assert count_granted_slots(stack, limiter, make_routes()) == MAX_HANDSHAKES - 1
            with progress.hold_slot(route, 0.0):
                assert count_granted_slots(stack, limiter, make_routes()) == 0
            assert count_granted_slots(stack, limiter, make_routes()) == 1
        with pytest.raises(TimeoutError), progress.hold_slot(route, 0.0):
            pytest.fail("the reserved slot was already used")


def test_unused_reserved_slot_is_released() -> None:
    limiter = HandshakeLimiter(frozen_clock)
    progress = RouteProgress(limiter, lambda: True)
    with ExitStack() as stack:
        with progress.reserve_slot(Route("10.0.0.1")):
            assert count_granted_slots(stack, limiter, make_routes()) == MAX_HANDSHAKES - 1
        assert count_granted_slots(stack, limiter, make_routes()) == 1


def test_route_waiting_for_slot_is_not_abandoned() -> None:
    routes, limiter = FakeRoutes(), HandshakeLimiter(frozen_clock)

    def attempt(_way: RouteCandidate, progress: RouteProgress) -> str:
        with progress.reserve_slot(Route("10.0.0.1")):
            return "proof"

    with ExitStack() as stack:
        count_granted_slots(stack, limiter, make_routes())
        race = routes.start_race(0.01, attempt, limit_s=0.05, handshakes=limiter)
        race.join(0.3)
        assert race.is_alive()
        assert routes.results == []
    assert has_ended(race)
    assert routes.results == [(0, "proof")]


def test_slot_granted_after_decision_is_released() -> None:
    limiter = HandshakeLimiter(frozen_clock)
    progress = RouteProgress(limiter, lambda: False)
    with pytest.raises(TimeoutError, match="another route"), progress.hold_slot(Route("10.0.0.1"), 1.0):
        pytest.fail("the handshake is no longer needed")
    with ExitStack() as stack:
        assert count_granted_slots(stack, limiter, make_routes()) == MAX_HANDSHAKES


def test_slow_logins_raise_stall_threshold() -> None:
    limiter = HandshakeLimiter(frozen_clock)
    progress = RouteProgress(limiter, lambda: True)
    assert progress.is_stalled(0.0)
    for span_s in (1000.0, 0.0, 0.0):
        limiter.record_login(span_s)
    assert not progress.is_stalled(0.0)
    for _ in range(100_000):
        limiter.record_login(0.0)
    progress.since_s -= 1.0
    assert progress.is_stalled(0.0)
