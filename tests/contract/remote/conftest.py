"""Fixtures that run one suite against every backend, with this machine as the host."""

import contextlib
import gzip
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from stressor.access.ssh.base import Remote
from stressor.access.ssh.connect import connect
from stressor.base.model.hosts import Host, Transport
from tests.support.sshd import Sshd, running_sshd

SSH = (Transport.PARAMIKO, Transport.OPENSSH)
Opener = Callable[..., Remote]


@pytest.fixture(scope="session")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    with running_sshd(tmp_path_factory.mktemp("sshd")) as server:
        yield server


@pytest.fixture(scope="session")
def no_forwarding_sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    """An sshd that forwards nothing."""
    with running_sshd(tmp_path_factory.mktemp("forbidding"), "AllowTcpForwarding no") as server:
        yield server


@pytest.fixture
def open_remote() -> Iterator[Callable[[Host], Remote]]:
    """Return a connect function whose connections are closed after the test."""
    with contextlib.ExitStack() as stack:

        def open_(host: Host) -> Remote:
            remote = connect(host)
            stack.callback(remote.close)
            return remote

        yield open_


@pytest.fixture(params=SSH)
def transport(request: pytest.FixtureRequest) -> Transport:
    """Each transport that uses ssh."""
    chosen: Transport = request.param
    return chosen


@pytest.fixture(params=[*(pytest.param(each, marks=pytest.mark.ssh) for each in SSH), "local"])
def remote(request: pytest.FixtureRequest, open_remote: Callable[[Host], Remote]) -> Remote:
    """This machine behind each backend."""
    if request.param == "local":
        return open_remote(Host("loop", (), transport=Transport.LOCAL))
    server: Sshd = request.getfixturevalue("sshd")
    return open_remote(server.host(request.param))


@pytest.fixture(params=SSH)
def ssh_remote(request: pytest.FixtureRequest, sshd: Sshd, open_remote: Callable[[Host], Remote]) -> Remote:
    """This machine behind each backend that uses ssh."""
    return open_remote(sshd.host(request.param))


@pytest.fixture
def private_sshd(tmp_path: Path) -> Iterator[Sshd]:
    """An sshd whose sessions a test may freeze or kill."""
    with running_sshd(tmp_path / "own") as server:
        yield server


class _PageHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        body = f"path {self.path}\n".encode() * 3
        if self.path == "/cut":
            self.send_response(200)
            self.send_header("Content-Length", "1000")
            self.end_headers()
            self.wfile.write(body)
            self.close_connection = True
            return
        self.send_response(404 if self.path == "/missing" else 200)
        if self.path == "/compressed" and self.headers["Accept-Encoding"] == "gzip":
            body = gzip.compress(b"sent compressed\n")
            self.send_header("Content-Encoding", "gzip")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""


class CountingServer(ThreadingHTTPServer):
    """Counts connections."""

    daemon_threads = True
    accepted = 0

    def process_request(self, request, client_address) -> None:  # type: ignore[no-untyped-def]
        self.accepted += 1
        super().process_request(request, client_address)


@pytest.fixture
def web() -> Iterator[CountingServer]:
    """A tiny HTTP server on loopback."""
    with CountingServer(("127.0.0.1", 0), _PageHandler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        yield server
        server.shutdown()
