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

from stressor.controller import effects as fx
from stressor.errors import KubeError
from stressor.kube.load import ApiReply, build_request
from stressor.kube.transport import KubeRequest
from stressor.model import ApiVerb
from stressor.workloads.api import REQUEST_TIMEOUT_S

STOP_POLL_PERIOD_S = 0.25
"""How often an idle client checks whether the run was stopped."""
_THROTTLED, _CONFLICT, _NOT_FOUND = 429, 409, 404
_DENIED = (401, 403)


class ApiConnection(Protocol):
    """A client's connection to one API server."""

    def send(self, request: KubeRequest, deadline_s: float) -> ApiReply: ...

    def close(self) -> None: ...

    def abort(self) -> None: ...


class RequestOutcome(StrEnum):
    SERVED = "served"
    REFUSED = "refused"
    DENIED = "denied"
    FAILED = "failed"


def classify_reply(verb: ApiVerb, reply: ApiReply | None) -> RequestOutcome:
    """Classify a reply. REFUSED: 429 from flow control. DENIED: 401 or 403. FAILED: a timeout or another error.

    A delete that gets 404, or a create that gets 409 after an unanswered one, counts as served.
    """
    if reply is None:
        return RequestOutcome.FAILED
    expected = {ApiVerb.CREATE: _CONFLICT, ApiVerb.DELETE: _NOT_FOUND}.get(verb)
    if reply.status < 300 or reply.status == expected:
        return RequestOutcome.SERVED
    if reply.status == _THROTTLED:
        return RequestOutcome.REFUSED
    return RequestOutcome.DENIED if reply.status in _DENIED else RequestOutcome.FAILED


@dataclass(slots=True)
class RequestGrants:
    """The requests that one server's clients may still send. None is sent after `end_s`, whatever is granted."""

    now_s: Callable[[], float]
    halted: threading.Event
    end_s: float
    _pending: deque[tuple[float, int]] = field(default_factory=deque, init=False)
    _taken: int = field(default=0, init=False)
    _is_final: bool = field(default=False, init=False)
    _changed: threading.Condition = field(default_factory=threading.Condition, init=False)

    def add_grant(self, effect: fx.GrantRequests) -> None:
        """Add a grant."""
        with self._changed:
            self._pending.append((effect.until_s, effect.count))
            self._is_final = self._is_final or effect.last
            self._changed.notify_all()

    def acquire_request(self) -> int | None:
        """Wait for a granted request and return its number, from 0. Return None if there will be no more."""
        with self._changed:
            while not self.halted.is_set() and self.now_s() < self.end_s:
                while self._pending and self.now_s() >= self._pending[0][0]:
                    self._pending.popleft()
                if self._pending:
                    return self._consume_grant()
                if self._is_final:
                    return None
                self._changed.wait(STOP_POLL_PERIOD_S)
        return None

    def _consume_grant(self) -> int:
        until_s, count = self._pending.popleft()
        if count > 1:
            self._pending.appendleft((until_s, count - 1))
        self._taken += 1
        return self._taken - 1


@dataclass(slots=True)
class ClientStats:
    """The responses that one server's clients received. Latencies are rounded to two digits to bound memory."""

    busy_s: float = 0.0
    outcomes: Counter[RequestOutcome] = field(default_factory=Counter)
    responses: Counter[str] = field(default_factory=Counter)
    latencies_s: defaultdict[ApiVerb, Counter[float]] = field(default_factory=lambda: defaultdict(Counter))
    leftover_objects: int = 0
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def record_request(self, verb: ApiVerb, reply: ApiReply | None, elapsed_s: float) -> None:
        """Count one request. `reply` is None if it timed out."""
        with self._lock:
            self.busy_s += elapsed_s
            self.outcomes[classify_reply(verb, reply)] += 1
            self.responses["no answer" if reply is None else str(reply.status)] += 1
            if reply is not None and reply.status < 300:
                self.latencies_s[verb][float(f"{reply.took_s:.1e}")] += 1

    def record_client_exit(self, object_may_exist: bool) -> None:
        """Record that a client has finished, and whether its object may still exist."""
        with self._lock:
            self.leftover_objects += object_may_exist

    @property
    def request_count(self) -> int:
        """The number of requests sent."""
        return self.outcomes.total()


@dataclass(slots=True)
class ApiLoadClient:
    """Sends requests one at a time. `resource` is the object that it creates and deletes."""

    resource: Mapping[str, object]
    mix: tuple[ApiVerb | None, ...]
    grants: RequestGrants
    stats: ClientStats
    connection: ApiConnection
    now_s: Callable[[], float]

    def run(self) -> None:
        """Send requests until the grants end."""
        object_may_exist = False
        while (number := self.grants.acquire_request()) is not None:
            write = ApiVerb.DELETE if object_may_exist else ApiVerb.CREATE
            verb = self.mix[number % len(self.mix)] or write
            reply = self._send_request(verb)
            if verb is write:
                object_may_exist = _may_object_exist(verb, reply)
        self.stats.record_client_exit(object_may_exist)
        self.connection.close()

    def _send_request(self, verb: ApiVerb) -> ApiReply | None:
        started_s = self.now_s()
        reply = None
        with contextlib.suppress(KubeError):
            reply = self.connection.send(build_request(verb, self.resource), REQUEST_TIMEOUT_S)
        self.stats.record_request(verb, reply, self.now_s() - started_s)
        return reply


def _may_object_exist(write: ApiVerb, reply: ApiReply | None) -> bool:
    """Whether the client's object may exist after the write. A server error leaves that open."""
    if write is ApiVerb.DELETE:
        return classify_reply(write, reply) is not RequestOutcome.SERVED
    return reply is None or reply.status >= 500 or classify_reply(write, reply) is RequestOutcome.SERVED
