"""Clients that send API load to one server, as far as the controller grants it, and count the responses.

A grant expires after a second, so no request starts once the controller hangs or stops (I2). A stop also cuts the
connections, which frees a slow server of pending requests. Each client has at most one request and one object at a
time, and never retries.
"""

import json
import math
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from http import HTTPStatus
from typing import NamedTuple, Protocol, assert_never
from urllib.parse import urlencode

from stressor.access.kube.connection import ApiTarget, HttpsConnection
from stressor.access.kube.job import PROBE_EXTRA_LABEL
from stressor.access.kube.model import CredentialError
from stressor.access.kube.parse import get_collection_path, get_object_path
from stressor.access.kube.transport import KubeRequest
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import KubeError
from stressor.base.model.plans import ApiVerb
from stressor.measure.workloads.api.spec import REQUEST_TIMEOUT_S
from stressor.measure.workloads.base.driver import RequestGrants

# Each request is sent once over a persistent connection and ends at its deadline. The next request replaces a failed
# connection. TLS and credentials are handled as for /readyz.

WATCH_TIMEOUT_S = 1
"""The shortest timeoutSeconds that a watch can request."""
_CHUNK_BYTES = 64 * 1024


class ApiReply(NamedTuple):
    """The HTTP status, and the seconds until the end of the response (for a watch, until its headers)."""

    status: int
    took_s: float


def build_request(verb: ApiVerb, resource: Mapping[str, object]) -> KubeRequest:
    """Build the request for `verb`. `resource` is created or deleted; its collection is listed or watched. Watches are
    served from the watch cache, as for informers."""
    match verb:
        case ApiVerb.LIST:
            query = {"limit": "500", "labelSelector": f"!{PROBE_EXTRA_LABEL}"}
            return KubeRequest("GET", get_collection_path(resource), query)
        case ApiVerb.WATCH:
            query = {"watch": "1", "resourceVersion": "0", "timeoutSeconds": str(WATCH_TIMEOUT_S)}
            return KubeRequest("GET", get_collection_path(resource), query)
        case ApiVerb.CREATE:
            return KubeRequest("POST", get_collection_path(resource), {}, resource)
        case ApiVerb.DELETE:
            return KubeRequest("DELETE", get_object_path(resource))
        case _:
            assert_never(verb)


class HttpsApiConnection:
    """A connection to `target`, for one thread. Every request carries the current credential."""

    def __init__(self, target: ApiTarget) -> None:
        self._connection = HttpsConnection(target)

    def send(self, request: KubeRequest, deadline_s: float) -> ApiReply:
        """Send once, and return any HTTP status. Raise KubeError if no complete response arrives within `deadline_s`,
        including the connect; the request may still have taken effect."""
        with self._connection.convert_errors(f"{request} at {self._connection.target.url}", deadline_s):
            return self._send_and_read(request, Deadline.after(deadline_s))

    def close(self) -> None:
        """Close the connection, if it is open."""
        self._connection.close()

    def abort(self) -> None:
        """Cut the connection from any thread, and send nothing more. A pending `send` raises KubeError, and the server
        cancels its request."""
        self._connection.abort()

    def _send_and_read(self, request: KubeRequest, deadline: Deadline) -> ApiReply:
        headers, body = [("Accept", "application/json")], None
        if request.body is not None:
            headers.append(("Content-Type", request.content_type))
            body = json.dumps(request.body).encode()
        path = request.path + (f"?{urlencode(request.query)}" if request.query else "")
        self._connection.connect(deadline)
        started_s = time.monotonic()
        with self._connection.send(request.method, path, headers, deadline, body) as response:
            answered_s = time.monotonic()
            while response.read(_CHUNK_BYTES):
                pass
        finished_s = answered_s if "watch" in request.query else time.monotonic()
        if response.length:
            raise ValueError("the response was truncated")
        if response.will_close:
            self.close()
        return ApiReply(response.status, finished_s - started_s)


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
    expected = {ApiVerb.CREATE: HTTPStatus.CONFLICT, ApiVerb.DELETE: HTTPStatus.NOT_FOUND}.get(verb)
    if reply.status < 300 or reply.status == expected:
        return RequestOutcome.SERVED
    if reply.status == HTTPStatus.TOO_MANY_REQUESTS:
        return RequestOutcome.REFUSED
    is_denied = reply.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)
    return RequestOutcome.DENIED if is_denied else RequestOutcome.FAILED


@dataclass(slots=True)
class ClientStats:
    """The responses that one server's clients received. Latencies are rounded to two digits to bound memory."""

    busy_s: float = 0.0
    outcomes: Counter[RequestOutcome] = field(default_factory=Counter)
    responses: Counter[str] = field(default_factory=Counter)
    latencies_s: defaultdict[ApiVerb, Counter[float]] = field(default_factory=lambda: defaultdict(Counter))
    write_latencies_s: Counter[float] = field(default_factory=Counter)
    """Of all creates and deletes, rounded up to 1 ms. A failed one counts as a timeout."""
    write_errors: int = 0
    missing_credentials: int = 0
    """The DENIED requests that were not sent."""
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
            if verb in (ApiVerb.CREATE, ApiVerb.DELETE):
                self._record_write(verb, reply)

    def record_missing_credential(self) -> None:
        """Count a request that had no credential. Like a 401, it blames no server."""
        with self._lock:
            self.outcomes[RequestOutcome.DENIED] += 1
            self.missing_credentials += 1

    def _record_write(self, verb: ApiVerb, reply: ApiReply | None) -> None:
        if reply is not None and classify_reply(verb, reply) is RequestOutcome.SERVED:
            self.write_latencies_s[math.ceil(reply.took_s * 1000) / 1000] += 1
        else:
            self.write_latencies_s[REQUEST_TIMEOUT_S] += 1
            self.write_errors += 1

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
        try:
            reply = self.connection.send(build_request(verb, self.resource), REQUEST_TIMEOUT_S)
        except CredentialError:
            self.stats.record_missing_credential()
            return None
        except KubeError:
            reply = None
        self.stats.record_request(verb, reply, self.now_s() - started_s)
        return reply


def _may_object_exist(write: ApiVerb, reply: ApiReply | None) -> bool:
    """Return whether the client's object may exist after the write. A server error leaves that open."""
    if write is ApiVerb.DELETE:
        return classify_reply(write, reply) is not RequestOutcome.SERVED
    return reply is None or reply.status >= 500 or classify_reply(write, reply) is RequestOutcome.SERVED
