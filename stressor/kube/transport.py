"""HTTP requests to the API server: the `Transport` interface, shared deadlines and pagination."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from stressor.errors import KubeError
from stressor.kube.base import KubeRefused
from stressor.kube.shape import ANSWER, checked


@dataclass(frozen=True, slots=True)
class Request:
    """An API request. `path` starts with "/". Patches need a specific `content_type`."""

    method: str
    path: str
    query: Mapping[str, str] = field(default_factory=dict)
    body: Mapping[str, object] | None = None
    content_type: str = "application/json"

    def __str__(self) -> str:
        return f"{self.method} {self.path}"


@dataclass(frozen=True, slots=True)
class Response:
    """A complete response. `server_unix_s` is the Date header; `warnings` are the Warning headers (code 299)."""

    status: int
    body: bytes
    server_unix_s: float | None = None
    warnings: tuple[str, ...] = ()


class Transport(Protocol):
    """Sends one request and returns the response, whatever its status.

    Raises KubeError if it is not complete within `deadline_s` of wall-clock time.
    """

    def send(self, request: Request, *, deadline_s: float) -> Response: ...


def document(request: Request, response: Response, *, deadline_s: float) -> dict[str, Any]:
    """Return the JSON object of a successful response.

    Raises KubeRefused for an error status, and KubeError for any other body (a proxy's page, a truncated response,
    wrong field types).
    """
    refuse_errors(request, response, deadline_s=deadline_s)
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
        return dict(checked(parsed, ANSWER))
    except ValueError as error:
        raise KubeError(f"{request}: the response is malformed: {error}") from error


def refuse_errors(request: Request, response: Response, *, deadline_s: float) -> None:
    """Raise KubeRefused for a status other than 2xx."""
    if 200 <= response.status < 300:
        return
    message = f"{request}: {response.status} {_message(response.body)} (deadline {deadline_s:g} s)"
    raise KubeRefused(message, response.status)


def _message(body: bytes) -> str:
    """Return the message of a Status object, or else the start of the body."""
    try:
        parsed = json.loads(body)
    except (ValueError, RecursionError):
        parsed = None
    if isinstance(parsed, dict) and isinstance(parsed.get("message"), str):
        return str(parsed["message"])
    return body[:200].decode("utf-8", "replace").strip() or "(empty response)"
