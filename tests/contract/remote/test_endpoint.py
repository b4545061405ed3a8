"""Mutual TLS endpoints on a host, reached through a forwarded stream or curl."""

import contextlib
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from stressor.model import Host, Transport
from stressor.remote.base import Remote, TimedOut
from stressor.remote.endpoint import Endpoint, Files, ask, shown
from stressor.remote.scrape import NoPage, Page, Way
from stressor.remote.tls import TlsError, context
from tests.etcds import Paper, authority, issued
from tests.sshd import Sshd

pytestmark = pytest.mark.ssh


class _Echo(BaseHTTPRequestHandler):
    """Echoes the request. /slow delays its response."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self._say(self.path.encode())

    def do_POST(self) -> None:
        self._say(self.rfile.read(int(self.headers["Content-Length"])))

    def _say(self, body: bytes) -> None:
        if self.path == "/slow":
            self.server.leave.wait(20)  # type: ignore[attr-defined]
        self.send_response(503 if self.path == "/no" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""


class _Server(ThreadingHTTPServer):
    daemon_threads = True

    def __init__(self, address: str = "127.0.0.1") -> None:
        self.address_family = socket.AF_INET6 if ":" in address else socket.AF_INET
        super().__init__((address, 0), _Echo)
        self.leave = threading.Event()

    def handle_error(self, *_: object) -> None:
        """Ignore errors, because the tests provoke rejected certificates."""


@pytest.fixture(scope="module")
def papers(tmp_path_factory: pytest.TempPathFactory) -> tuple[Paper, Paper, Paper]:
    """A CA, a client certificate, and a server certificate that expired yesterday."""
    folder = tmp_path_factory.mktemp("papers")
    ca = authority(folder)
    return ca, issued(folder, "client", ca), issued(folder, "server", ca, days=-1)


@pytest.fixture
def port(papers: tuple[Paper, Paper, Paper]) -> Iterator[int]:
    """A server that requires a client certificate and presents an expired one."""
    ca, _, server = papers
    wanted = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    wanted.load_cert_chain(server.cert, server.key)
    wanted.load_verify_locations(ca.cert)
    wanted.verify_mode = ssl.CERT_REQUIRED
    with _Server() as web:
        web.socket = wanted.wrap_socket(web.socket, server_side=True, do_handshake_on_connect=False)
        thread = threading.Thread(target=web.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        yield web.server_address[1]
        web.leave.set()
        web.shutdown()


def at(port: int, papers: tuple[Paper, Paper, Paper], *, known: bool = True) -> Endpoint:
    ca, client, _ = papers
    own = (client.cert.read_text(), client.key.read_text()) if known else ()
    files = Files(str(ca.cert), str(client.cert), str(client.key))
    return Endpoint("127.0.0.1", port, context(ca.cert.read_text(), *own), files)


def test_a_request_with_a_body_and_a_certificate(
    ssh_remote: Remote, port: int, papers: tuple[Paper, Paper, Paper]
) -> None:
    body = b"x" * 200_000
    found = ask(ssh_remote, at(port, papers), "/v3", body, deadline_s=10)
    assert isinstance(found, Page), found
    assert (found.status, found.body, found.way) == (200, body, Way.FORWARD)
    refused = ask(ssh_remote, at(port, papers), "/no", deadline_s=10)
    assert isinstance(refused, Page)
    assert (refused.status, refused.body) == (503, b"/no")


def test_without_a_certificate_the_server_says_no(
    ssh_remote: Remote, port: int, papers: tuple[Paper, Paper, Paper]
) -> None:
    found = ask(ssh_remote, at(port, papers, known=False), "/", deadline_s=10)
    assert isinstance(found, NoPage), found
    assert "certificate" in found.detail.lower()


def test_a_server_of_another_authority_is_not_believed(
    ssh_remote: Remote, port: int, papers: tuple[Paper, Paper, Paper], tmp_path: Path
) -> None:
    stranger = context(authority(tmp_path).cert.read_text())
    found = ask(ssh_remote, Endpoint("127.0.0.1", port, stranger), "/", deadline_s=10)
    assert isinstance(found, NoPage), found
    assert "verify failed" in found.detail


def test_an_ended_certificate_is_seen_and_not_refused(
    ssh_remote: Remote, port: int, papers: tuple[Paper, Paper, Paper]
) -> None:
    found = shown(ssh_remote, at(port, papers), deadline_s=10)
    assert found is not None
    assert time.time() - 2 * 86400 < found.ends_unix_s < time.time()
    assert "server" in found.subject


def test_silence_is_a_value(ssh_remote: Remote, port: int, papers: tuple[Paper, Paper, Paper]) -> None:
    found = ask(ssh_remote, at(port, papers), "/slow", b"{}", deadline_s=2)
    assert isinstance(found, TimedOut), found
    assert 1.9 <= found.after_s < 4


def test_where_nobody_listens(ssh_remote: Remote) -> None:
    found = ask(ssh_remote, Endpoint("127.0.0.1", 1), "/", b"{}", deadline_s=5)
    assert isinstance(found, NoPage), found


def test_curl_where_forwarding_is_forbidden(
    forbidding: Sshd,
    opened: Callable[[Host], Remote],
    port: int,
    papers: tuple[Paper, Paper, Paper],
    tmp_path: Path,
) -> None:
    """curl rejects expired certificates, so the second request uses plain HTTP."""
    remote = opened(forbidding.host(Transport.PARAMIKO))
    ended = ask(remote, at(port, papers), "/v3", b"{}", deadline_s=10)
    assert isinstance(ended, NoPage)
    assert "expired" in ended.detail
    plain = _Server()
    with contextlib.closing(plain.socket):
        threading.Thread(target=plain.serve_forever, args=(0.05,), daemon=True).start()
        there = Endpoint("127.0.0.1", plain.server_address[1])
        found = ask(remote, there, "/v3", b'{"a": 1}', deadline_s=10)
        plain.shutdown()
    assert isinstance(found, Page), found
    assert (found.status, found.body, found.way) == (200, b'{"a": 1}', Way.CURL)


@pytest.mark.parametrize("address", ["127.0.0.2", "::1"])
def test_a_server_that_listens_on_another_address_of_its_host(ssh_remote: Remote, address: str) -> None:
    """etcd may listen only on the host's address, and the host may have no curl."""
    with _Server(address) as web:
        threading.Thread(target=web.serve_forever, args=(0.05,), daemon=True).start()
        for body in (None, b"{}"):
            there = Endpoint(address, web.server_address[1])
            found = ask(ssh_remote, there, "/metrics", body, deadline_s=10)
            assert isinstance(found, Page), found
            assert (found.body, found.way) == (body or b"/metrics", Way.FORWARD)
        web.shutdown()


def test_texts_that_are_no_certificates() -> None:
    with pytest.raises(TlsError, match="not a certificate"):
        context("nothing")
