"""An HTTPS server on loopback that authenticates like an API server, and records who asked for what."""

import base64
import contextlib
import datetime
import ipaddress
import json
import queue
import socket
import ssl
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from stressor.access.kube.model import KubeLogin

ANONYMOUS = "anonymous"


class Authority:
    """A CA that issues certificates for 127.0.0.1, for servers and clients alike."""

    def __init__(self, name: str, *, has_key_identifiers: bool = True) -> None:
        self._has_key_identifiers = has_key_identifiers
        self._key, self._name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(f"CN={name}")
        self.pem = self._sign(self._name, self._key, is_ca=True)

    def issue(self, name: str) -> tuple[bytes, bytes]:
        """Return a certificate and its key."""
        key = ec.generate_private_key(ec.SECP256R1())
        encoding = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        return self._sign(x509.Name.from_rfc4514_string(f"CN={name}"), key, is_ca=False), key.private_bytes(*encoding)

    def build_login(self, server: str, user: Mapping[str, Any], cluster: Mapping[str, Any] | None = None) -> KubeLogin:
        entry = {"server": server, "certificate-authority-data": base64.b64encode(self.pem).decode(), **(cluster or {})}
        document = {
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": entry}],
            "users": [{"name": "u", "user": dict(user)}],
        }
        return KubeLogin(document, "context c of k")

    def _sign(self, subject: x509.Name, key: ec.EllipticCurvePrivateKey, *, is_ca: bool) -> bytes:
        now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
        builder = (
            x509.CertificateBuilder(
                self._name, subject, key.public_key(), x509.random_serial_number(), now - day, now + day
            )
            .add_extension(x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]), False)
            .add_extension(x509.BasicConstraints(is_ca, None), True)
            .add_extension(x509.KeyUsage(True, *[False] * 4, is_ca, *[False] * 3), True)
        )
        if self._has_key_identifiers:
            subject_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
            issuer_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
            builder = builder.add_extension(subject_id, False).add_extension(issuer_id, False)
        return builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


@dataclass
class ApiServer:
    """`authorize` returns the status for an identity (a token, or a certificate's common name) and a path.

    If `watch_chunks` is set, a watch sends them as they come, and ends at an empty one. `documents` are the
    response bodies by path; any other path is an empty list.
    """

    authorize: Callable[[str, str], int]
    url: str = ""
    port: int = 0
    requests: list[tuple[str, str]] = field(default_factory=list)
    connections: list[socket.socket] = field(default_factory=list)
    watch_chunks: queue.SimpleQueue[bytes] | None = None
    documents: dict[str, object] = field(default_factory=dict)

    def drop_connections(self) -> None:
        for connection in self.connections:
            with contextlib.suppress(OSError):
                socket.socket.shutdown(connection, socket.SHUT_RDWR)


@contextlib.contextmanager
def serve_api(authority: Authority, folder: Path, authorize: Callable[[str, str], int]) -> Iterator[ApiServer]:
    api, context = ApiServer(authorize), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    (folder / "server.pem").write_bytes(b"".join(authority.issue("server")))
    context.load_cert_chain(folder / "server.pem")
    context.load_verify_locations(cadata=authority.pem.decode())
    context.verify_mode = ssl.CERT_OPTIONAL

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def handle(self) -> None:
            api.connections.append(self.connection)
            with contextlib.suppress(OSError):
                super().handle()

        def do_GET(self) -> None:
            certificate = self.connection.getpeercert()
            token = self.headers.get("Authorization", "").removeprefix("Bearer ")
            identity = token or (certificate["subject"][0][0][1] if certificate else ANONYMOUS)
            path = self.path.partition("?")[0]
            api.requests.append((identity, path))
            body = b"up 1\n" if path.endswith("/metrics") else b'{"kind": "List", "items": []}'
            if path in api.documents:
                body = json.dumps(api.documents[path]).encode()
            self.send_response_only(status := api.authorize(identity, path))
            if status == 200 and api.watch_chunks is not None and "watch=" in self.path:
                self.send_header("Transfer-Encoding", "chunked")
                self.end_headers()
                for chunk in iter(api.watch_chunks.get, b""):
                    self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
                self.wfile.write(b"0\r\n\r\n")
                return
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        api.port, api.url = server.server_port, f"https://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield api
        finally:
            server.shutdown()
            api.drop_connections()
