"""When to dial: how many at once, what to start beside a way that is silent, when to try again.

Three things are scarce: the handshakes that an sshd takes at once (MaxStartups), the patience of
an sshd with failures (PerSourcePenalties), and the time of an abort. Nothing here decides what is
tried; that is in `reach`.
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
"""sshd's MaxStartups is 10:30:100 by default: beyond 10 that are not logged in yet it drops some by
chance. Of 64 handshakes at once over one jump host 37 to 51 succeeded (measured)."""
PATIENCE_S = 1.5
"""A handshake takes a tenth of that over a LAN. One that takes longer keeps nobody else out."""
USUAL_TIMES = 3.0
"""A way is not silent before so many times what a login takes here on average: where all are slow,
this machine or the hosts are busy, and more handshakes would make it worse."""
STAGGER_S = 1.5
"""How long a way may be silent before the next one is tried beside it. A cold login over 100 ms of
round trip takes 0.9 s (measured)."""
INSIDE_PATIENCE = 3.0
"""So many times as long may somebody be silent who is logged in: the kill has begun there, and
another way adds nothing but load, unless the host froze in the middle."""
QUEUE_S = 60.0
"""For the first turn, as long as an abort has by default. It is not the host's own time: of 200
hosts the last ones had none left of that when their turn came, and were gone around."""
RETRY_S = 1.5
AUTH_RETRY_S = 5.0
"""For each refused login. OpenSSH 9.8 and later count 5 s for one, and shut an address out when
15 s have come together (sshd_config(5), PerSourcePenalties): all are forgotten by the next try."""
AUTH_FEWEST = 2
"""By each transport one. Where one was refused and the other not tried, it will be."""
LOST_RETRY_MOST_S = 6.0
JITTER = 0.2
ARMING_TRIES = 3


NO_THREAD = "this machine has no thread left"


def in_thread(work: Callable[[], object], name: str) -> bool:
    """Do `work` in a daemon thread of its own. False when this machine has none left (ulimit -u,
    the pids limit of a container): nothing was begun then."""
    try:
        threading.Thread(target=work, name=name, daemon=True).start()
    except RuntimeError:
        return False
    return True


def retry_after_s(reasons: Sequence[Why], attempt: int, chance: float) -> float:
    """Seconds to wait after the failed attempt number `attempt`, counted from 1, in which ways
    failed for `reasons`, one each. `chance` is in [0, 1): whoever was dropped together does not
    come back together."""
    if Why.AUTH in reasons:
        base_s = AUTH_RETRY_S * max(AUTH_FEWEST, reasons.count(Why.AUTH))
    elif Why.LOST in reasons:
        # Above MaxStartups, or shut out: the more often, the longer.
        base_s = min(RETRY_S * 2 ** (attempt - 1), LOST_RETRY_MOST_S)
    else:
        base_s = RETRY_S
    return base_s * (1.0 + JITTER * chance)


def worth_another_try(reasons: Collection[Why], attempt: int) -> bool:
    """Whether arming tries again: only after a connection that was lost, which says nothing about
    the way itself. Whoever is silent has had its time, and a refused login stays refused."""
    return attempt < ARMING_TRIES and bool(reasons) and set(reasons) <= {Why.LOST}


class Handshakes:
    """Turns at handshakes: JUMP_HANDSHAKES at once over each jump host, HANDSHAKES without one."""

    def __init__(self, now_s: Callable[[], float] = time.monotonic) -> None:
        self._now_s = now_s
        self._lock = threading.Lock()
        self._straight = Turns(HANDSHAKES, PATIENCE_S, now_s)
        self._over: dict[tuple[str, int], Turns] = {}
        self._logins, self._logins_s = 0, 0.0

    @property
    def usual_s(self) -> float:
        """What a login has taken on average so far; 0 before the first."""
        with self._lock:
            return self._logins_s / max(1, self._logins)

    def took(self, span_s: float) -> None:
        """A login took so long, from its turn on."""
        with self._lock:
            self._logins, self._logins_s = self._logins + 1, self._logins_s + span_s

    @contextmanager
    def turn(self, route: Route, wait_s: float) -> Iterator[None]:
        """A `remote.gate.Turn`. Raises TimeoutError after `wait_s` seconds."""
        until_s = self._now_s() + wait_s
        with ExitStack() as stack:
            shown = [
                stack.enter_context(turns.turn(max(0.0, until_s - self._now_s()))) for turns in self._needed(route)
            ]
            yield
            for alive in shown:
                alive()

    def _needed(self, route: Route) -> tuple[Turns, ...]:
        """Always in one order, so that two chains never wait for each other."""
        *jumps, _ = hops(route)
        doors = sorted({(jump.address, jump.port) for jump in jumps})
        if not doors:
            return (self._straight,)
        with self._lock:
            fresh = (Turns(JUMP_HANDSHAKES, PATIENCE_S, self._now_s) for _ in doors)
            return tuple(self._over.setdefault(d, new) for d, new in zip(doors, fresh, strict=True))


@dataclass(frozen=True, slots=True)
class Dialling:
    """What all who dial for one run or one abort share: the turns, and what is known to work."""

    reach: Reach = field(default_factory=Reach)
    handshakes: Handshakes = field(default_factory=Handshakes)
    pause: Callable[[float], None] = time.sleep
    chance: Callable[[], float] = random.random


class Lane:
    """One way in flight: when it last showed something. It waits for its turn, dials, is inside."""

    def __init__(self, handshakes: Handshakes, wanted: Callable[[], bool]) -> None:
        self._handshakes, self._wanted = handshakes, wanted
        self.waiting = self.inside = False
        self.since_s = time.monotonic()
        self._taken: ExitStack | None = None

    @contextmanager
    def queue(self, route: Route) -> Iterator[None]:
        """Wait for a turn, at most QUEUE_S; the first `turn` in here has it at once. Raises
        TimeoutError."""
        self._taken = self._take(route, QUEUE_S)
        try:
            yield
        finally:
            if self._taken is not None:
                self._taken.close()

    @contextmanager
    def turn(self, route: Route, wait_s: float) -> Iterator[None]:
        """A `remote.gate.Turn` that tells how far the way has come, and gives the turn back at once
        when the answer came by another way meanwhile."""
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
                raise TimeoutError("the answer came by another way")
            self._now()
            return stack.pop_all()

    def _now(self, *, waiting: bool = False, inside: bool = False) -> None:
        self.since_s = time.monotonic()
        self.waiting, self.inside = waiting, inside

    def silent(self, stagger_s: float) -> bool:
        """Whether it is time to try another way beside this one."""
        if self.waiting:
            return False
        patience_s = max(stagger_s, USUAL_TIMES * self._handshakes.usual_s)
        patience_s *= INSIDE_PATIENCE if self.inside else 1.0
        return time.monotonic() - self.since_s >= patience_s


class Race(Generic[T]):
    """Tries one way; beside one that is silent, or after one that failed, the next; until an answer
    decides or none is left. Whoever loses is left to its own deadline: killing twice is harmless.

    `supply` gives the next way or None, also later than a None; `attempt` tries one and must come
    back by itself; `decides` hears each answer. `late` stands for an answer that never came.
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
        """Until `decides` says so, or nothing is left. No way that has had its turn is waited for
        longer than `limit_s` without a sign."""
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
            # Without a next way beside it, but the kill is sent.
            work()

    def _heard(self, number: int, answer: T) -> None:
        known = self._open.pop(number, None)
        if known is not None:
            self._decided = self._decides(known[0], answer)

    def _give_up(self, limit_s: float) -> None:
        """A backend that does not keep its deadline must not keep the verdict back."""
        now_s = time.monotonic()
        for number, (way, lane) in tuple(self._open.items()):
            if not lane.waiting and now_s - lane.since_s > limit_s and not self._decided:
                self._heard(number, self._late(way))
