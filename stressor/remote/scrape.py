"""Repeated scrapes of a host's loopback. The forwarded stream stays open between scrapes, because one login per second
would exceed the monitoring budget (I10). If sshd forbids forwarding, curl, wget or bash runs on the host."""

import io
from dataclasses import dataclass
from enum import StrEnum
from typing import assert_never
from urllib.parse import urlsplit

from stressor import USER_AGENT
from stressor.errors import RemoteError
from stressor.remote.base import Completed, Remote, Stream, TimedOut, Unreachable, UnreachableReason
from stressor.remote.deadline import Deadline
from stressor.remote.http import HttpError, HttpResponse, http_get, read_response

_LOOPBACK_HOSTS = frozenset({"127.0.0.1", "localhost"})
_COMMAND_NOT_FOUND_CODES = frozenset({126, 127})
_CURL_SCRIPT = f"""\
exec env -u http_proxy -u HTTP_PROXY \\
    curl -q -sS --http1.0 -A {USER_AGENT} --max-time "$1" -w '\\n%{{http_code}}' "$2"
"""
_WGET_SCRIPT = f"""\
exec env -u http_proxy -u HTTP_PROXY timeout "$1" wget -q -U {USER_AGENT} -T "$1" -O - "$2"
"""
_BASH_SCRIPT = f"""\
exec 3<>"/dev/tcp/127.0.0.1/$2" || exit 1
printf 'GET %s HTTP/1.0\\r\\nHost: 127.0.0.1\\r\\nUser-Agent: {USER_AGENT}\\r\\n\\r\\n' "$3" >&3
exec timeout "$1" cat <&3
"""


class FetchMethod(StrEnum):
    """How a page is fetched."""

    FORWARD = "forward"
    CURL = "curl"
    WGET = "wget"
    BASH = "bash"


@dataclass(frozen=True, slots=True)
class FetchedPage:
    """A complete HTTP response. With wget, `status` only distinguishes 200 from the rest."""

    status: int
    body: bytes
    method: FetchMethod
    took_s: float


@dataclass(frozen=True, slots=True)
class FetchFailed:
    """The host was reached, but the request was refused, truncated or not HTTP, or no tool is installed."""

    detail: str


FetchResult = FetchedPage | FetchFailed | Unreachable | TimedOut


class Scraper:
    """Scrapes one URL on a host's loopback and remembers the method that worked. Not thread-safe."""

    def __init__(self, remote: Remote, url: str) -> None:
        """Raises ValueError unless `url` is plain HTTP to loopback."""
        parts = urlsplit(url)
        if parts.scheme != "http" or parts.hostname not in _LOOPBACK_HOSTS:
            raise ValueError(f"not an http URL on the host's loopback: {url}")
        self._remote, self._port = remote, parts.port or 80
        self._path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        self._methods: tuple[FetchMethod, ...] = tuple(FetchMethod)
        self._stream: Stream | None = None

    def fetch(self, *, deadline_s: float, limit_bytes: int = 8 * 1024 * 1024) -> FetchResult:
        deadline = Deadline.after(deadline_s)
        while self._methods:
            fetched = self._fetch_with(self._methods[0], deadline, limit_bytes)
            if fetched is not None:
                return fetched
            self._methods = self._methods[1:]
        self._methods = tuple(FetchMethod)
        return FetchFailed("forwarding is forbidden, and curl, wget and bash are missing")

    def close(self) -> None:
        """Close the stream that is kept open."""
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()

    def _fetch_with(self, method: FetchMethod, deadline: Deadline, limit_bytes: int) -> FetchResult | None:
        """Returns None if the method is not available on this host."""
        if method is FetchMethod.FORWARD:
            return self._fetch_via_tunnel(deadline, limit_bytes)
        outcome = self._remote.run(self._build_argv(method, deadline), deadline_s=deadline.remaining_s())
        match outcome:
            case Completed(returncode=code) if code in _COMMAND_NOT_FOUND_CODES:
                return None
            case Completed():
                return self._parse_outcome(method, outcome, deadline, limit_bytes)
            case Unreachable() | TimedOut():
                return outcome
            case _:
                assert_never(outcome)

    def _build_argv(self, method: FetchMethod, deadline: Deadline) -> tuple[str, ...]:
        wait_s = str(max(1, round(deadline.remaining_s())))
        url = f"http://127.0.0.1:{self._port}{self._path}"
        if method is FetchMethod.BASH:
            return ("bash", "-c", _BASH_SCRIPT, "bash", wait_s, str(self._port), self._path)
        script = _CURL_SCRIPT if method is FetchMethod.CURL else _WGET_SCRIPT
        return ("sh", "-c", script, "sh", wait_s, url)

    def _parse_outcome(
        self, method: FetchMethod, completed: Completed, deadline: Deadline, limit_bytes: int
    ) -> FetchResult:
        try:
            response = _parse_tool_output(method, completed, limit_bytes)
        except (HttpError, ValueError) as error:
            stderr = completed.stderr.decode("utf-8", "replace").strip()
            return FetchFailed(f"{method} exited with {completed.returncode}: {stderr or error}")
        return FetchedPage(response.status, response.body, method, deadline.elapsed_s())

    def _fetch_via_tunnel(self, deadline: Deadline, limit_bytes: int) -> FetchResult | None:
        was_reused = self._stream is not None
        fetched = self._try_tunnel(deadline, limit_bytes)
        if was_reused and isinstance(fetched, FetchFailed) and not deadline.is_expired():
            # The server may have closed the idle connection: retry once on a new one.
            fetched = self._try_tunnel(deadline, limit_bytes)
        forbidden = UnreachableReason.FORBIDDEN
        return None if isinstance(fetched, Unreachable) and fetched.reason is forbidden else fetched

    def _try_tunnel(self, deadline: Deadline, limit_bytes: int) -> FetchResult:
        stream = self._stream or self._remote.forward(self._port, deadline_s=deadline.remaining_s())
        if isinstance(stream, Unreachable) and stream.reason is UnreachableReason.REFUSED:
            return FetchFailed(stream.detail)
        if isinstance(stream, Unreachable | TimedOut):
            return stream
        self._stream = stream
        try:
            return self._send_get(stream, deadline, limit_bytes)
        except TimeoutError:
            self.close()
            return TimedOut(self._remote.host.name, deadline.elapsed_s())
        except RemoteError as error:
            self.close()
            return FetchFailed(str(error))

    def _send_get(self, stream: Stream, deadline: Deadline, limit_bytes: int) -> FetchedPage:
        response = http_get(
            stream,
            self._path,
            host=f"127.0.0.1:{self._port}",
            deadline_s=deadline.remaining_s(),
            limit_bytes=limit_bytes,
        )
        if not response.reusable:
            self.close()
        return FetchedPage(response.status, response.body, FetchMethod.FORWARD, deadline.elapsed_s())


def _parse_tool_output(method: FetchMethod, completed: Completed, limit_bytes: int) -> HttpResponse:
    if method is FetchMethod.BASH:
        return read_response(io.BytesIO(completed.stdout), limit_bytes=limit_bytes)
    if completed.returncode != 0:
        raise HttpError("no response")
    body, status = completed.stdout, b"200"
    if method is FetchMethod.CURL:
        body, _, status = completed.stdout.rpartition(b"\n")
    if len(body) > limit_bytes:
        raise HttpError(f"the body is longer than {limit_bytes} bytes")
    return HttpResponse(int(status), body, reusable=False)
