"""The real client's authentication, deadlines and error messages."""

import contextlib
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.kube.client import connect_cluster
from stressor.access.kube.model import KubeLogin
from stressor.base.errors import KubeError
from tests.contract.kube.conftest import login

TIMED_OUT = r"GET /api/v1/namespaces/kube-system: .*(no response within|deadline) 0\.(2|1\d*) s"
"""The message gives the time that was left for the request, which is slightly less than the operation's 0.2 s."""


def serve_connections(handler: Callable[[socket.socket], None]) -> Iterator[tuple[str, list[int]]]:
    """Serve each loopback connection with `handler`. Yield the URL and a list with one item per connection."""
    listener = socket.create_server(("127.0.0.1", 0))
    seen: list[int] = []

    def accept() -> None:
        while True:
            try:
                connection, _ = listener.accept()
            except OSError:
                return
            seen.append(1)
            threading.Thread(target=handler, args=(connection,), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    yield f"http://127.0.0.1:{listener.getsockname()[1]}", seen
    listener.shutdown(socket.SHUT_RDWR)
    listener.close()


def read_request(connection: socket.socket) -> bytes:
    """Everything up to the end of the headers."""
    text = b""
    while b"\r\n\r\n" not in text and (more := connection.recv(4096)):
        text += more
    return text


ANSWER_S = 20.0
"""Longer than any response takes."""
LONG_S = 15.0
"""How long a faulty server continues unless the client disconnects."""
SOON_S = 5.0
"""A client with a 0.2 s deadline returns within this time even on a busy machine; one that waits does not."""


def keep_silent(connection: socket.socket) -> None:
    """Read the request and never respond."""
    with connection, contextlib.suppress(OSError):
        connection.settimeout(LONG_S)
        read_request(connection)
        connection.recv(1)


def trickle(connection: socket.socket) -> None:
    """Send a header byte by byte, faster than any read time-out."""
    with connection, contextlib.suppress(OSError):
        repeat_send(lambda: connection.sendall(b"H"))


def repeat_send(send: Callable[[], None]) -> None:
    """Call `send` repeatedly."""
    end_s = time.monotonic() + LONG_S
    while time.monotonic() < end_s:
        send()
        time.sleep(0.03)


@pytest.fixture
def silent() -> Iterator[tuple[str, list[int]]]:
    """A server that accepts and never answers."""
    yield from serve_connections(keep_silent)


@pytest.fixture
def trickling() -> Iterator[tuple[str, list[int]]]:
    """A server whose response never ends."""
    yield from serve_connections(trickle)


@pytest.mark.slow
@pytest.mark.ci
def test_complaint_39_a_silent_server_costs_the_deadline_once(silent: tuple[str, list[int]]) -> None:
    url, seen = silent
    kube = connect_cluster(login(url))
    started_s = time.monotonic()
    with pytest.raises(KubeError, match=TIMED_OUT):
        kube.get_cluster_uid(deadline_s=0.2)
    assert 0.15 < time.monotonic() - started_s < SOON_S
    time.sleep(0.3)
    assert len(seen) == 1, "a retry would have waited for the deadline again"


def test_a_trickling_server_is_cut_off_by_the_wall_clock(trickling: tuple[str, list[int]]) -> None:
    kube = connect_cluster(login(trickling[0]))
    started_s = time.monotonic()
    with pytest.raises(KubeError, match=TIMED_OUT):
        kube.get_cluster_uid(deadline_s=0.2)
    assert time.monotonic() - started_s < SOON_S


def test_a_closed_port_is_an_error_at_once() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    kube = connect_cluster(login(f"http://127.0.0.1:{port}"))
    with pytest.raises(KubeError, match="refused") as error:
        kube.list_nodes(deadline_s=5.0)
    assert error.value.__cause__ is not None


def test_the_token_of_the_kubeconfig_is_sent() -> None:
    requests: list[bytes] = []

    def listen(connection: socket.socket) -> None:
        with connection:
            requests.append(read_request(connection))
            connection.sendall(b"HTTP/1.1 401 No\r\nContent-Length: 2\r\n\r\nno")

    for url, _ in serve_connections(listen):
        kube = connect_cluster(login(url, token="open"))
        with pytest.raises(KubeError, match="401 no"):
            kube.list_nodes(deadline_s=ANSWER_S)
    assert b"\r\nauthorization: bearer open\r\n" in requests[0].lower()


def test_a_redirect_is_not_followed() -> None:
    def send_away(connection: socket.socket) -> None:
        with connection:
            read_request(connection)
            away = b"Location: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n"
            connection.sendall(b"HTTP/1.1 302 Found\r\n" + away)

    for url, _ in serve_connections(send_away):
        with pytest.raises(KubeError, match="302"):
            connect_cluster(login(url)).list_nodes(deadline_s=ANSWER_S)


@pytest.mark.parametrize("document", [{}, {"clusters": []}, {"current-context": "c", "contexts": [], "clusters": []}])
def test_unusable_login_is_named_in_the_error(document: dict[str, object]) -> None:
    with pytest.raises(KubeError, match="context c of k cannot be used"):
        connect_cluster(KubeLogin(document, "context c of k"))


def test_impersonation_goes_with_each_request_group_by_group() -> None:
    requests: list[bytes] = []

    def listen(connection: socket.socket) -> None:
        with connection:
            requests.append(read_request(connection))
            connection.sendall(b"HTTP/1.1 401 No\r\nContent-Length: 2\r\n\r\nno")

    headers = (("Impersonate-User", "ann"), ("Impersonate-Group", "a"), ("Impersonate-Group", "b"))
    for url, _ in serve_connections(listen):
        with pytest.raises(KubeError, match="401 no"):
            connect_cluster(replace(login(url), headers=headers)).list_nodes(deadline_s=ANSWER_S)
    lines = requests[0].split(b"\r\n")
    assert b"\r\nUser-Agent: stressor/" in requests[0]
    assert [line for line in lines if line.startswith(b"Impersonate-")] == [
        b"Impersonate-User: ann",
        b"Impersonate-Group: a",
        b"Impersonate-Group: b",
    ]


@pytest.mark.slow
def test_concurrent_connects_get_a_complete_ca_file(tmp_path: Path) -> None:
    """Regression: the second thread got the CA file before it was written. Runs in a subprocess with slow writes."""
    env = {**os.environ, "TMPDIR": str(tmp_path)}
    output = subprocess.check_output((sys.executable, "-c", _AT_ONCE), env=env, text=True, timeout=60)
    assert output.split() == ["authority"] * 2
    assert not list(tmp_path.iterdir())


_AT_ONCE = """
import pathlib, threading, time
from concurrent.futures import ThreadPoolExecutor
from kubernetes.config import kube_config
from stressor.access.kube.client import _create_client
from tests.contract.kube.conftest import login

writing = threading.Event()

def slow(path, mode="r"):
    writing.set()
    time.sleep(0.2)
    return open(path, mode)

def authority(second):
    if second:
        writing.wait(30)
    kube_login = login("https://127.0.0.1:1")
    kube_login.document["clusters"][0]["cluster"]["certificate-authority-data"] = "YXV0aG9yaXR5"
    return pathlib.Path(_create_client(kube_login).configuration.ssl_ca_cert).read_text()

kube_config.open = slow
print(*ThreadPoolExecutor(2).map(authority, (False, True)))
"""
