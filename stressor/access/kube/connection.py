"""Verified HTTPS connections to one API server, for requests that bypass the API client's pool.

Nothing is sent before the server's certificate is verified. Every request ends at a wall-clock deadline.
"""

import http.client
import io
import ssl
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from stressor import USER_AGENT
from stressor.access.kube.client import find_proxy_url
from stressor.access.kube.credentials import FIRST_FETCH_S, CredentialSource, open_credential_source
from stressor.access.kube.dialers import (
    DeadlineStream,
    Dialer,
    dial_directly,
    dial_through_proxy,
    is_closed_by_peer,
    require_time_left,
)
from stressor.access.kube.kubeconfig import read_pem
from stressor.access.kube.model import Credential, KubeLogin, UntrustedServerError
from stressor.access.net.certificate import PeerCertificate
from stressor.access.net.http import FinalResponse, TlsError, TlsStream
from stressor.access.net.tls import create_verifying_context
from stressor.access.ssh.base import Stream
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import KubeError, RemoteError

MAX_IDLE_S = 30.0
"""Reconnect well before the API server's idle timeout of 90 s, and the 60 s of common load balancers."""


@dataclass(slots=True)
class ApiServerCredentials:
    """An identity, and the CA that a server must be verified against before it sees that identity.

    `authority` None means the system's CAs. `server_name` is the kubeconfig's cluster address. API server certificates
    carry it, but not always the address of the individual server. `headers` are for impersonation.
    """

    source: CredentialSource = field(repr=False)
    authority: bytes | None = field(repr=False)
    server_name: str
    name_is_fixed: bool = False
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    _cached_context: tuple[bytes, ssl.SSLContext] | None = field(default=None, init=False, repr=False)

    def list_headers(self, credential: Credential) -> tuple[tuple[str, str], ...]:
        return (*credential.headers, *self.headers)

    def get_tls_context(self, credential: Credential) -> ssl.SSLContext:
        """Return the shared context that presents the certificate of `credential`. Raises OSError or ValueError."""
        cached = self._cached_context
        if cached is None or cached[0] != credential.client_pem:
            cached = self._cached_context = credential.client_pem, self.create_tls_context(credential)
        return cached[1]

    def create_tls_context(self, credential: Credential) -> ssl.SSLContext:
        return create_verifying_context(self.authority, credential.client_pem)


def load_credentials(login: KubeLogin) -> ApiServerCredentials:
    """Load the kubeconfig's CA and identity, running any credential plugin.

    Raises KubeError if the login is unusable or disables server verification.
    """
    try:
        cluster = login.cluster
        if cluster.get("insecure-skip-tls-verify"):
            raise ValueError("insecure-skip-tls-verify is set; set certificate-authority instead")
        fixed_name = cluster.get("tls-server-name")
        credentials = ApiServerCredentials(
            server_name=fixed_name or urlsplit(cluster["server"]).hostname or "",
            name_is_fixed=bool(fixed_name),
            authority=read_pem(cluster, "certificate-authority"),
            source=open_credential_source(login),
            headers=login.headers,
        )
        credentials.get_tls_context(credentials.source.get_credential(FIRST_FETCH_S))
    except (OSError, ValueError, KeyError, IndexError, TypeError, AttributeError) as error:
        raise KubeError(f"read credentials: {login.description} cannot be used: {error!r}") from error
    return credentials


@dataclass(slots=True)
class ApiTarget:
    """Where requests go, how they get there, and as whom. `url` may have a path prefix, as Rancher's has.

    `certificate` is the one that the server presented last.
    """

    url: str
    credentials: ApiServerCredentials
    dial: Dialer = field(default=dial_directly, repr=False)
    certificate: PeerCertificate | None = field(default=None, init=False, compare=False)
    _verified_name: str = field(default="", init=False)

    def open_tls_stream(self, credential: Credential, deadline: Deadline) -> Stream:
        """Connect and verify the server, whose certificate must carry its address or the kubeconfig's server name.

        Raises UntrustedServerError, OSError, RemoteError or ValueError.
        """
        url, credentials = urlsplit(self.url), self.credentials
        if url.scheme != "https" or url.hostname is None:
            raise ValueError("not an https:// address")
        names = (self._verified_name, "" if credentials.name_is_fixed else url.hostname, credentials.server_name)
        context, problems = credentials.get_tls_context(credential), list[str]()
        for name in dict.fromkeys(filter(None, names)):
            plain = self.dial(url.hostname, url.port or 443, require_time_left(deadline))
            try:
                stream = TlsStream(DeadlineStream(plain, deadline.remaining_s()), context, name)
                self.certificate = stream.do_handshake()
            except BaseException as error:
                plain.close()
                if not (isinstance(error, TlsError) and isinstance(error.__cause__, ssl.SSLCertVerificationError)):
                    raise
                problems.append(error.__cause__.verify_message)
            else:
                self._verified_name = name
                return stream
        raise UntrustedServerError(f"{self.url}: CERTIFICATE_VERIFY_FAILED: {problems[0]}")


def build_endpoint_target(login: KubeLogin, credentials: ApiServerCredentials) -> ApiTarget:
    """Build the target for the kubeconfig's own server, reached through the same proxy as by the API client."""
    proxy_url = find_proxy_url(login)
    dial = dial_directly if proxy_url is None else partial(dial_through_proxy, proxy_url)
    return ApiTarget(str(login.cluster.get("server", "")), credentials, dial)


class HttpsConnection:
    """A persistent connection for one thread at a time. It connects on first use, and never retries a request."""

    def __init__(self, target: ApiTarget) -> None:
        self.target = target
        self._stream: Stream | None = None
        self._credential = Credential()
        self._idle_limit = Deadline.after(0.0)
        self._is_aborted = False

    def connect(self, deadline: Deadline) -> bool:
        """Get the current credential and connect if necessary. Return whether an open connection is reused."""
        credential = self.target.credentials.source.get_credential(deadline.remaining_s())
        if self._idle_limit.is_expired() or credential.client_pem != self._credential.client_pem:
            self.close()
        stream = self._stream
        if stream is not None and is_closed_by_peer(stream):
            self.close()
        self._credential, is_reused = credential, self._stream is not None
        if not is_reused and not self._is_aborted:
            self._stream = self.target.open_tls_stream(credential, deadline)
        self._idle_limit = Deadline.after(MAX_IDLE_S)
        return is_reused

    def send(
        self, method: str, path: str, headers: Iterable[tuple[str, str]], deadline: Deadline, body: bytes | None = None
    ) -> http.client.HTTPResponse:
        """Send a request after `connect`, and return the response with its body unread. A 401 starts a refresh."""
        stream, url, credentials = self._stream, urlsplit(self.target.url), self.target.credentials
        if stream is None or self._is_aborted:
            raise ValueError("the run was stopped")
        stream.settimeout(require_time_left(deadline))
        connection = http.client.HTTPConnection(url.hostname or "", url.port or 443)
        connection.default_port = 443
        connection.response_class = FinalResponse
        connection.sock = _StreamSocket(stream)
        connection.putrequest(method, url.path.rstrip("/") + path)
        # A header may repeat, as Impersonate-Group does.
        for name, value in (("User-Agent", USER_AGENT), *headers, *credentials.list_headers(self._credential)):
            connection.putheader(name, value)
        if body is not None:
            connection.putheader("Content-Length", str(len(body)))
        connection.endheaders(body)
        response = connection.getresponse()
        if response.status == http.client.UNAUTHORIZED:
            credentials.source.replace_rejected(self._credential, 0.0)
        return response

    def close(self) -> None:
        """Close the connection, if it is open. The next request opens a new one."""
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()

    def abort(self) -> None:
        """Cut the connection from any thread, and send nothing more."""
        self._is_aborted = True
        self.close()

    @contextmanager
    def convert_errors(self, request: str, deadline_s: float) -> Iterator[None]:
        """Close the connection and raise KubeError if the block fails to send or read."""
        try:
            yield
        except (OSError, ValueError, RemoteError, http.client.HTTPException) as error:
            self.close()
            raise KubeError(f"{request}: {str(error) or type(error).__name__} (deadline {deadline_s:g} s)") from error


class _StreamSocket(io.RawIOBase):
    """The part of the socket interface that http.client uses. Closing it leaves the stream open."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream

    def sendall(self, data: bytes) -> None:
        self._stream.sendall(data)

    def makefile(self, mode: str) -> io.BufferedReader:
        assert mode == "rb"
        # Use a second wrapper: http.client closes the socket right after creating the file.
        return io.BufferedReader(_StreamSocket(self._stream))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._stream.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)
