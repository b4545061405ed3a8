"""Schedules SSH connections: concurrency limits, staggered routes, retries and guard channels.

It works within three limits: concurrent handshakes (sshd's MaxStartups), failed logins (PerSourcePenalties) and the
abort's budget. `ssh.routing` decides which routes are tried.
"""

import queue
import random
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from stressor.engine.reach import Reach, Way
from stressor.engine.turns import Turns
from stressor.model import Route
from stressor.remote.base import UnreachableReason as Why
from stressor.remote.fault import hops

T = TypeVar("T")

HANDSHAKES = 32
JUMP_HANDSHAKES = 8
"""With the default MaxStartups of 10:30:100, sshd randomly drops connections above 10 unauthenticated ones. In a test,
37 to 51 of 64 concurrent handshakes through one jump host succeeded."""
PATIENCE_S = 1.5
"""A LAN handshake takes a tenth of this. A slower one stops counting against the limit."""
USUAL_TIMES = 3.0
"""A route counts as stalled only after this multiple of the mean login time. If every login is slow, more handshakes
would make it worse."""
STAGGER_S = 1.5
"""How long a route may stall before the next is also tried. A login at 100 ms RTT was measured at 0.9 s."""
INSIDE_PATIENCE = 3.0
"""Extra patience after login: the kill has started, so another route helps only if the host froze."""
QUEUE_S = 60.0
"""Maximum wait for the first slot, equal to the default abort budget. It is not charged to the host's deadline, which
the last of 200 hosts would use up in the queue."""
RETRY_S = 1.5
AUTH_RETRY_S = 5.0
"""Delay per refused login. OpenSSH 9.8 and later add a 5 s penalty for each and block the address at 15 s
(sshd_config(5), PerSourcePenalties), so the penalties expire before the retry."""
AUTH_FEWEST = 2
"""Assume one refused login per transport, because the other transport is tried too."""
LOST_RETRY_MOST_S = 6.0
JITTER = 0.2
ARMING_TRIES = 3


NO_THREAD = "cannot start a thread on this machine"


def in_thread(work: Callable[[], object], name: str) -> bool:
    """Run `work` in a daemon thread. Return False if none can be started (ulimit -u, a container's PID limit)."""
    try:
        threading.Thread(target=work, name=name, daemon=True).start()
    except RuntimeError:
        return False
    return True


def retry_after_s(reasons: Sequence[Why], attempt: int, chance: float) -> float:
    """Return the delay after failed attempt number `attempt` (from 1), given each route's failure reason.

    `jitter` is in [0, 1) and spreads out connections that were dropped together.
    """
    if Why.AUTH in reasons:
        base_s = AUTH_RETRY_S * max(AUTH_FEWEST, reasons.count(Why.AUTH))
    elif Why.LOST in reasons:
        # MaxStartups or a penalty block: back off exponentially.
        base_s = min(RETRY_S * 2 ** (attempt - 1), LOST_RETRY_MOST_S)
    else:
        base_s = RETRY_S
    return base_s * (1.0 + JITTER * chance)


def worth_another_try(reasons: Collection[Why], attempt: int) -> bool:
    """Return whether arming retries. Only lost connections are retried, not timeouts or refused logins."""
    return attempt < ARMING_TRIES and bool(reasons) and set(reasons) <= {Why.LOST}


class Handshakes:
    """Limits concurrent handshakes to MAX_JUMP_HANDSHAKES per jump host and MAX_HANDSHAKES for direct routes."""

    def __init__(self, now_s: Callable[[], float] = time.monotonic) -> None:
        self._now_s = now_s
        self._lock = threading.Lock()
        self._straight = Turns(HANDSHAKES, PATIENCE_S, now_s)
        self._over: dict[tuple[str, int], Turns] = {}
        self._logins, self._logins_s = 0, 0.0

    @property
    def usual_s(self) -> float:
        """The mean login time so far, or 0."""
        with self._lock:
            return self._logins_s / max(1, self._logins)

    def took(self, span_s: float) -> None:
        """Record a login time, measured from when the slot was granted."""
        with self._lock:
            self._logins, self._logins_s = self._logins + 1, self._logins_s + span_s

    @contextmanager
    def turn(self, route: Route, wait_s: float) -> Iterator[None]:
        """Hold a handshake slot. Raises TimeoutError after `wait_s`."""
        until_s = self._now_s() + wait_s
        with ExitStack() as stack:
            shown = [
                stack.enter_context(turns.turn(max(0.0, until_s - self._now_s()))) for turns in self._needed(route)
            ]
            yield
            for alive in shown:
                alive()

    def _needed(self, route: Route) -> tuple[Turns, ...]:
        """Return the limiters for `route`, sorted so that two jump chains cannot deadlock."""
        *jumps, _ = hops(route)
        doors = sorted({(jump.address, jump.port) for jump in jumps})
        if not doors:
            return (self._straight,)
        with self._lock:
            fresh = (Turns(JUMP_HANDSHAKES, PATIENCE_S, self._now_s) for _ in doors)
            return tuple(self._over.setdefault(d, new) for d, new in zip(doors, fresh, strict=True))


@dataclass(frozen=True, slots=True)
class Dialling:
    """Connection state shared within one run or abort: handshake limits and known working routes."""

    reach: Reach = field(default_factory=Reach)
    handshakes: Handshakes = field(default_factory=Handshakes)
    pause: Callable[[float], None] = time.sleep
    chance: Callable[[], float] = random.random


class Lane:
    """The progress of one route: waiting for a slot, connecting or logged in."""

    def __init__(self, handshakes: Handshakes, wanted: Callable[[], bool]) -> None:
        self._handshakes, self._wanted = handshakes, wanted
        self.waiting = self.inside = False
        self.since_s = time.monotonic()
        self._taken: ExitStack | None = None

    @contextmanager
    def queue(self, route: Route) -> Iterator[None]:
        """Reserve a slot for the next `hold_slot` call. Raises TimeoutError after QUEUE_TIMEOUT_S."""
        self._taken = self._take(route, QUEUE_S)
        try:
            yield
        finally:
            if self._taken is not None:
                self._taken.close()

    @contextmanager
    def turn(self, route: Route, wait_s: float) -> Iterator[None]:
        """Hold a handshake slot and track progress. The slot is released at once if another route has won."""
        taken, self._taken = self._taken, None
        with taken or self._take(route, wait_s):
            began_s = self.since_s
            yield
            self._now(inside=True)
            self._handshakes.took(self.since_s - began_s)

    def _take(self, route: Route, wait_s: float) -> ExitStack:
        self._now(waiting=True)
        with ExitStack() as stack:
            stack.enter_context(self._handshakes.turn(route, wait_s))
            if not self._wanted():
                raise TimeoutError("another route already answered")
            self._now()
            return stack.pop_all()

    def _now(self, *, waiting: bool = False, inside: bool = False) -> None:
        self.since_s = time.monotonic()
        self.waiting, self.inside = waiting, inside

    def silent(self, stagger_s: float) -> bool:
        """Return whether another route should be tried in parallel."""
        if self.waiting:
            return False
        patience_s = max(stagger_s, USUAL_TIMES * self._handshakes.usual_s)
        patience_s *= INSIDE_PATIENCE if self.inside else 1.0
        return time.monotonic() - self.since_s >= patience_s


class Race(Generic[T]):
    """Tries routes in order, starting the next when one stalls or fails, until a result is decisive.

    Losing routes run on until their deadline, because killing twice is harmless. `next_route` may return more routes
    after a None. `attempt` must enforce its own deadline. `on_timeout` provides the result for a route that never
    returns.
    """

    def __init__(
        self,
        supply: Callable[[], Way | None],
        attempt: Callable[[Way, Lane], T],
        decides: Callable[[Way, T], bool],
        late: Callable[[Way], T],
    ) -> None:
        self._supply, self._attempt, self._decides, self._late = supply, attempt, decides, late
        self._answers: queue.SimpleQueue[tuple[int, T]] = queue.SimpleQueue()
        self._open: dict[int, tuple[Way, Lane]] = {}
        self._started, self._decided = 0, False

    def run(self, handshakes: Handshakes, stagger_s: float, limit_s: float) -> None:
        """Run until a result is decisive or no route is left. Abandon a route after `limit_s` without progress."""
        self._start(handshakes)
        while self._open and not self._decided:
            try:
                number, answer = self._answers.get(timeout=stagger_s / 3)
            except queue.Empty:
                self._give_up(limit_s)
                more = all(lane.silent(stagger_s) for _, lane in self._open.values())
            else:
                self._heard(number, answer)
                more = True
            if more and not self._decided:
                self._start(handshakes)

    def _start(self, handshakes: Handshakes) -> None:
        way = self._supply()
        if way is None:
            return
        number = self._started = self._started + 1
        lane = Lane(handshakes, lambda: not self._decided)
        self._open[number] = way, lane

        def work() -> None:
            self._answers.put((number, self._attempt(way, lane)))

        if not in_thread(work, f"way-{way.of.name}"):
            # No thread is available. Run inline: routes are no longer parallel, but the kill is sent.
            work()

    def _heard(self, number: int, answer: T) -> None:
        known = self._open.pop(number, None)
        if known is not None:
            self._decided = self._decides(known[0], answer)

    def _give_up(self, limit_s: float) -> None:
        """Give up on backends that overran their deadline, so that they cannot delay the verdict."""
        now_s = time.monotonic()
        for number, (way, lane) in tuple(self._open.items()):
            if not lane.waiting and now_s - lane.since_s > limit_s and not self._decided:
                self._heard(number, self._late(way))
