"""Clients that send API load to one server, as far as the controller grants it, and count the responses.

A grant expires after a second, so no request starts once the controller hangs or stops (I2). A stop also cuts the
connections, which frees a slow server of pending requests. Each client has at most one request and one object at a
time, and never retries.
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
from stressor.kube.transport import KubeRequest
from stressor.model import ApiVerb
from stressor.workloads.api import REQUEST_S

LOOK_S = 0.25
"""How often an idle client checks whether the run was stopped."""
_THROTTLED, _CONFLICT, _GONE = 429, 409, 404
_DENIED = (401, 403)


class Line(Protocol):
    """A client's connection to one API server."""

    def send(self, request: KubeRequest, deadline_s: float) -> Reply: ...

    def close(self) -> None: ...

    def sever(self) -> None: ...


class Outcome(StrEnum):
    SERVED = "served"
    REFUSED = "refused"
    DENIED = "denied"
    FAILED = "failed"


def outcome(verb: ApiVerb, reply: Reply | None) -> Outcome:
    """Classify a reply. REFUSED: 429 from flow control. DENIED: 401 or 403. FAILED: a timeout or another error.

    A delete that gets 404, or a create that gets 409 after an unanswered one, counts as served.
    """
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
    """The requests that one server's clients may still send. None is sent after `end_s`, whatever is granted."""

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
        """Wait for a granted request and return its number, from 0. Return None if there will be no more."""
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
    """The responses that one server's clients received. Latencies are rounded to two digits to bound memory."""

    busy_s: float = 0.0
    outcomes: Counter[Outcome] = field(default_factory=Counter)
    answers: Counter[str] = field(default_factory=Counter)
    took_s: defaultdict[ApiVerb, Counter[float]] = field(default_factory=lambda: defaultdict(Counter))
    left: int = 0
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def note(self, verb: ApiVerb, reply: Reply | None, spent_s: float) -> None:
        """Count one request. `reply` is None if it timed out."""
        with self._lock:
            self.busy_s += spent_s
            self.outcomes[outcome(verb, reply)] += 1
            self.answers["no answer" if reply is None else str(reply.status)] += 1
            if reply is not None and reply.status < 300:
                self.took_s[verb][float(f"{reply.took_s:.1e}")] += 1

    def let_go(self, has: bool) -> None:
        """Record that a client has finished, and whether its object may still exist."""
        with self._lock:
            self.left += has

    @property
    def made(self) -> int:
        """The number of requests sent."""
        return self.outcomes.total()


@dataclass(slots=True)
class Client:
    """Sends requests one at a time. `resource` is the object that it creates and deletes."""

    thing: Mapping[str, object]
    mix: tuple[ApiVerb | None, ...]
    grants: Grants
    tally: Tally
    line: Line
    now_s: Callable[[], float]

    def run(self) -> None:
        """Send requests until the grants end."""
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
    """Whether the client's object may exist after the write. A server error leaves that open."""
    if write is ApiVerb.DELETE:
        return outcome(write, reply) is not Outcome.SERVED
    return reply is None or reply.status >= 500 or outcome(write, reply) is Outcome.SERVED
