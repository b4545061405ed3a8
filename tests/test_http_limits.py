"""The HTTP client against unusual and broken servers on loopback: it agrees with curl, and keeps its limits."""

import io
import socket
import threading
import tracemalloc
from contextlib import ExitStack

import pytest

from stressor.access.net.client import MAX_DISCARDED_BYTES, NoResponseError, WebClient, parse_server_url
from stressor.access.net.http import HttpError, http_request, read_response, request_status, stream_post_lines
from stressor.access.net.proxy import Proxy
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import RemoteError
from tests.support.http_recorder import build_response, serve_recorder

CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
EARLY_HINTS = b"HTTP/1.1 103 Early Hints\r\nLink: </shop.css>; rel=preload\r\n\r\n"


def build_client(url, **settings):
    return WebClient("shop", parse_server_url(url, ""), **settings)


class EndlessStream:
    """An imitated connection that delivers `start`, and then `repeated` for a megabyte."""

    def __init__(self, start, repeated):
        self.received = io.BytesIO(start + repeated * (2**20 // len(repeated)))
        self.recv = self.received.read

    def settimeout(self, timeout):
        pass

    def sendall(self, data):
        pass


@pytest.mark.parametrize("interim", [EARLY_HINTS, b"HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n"])
def test_interim_response_is_not_the_answer(interim):
    with serve_recorder(lambda *_: interim + build_response(200)) as server:
        client = build_client(server.url)
        assert client.fetch_status(Deadline.after(10)) == 200
        assert (client.get("/", 10).body, client.post("/", b"{}", 10).status) == (b"ok", 200)


ENDLESS_RESPONSES = {
    "negative chunk size": (CHUNKED + b"-1\r\n", b"x", None),
    "interim responses": (b"", EARLY_HINTS, None),
    "headers": (b"HTTP/1.1 200 OK\r\n", b"X: " + b"x" * 60000 + b"\r\n", None),
    "body": (b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n", b"x", 200),
    "chunks": (CHUNKED, b"1\r\nx\r\n", 200),
    "chunk extensions": (CHUNKED, b"1;" + b"x" * 60000 + b"\r\nx\r\n", 200),
    "trailers": (CHUNKED + b"0\r\n", b"X: " + b"x" * 2000 + b"\r\n", 200),
}


@pytest.mark.parametrize(("start", "repeated", "status"), ENDLESS_RESPONSES.values(), ids=ENDLESS_RESPONSES)
def test_no_response_lifts_the_size_limit(start, repeated, status):
    stream = EndlessStream(start, repeated)
    try:
        result = request_status(stream, "/", host="x", deadline=Deadline.after(30), limit_bytes=MAX_DISCARDED_BYTES)
    except HttpError:
        result = None
    assert result == status
    assert stream.received.tell() <= MAX_DISCARDED_BYTES

    stream = EndlessStream(start, repeated)
    with pytest.raises(HttpError):
        http_request(stream, "GET", "/", host="x", deadline_s=30, limit_bytes=1000)
    assert stream.received.tell() < 70000


def test_negative_chunk_size_ends_a_streamed_response():
    with pytest.raises(HttpError):
        next(stream_post_lines(EndlessStream(CHUNKED + b"-1\r\n", b"x\n"), "/", b"", host="x", silence_s=30))


@pytest.mark.slow
def test_tiny_chunks_do_not_multiply_the_memory():
    file = io.BytesIO(CHUNKED + b"1\r\nx\r\n" * 2**18 + b"0\r\n\r\n")
    tracemalloc.start()
    try:
        assert len(read_response(file, limit_bytes=2**18).body) == 2**18
        assert tracemalloc.get_traced_memory()[1] < 8 * 2**20
    finally:
        tracemalloc.stop()


def test_body_that_does_not_end_is_not_called_no_response():
    def stall_in_body(listener):
        with listener.accept()[0] as connection:
            connection.sendall(CHUNKED + b"1\r\nx\r\n")
            while connection.recv(4096):
                pass

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=stall_in_body, args=(listener,), daemon=True).start()
        with pytest.raises(NoResponseError, match=r"^shop returned HTTP 200, but its body did not end within 0.2 s"):
            build_client(f"http://127.0.0.1:{listener.getsockname()[1]}").fetch_status(Deadline.after(0.2))


@pytest.fixture
def resolve_to(monkeypatch):
    """Return a function that gives every name these addresses: `silent`, `refusing`, or a server's URL."""
    with ExitStack() as sockets:
        # The kernel drops each connection request while the queue is full.
        silent = sockets.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        sockets.enter_context(socket.create_connection(silent.getsockname()))
        refusing = sockets.enter_context(socket.socket())
        refusing.bind(("127.0.0.1", 0))
        ports = {"silent": silent.getsockname()[1], "refusing": refusing.getsockname()[1]}

        def resolve(*servers):
            addresses = [("127.0.0.1", ports.get(name) or parse_server_url(name, "").port) for name in servers]
            entries = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", address) for address in addresses]
            monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: list(entries))

        yield resolve


@pytest.mark.parametrize("proxy", [None, Proxy("proxy.invalid", 3128)])
@pytest.mark.parametrize("before", [["silent"], ["refusing"], ["silent"] * 11 + ["refusing"]])
def test_later_address_answers_without_a_new_thread(resolve_to, monkeypatch, before, proxy):
    callers, start_thread = [], threading.Thread.start
    with serve_recorder() as server:
        resolve_to(*before, server.url)
        monkeypatch.setattr(
            threading.Thread, "start", lambda thread: (callers.append(threading.get_ident()), start_thread(thread))
        )
        assert build_client("http://shop.invalid", proxy=proxy).fetch_status(Deadline.after(2)) == 200
    assert threading.get_ident() not in callers


@pytest.mark.parametrize(
    ("servers", "message"), [(["refusing", "refusing"], "Connection refused"), (["silent", "refusing"], "not respond")]
)
def test_name_without_a_working_address_fails(resolve_to, servers, message):
    resolve_to(*servers)
    with pytest.raises(RemoteError, match=message):
        build_client("http://shop.invalid").fetch_status(Deadline.after(0.2))
