"""/metrics over real TLS: streamed by line, complete or an error, and within a deadline."""

import ssl
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from stressor.errors import KubeError
from stressor.kube.metrics import metrics
from stressor.kube.readyz import credentials

from .test_kube_client import ANSWER_S, SOON_S, go_on, read_request
from .test_readyz import GOOD, keep_silent, login, say, server

CHUNKED = b"HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n"


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data)


def read(tmp_path: Path, answer: bytes, deadline_s: float = ANSWER_S) -> list[bytes]:
    trust = credentials(login(GOOD))
    with server(GOOD, tmp_path, say(answer)) as url:
        return list(metrics(url, trust, deadline_s))


def test_lines_are_whole_wherever_the_page_was_cut(tmp_path: Path) -> None:
    page = CHUNKED + chunk(b"a 1\nb") + chunk(b"c 2\n") + chunk(b"d 3\n") + chunk(b"")
    assert read(tmp_path, page) == [b"a 1", b"bc 2", b"d 3"]


def test_a_long_page_is_read_to_its_end(tmp_path: Path) -> None:
    line = b"x" * 200 + b"\n"
    pages = (chunk(line * 20) for _ in range(200))
    assert len(read(tmp_path, CHUNKED + b"".join(pages) + chunk(b""))) == 4000


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (b"HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno", "403: these credentials are not authorized"),
        (b"HTTP/1.1 429 Busy\r\nContent-Length: 2\r\n\r\nno", "returned HTTP 429"),
        (CHUNKED + chunk(b"a 1\n"), "IncompleteRead"),
        (CHUNKED + chunk(b"a 1\nb") + chunk(b""), "was truncated"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\na 1\n", "was truncated"),
        (CHUNKED + chunk(b"x" * 200_000) + chunk(b""), "a line exceeds"),
    ],
)
def test_what_is_no_whole_page_is_an_error(tmp_path: Path, answer: bytes, why: str) -> None:
    with pytest.raises(KubeError, match=why):
        read(tmp_path, answer)


def trickle(stream: ssl.SSLSocket) -> None:
    read_request(stream)
    stream.sendall(CHUNKED)
    go_on(lambda: stream.sendall(chunk(b"a 1\n")))


@pytest.mark.parametrize("answer", [trickle, keep_silent])
def test_a_page_that_does_not_end_is_given_up(tmp_path: Path, answer: Callable[[ssl.SSLSocket], None]) -> None:
    trust = credentials(login(GOOD))
    with server(GOOD, tmp_path, answer) as url:
        started_s = time.monotonic()
        with pytest.raises(KubeError, match=r"/metrics: .*deadline 0\.2 s"):
            list(metrics(url, trust, 0.2))
        assert time.monotonic() - started_s < SOON_S


def test_the_login_is_used(tmp_path: Path) -> None:
    heard: list[bytes] = []

    def listen(stream: ssl.SSLSocket) -> None:
        heard.append(read_request(stream))
        stream.sendall(CHUNKED + chunk(b""))

    trust = credentials(login(GOOD, user={"token": "open"}))
    with server(GOOD, tmp_path, listen) as url:
        assert list(metrics(url, trust, ANSWER_S)) == []
    assert heard[0].startswith(b"GET /metrics HTTP/1.1\r\n")
    assert b"\r\nAuthorization: Bearer open\r\n" in heard[0]
    assert b"\r\nAccept-Encoding: identity\r\n" in heard[0]
