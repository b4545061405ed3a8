"""API load requests over real TLS: one persistent connection, no retries, and a deadline per request."""

import re
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.kube import connection as kube_connection
from stressor.access.kube.connection import ApiTarget, load_credentials
from stressor.base.errors import KubeError
from stressor.base.model.plans import ApiVerb
from stressor.measure.workloads.api.client import HttpsApiConnection, build_request
from tests.contract.kube.test_kube_client import ANSWER_S, read_request
from tests.contract.kube.test_readyz import GOOD, login, serve_tls

CONFIG_MAP = {"kind": "ConfigMap", "metadata": {"name": "one", "namespace": "stressor-r1"}, "data": {}}
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
HEAD = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


@contextmanager
def open_connection(
    tmp_path: Path, respond: Callable[[ssl.SSLSocket], None]
) -> Iterator[tuple[HttpsApiConnection, list[list[bytes]]]]:
    """Yield a connection to a server that uses `respond` for every request, and the requests per connection."""
    connections = list[list[bytes]]()

    def serve(stream: ssl.SSLSocket) -> None:
        requests = list[bytes]()
        connections.append(requests)
        while text := read_request(stream):
            size = re.search(rb"Content-Length: (\d+)", text)
            while size and len(text.partition(b"\r\n\r\n")[2]) < int(size[1]):
                text += stream.recv(4096)
            requests.append(text)
            respond(stream)

    headers = (("Impersonate-Group", "a"), ("Impersonate-Group", "b"))
    with serve_tls(GOOD, tmp_path, serve) as url:
        connection = HttpsApiConnection(
            ApiTarget(url, load_credentials(replace(login(GOOD, user={"token": "t"}), headers=headers)))
        )
        try:
            yield connection, connections
        finally:
            connection.close()


def test_requests_share_a_connection_and_carry_credentials(tmp_path: Path) -> None:
    with open_connection(tmp_path, lambda stream: stream.sendall(OK)) as (connection, connections):
        replies = [connection.send(build_request(verb, CONFIG_MAP), ANSWER_S) for verb in ApiVerb]
    assert [reply.status for reply in replies] == [200] * 4
    assert all(0 < reply.took_s < ANSWER_S for reply in replies)
    (requests,) = connections
    path = b"/api/v1/namespaces/stressor-r1/configmaps"
    assert [item.splitlines()[0] for item in requests] == [
        b"GET %b?limit=500&labelSelector=%%21stressor.dev%%2Fprobe-extra HTTP/1.1" % path,
        b"GET %b?watch=1&resourceVersion=0&timeoutSeconds=1 HTTP/1.1" % path,
        b"POST %b HTTP/1.1" % path,
        b"DELETE %b/one HTTP/1.1" % path,
    ]
    assert b"Bearer t" in requests[0]
    assert all(b"\r\nUser-Agent: stressor/" in request for request in requests)
    assert requests[0].count(b"Impersonate-Group") == 2


def test_error_status_is_returned_without_retry(tmp_path: Path) -> None:
    busy = b"HTTP/1.1 429 Too Many Requests\r\nRetry-After: 1\r\nContent-Length: 2\r\n\r\nno"
    with open_connection(tmp_path, lambda stream: stream.sendall(busy)) as (connection, connections):
        assert connection.send(build_request(ApiVerb.LIST, CONFIG_MAP), ANSWER_S).status == 429
    assert [len(item) for item in connections] == [1]


@pytest.mark.slow
@pytest.mark.serial
def test_a_watch_is_timed_until_it_begins_and_read_until_it_ends(tmp_path: Path) -> None:
    def watch(stream: ssl.SSLSocket) -> None:
        stream.sendall(HEAD)
        time.sleep(1.0)
        stream.sendall(b"2\r\n{}\r\n0\r\n\r\n")

    with open_connection(tmp_path, watch) as (connection, connections):
        began_s = time.monotonic()
        reply = connection.send(build_request(ApiVerb.WATCH, CONFIG_MAP), ANSWER_S)
        assert reply.took_s < 1.0 <= time.monotonic() - began_s
        assert connection.send(build_request(ApiVerb.LIST, CONFIG_MAP), ANSWER_S).took_s >= 1.0
    assert [len(item) for item in connections] == [2]


def trickle(stream: ssl.SSLSocket) -> None:
    stream.sendall(HEAD)
    for _ in range(60):
        stream.sendall(b"1\r\nx\r\n")
        time.sleep(0.05)


def silence(stream: ssl.SSLSocket) -> None:
    stream.recv(1)


def respond_after_first(respond: Callable[[ssl.SSLSocket], None]) -> Callable[[ssl.SSLSocket], None]:
    """Respond normally to the first request, and with `respond` to all others."""
    responders = iter((lambda stream: stream.sendall(OK),))
    return lambda stream: next(responders, respond)(stream)


@pytest.mark.parametrize("respond", [trickle, silence])
def test_i2_a_request_ends_with_its_deadline_and_is_not_sent_again(
    tmp_path: Path, respond: Callable[[ssl.SSLSocket], None]
) -> None:
    with open_connection(tmp_path, respond_after_first(respond)) as (connection, connections):
        connection.send(build_request(ApiVerb.LIST, CONFIG_MAP), ANSWER_S)
        began_s = time.monotonic()
        with pytest.raises(KubeError, match="GET /api/v1/namespaces/stressor-r1/configmaps"):
            connection.send(build_request(ApiVerb.LIST, CONFIG_MAP), 0.2)
        assert time.monotonic() - began_s < 2.0
        assert [len(item) for item in connections] == [2]


def test_i3_severed_connection_aborts_its_request_and_sends_no_more(tmp_path: Path) -> None:
    with open_connection(tmp_path, respond_after_first(silence)) as (connection, connections):
        connection.send(build_request(ApiVerb.LIST, CONFIG_MAP), ANSWER_S)
        timer = threading.Timer(0.1, connection.abort)
        timer.start()
        began_s = time.monotonic()
        with pytest.raises(KubeError):
            connection.send(build_request(ApiVerb.LIST, CONFIG_MAP), ANSWER_S)
        assert time.monotonic() - began_s < 2.0
        with pytest.raises(KubeError, match="the run was stopped"):
            connection.send(build_request(ApiVerb.LIST, CONFIG_MAP), ANSWER_S)
    assert sum(map(len, connections)) == 2


def test_a_connection_that_has_failed_is_replaced_by_the_next_request(tmp_path: Path) -> None:
    def cut(stream: ssl.SSLSocket) -> None:
        stream.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nno")
        stream.close()

    with open_connection(tmp_path, cut) as (connection, connections):
        for _ in range(2):
            with pytest.raises(KubeError):
                connection.send(build_request(ApiVerb.LIST, CONFIG_MAP), ANSWER_S)
    assert [len(item) for item in connections] == [1, 1]


def test_long_idle_connection_is_replaced(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kube_connection, "MAX_IDLE_S", 0.0)
    with open_connection(tmp_path, lambda stream: stream.sendall(OK)) as (connection, connections):
        connection.send(build_request(ApiVerb.LIST, CONFIG_MAP), ANSWER_S)
        connection.send(build_request(ApiVerb.LIST, CONFIG_MAP), ANSWER_S)
    assert [len(item) for item in connections] == [1, 1]


def test_empty_address_is_an_error() -> None:
    with pytest.raises(KubeError, match="not an https"):
        HttpsApiConnection(ApiTarget("", load_credentials(login(GOOD)))).send(
            build_request(ApiVerb.LIST, CONFIG_MAP), 0.2
        )
