"""HTTP requests to a server on a remote host, through an SSH tunnel, with or without TLS.

Each request gets a separate forwarded stream, so a hung request blocks no other. If sshd forbids forwarding, curl runs
on the host. It is given the paths of the host's certificates, never a key.
"""

import io
import ssl
from collections.abc import Generator
from contextlib import closing
from dataclasses import dataclass, replace
from enum import StrEnum
from urllib.parse import urlsplit

from stressor import USER_AGENT
from stressor.access.net.certificate import PeerCertificate
from stressor.access.net.http import (
    HttpError,
    HttpResponse,
    TlsError,
    TlsStream,
    create_client_context,
    http_request,
    read_response,
    stream_post_lines,
)
from stressor.access.ssh.base import (
    LOOPBACK,
    Completed,
    Remote,
    Stream,
    TimedOut,
    Unreachable,
    UnreachableReason,
    describe_no_answer,
)
from stressor.base.common.concurrency import Deadline
from stressor.base.common.framing import format_host_port
from stressor.base.errors import RemoteError

_MAX_BODY_BYTES = 8 * 2**20
_SCRAPE_HEADERS = (("Accept-Encoding", "gzip"),)
"""etcd's metrics shrink to under a tenth. That halves a scrape's CPU here, and sshd saves what etcd spends on it."""
TLS_RELOAD_S = 30.0
"""The shortest time between two reads of a host's certificates. Each starts a command there (I10)."""
_COMMAND_NOT_FOUND_CODES = frozenset({126, 127})
_CURL_SCRIPT = f"""\
max_time=$1 url=$2
shift 2
exec curl -q -g -sS --noproxy '*' --http1.0 -A {USER_AGENT} --max-time "$max_time" -w '\\n%{{http_code}}' "$@" "$url"
"""
_READ_FILES_SCRIPT = """for path; do cat -- "$path" || exit; printf '\\000'; done"""
_WGET_SCRIPT = f"""\
exec env -u http_proxy -u HTTP_PROXY timeout "$1" wget -q -U {USER_AGENT} -T "$1" -O - "$2"
"""
_BASH_SCRIPT = f"""\
exec 3<>"/dev/tcp/$4/$2" || exit 1
printf 'GET %s HTTP/1.0\\r\\nHost: %s\\r\\nUser-Agent: {USER_AGENT}\\r\\n\\r\\n' "$3" "$5" >&3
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


def describe_fetch_result(result: FetchResult) -> str:
    """Describe a result in a few words, without the response body."""
    match result:
        case FetchedPage():
            return f"HTTP {result.status}"
        case FetchFailed():
            return result.detail
        case Unreachable() | TimedOut():
            return describe_no_answer(result)


@dataclass(frozen=True, slots=True)
class TlsFilePaths:
    """Paths of the CA certificate, client certificate and client key on the host. The last two may be empty."""

    ca: str
    cert: str
    key: str


def load_tls_context(
    remote: Remote, files: TlsFilePaths, *, deadline_s: float
) -> ssl.SSLContext | FetchFailed | Unreachable | TimedOut:
    """Read `files` from the host into a client context. The key stays in memory and is in no returned value."""
    paths = [path for path in (files.ca, files.cert, files.key) if path]
    outcome = remote.run(("sh", "-c", _READ_FILES_SCRIPT, "sh", *paths), deadline_s=deadline_s)
    if isinstance(outcome, TimedOut):
        return TimedOut(outcome.host, outcome.after_s)
    if isinstance(outcome, Unreachable):
        return outcome
    texts = outcome.stdout.decode("ascii", "ignore").split("\0")[:-1]
    if len(texts) < len(paths):
        return FetchFailed(f"{paths[len(texts)]} cannot be read")
    try:
        return create_client_context(*texts[: len(paths)])
    except TlsError as error:
        return FetchFailed(str(error))


class Scraper:
    """Scrapes one URL as seen from a host, and remembers the method that worked. Not thread-safe.

    The forwarded stream stays open between scrapes, because one login per second would exceed the monitoring budget
    (I10). If sshd forbids forwarding, curl, wget or bash runs on the host.
    """

    def __init__(self, remote: Remote, url: str, files: TlsFilePaths | None = None) -> None:
        """Raises ValueError unless `url` is http, or https with `files`."""
        parts = urlsplit(url)
        if not parts.hostname or parts.scheme not in ("http", "https"):
            raise ValueError(f"not an http or https URL: {url}")
        if parts.scheme == "https" and files is None:
            raise ValueError(f"no CA certificate to verify {url}")
        self._remote, self._files = remote, files if parts.scheme == "https" else None
        self._endpoint = HostEndpoint(parts.hostname, parts.port or (80 if self._files is None else 443))
        self._tls: ssl.SSLContext | FetchFailed | None = None
        self._tls_expiry = Deadline.after(0.0)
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
        missing = "curl, wget and bash are" if self._files is None else "curl is"
        return FetchFailed(f"forwarding is forbidden, and {missing} missing")

    def close(self) -> None:
        """Close the stream that is kept open."""
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()

    def _fetch_with(self, method: FetchMethod, deadline: Deadline, limit_bytes: int) -> FetchResult | None:
        """Return None if the method is not available on this host."""
        if method is FetchMethod.FORWARD:
            return self._fetch_via_tunnel(deadline, limit_bytes)
        if self._files is not None and method is not FetchMethod.CURL:
            return None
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
        endpoint, files = self._endpoint, self._files
        if method is FetchMethod.BASH:
            target = (str(endpoint.port), self._path, endpoint.local_address, endpoint.netloc)
            return ("bash", "-c", _BASH_SCRIPT, "bash", wait_s, *target)
        url = f"{'http' if files is None else 'https'}://{endpoint.netloc}{self._path}"
        script = _CURL_SCRIPT if method is FetchMethod.CURL else _WGET_SCRIPT
        return ("sh", "-c", script, "sh", wait_s, url, *_list_curl_tls_options(files))

    def _fetch_via_tunnel(self, deadline: Deadline, limit_bytes: int) -> FetchResult | None:
        was_reused = self._stream is not None
        fetched = self._try_tunnel(deadline, limit_bytes)
        if was_reused and isinstance(fetched, FetchFailed) and not deadline.is_expired():
            # The server may have closed the idle connection: retry once on a new one.
            fetched = self._try_tunnel(deadline, limit_bytes)
        return fetched

    def _try_tunnel(self, deadline: Deadline, limit_bytes: int) -> FetchResult | None:
        stream = self._stream or self._open_stream(deadline)
        if isinstance(stream, FetchFailed):
            return stream
        if isinstance(stream, Unreachable | TimedOut):
            return _convert_tunnel_failure(stream)
        self._stream, host = stream, self._endpoint.netloc
        try:
            response = http_request(
                stream,
                "GET",
                self._path,
                host=host,
                deadline_s=deadline.remaining_s(),
                limit_bytes=limit_bytes,
                headers=_SCRAPE_HEADERS,
            )
        except (TimeoutError, RemoteError) as error:
            self.close()
            return _convert_request_error(error, self._remote, deadline)
        if not response.reusable:
            self.close()
        return FetchedPage(response.status, response.body, FetchMethod.FORWARD, deadline.elapsed_s())

    def _open_stream(self, deadline: Deadline) -> Stream | FetchFailed | Unreachable | TimedOut:
        stream = self._endpoint.open_tunnel(self._remote, deadline.remaining_s())
        if isinstance(stream, Unreachable | TimedOut) or self._files is None:
            return stream
        tls = self._get_tls_context(self._files, deadline)
        if not isinstance(tls, ssl.SSLContext):
            stream.close()
            return tls
        try:
            return replace(self._endpoint, tls=tls).start_tls(stream, deadline.remaining_s())
        except TimeoutError:
            stream.close()
            return TimedOut(self._remote.host.name, deadline.elapsed_s())
        except RemoteError as error:
            stream.close()
            return FetchFailed(str(error))

    def _get_tls_context(
        self, files: TlsFilePaths, deadline: Deadline
    ) -> ssl.SSLContext | FetchFailed | Unreachable | TimedOut:
        """Read the certificates again for a new connection, because they may have been rotated.

        A context that was loaded before stays in use if they cannot be read now.
        """
        if self._tls is not None and not self._tls_expiry.is_expired():
            return self._tls
        loaded = load_tls_context(self._remote, files, deadline_s=deadline.remaining_s())
        if isinstance(loaded, ssl.SSLContext) or not isinstance(self._tls, ssl.SSLContext):
            if isinstance(loaded, Unreachable | TimedOut):
                return loaded
            self._tls = loaded
        self._tls_expiry = Deadline.after(TLS_RELOAD_S)
        return self._tls


def _list_curl_tls_options(files: TlsFilePaths | None) -> tuple[str, ...]:
    if files is None:
        return ()
    return ("--cacert", files.ca, *(("--cert", files.cert, "--key", files.key) if files.cert else ()))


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
    remote: Remote, endpoint: HostEndpoint, path: str, body: bytes, *, silence_s: float
) -> Generator[bytes]:
    """POST `body` and yield the response's lines. Needs forwarding: there is no curl fallback.

    `silence_s` is the longest allowed pause between chunks. Raises RemoteError or TimeoutError.
    """
    stream = endpoint.open_tunnel(remote, silence_s)
    if isinstance(stream, Unreachable):
        raise RemoteError(f"port {endpoint.port} of {stream.host}: {stream.reason}: {stream.detail}")
    if isinstance(stream, TimedOut):
        raise TimeoutError(f"port {endpoint.port} of {stream.host} did not respond")
    try:
        transport = endpoint.start_tls(stream, silence_s)
        yield from stream_post_lines(transport, path, body, host=endpoint.netloc, silence_s=silence_s)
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
    except RemoteError, TimeoutError:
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
    options = _list_curl_tls_options(endpoint.files)
    return ("sh", "-c", _CURL_REQUEST_SCRIPT, "sh", max_time, url, (body or b"").decode(), *options)
