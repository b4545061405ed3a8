"""HTTP requests to a server on a remote host, through an SSH tunnel, with or without TLS.

Each request gets a separate forwarded stream, so a hung request blocks no other. If sshd forbids forwarding, curl runs
on the host. It is given the paths of the host's certificates, never a key.
"""

import io
import ssl
from collections.abc import Generator
from contextlib import closing
from dataclasses import dataclass
from enum import StrEnum
from urllib.parse import urlsplit

from stressor import USER_AGENT
from stressor.common.concurrency import Deadline
from stressor.common.framing import format_host_port
from stressor.errors import RemoteError
from stressor.net.http import (
    HttpError,
    HttpResponse,
    PeerCertificate,
    TlsStream,
    http_request,
    read_response,
    stream_post_lines,
)
from stressor.ssh.base import LOOPBACK, Completed, Remote, Stream, TimedOut, Unreachable, UnreachableReason

_MAX_BODY_BYTES = 8 * 2**20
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
    """Scrapes one URL on a host's loopback and remembers the method that worked. Not thread-safe.

    The forwarded stream stays open between scrapes, because one login per second would exceed the monitoring budget
    (I10). If sshd forbids forwarding, curl, wget or bash runs on the host.
    """

    def __init__(self, remote: Remote, url: str) -> None:
        """Raises ValueError unless `url` is plain HTTP to loopback."""
        parts = urlsplit(url)
        if parts.scheme != "http" or parts.hostname not in _LOOPBACK_HOSTS:
            raise ValueError(f"not an http URL on the host's loopback: {url}")
        self._remote, self._port = remote, parts.port or 80
        self._path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        self._methods: tuple[FetchMethod, ...] = tuple(FetchMethod)
        self._stream: Stream | None = None

    def fetch(self, *, deadline_s: float, limit_bytes: int = _MAX_BODY_BYTES) -> FetchResult:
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
        """Return None if the method is not available on this host."""
        if method is FetchMethod.FORWARD:
            return self._fetch_via_tunnel(deadline, limit_bytes)
        outcome = self._remote.run(self._build_argv(method, deadline), deadline_s=deadline.remaining_s())
        if not isinstance(outcome, Completed):
            return outcome
        if outcome.returncode in _COMMAND_NOT_FOUND_CODES:
            return None
        try:
            response = _parse_tool_output(method, outcome, limit_bytes)
        except (HttpError, ValueError) as error:
            stderr = outcome.stderr.decode("utf-8", "replace").strip()
            return FetchFailed(f"{method} exited with {outcome.returncode}: {stderr or error}")
        return FetchedPage(response.status, response.body, method, deadline.elapsed_s())

    def _build_argv(self, method: FetchMethod, deadline: Deadline) -> tuple[str, ...]:
        wait_s = str(max(1, round(deadline.remaining_s())))
        url = f"http://127.0.0.1:{self._port}{self._path}"
        if method is FetchMethod.BASH:
            return ("bash", "-c", _BASH_SCRIPT, "bash", wait_s, str(self._port), self._path)
        script = _CURL_SCRIPT if method is FetchMethod.CURL else _WGET_SCRIPT
        return ("sh", "-c", script, "sh", wait_s, url)

    def _fetch_via_tunnel(self, deadline: Deadline, limit_bytes: int) -> FetchResult | None:
        was_reused = self._stream is not None
        fetched = self._try_tunnel(deadline, limit_bytes)
        if was_reused and isinstance(fetched, FetchFailed) and not deadline.is_expired():
            # The server may have closed the idle connection: retry once on a new one.
            fetched = self._try_tunnel(deadline, limit_bytes)
        return fetched

    def _try_tunnel(self, deadline: Deadline, limit_bytes: int) -> FetchResult | None:
        stream = self._stream or self._remote.forward(self._port, deadline_s=deadline.remaining_s())
        if isinstance(stream, Unreachable | TimedOut):
            return _convert_tunnel_failure(stream)
        self._stream, host = stream, f"{LOOPBACK}:{self._port}"
        try:
            response = http_request(
                stream, "GET", self._path, host=host, deadline_s=deadline.remaining_s(), limit_bytes=limit_bytes
            )
        except (TimeoutError, RemoteError) as error:
            self.close()
            return _convert_request_error(error, self._remote, deadline)
        if not response.reusable:
            self.close()
        return FetchedPage(response.status, response.body, FetchMethod.FORWARD, deadline.elapsed_s())


def _convert_tunnel_failure(failure: Unreachable | TimedOut) -> FetchResult | None:
    """Return None if sshd forbids forwarding. A refused port means that the host itself was reached."""
    if isinstance(failure, TimedOut):
        return failure
    if failure.reason is UnreachableReason.FORBIDDEN:
        return None
    return FetchFailed(failure.detail) if failure.reason is UnreachableReason.REFUSED else failure


def _convert_request_error(error: Exception, remote: Remote, deadline: Deadline) -> FetchResult:
    is_timeout = isinstance(error, TimeoutError)
    return TimedOut(remote.host.name, deadline.elapsed_s()) if is_timeout else FetchFailed(str(error))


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


_WILDCARD_ADDRESSES = frozenset({"localhost", "0.0.0.0", "::", ""})
"""A server that listens on all addresses is reached on loopback."""
_CURL_REQUEST_SCRIPT = f"""\
max_time=$1 url=$2 body=$3 trailer='\\n%{{http_code}} %{{time_pretransfer}} %{{time_total}}'
shift 3
[ -z "$body" ] || set -- "$@" -d "$body"
exec env -u http_proxy -u https_proxy -u HTTPS_PROXY -u ALL_PROXY \\
    curl -q -g -sS --http1.1 -A {USER_AGENT} --max-time "$max_time" -w "$trailer" "$@" "$url"
"""


@dataclass(frozen=True, slots=True)
class TlsFilePaths:
    """Paths of the CA certificate, client certificate and client key on the host."""

    ca: str
    cert: str
    key: str


@dataclass(frozen=True, slots=True)
class HostEndpoint:
    """A server's listen address on a remote host. If `tls` is None it uses plain HTTP."""

    address: str
    port: int
    tls: ssl.SSLContext | None = None
    files: TlsFilePaths | None = None

    @property
    def local_address(self) -> str:
        """The address at which the server is reached from its host."""
        return LOOPBACK if self.address in _WILDCARD_ADDRESSES else self.address

    @property
    def netloc(self) -> str:
        return format_host_port(self.local_address, self.port)

    def open_tunnel(self, remote: Remote, deadline_s: float) -> Stream | Unreachable | TimedOut:
        """Open a forwarded stream to the server."""
        return remote.forward(self.port, deadline_s=deadline_s, address=self.local_address)

    def start_tls(self, stream: Stream, timeout_s: float) -> Stream:
        """Return `stream` after the TLS handshake, if the server uses TLS. Raises RemoteError or TimeoutError."""
        stream.settimeout(timeout_s)
        if self.tls is None:
            return stream
        tls_stream = TlsStream(stream, self.tls)
        tls_stream.do_handshake()
        return tls_stream


def request_endpoint(
    remote: Remote, endpoint: HostEndpoint, path: str, body: bytes | None = None, *, deadline_s: float
) -> FetchResult:
    """GET `path`, or POST `body` to it. The reported latency excludes connection setup."""
    deadline = Deadline.after(deadline_s)
    if endpoint.local_address == LOOPBACK and endpoint.tls is None and body is None:
        with closing(Scraper(remote, f"http://{LOOPBACK}:{endpoint.port}{path}")) as scraper:
            return scraper.fetch(deadline_s=deadline.remaining_s())
    fetched = _request_via_tunnel(remote, endpoint, path, body, deadline)
    return _request_via_curl(remote, endpoint, path, body, deadline) if fetched is None else fetched


def stream_endpoint_lines(
    remote: Remote, endpoint: HostEndpoint, path: str, body: bytes, *, deadline_s: float, silence_s: float
) -> Generator[bytes, None, None]:
    """POST `body` and yield the response's lines. Needs forwarding: there is no curl fallback.

    `silence_s` is the longest allowed pause between chunks. Raises RemoteError or TimeoutError.
    """
    deadline = Deadline.after(deadline_s)
    stream = endpoint.open_tunnel(remote, min(deadline_s, silence_s))
    if isinstance(stream, Unreachable):
        raise RemoteError(f"port {endpoint.port} of {stream.host}: {stream.reason}: {stream.detail}")
    if isinstance(stream, TimedOut):
        raise TimeoutError(f"port {endpoint.port} of {stream.host} did not respond")
    try:
        transport = endpoint.start_tls(stream, min(deadline_s, silence_s))
        yield from stream_post_lines(
            transport, path, body, host=endpoint.netloc, deadline_s=deadline.remaining_s(), silence_s=silence_s
        )
    finally:
        stream.close()


def fetch_peer_certificate(remote: Remote, endpoint: HostEndpoint, *, deadline_s: float) -> PeerCertificate | None:
    """Return the server's certificate, or None if it could not be read."""
    if endpoint.tls is None:
        return None
    deadline = Deadline.after(deadline_s)
    stream = endpoint.open_tunnel(remote, deadline_s)
    if isinstance(stream, Unreachable | TimedOut):
        return None
    stream.settimeout(deadline.remaining_s())
    try:
        return TlsStream(stream, endpoint.tls).do_handshake()
    except (RemoteError, TimeoutError):
        return None
    finally:
        stream.close()


def _request_via_tunnel(
    remote: Remote, endpoint: HostEndpoint, path: str, body: bytes | None, deadline: Deadline
) -> FetchResult | None:
    """Return None if sshd forbids forwarding."""
    stream = endpoint.open_tunnel(remote, deadline.remaining_s())
    if isinstance(stream, Unreachable | TimedOut):
        return _convert_tunnel_failure(stream)
    try:
        transport = endpoint.start_tls(stream, deadline.remaining_s())
        method, limit = "GET" if body is None else "POST", Deadline.after(deadline.remaining_s())
        response = http_request(
            transport,
            method,
            path,
            body or b"",
            host=endpoint.netloc,
            deadline_s=limit.remaining_s(),
            limit_bytes=_MAX_BODY_BYTES,
        )
        return FetchedPage(response.status, response.body, FetchMethod.FORWARD, limit.elapsed_s())
    except (TimeoutError, RemoteError) as error:
        return _convert_request_error(error, remote, deadline)
    finally:
        stream.close()


def _request_via_curl(
    remote: Remote, endpoint: HostEndpoint, path: str, body: bytes | None, deadline: Deadline
) -> FetchResult:
    outcome = remote.run(_build_curl_argv(endpoint, path, body, deadline), deadline_s=deadline.remaining_s())
    match outcome:
        case Completed(returncode=126 | 127):
            return FetchFailed("forwarding is forbidden, and curl is missing")
        case Completed(returncode=28):
            return TimedOut(remote.host.name, deadline.elapsed_s())
        case Completed(returncode=0):
            page, _, trailer = outcome.stdout.rpartition(b"\n")
            status, pretransfer_s, total_s = trailer.split()
            return FetchedPage(int(status), page, FetchMethod.CURL, float(total_s) - float(pretransfer_s))
        case Completed():
            stderr = outcome.stderr.decode("utf-8", "replace").strip()
            return FetchFailed(f"curl exited with {outcome.returncode}: {stderr[:200]}")
        case Unreachable() | TimedOut():
            return outcome


def _build_curl_argv(endpoint: HostEndpoint, path: str, body: bytes | None, deadline: Deadline) -> tuple[str, ...]:
    """curl times out just before the SSH deadline, so exit code 28 shows that the server is the silent one."""
    max_time = f"{max(0.5, deadline.remaining_s() - 0.3):.1f}"
    scheme = "http" if endpoint.tls is None else "https"
    url = f"{scheme}://{endpoint.netloc}{path}"
    files = endpoint.files
    options = () if files is None else ("--cacert", files.ca, "--cert", files.cert, "--key", files.key)
    return ("sh", "-c", _CURL_REQUEST_SCRIPT, "sh", max_time, url, (body or b"").decode(), *options)
