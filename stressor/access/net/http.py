"""HTTP/1.1 and TLS over a Stream, bounded in time and size, for servers on a host's loopback."""

import http.client
import io
import math
import re
import ssl
import sys
import zlib
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC
from email.utils import parsedate_to_datetime
from functools import partial

from stressor import USER_AGENT
from stressor.access.net.certificate import PeerCertificate
from stressor.access.net.tls import load_client_certificate
from stressor.access.ssh.base import Stream
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import RemoteError

_CHUNK_BYTES = 65536
_MAX_LINE_BYTES = 8 * 2**20
_GZIP_FORMAT = 16 + zlib.MAX_WBITS

Headers = Sequence[tuple[str, str]]
"""Header names and values. A name may repeat."""


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """An HTTP response. `reusable` means keep-alive; `retry_after` is the raw header, or empty."""

    status: int
    body: bytes
    reusable: bool
    retry_after: str = ""


def parse_retry_after(header: str, now_unix_s: float) -> float:
    """Return the seconds that a Retry-After header asks for, as a number or as a date (RFC 9110,
    10.2.3). A missing or malformed header gives 0."""
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", header.strip()):
        return float(header)
    try:
        date = parsedate_to_datetime(header)
        return max(0.0, date.replace(tzinfo=date.tzinfo or UTC).timestamp() - now_unix_s)
    except ValueError, OverflowError:
        return 0.0


class HttpError(RemoteError):
    """The response is not HTTP, is truncated, or exceeds the size limit."""


class ResponseTooLongError(HttpError):
    """The server sent more than the limit, counting headers and chunk sizes."""


class BodyTimeoutError(TimeoutError):
    """The status and the headers arrived in time, but the body did not."""

    def __init__(self, status: int) -> None:
        super().__init__("the response did not complete before the deadline")
        self.status = status


class FinalResponse(http.client.HTTPResponse):
    """Corrects two private methods of the standard library's response, which has no public way to do so."""

    def _read_status(self) -> tuple[str, int, str]:
        version, status, reason = super()._read_status()  # type: ignore[misc]
        # `begin` reads past only 100, but 102 and 103 are not the answer either (RFC 9110, 15.2).
        return version, 100 if 102 <= status < 200 else status, reason

    def _read_next_chunk_size(self) -> int:
        size: int = super()._read_next_chunk_size()  # type: ignore[misc]
        # With a negative size, `read` would ignore its limit.
        if size < 0:
            raise http.client.HTTPException("negative chunk size")
        return size


def http_request(
    stream: Stream,
    method: str,
    path: str,
    body: bytes = b"",
    *,
    host: str,
    deadline_s: float,
    limit_bytes: int,
    headers: Headers = (),
) -> HttpResponse:
    """Send one request with `host` as the Host header. The `body` of a POST is JSON.

    Raises TimeoutError after `deadline_s`, HttpError, or RemoteError if the stream breaks.
    """
    # Interim responses, headers and chunk sizes come on top of the body, and must end too.
    reader = _StreamReader(stream, Deadline.after(deadline_s), limit_bytes=2 * limit_bytes + _CHUNK_BYTES)
    _write_request(stream, method, path, body, host, deadline_s, headers)
    return read_response(io.BufferedReader(reader, _CHUNK_BYTES), limit_bytes=limit_bytes)


def request_status(
    stream: Stream, path: str, *, host: str, deadline: Deadline, limit_bytes: int, headers: Headers = ()
) -> int:
    """Send a GET and return its status. The body is discarded, and only `limit_bytes` are read in all.

    Raises as `http_request` does.
    """
    _write_request(stream, "GET", path, b"", host, max(0.001, deadline.remaining_s()), headers)
    with _open_response(io.BufferedReader(_StreamReader(stream, deadline, limit_bytes=limit_bytes))) as response:
        with suppress(ResponseTooLongError):
            _read_body(response, limit_bytes)
        return response.status


def stream_post_lines(stream: Stream, path: str, body: bytes, *, host: str, silence_s: float) -> Generator[bytes]:
    """Send a POST and yield the lines of a response that is too large to buffer.

    Raises TimeoutError after `silence_s` without data; HttpError for an error status or a truncated
    response; RemoteError if the stream breaks.
    """
    reader = _StreamReader(stream, Deadline.after(math.inf), silence_s)
    _write_request(stream, "POST", path, body, host, silence_s)
    rest = b""
    with _open_response(io.BufferedReader(reader)) as response:
        if response.status != 200:
            error_body = response.read(_MAX_LINE_BYTES).decode("utf-8", "replace")
            raise HttpError(f"the server returned HTTP {response.status}: {' '.join(error_body.split())[:200]}")
        while data := response.read1(_CHUNK_BYTES):
            *lines, rest = (rest + data).split(b"\n")
            yield from lines
            if len(rest) > _MAX_LINE_BYTES:
                raise HttpError(f"a line is longer than {_MAX_LINE_BYTES} bytes")
        _require_complete_body(response)
    if rest:
        yield rest


def build_bearer_headers(token: str) -> Headers:
    """Build the Authorization header, or no header if `token` is empty."""
    return (("Authorization", f"Bearer {token}"),) if token else ()


def is_visible_ascii(text: str) -> bool:
    """Return whether `text` is printable ASCII without spaces, and so cannot break a request line or header."""
    return all(32 < ord(char) < 127 for char in text)


def _write_request(
    stream: Stream, method: str, path: str, body: bytes, host: str, deadline_s: float, headers: Headers = ()
) -> None:

    if not is_visible_ascii(path + host):
        raise ValueError(f"invalid HTTP request path: {path!r}")
    stream.settimeout(deadline_s)
    head = f"{method} {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {USER_AGENT}\r\nAccept: */*\r\n"
    for name, value in headers:
        # The value may be a secret: no error quotes it.
        if not all(map(is_visible_ascii, (name, *value.split(" ")))):
            raise ValueError(f"invalid HTTP header: {name!r}")
        head += f"{name}: {value}\r\n"
    if method == "POST":
        head += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
    stream.sendall(f"{head}\r\n".encode() + body)


def read_response(file: io.BufferedIOBase, *, limit_bytes: int) -> HttpResponse:
    """Read one response, headers and body. Raises HttpError."""
    with _open_response(file) as response:
        body = _read_body(response, limit_bytes)
        if response.headers.get("Content-Encoding", "").lower() == "gzip":
            body = _decompress_body(body, limit_bytes)
        retry_after = response.headers.get("Retry-After", "")
        return HttpResponse(response.status, body, not response.will_close, retry_after)


def _read_body(response: FinalResponse, limit_bytes: int) -> bytes:
    body = bytearray()
    try:
        # One large `read` would keep an object for each chunk, and a chunk may be a single byte.
        while data := response.read(min(_CHUNK_BYTES, limit_bytes + 1 - len(body))):
            body += data
            if len(body) > limit_bytes:
                raise HttpError(f"the body is longer than {limit_bytes} bytes")
    except TimeoutError as error:
        raise BodyTimeoutError(response.status) from error
    _require_complete_body(response)
    return bytes(body)


def _decompress_body(compressed: bytes, limit_bytes: int) -> bytes:
    decompressor = zlib.decompressobj(_GZIP_FORMAT)
    try:
        body = decompressor.decompress(compressed, limit_bytes + 1)
    except zlib.error as error:
        raise HttpError(f"the compressed body is damaged: {error}") from error
    if len(body) > limit_bytes:
        raise HttpError(f"the body is longer than {limit_bytes} bytes")
    # Half a metrics page must not look complete.
    if not decompressor.eof or decompressor.unused_data:
        raise HttpError("the compressed body is not one complete gzip stream")
    return body


@contextmanager
def _open_response(file: io.BufferedIOBase) -> Iterator[FinalResponse]:
    """Yield the response with its body unread. Raises HttpError, also if the block reads a malformed body."""
    # The stub requires a socket, but only `makefile` is called.
    with FinalResponse(_SocketAdapter(file), method="GET") as response:  # type: ignore[arg-type]
        try:
            response.begin()
            yield response
        except (http.client.HTTPException, ValueError) as error:
            raise HttpError(f"incomplete HTTP response: {error!r}") from error


def _require_complete_body(response: http.client.HTTPResponse) -> None:
    # A sized `read` returns partial data if the peer disconnects early, so half a metrics page would look complete.
    if not response.chunked and response.length:
        raise HttpError(f"the response ended {response.length} bytes early")


class _SocketAdapter:
    """The part of the socket interface that HTTPResponse uses."""

    def __init__(self, file: io.BufferedIOBase) -> None:
        self._file = file

    def makefile(self, *_: object) -> io.BufferedIOBase:
        return self._file


class _StreamReader(io.RawIOBase):
    """A Stream as a readable raw file, with an overall deadline, a timeout for each read and a size limit."""

    def __init__(
        self, stream: Stream, deadline: Deadline, silence_s: float = math.inf, limit_bytes: int = sys.maxsize
    ) -> None:
        super().__init__()
        self._stream, self._deadline, self._silence_s = stream, deadline, silence_s
        self._limit_bytes, self._received_bytes = limit_bytes, 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        if self._deadline.is_expired():
            raise TimeoutError("the response did not complete before the deadline")
        if self._received_bytes >= self._limit_bytes:
            raise ResponseTooLongError(f"the response is longer than {self._limit_bytes} bytes")
        self._stream.settimeout(min(self._deadline.remaining_s(), self._silence_s))
        data = self._stream.recv(min(len(buffer), self._limit_bytes - self._received_bytes))
        self._received_bytes += len(data)
        buffer[: len(data)] = data
        return len(data)


_NO_CHECK_TIME = ssl.VerifyFlags(0x200000)
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME. An expired certificate must be diagnosed, not fail the connection."""


class TlsError(RemoteError):
    """The handshake failed, or the server rejected it afterwards. The message is OpenSSL's."""


def create_client_context(authorities: str, certificate: str = "", key: str = "") -> ssl.SSLContext:
    """Create a client context from PEM texts. Raises TlsError if they are invalid.

    It trusts only `authorities`, which may be the server's own certificate, and presents `certificate` if given. Dates
    and host names are not checked: the stream ends on the host where it was opened.
    """
    tls_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls_context.check_hostname = False
    tls_context.verify_flags |= _NO_CHECK_TIME | ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        tls_context.load_verify_locations(cadata=authorities)
        if certificate:
            load_client_certificate(tls_context, f"{certificate}\n{key}\n".encode())
    except (ssl.SSLError, ValueError, OSError) as error:
        raise TlsError(f"invalid certificate or key: {_describe_ssl_error(error)}") from error
    return tls_context


class TlsStream:
    """A TLS Stream on top of another Stream. Raises TimeoutError or RemoteError."""

    def __init__(self, stream: Stream, tls_context: ssl.SSLContext, server_name: str | None = None) -> None:
        self._stream = stream
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = tls_context.wrap_bio(self._in, self._out, server_hostname=server_name)

    def do_handshake(self) -> PeerCertificate:
        """Perform the handshake. With TLS 1.3, a client certificate may still be rejected later."""
        self._pump_until_done(self._tls.do_handshake)
        certificate = self._tls.getpeercert() or {}
        names = [f"{k}={v}" for part in certificate.get("subject", ()) for k, v in part]  # type: ignore[str-unpack]
        not_before, not_after = str(certificate.get("notBefore")), str(certificate.get("notAfter"))
        seconds = ssl.cert_time_to_seconds
        return PeerCertificate(float(seconds(not_before)), float(seconds(not_after)), ", ".join(names))

    def settimeout(self, timeout: float | None) -> None:
        self._stream.settimeout(timeout)

    def sendall(self, data: bytes) -> None:
        view = memoryview(data)
        while view:
            view = view[self._pump_until_done(partial(self._tls.write, view)) :]

    def recv(self, size: int) -> bytes:
        try:
            return self._pump_until_done(lambda: self._tls.read(size))
        except _ConnectionClosed:
            return b""

    def close(self) -> None:
        """Close the underlying stream without waiting for a TLS shutdown."""
        self._stream.close()

    def _pump_until_done[T](self, step: Callable[[], T]) -> T:
        """Repeat `step` until it needs nothing more from the peer."""
        while True:
            try:
                result = step()
            except ssl.SSLWantReadError:
                self._send_pending()
                data = self._stream.recv(_CHUNK_BYTES)
                if not data:
                    raise _ConnectionClosed("the server closed the connection") from None
                self._in.write(data)
            except ssl.SSLZeroReturnError as error:
                raise _ConnectionClosed("the server closed the connection") from error
            except ssl.SSLError as error:
                self._send_pending()
                raise TlsError(_describe_ssl_error(error)) from error
            else:
                self._send_pending()
                return result

    def _send_pending(self) -> None:
        if self._out.pending:
            self._stream.sendall(self._out.read())


class _ConnectionClosed(TlsError):
    """The peer closed the connection."""


def _describe_ssl_error(error: Exception) -> str:
    """Return OpenSSL's message without its source file and line."""
    text = str(error)
    return text.partition("] ")[2].partition(" (_ssl")[0] or text
