"""HTTP/1.1 over a Stream, bounded in time and size, for servers on a host's loopback."""

import http.client
import io
import math
from collections.abc import Generator, Sequence
from dataclasses import dataclass

from stressor import USER_AGENT
from stressor.errors import RemoteError
from stressor.remote.base import Stream
from stressor.remote.deadline import Deadline

_CHUNK_BYTES = 65536
_LINE_BYTES = 8 * 2**20

Headers = Sequence[tuple[str, str]]
"""Lines of a head. One name may come several times."""


@dataclass(frozen=True, slots=True)
class HttpAnswer:
    """Status and body. `reusable`: the stream may carry another request. `retry_after`: that
    header as it was sent, or empty."""

    status: int
    body: bytes
    reusable: bool
    retry_after: str = ""


class HttpError(RemoteError):
    """No whole answer: what was sent is not HTTP, ended early, or is longer than allowed."""


def get(
    stream: Stream,
    path: str,
    *,
    host: str,
    deadline_s: float,
    limit_bytes: int,
    headers: Headers = (),
) -> HttpAnswer:
    """One GET. `host` is the Host header, `headers` are what else it says. Raises TimeoutError past
    `deadline_s`, HttpError, and RemoteError when the stream breaks."""
    return _ask(stream, f"GET {path}", b"", host, deadline_s, limit_bytes, headers)


def post(
    stream: Stream,
    path: str,
    body: bytes,
    *,
    host: str,
    deadline_s: float,
    limit_bytes: int,
    headers: Headers = (),
) -> HttpAnswer:
    """One POST of JSON; otherwise as `get`."""
    return _ask(stream, f"POST {path}", body, host, deadline_s, limit_bytes, headers)


def delete(
    stream: Stream,
    path: str,
    *,
    host: str,
    deadline_s: float,
    limit_bytes: int,
    headers: Headers = (),
) -> HttpAnswer:
    """One DELETE, as `get`."""
    return _ask(stream, f"DELETE {path}", b"", host, deadline_s, limit_bytes, headers)


def post_for_lines(
    stream: Stream, path: str, body: bytes, *, host: str, deadline_s: float, silence_s: float
) -> Generator[bytes, None, None]:
    """One POST whose answer is too long to keep: its lines, as they come. Raises TimeoutError past
    `deadline_s`, or when nothing came for `silence_s`; HttpError when the server says no, and when
    the answer ends early; RemoteError when the stream breaks."""
    reader = _Reader(stream, Deadline.after(deadline_s), silence_s)
    _send(stream, f"POST {path}", body, host, min(deadline_s, silence_s))
    rest = b""
    response = _response(io.BufferedReader(reader))
    try:
        response.begin()
        if response.status != 200:
            said = response.read(_LINE_BYTES).decode("utf-8", "replace")
            raise HttpError(f"the server answered {response.status}: {' '.join(said.split())[:200]}")
        while data := response.read1(_CHUNK_BYTES):
            *lines, rest = (rest + data).split(b"\n")
            yield from lines
            if len(rest) > _LINE_BYTES:
                raise HttpError(f"a line is longer than {_LINE_BYTES} bytes")
        _require_whole(response)
    except (http.client.HTTPException, ValueError) as error:
        raise HttpError(f"not a whole HTTP answer: {error!r}") from error
    finally:
        response.close()
    if rest:
        yield rest


def _ask(
    stream: Stream,
    what: str,
    body: bytes,
    host: str,
    deadline_s: float,
    limit_bytes: int,
    headers: Headers = (),
) -> HttpAnswer:
    reader = _Reader(stream, Deadline.after(deadline_s))
    _send(stream, what, body, host, deadline_s, headers)
    return parse(io.BufferedReader(reader), limit_bytes=limit_bytes)


def bearer(token: str) -> Headers:
    """The line that shows a token; none for an empty one."""
    return (("Authorization", f"Bearer {token}"),) if token else ()


def is_word(text: str) -> bool:
    """Whether it can stand in the head of a request without ending its line."""
    return all(32 < ord(letter) < 127 for letter in text)


def _send(stream: Stream, what: str, body: bytes, host: str, deadline_s: float, headers: Headers = ()) -> None:
    method, _, path = what.partition(" ")
    if not is_word(path + host):
        raise ValueError(f"not a path of an HTTP request: {path!r}")
    stream.settimeout(deadline_s)
    head = f"{what} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {USER_AGENT}\r\nAccept: */*\r\n"
    for name, value in headers:
        # The value may be a secret: no error quotes it.
        if not all(map(is_word, (name, *value.split(" ")))):
            raise ValueError(f"not a line of an HTTP request's head: {name!r}")
        head += f"{name}: {value}\r\n"
    if method == "POST":
        head += f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n"
    stream.sendall(f"{head}\r\n".encode() + body)


def parse(file: io.BufferedIOBase, *, limit_bytes: int) -> HttpAnswer:
    """Read one answer, head and body. Raises HttpError."""
    response = _response(file)
    try:
        response.begin()
        body = response.read(limit_bytes + 1)
        if len(body) > limit_bytes:
            raise HttpError(f"the body is longer than {limit_bytes} bytes")
        _require_whole(response)
        retry_after = response.headers.get("Retry-After", "")
        return HttpAnswer(response.status, body, not response.will_close, retry_after)
    except (http.client.HTTPException, ValueError) as error:
        raise HttpError(f"not a whole HTTP answer: {error!r}") from error
    finally:
        response.close()


def _response(file: io.BufferedIOBase) -> http.client.HTTPResponse:
    """To be closed: the collector may close its file first, of which Python 3.13 complains."""
    # Its stub asks for a socket; it calls `makefile` alone, which `_File` has.
    return http.client.HTTPResponse(_File(file), method="GET")  # type: ignore[arg-type]


def _require_whole(response: http.client.HTTPResponse) -> None:
    # `read` with a size gives what there is when the peer hangs up early: half a page of metrics
    # would read like a whole one.
    if not response.chunked and response.length:
        raise HttpError(f"the answer ended {response.length} bytes early")
    if response.chunked and not response.isclosed() and response.read(1):
        raise HttpError("the answer did not end")


class _File:
    """What HTTPResponse wants of a socket."""

    def __init__(self, file: io.BufferedIOBase) -> None:
        self._file = file

    def makefile(self, *_: object) -> io.BufferedIOBase:
        return self._file


class _Reader(io.RawIOBase):
    """The reading side of a Stream as a raw file, under one deadline for all reads, and a shorter
    one for each."""

    def __init__(self, stream: Stream, deadline: Deadline, silence_s: float = math.inf) -> None:
        super().__init__()
        self._stream, self._deadline, self._silence_s = stream, deadline, silence_s

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        if self._deadline.passed():
            raise TimeoutError("the answer did not end within the deadline")
        self._stream.settimeout(min(self._deadline.remaining_s(), self._silence_s))
        data = self._stream.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)
