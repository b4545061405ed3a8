"""HTTP requests to the API server: the `Transport` interface, shared deadlines and pagination."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from stressor.errors import KubeError
from stressor.kube.base import KubeRefused
from stressor.kube.shape import RESPONSE_SHAPE, validate_shape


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
    """A complete response. `server_unix_s` is the Date header; `warnings` are the Warning headers (code 299)."""

    status: int
    body: bytes
    server_unix_s: float | None = None
    warnings: tuple[str, ...] = ()


class KubeTransport(Protocol):
    """Sends one request and returns the response, whatever its status.

    Raises KubeError if it is not complete within `deadline_s` of wall-clock time.
    """

    def send(self, request: KubeRequest, *, deadline_s: float) -> KubeResponse: ...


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
    """Raise KubeRefused for a status other than 2xx."""
    if 200 <= response.status < 300:
        return
    message = f"{request}: {response.status} {_extract_message(response.body)} (deadline {deadline_s:g} s)"
    raise KubeRefused(message, response.status)


def _extract_message(body: bytes) -> str:
    """Return the message of a Status object, or else the start of the body."""
    try:
        parsed = json.loads(body)
    except (ValueError, RecursionError):
        parsed = None
    if isinstance(parsed, dict) and isinstance(parsed.get("message"), str):
        return str(parsed["message"])
    return body[:200].decode("utf-8", "replace").strip() or "(empty response)"
