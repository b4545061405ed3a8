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

from stressor.access.net.http import TlsError, create_client_context
from stressor.access.net.tunnel import (
    FetchedPage,
    FetchFailed,
    FetchMethod,
    HostEndpoint,
    TlsFilePaths,
    fetch_peer_certificate,
    request_endpoint,
)
from stressor.access.ssh.base import Remote, TimedOut
from stressor.base.model.hosts import Host, Transport
from tests.support.etcd_cluster import KeyPair, create_ca, issue_certificate
from tests.support.sshd import Sshd

pytestmark = pytest.mark.ssh


class _Echo(BaseHTTPRequestHandler):
    """Echoes the request. /slow delays its response."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self._respond(self.path.encode())

    def do_POST(self) -> None:
        self._respond(self.rfile.read(int(self.headers["Content-Length"])))

    def _respond(self, body: bytes) -> None:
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
def certificates(tmp_path_factory: pytest.TempPathFactory) -> tuple[KeyPair, KeyPair, KeyPair]:
    """A CA, a client certificate, and a server certificate that expired yesterday."""
    folder = tmp_path_factory.mktemp("papers")
    ca = create_ca(folder)
    return ca, issue_certificate(folder, "client", ca), issue_certificate(folder, "server", ca, days=-1)


@pytest.fixture
def port(certificates: tuple[KeyPair, KeyPair, KeyPair]) -> Iterator[int]:
    """A server that requires a client certificate and presents an expired one."""
    ca, _, server = certificates
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(server.cert, server.key)
    tls.load_verify_locations(ca.cert)
    tls.verify_mode = ssl.CERT_REQUIRED
    with _Server() as web:
        web.socket = tls.wrap_socket(web.socket, server_side=True, do_handshake_on_connect=False)
        thread = threading.Thread(target=web.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        yield web.server_address[1]
        web.leave.set()
        web.shutdown()


def make_endpoint(
    port: int, certificates: tuple[KeyPair, KeyPair, KeyPair], *, with_client_cert: bool = True
) -> HostEndpoint:
    ca, client, _ = certificates
    client_credentials = (client.cert.read_text(), client.key.read_text()) if with_client_cert else ()
    files = TlsFilePaths(str(ca.cert), str(client.cert), str(client.key))
    return HostEndpoint("127.0.0.1", port, create_client_context(ca.cert.read_text(), *client_credentials), files)


def test_request_with_body_and_client_certificate_succeeds(
    ssh_remote: Remote, port: int, certificates: tuple[KeyPair, KeyPair, KeyPair]
) -> None:
    body = b"x" * 200_000
    result = request_endpoint(ssh_remote, make_endpoint(port, certificates), "/v3", body, deadline_s=10)
    assert isinstance(result, FetchedPage), result
    assert (result.status, result.body, result.method) == (200, body, FetchMethod.FORWARD)
    refused = request_endpoint(ssh_remote, make_endpoint(port, certificates), "/no", deadline_s=10)
    assert isinstance(refused, FetchedPage)
    assert (refused.status, refused.body) == (503, b"/no")


def test_request_without_client_certificate_fails(
    ssh_remote: Remote, port: int, certificates: tuple[KeyPair, KeyPair, KeyPair]
) -> None:
    result = request_endpoint(ssh_remote, make_endpoint(port, certificates, with_client_cert=False), "/", deadline_s=10)
    assert isinstance(result, FetchFailed), result
    assert "certificate" in result.detail.lower()


def test_server_from_other_ca_is_rejected(
    ssh_remote: Remote, port: int, certificates: tuple[KeyPair, KeyPair, KeyPair], tmp_path: Path
) -> None:
    other_ca = create_client_context(create_ca(tmp_path).cert.read_text())
    result = request_endpoint(ssh_remote, HostEndpoint("127.0.0.1", port, other_ca), "/", deadline_s=10)
    assert isinstance(result, FetchFailed), result
    assert "verify failed" in result.detail


def test_expired_certificate_can_be_inspected(
    ssh_remote: Remote, port: int, certificates: tuple[KeyPair, KeyPair, KeyPair]
) -> None:
    result = fetch_peer_certificate(ssh_remote, make_endpoint(port, certificates), deadline_s=10)
    assert result is not None
    assert time.time() - 2 * 86400 < result.not_after_unix_s < time.time()
    assert "server" in result.subject


def test_slow_server_returns_timed_out(
    ssh_remote: Remote, port: int, certificates: tuple[KeyPair, KeyPair, KeyPair]
) -> None:
    result = request_endpoint(ssh_remote, make_endpoint(port, certificates), "/slow", b"{}", deadline_s=2)
    assert isinstance(result, TimedOut), result
    assert 1.9 <= result.after_s < 4


def test_closed_port_returns_error(ssh_remote: Remote) -> None:
    result = request_endpoint(ssh_remote, HostEndpoint("127.0.0.1", 1), "/", b"{}", deadline_s=5)
    assert isinstance(result, FetchFailed), result


def test_curl_is_used_when_forwarding_is_forbidden(
    no_forwarding_sshd: Sshd,
    open_remote: Callable[[Host], Remote],
    port: int,
    certificates: tuple[KeyPair, KeyPair, KeyPair],
    tmp_path: Path,
) -> None:
    """curl rejects expired certificates, so the second request uses plain HTTP."""
    remote = open_remote(no_forwarding_sshd.host(Transport.PARAMIKO))
    ended = request_endpoint(remote, make_endpoint(port, certificates), "/v3", b"{}", deadline_s=10)
    assert isinstance(ended, FetchFailed)
    assert "expired" in ended.detail
    plain = _Server()
    with contextlib.closing(plain.socket):
        threading.Thread(target=plain.serve_forever, args=(0.05,), daemon=True).start()
        endpoint = HostEndpoint("127.0.0.1", plain.server_address[1])
        result = request_endpoint(remote, endpoint, "/v3", b'{"a": 1}', deadline_s=10)
        plain.shutdown()
    assert isinstance(result, FetchedPage), result
    assert (result.status, result.body, result.method) == (200, b'{"a": 1}', FetchMethod.CURL)


@pytest.mark.parametrize("address", ["127.0.0.2", "::1"])
def test_server_on_other_host_address_is_reached(ssh_remote: Remote, address: str) -> None:
    """etcd may listen only on the host's address, and the host may have no curl."""
    with _Server(address) as web:
        threading.Thread(target=web.serve_forever, args=(0.05,), daemon=True).start()
        for body in (None, b"{}"):
            endpoint = HostEndpoint(address, web.server_address[1])
            result = request_endpoint(ssh_remote, endpoint, "/metrics", body, deadline_s=10)
            assert isinstance(result, FetchedPage), result
            assert (result.body, result.method) == (body or b"/metrics", FetchMethod.FORWARD)
        web.shutdown()


def test_invalid_certificate_text_raises() -> None:
    with pytest.raises(TlsError, match="invalid certificate or key"):
        create_client_context("nothing")
