"""The clients of one API server: they ask what is granted, and count what comes back.

A grant is good for a second, so a decider that hangs, stops or ends lets no further request be
made, and nobody has to wait for that (I2): what is on its way then ends with its own deadline.
A stop cuts the connections, so that a server that is slow to answer is rid of its requests, too.
Each client has one request at a time and one object at most. Nothing is tried again.
"""

import contextlib
import threading
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Protocol

from stressor.core import effects as fx
from stressor.errors import KubeError
from stressor.kube.load import Reply, request_of
from stressor.kube.transport import Request
from stressor.model import ApiVerb
from stressor.workloads.api import REQUEST_S

LOOK_S = 0.25
"""Between two looks of an idle client at whether the run was stopped."""
_THROTTLED, _CONFLICT, _GONE = 429, 409, 404
_DENIED = (401, 403)


class Line(Protocol):
    """A client's connection to one server (kube.load.Line)."""

    def send(self, request: Request, deadline_s: float) -> Reply: ...

    def close(self) -> None: ...

    def sever(self) -> None: ...


class Outcome(StrEnum):
    """What became of a request."""

    SERVED = "served"
    REFUSED = "refused"
    DENIED = "denied"
    FAILED = "failed"


def outcome(verb: ApiVerb, reply: Reply | None) -> Outcome:
    """REFUSED: 429, by flow control. DENIED: this login may not. FAILED: no answer in time, or an
    error. What is gone already is deleted, and what an unanswered request has created is there."""
    if reply is None:
        return Outcome.FAILED
    expected = {ApiVerb.CREATE: _CONFLICT, ApiVerb.DELETE: _GONE}.get(verb)
    if reply.status < 300 or reply.status == expected:
        return Outcome.SERVED
    if reply.status == _THROTTLED:
        return Outcome.REFUSED
    return Outcome.DENIED if reply.status in _DENIED else Outcome.FAILED


@dataclass(slots=True)
class Grants:
    """What one server's clients may still ask. `end_s`: nobody asks later, whatever is granted."""

    now_s: Callable[[], float]
    halted: threading.Event
    end_s: float
    _granted: deque[tuple[float, int]] = field(default_factory=deque, init=False)
    _taken: int = field(default=0, init=False)
    _last: bool = field(default=False, init=False)
    _changed: threading.Condition = field(default_factory=threading.Condition, init=False)

    def give(self, effect: fx.GrantRequests) -> None:
        """Add a grant."""
        with self._changed:
            self._granted.append((effect.until_s, effect.count))
            self._last = self._last or effect.last
            self._changed.notify_all()

    def take(self) -> int | None:
        """Wait for a request that may be made now; its number, from 0. None: there will be none."""
        with self._changed:
            while not self.halted.is_set() and self.now_s() < self.end_s:
                while self._granted and self.now_s() >= self._granted[0][0]:
                    self._granted.popleft()
                if self._granted:
                    return self._take()
                if self._last:
                    return None
                self._changed.wait(LOOK_S)
        return None

    def _take(self) -> int:
        until_s, count = self._granted.popleft()
        if count > 1:
            self._granted.appendleft((until_s, count - 1))
        self._taken += 1
        return self._taken - 1


@dataclass(slots=True)
class Tally:
    """What the clients of one server saw of it. Latencies are kept to two digits, so that an hour
    of them is a few hundred numbers."""

    busy_s: float = 0.0
    outcomes: Counter[Outcome] = field(default_factory=Counter)
    answers: Counter[str] = field(default_factory=Counter)
    took_s: defaultdict[ApiVerb, Counter[float]] = field(default_factory=lambda: defaultdict(Counter))
    left: int = 0
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def note(self, verb: ApiVerb, reply: Reply | None, spent_s: float) -> None:
        """Count one request; `reply` None: there was none in time."""
        with self._lock:
            self.busy_s += spent_s
            self.outcomes[outcome(verb, reply)] += 1
            self.answers["no answer" if reply is None else str(reply.status)] += 1
            if reply is not None and reply.status < 300:
                self.took_s[verb][float(f"{reply.took_s:.1e}")] += 1

    def let_go(self, has: bool) -> None:
        """A client is done; whether its object may still be there."""
        with self._lock:
            self.left += has

    @property
    def made(self) -> int:
        """Requests that were begun."""
        return self.outcomes.total()


@dataclass(slots=True)
class Client:
    """Makes one request after the other. `thing` is the object that it creates and deletes."""

    thing: Mapping[str, object]
    mix: tuple[ApiVerb | None, ...]
    grants: Grants
    tally: Tally
    line: Line
    now_s: Callable[[], float]

    def run(self) -> None:
        """Until there is no more to ask."""
        has = False
        while (number := self.grants.take()) is not None:
            write = ApiVerb.DELETE if has else ApiVerb.CREATE
            verb = self.mix[number % len(self.mix)] or write
            reply = self._ask(verb)
            if verb is write:
                has = _has(verb, reply)
        self.tally.let_go(has)
        self.line.close()

    def _ask(self, verb: ApiVerb) -> Reply | None:
        began_s = self.now_s()
        reply = None
        with contextlib.suppress(KubeError):
            reply = self.line.send(request_of(verb, self.thing), REQUEST_S)
        self.tally.note(verb, reply, self.now_s() - began_s)
        return reply


def _has(write: ApiVerb, reply: Reply | None) -> bool:
    """Whether the client's object may be there afterwards. An error of the server says neither that
    it was created nor that it was deleted."""
    if write is ApiVerb.DELETE:
        return outcome(write, reply) is not Outcome.SERVED
    return reply is None or reply.status >= 500 or outcome(write, reply) is Outcome.SERVED
