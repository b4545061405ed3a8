"""Read /readyz and /metrics from a single API server within a wall-clock deadline.

Each request opens a new connection, which also proves that the server still accepts them. One TLS handshake per second
costs it a few milliseconds of CPU. The server is always verified against the kubeconfig's CA.
"""

import base64
import http.client
import io
import socket
import ssl
import tempfile
import time
from collections.abc import Generator, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from stressor import USER_AGENT
from stressor.errors import KubeError
from stressor.kube.model import KubeLogin

_BODY_LIMIT = 64 * 1024
# X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH (OpenSSL, x509_vfy.h)
_NAME_MISMATCHES = frozenset({62, 64})


class ReadyzResponse(NamedTuple):
    """HTTP status, first 64 KiB of the body, and total duration of a /readyz request."""

    status: int
    body: bytes
    took_s: float


@dataclass(frozen=True, slots=True)
class ApiServerCredentials:
    """TLS context and token from a kubeconfig.

    `server_name` is the kubeconfig's cluster address. API server certificates carry it, but not always the address of
    the individual server.
    """

    context: ssl.SSLContext
    server_name: str
    name_is_fixed: bool = False
    token: str | None = None


def load_credentials(login: KubeLogin) -> ApiServerCredentials:
    """Load the CA and any static client certificate or token.

    Credential plugins are not run, because /readyz allows anonymous requests by default. Raises KubeError if the login
    is unusable or disables server verification.
    """
    try:
        return _build_credentials(login)
    except (OSError, ValueError, KeyError, IndexError, TypeError, AttributeError) as error:
        raise KubeError(f"read credentials: {login.description} cannot be used: {error!r}") from error


def fetch_readyz(endpoint_url: str, credentials: ApiServerCredentials, deadline_s: float) -> ReadyzResponse:
    """GET /readyz from `endpoint_url` (https://address:port) and return the response, whatever its status.

    Raises KubeError if the response is not complete within `deadline_s`, even if bytes are still arriving.
    """
    started_s = time.monotonic()
    with open_response(endpoint_url, "/readyz", credentials, deadline_s) as response:
        body = response.read(_BODY_LIMIT)
        if response.length and len(body) < _BODY_LIMIT:
            raise http.client.IncompleteRead(body, response.length)
    return ReadyzResponse(response.status, body, time.monotonic() - started_s)


@contextmanager
def open_response(
    endpoint_url: str, path: str, credentials: ApiServerCredentials, deadline_s: float, accept: str = "text/plain"
) -> Iterator[http.client.HTTPResponse]:
    """GET `path` and yield the response. The connection closes when the block ends.

    Raises KubeError if the request or a read fails, or `deadline_s` after connecting began.
    """
    end_s = time.monotonic() + deadline_s
    headers = {"Connection": "close", "Accept": accept, "User-Agent": USER_AGENT}
    if credentials.token is not None:
        headers["Authorization"] = f"Bearer {credentials.token}"
    try:
        url = urlsplit(endpoint_url)
        if url.scheme != "https" or url.hostname is None:
            raise ValueError("not an https:// address")
        host, port = url.hostname, url.port or 443
        with connect_tls(host, port, credentials, end_s) as stream:
            connection = http.client.HTTPConnection(host, port)
            connection.sock = DeadlineSocket(stream, end_s)
            connection.request("GET", path, headers=headers)
            yield connection.getresponse()
    except (OSError, ValueError, http.client.HTTPException) as error:
        reason = str(error) or type(error).__name__
        request = f"GET {endpoint_url}{path}"
        raise KubeError(f"{request}: {reason} (deadline {deadline_s:g} s)") from error


class DeadlineSocket(io.RawIOBase):
    """A socket wrapper for http.client whose operations share one deadline."""

    def __init__(self, stream: socket.socket, end_s: float) -> None:
        self._stream = stream
        self._end_s = end_s

    def sendall(self, data: bytes) -> None:
        self._stream.settimeout(_get_remaining_s(self._end_s))
        self._stream.sendall(data)

    def makefile(self, mode: str) -> io.BufferedReader:
        assert mode == "rb"
        # Use a second wrapper: http.client closes the socket right after creating the file.
        return io.BufferedReader(DeadlineSocket(self._stream, self._end_s))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._stream.settimeout(_get_remaining_s(self._end_s))
        return self._stream.recv_into(buffer)


def _get_remaining_s(end_s: float) -> float:
    remaining_s = end_s - time.monotonic()
    if remaining_s <= 0:
        raise TimeoutError("timed out")
    return remaining_s


def connect_tls(host: str, port: int, credentials: ApiServerCredentials, end_s: float) -> ssl.SSLSocket:
    """Open a verified TLS connection by monotonic time `end_s`.

    A certificate that lacks the server's address must carry the kubeconfig's server name.
    """
    if credentials.name_is_fixed:
        return _open_tls_socket(host, port, credentials.server_name, credentials, end_s)
    try:
        return _open_tls_socket(host, port, host, credentials, end_s)
    except ssl.SSLCertVerificationError as error:
        if error.verify_code not in _NAME_MISMATCHES or credentials.server_name == host:
            raise
    return _open_tls_socket(host, port, credentials.server_name, credentials, end_s)


def _open_tls_socket(host: str, port: int, name: str, credentials: ApiServerCredentials, end_s: float) -> ssl.SSLSocket:
    plain = socket.create_connection((host, port), timeout=_get_remaining_s(end_s))
    try:
        plain.settimeout(_get_remaining_s(end_s))
        return credentials.context.wrap_socket(plain, server_hostname=name)
    except BaseException:
        plain.close()
        raise


def _build_credentials(login: KubeLogin) -> ApiServerCredentials:
    cluster, user = login.cluster, login.user
    if cluster.get("insecure-skip-tls-verify"):
        raise ValueError("insecure-skip-tls-verify is set; set certificate-authority instead")
    fixed_name = cluster.get("tls-server-name")
    return ApiServerCredentials(
        context=_build_tls_context(cluster, user),
        server_name=fixed_name or urlsplit(cluster["server"]).hostname or "",
        name_is_fixed=bool(fixed_name),
        token=_read_token(user),
    )


def _build_tls_context(cluster: Mapping[str, Any], user: Mapping[str, Any]) -> ssl.SSLContext:
    authority = _read_pem(cluster, "certificate-authority")
    tls = ssl.create_default_context(cadata=None if authority is None else authority.decode())
    certificate, key = _read_pem(user, "client-certificate"), _read_pem(user, "client-key")
    if certificate is not None and key is not None:
        # The ssl module takes a client certificate from a file only.
        with tempfile.NamedTemporaryFile() as pem_file:
            pem_file.write(certificate + b"\n" + key)
            pem_file.flush()
            tls.load_cert_chain(pem_file.name)
    return tls


def _read_pem(entry: Mapping[str, Any], key: str) -> bytes | None:
    """Return the inline base64 value of `key`, or else the content of the file that it names."""
    if entry.get(f"{key}-data"):
        return base64.b64decode(entry[f"{key}-data"])
    return Path(entry[key]).read_bytes() if entry.get(key) else None


def _read_token(user: Mapping[str, Any]) -> str | None:
    if user.get("tokenFile"):
        return Path(user["tokenFile"]).read_text().strip()
    token = user.get("token")
    return None if token is None else str(token)


_METRICS_PATH = "/metrics"
_CHUNK_BYTES = 64 * 1024
_LINE_BYTES = 64 * 1024
"""Longer lines are not valid Prometheus exposition lines."""
_NOT_ALLOWED = frozenset({401, 403})


def stream_metrics(
    endpoint_url: str, credentials: ApiServerCredentials, deadline_s: float
) -> Generator[bytes, None, None]:
    """Stream the lines of /metrics, which can be many megabytes. Compression is not requested, to save server CPU.

    Raises KubeError if the status is not 200, or if the response is incomplete after `deadline_s`, even after some
    lines were yielded.
    """
    with open_response(endpoint_url, _METRICS_PATH, credentials, deadline_s) as response:
        if response.status != 200:
            hint = ": these credentials are not authorized to read it" if response.status in _NOT_ALLOWED else ""
            raise KubeError(f"{_METRICS_PATH} returned HTTP {response.status}{hint}")
        rest = b""
        while chunk := response.read(_CHUNK_BYTES):
            *lines, rest = (rest + chunk).split(b"\n")
            yield from lines
            if len(rest) > _LINE_BYTES:
                raise ValueError(f"a line exceeds {_LINE_BYTES} bytes")
        if rest or response.length:
            raise ValueError("the response was truncated")
