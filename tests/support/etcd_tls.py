"""An imitation of etcd's metrics endpoint that requires a client certificate."""

import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from stressor.base.common.framing import format_host_port

_FSYNC = "etcd_disk_wal_fsync_duration_seconds"
METRICS = (
    f'{_FSYNC}_bucket{{le="0.512"}} 7\n{_FSYNC}_bucket{{le="+Inf"}} 9\n{_FSYNC}_sum 3\n{_FSYNC}_count 9\n'.encode()
)
"""Two fsyncs took longer than 0.512 s."""


def write_pki(folder: Path) -> Path:
    """Write NAME.crt and NAME.key for `ca`, for `server` and `client` that it signed, and for the CA `other`."""
    keys = {name: ec.generate_private_key(ec.SECP256R1()) for name in ("ca", "server", "client", "other")}
    now, encoding = datetime.now(UTC), serialization.Encoding.PEM
    addresses = x509.SubjectAlternativeName([x509.IPAddress(ip_address(a)) for a in ("127.0.0.1", "127.0.0.2", "::1")])
    for serial, (name, key) in enumerate(keys.items(), 1):
        issuer = "other" if name == "other" else "ca"
        names = [x509.Name.from_rfc4514_string(f"CN={common_name}") for common_name in (issuer, name)]
        builder = x509.CertificateBuilder(*names, key.public_key(), serial, now - timedelta(1), now + timedelta(1))
        builder = builder.add_extension(x509.BasicConstraints(name == issuer, None), True)
        certificate = builder.add_extension(addresses, False).sign(keys[issuer], hashes.SHA256())
        (folder / f"{name}.crt").write_bytes(certificate.public_bytes(encoding))
        private = key.private_bytes(encoding, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        (folder / f"{name}.key").write_bytes(private)
    return folder


class MetricsServer(ThreadingHTTPServer):
    """`connections` counts the accepted TCP connections."""

    daemon_threads = True

    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        self.address_family = socket.AF_INET6 if ":" in address else socket.AF_INET
        self.tls, self.connections, self.body = tls, 0, METRICS
        super().__init__((address, 0), _Handler)
        self.port = self.server_address[1]
        self.url = f"{'https' if tls else 'http'}://{format_host_port(address, self.port)}/metrics"

    def server_bind(self) -> None:
        """Skip the reverse DNS lookup of HTTPServer."""
        self.socket.bind(self.server_address)
        self.server_address = self.socket.getsockname()

    def get_request(self) -> tuple[socket.socket, object]:
        connection, peer = self.socket.accept()
        self.connections += 1
        connection.settimeout(5)
        return connection if self.tls is None else self.tls.wrap_socket(connection, server_side=True), peer


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        assert isinstance(self.server, MetricsServer)
        self.send_response(200)
        self.send_header("Content-Length", str(len(self.server.body)))
        self.end_headers()
        self.wfile.write(self.server.body)

    def log_request(self, code: object = "-", size: object = "-") -> None:
        """Suppress request logging."""


@contextmanager
def serve_metrics(pki: Path | None, address: str = "127.0.0.1") -> Iterator[MetricsServer]:
    """Serve METRICS on a loopback address, in plain HTTP if `pki` is None."""
    tls = None
    if pki is not None:
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=pki / "ca.crt")
        tls.verify_mode = ssl.CERT_REQUIRED
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        tls.load_cert_chain(pki / "server.crt", pki / "server.key")
    with MetricsServer(address, tls) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True)
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
