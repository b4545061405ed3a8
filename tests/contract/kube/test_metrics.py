"""/metrics over real TLS: streamed by line, complete or an error, and within a deadline."""

import ssl
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from stressor.access.kube.apiserver import HealthProbe
from stressor.access.kube.connection import ApiTarget, load_credentials
from stressor.base.errors import KubeError
from tests.contract.kube.test_kube_client import ANSWER_S, SOON_S, read_request, repeat_send
from tests.contract.kube.test_readyz import GOOD, keep_silent, login, respond_with, serve_tls

CHUNKED = b"HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n"


def encode_chunk(data: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data)


def read_metrics(tmp_path: Path, response: bytes, deadline_s: float = ANSWER_S) -> list[bytes]:
    server_credentials = load_credentials(login(GOOD))
    with serve_tls(GOOD, tmp_path, respond_with(response)) as url:
        return list(HealthProbe(ApiTarget(url, server_credentials)).stream_metrics(deadline_s))


def test_lines_are_reassembled_across_chunks(tmp_path: Path) -> None:
    body = CHUNKED + encode_chunk(b"a 1\nb") + encode_chunk(b"c 2\n") + encode_chunk(b"d 3\n") + encode_chunk(b"")
    assert read_metrics(tmp_path, body) == [b"a 1", b"bc 2", b"d 3"]


def test_long_response_is_read_completely(tmp_path: Path) -> None:
    line = b"x" * 200 + b"\n"
    chunks = (encode_chunk(line * 20) for _ in range(200))
    assert len(read_metrics(tmp_path, CHUNKED + b"".join(chunks) + encode_chunk(b""))) == 4000


@pytest.mark.parametrize(
    ("response", "message"),
    [
        (b"HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno", "403: these credentials are not authorized"),
        (b"HTTP/1.1 429 Busy\r\nContent-Length: 2\r\n\r\nno", "returned HTTP 429"),
        (CHUNKED + encode_chunk(b"a 1\n"), "IncompleteRead"),
        (CHUNKED + encode_chunk(b"a 1\nb") + encode_chunk(b""), "was truncated"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\na 1\n", "was truncated"),
        (CHUNKED + encode_chunk(b"x" * 200_000) + encode_chunk(b""), "a line exceeds"),
    ],
)
def test_error_status_or_incomplete_response_is_an_error(tmp_path: Path, response: bytes, message: str) -> None:
    with pytest.raises(KubeError, match=message):
        read_metrics(tmp_path, response)


def trickle(stream: ssl.SSLSocket) -> None:
    read_request(stream)
    stream.sendall(CHUNKED)
    repeat_send(lambda: stream.sendall(encode_chunk(b"a 1\n")))


@pytest.mark.parametrize("response", [trickle, keep_silent])
def test_endless_response_fails_at_the_deadline(tmp_path: Path, response: Callable[[ssl.SSLSocket], None]) -> None:
    server_credentials = load_credentials(login(GOOD))
    with serve_tls(GOOD, tmp_path, response) as url:
        started_s = time.monotonic()
        with pytest.raises(KubeError, match=r"/metrics: .*deadline 0\.2 s"):
            list(HealthProbe(ApiTarget(url, server_credentials)).stream_metrics(0.2))
        assert time.monotonic() - started_s < SOON_S


def test_the_login_is_used(tmp_path: Path) -> None:
    requests: list[bytes] = []

    def listen(stream: ssl.SSLSocket) -> None:
        requests.append(read_request(stream))
        stream.sendall(CHUNKED + encode_chunk(b""))

    server_credentials = load_credentials(login(GOOD, user={"token": "open"}))
    with serve_tls(GOOD, tmp_path, listen) as url:
        assert list(HealthProbe(ApiTarget(url, server_credentials)).stream_metrics(ANSWER_S)) == []
    assert requests[0].startswith(b"GET /metrics HTTP/1.1\r\n")
    assert b"\r\nAuthorization: Bearer open\r\n" in requests[0]
    assert b"\r\nAccept-Encoding: identity\r\n" in requests[0]
