"""HTTP requests to the API server: the `Transport` interface, shared deadlines and pagination."""

import copy
import json
import time
from collections.abc import Generator, Iterator, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, Protocol, Self, runtime_checkable

from stressor.access.kube import parse
from stressor.access.kube.model import THROTTLED_REMEDY, KubeRefused, KubeThrottled, QuotaConflict
from stressor.access.kube.shape import RESPONSE_SHAPE, validate_shape
from stressor.access.kube.throttling import MAX_RETRY_AFTER_S, repeat_while_throttled
from stressor.base.common.lenient_json import parse_json_object
from stressor.base.errors import KubeError


@dataclass(frozen=True, slots=True)
class KubeRequest:
    """An API request. `path` starts with "/". Patches need a specific `content_type`."""

    method: str
    path: str
    query: Mapping[str, str] = field(default_factory=dict)
    body: Mapping[str, object] | None = None
    content_type: str = "application/json"

    def __str__(self) -> str:
        return f"{self.method} {self.path}"


@dataclass(frozen=True, slots=True)
class KubeResponse:
    """A complete response. `server_unix_s` is the Date header; `warnings` are the Warning headers (code 299).

    `retry_after_s` is the Retry-After header, if there is one.
    """

    status: int
    body: bytes
    server_unix_s: float | None = None
    warnings: tuple[str, ...] = ()
    retry_after_s: float | None = None


class KubeTransport(Protocol):
    """Sends one request and returns the response, whatever its status.

    Raises KubeError if it is not complete within `deadline_s` of wall-clock time.
    """

    def send(self, request: KubeRequest, *, deadline_s: float) -> KubeResponse: ...


@runtime_checkable
class StreamingTransport(Protocol):
    """A transport that can also hold a response open, as a watch needs."""

    def open_stream(self, request: KubeRequest, *, deadline_s: float, idle_s: float) -> Generator[bytes]:
        """Return the body's chunks as they arrive, once the headers have.

        Raises KubeRefused for an error status, and KubeError without headers in `deadline_s`. The generator raises
        KubeError if the connection breaks or is silent for `idle_s`.
        """
        ...


def parse_response(request: KubeRequest, response: KubeResponse, *, deadline_s: float) -> dict[str, Any]:
    """Return the JSON object of a successful response.

    Raises KubeRefused for an error status, and KubeError for any other body (a proxy's page, a truncated response,
    wrong field types).
    """
    raise_for_status(request, response, deadline_s=deadline_s)
    try:
        parsed = json.loads(response.body)
    except (ValueError, RecursionError) as error:
        raise KubeError(f"{request}: the response is not JSON (deadline {deadline_s:g} s)") from error
    if not isinstance(parsed, dict):
        raise KubeError(f"{request}: the response is not an object (deadline {deadline_s:g} s)")
    if request.method == "DELETE":
        # The body may be a Status, which has other fields. No caller reads it.
        return parsed
    try:
        return dict(validate_shape(parsed, RESPONSE_SHAPE))
    except ValueError as error:
        raise KubeError(f"{request}: the response is malformed: {error}") from error


def raise_for_status(request: KubeRequest, response: KubeResponse, *, deadline_s: float) -> None:
    """Raise KubeRefused for a status other than 2xx, and its subclass KubeThrottled if a repeat is safe."""
    if 200 <= response.status < 300:
        return
    message = f"{request}: {response.status} {_extract_message(response.body)} (deadline {deadline_s:g} s)"
    if response.status == HTTPStatus.TOO_MANY_REQUESTS and response.retry_after_s is not None:
        message += f"; the API server throttled it and asks to wait {response.retry_after_s:g} s: {THROTTLED_REMEDY}"
        raise KubeThrottled(message, response.retry_after_s)
    if _is_quota_conflict(request, response):
        raise QuotaConflict(f"{message}; other requests changed the namespace's quota at the same time: try again")
    raise KubeRefused(message, response.status)


def _is_quota_conflict(request: KubeRequest, response: KubeResponse) -> bool:
    """A create also gets 409 if its object exists. The reason is then AlreadyExists, even for a ResourceQuota."""
    if request.method != "POST" or response.status != HTTPStatus.CONFLICT:
        return False
    status = parse_json_object(response.body)
    details = status.get("details")
    return status.get("reason") == "Conflict" and isinstance(details, dict) and details.get("kind") == "resourcequotas"


def _extract_message(body: bytes) -> str:
    """Return the message of a Status object, or else the start of the body."""
    message = parse_json_object(body).get("message")
    if isinstance(message, str):
        return message
    return body[:200].decode("utf-8", "replace").strip() or "(empty response)"


PAGE_SIZE = 500
POLL_S = 0.2
GONE, CONFLICT, NOT_FOUND = 410, 409, 404


class RequestBudget:
    """A deadline shared by all requests of one operation. Throttling may extend it once."""

    def __init__(self, operation: str, deadline_s: float) -> None:
        self.operation = operation
        self.deadline_s = deadline_s
        self._original_deadline_s = deadline_s
        self._started_s = time.monotonic()
        self._was_throttled = False

    @property
    def _end_s(self) -> float:
        return self._started_s + self.deadline_s

    def record_throttling(self, allowance_s: float) -> None:
        """Add `allowance_s` to the original deadline. Further calls, from any thread, add nothing more."""
        self._was_throttled = True
        self.deadline_s = self._original_deadline_s + allowance_s

    def get_repeat_limit_s(self, allowance_s: float) -> float:
        """Return the seconds that would remain after `record_throttling`."""
        return self._started_s + self._original_deadline_s + allowance_s - time.monotonic()

    def get_remaining_s(self) -> float:
        """Return the remaining seconds. Raises KubeError if the deadline has passed."""
        remaining_s = self._end_s - time.monotonic()
        if remaining_s <= 0:
            message = f"{self.operation}: did not finish within {self.deadline_s:g} s"
            if self._was_throttled:
                message += f"; the API server throttled it: {THROTTLED_REMEDY}"
            raise KubeError(message)
        return remaining_s

    def has_time_for_poll(self) -> bool:
        return self._end_s - time.monotonic() > POLL_S

    def wait_for_next_poll(self) -> bool:
        """Sleep for one poll interval. Return False if the deadline would pass first."""
        if not self.has_time_for_poll():
            return False
        time.sleep(POLL_S)
        return True


class ApiReader:
    """Reads objects and paginated lists over a transport. Thread-safe."""

    def __init__(self, transport: KubeTransport) -> None:
        self._transport = transport
        self._throttling_allowance_s = 0.0

    def copy_with_throttling_allowance(self) -> Self:
        client = copy.copy(self)
        client._throttling_allowance_s = MAX_RETRY_AFTER_S
        return client

    def _send(self, request: KubeRequest, budget: RequestBudget, *, may_repeat: bool = True) -> KubeResponse:
        """Return the response. After a 429 or a quota conflict, repeat within the budget, then raise KubeRefused."""

        def send_once() -> KubeResponse:
            response = self._transport.send(request, deadline_s=budget.get_remaining_s())
            if response.status == HTTPStatus.TOO_MANY_REQUESTS:
                # Only a 429 extends the deadline, so that a server that hangs is reported in the usual time.
                budget.record_throttling(self._throttling_allowance_s)
                raise_for_status(request, response, deadline_s=budget.deadline_s)
            if _is_quota_conflict(request, response):
                raise_for_status(request, response, deadline_s=budget.deadline_s)
            return response

        if not may_repeat:
            return send_once()
        return repeat_while_throttled(send_once, budget.get_repeat_limit_s(self._throttling_allowance_s))

    def _request_json(self, request: KubeRequest, budget: RequestBudget, *, may_repeat: bool = True) -> dict[str, Any]:
        response = self._send(request, budget, may_repeat=may_repeat)
        return parse_response(request, response, deadline_s=budget.deadline_s)

    def _list_items(self, path: str, selector: str, budget: RequestBudget, *, fields: str = "") -> list[dict[str, Any]]:
        """List all items. Restarts once if the continue token expires."""
        try:
            return list(self._iter_items(path, selector, fields, budget))
        except KubeRefused as error:
            if error.status != GONE:
                raise
        return list(self._iter_items(path, selector, fields, budget))

    def _iter_items(self, path: str, selector: str, fields: str, budget: RequestBudget) -> Iterator[dict[str, Any]]:
        selectors = {"labelSelector": selector, "fieldSelector": fields}
        query = {"limit": str(PAGE_SIZE)} | {key: text for key, text in selectors.items() if text}
        while True:
            page = self._request_json(KubeRequest("GET", path, query), budget)
            # An empty list may have `items: null`, which the shape check has removed.
            if "items" not in page and not page.get("kind", "").endswith("List"):
                raise KubeError(f"{budget.operation}: the response from {path} is not a list")
            yield from page.get("items") or []
            continue_token = parse.get_metadata(page).get("continue")
            if not continue_token:
                return
            query = {**query, "continue": continue_token}
