"""An HTTP client for servers that are reached without SSH, with an optional bearer token.

Redirects are not followed, because credentials would go with them. Errors never contain a token or a path: a webhook
URL is a secret. Credentials that a server quotes are masked in its response.
"""

import ipaddress
import re
import socket
import ssl
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from pathlib import Path
from urllib.parse import urlsplit

from stressor.access.net.http import (
    BodyTimeoutError,
    Headers,
    HttpError,
    HttpResponse,
    build_bearer_headers,
    http_request,
    is_visible_ascii,
    request_status,
)
from stressor.access.net.proxy import Proxy, ProxyError, get_proxy_url, parse_proxy_url
from stressor.access.net.tcp import connect_to_any_address
from stressor.access.net.tls import create_verifying_context
from stressor.access.ssh.base import SocketStream
from stressor.base.common import userfile
from stressor.base.common.concurrency import Deadline, DeadlineExceeded, TimedCall
from stressor.base.common.units import format_number
from stressor.base.errors import RemoteError

MAX_RESPONSE_BYTES = 16 * 2**20
"""Size limit of one response: an hour of 4,000 series at a 30 s step."""
PROXY_FAILURES = frozenset({403, 500, 502, 503, 504})
"""What a proxy answers if it forbids the server or cannot reach it."""
MAX_DISCARDED_BYTES = 2**16
"""Of a response whose status alone matters."""
MAX_WORD_CHARS = 15
"""A secret of up to this length may be an ordinary word. Masking it in a good response could change a result."""
DEFAULT_PORTS = {"http": 80, "https": 443}
_INVALID_URL = "not a valid URL: write it like https://server.example:9090"


class NoResponseError(RemoteError):
    """No complete response arrived in time."""


class UntrustedServerError(RemoteError):
    """The server's certificate is not trusted or is for another name. Nothing was sent."""


@dataclass(frozen=True, slots=True)
class ServerUrl:
    """A parsed server URL. `netloc` is the host and port as written; `path` may include a query."""

    scheme: str
    host: str
    port: int
    netloc: str
    path: str = field(repr=False)

    @property
    def is_private(self) -> bool:
        """Whether traffic is encrypted or stays on this machine, as with `kubectl port-forward`."""
        return self.scheme == "https" or is_loopback(self.host)


@dataclass(frozen=True, slots=True)
class WebClient:
    """A client for one server. Errors refer to it as `name`. If `tls` is None it uses plain HTTP.

    `connection_advice` follows the error of a failed connection.
    """

    name: str
    address: ServerUrl
    tls: ssl.SSLContext | None = None
    token: str = field(default="", repr=False)
    proxy: Proxy | None = None
    connection_advice: str = ""

    def apply_proxy_choice(self, uses_proxy: bool, setting: str) -> WebClient:
        """Return the client with the environment's proxy, or with the advice to opt in by `setting`.

        Raises ValueError for an invalid variable.
        """
        address, variable = self.address, f"{self.address.scheme}_proxy"
        # Plain HTTP may carry a token only because it stays on this machine.
        is_local = address.scheme == "http" and is_loopback(address.host)
        url = "" if is_local else get_proxy_url(address.scheme, address.netloc)
        if not url:
            return self
        if not uses_proxy:
            return replace(self, connection_advice=f"; to use {variable}, {setting} (`stressor docs closed-networks`)")
        proxy = parse_proxy_url(url, variable)
        return replace(self, proxy=proxy, connection_advice=f", through {proxy}")

    def get(self, path: str, deadline_s: float) -> HttpResponse:
        """GET `path`, relative to the base URL, and return the response, unless its status may be a proxy's failure.

        Raises RemoteError if no complete response arrives within `deadline_s`, including DNS and the handshake.
        """
        response = self._send_request("GET", path, b"", deadline_s)
        if self._forwarding_proxy is not None and response.status in PROXY_FAILURES:
            raise RemoteError(f"{self.name} returned HTTP {response.status}{self.describe_route()}")
        return response

    def post(self, path: str, body: bytes, deadline_s: float) -> HttpResponse:
        """Like `get`, but POST a JSON body."""
        return self._send_request("POST", path, body, deadline_s)

    def delete(self, path: str, deadline_s: float) -> HttpResponse:
        """Like `get`, but send DELETE."""
        return self._send_request("DELETE", path, b"", deadline_s)

    def fetch_status(self, deadline: Deadline) -> int:
        """GET the base URL and return only the status. Raises RemoteError.

        It starts no thread, so a slow name lookup blocks the caller. Repeated requests cannot use up the threads that
        a kill needs.
        """
        with (
            self._translate_errors(deadline.at_s - deadline.started_s),
            closing(SocketStream(self._open_socket(deadline), lambda: None)) as stream,
        ):
            status = request_status(
                stream,
                self._build_target(""),
                host=self.address.netloc,
                deadline=deadline,
                limit_bytes=MAX_DISCARDED_BYTES,
                headers=self._build_headers(),
            )
            self._require_proxy_login(status)
            return status

    def describe_route(self) -> str:
        """Return the words that follow an error status. Without TLS, that status may be the proxy's own."""
        return "" if self._forwarding_proxy is None else f" through {self._forwarding_proxy}"

    @property
    def _forwarding_proxy(self) -> Proxy | None:
        """The proxy, if it gets the request itself. With TLS it only opens a tunnel."""
        return self.proxy if self.tls is None else None

    def _build_target(self, path: str) -> str:
        target = self.address.path + path or "/"
        return target if self._forwarding_proxy is None else f"http://{self.address.netloc}{target}"

    def _build_headers(self) -> Headers:
        proxy = self._forwarding_proxy
        return (*build_bearer_headers(self.token), *(() if proxy is None else proxy.headers))

    def _require_proxy_login(self, status: int) -> None:
        if self._forwarding_proxy is not None and status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
            raise self._forwarding_proxy.explain_status(status)

    def _send_request(self, method: str, path: str, body: bytes, deadline_s: float) -> HttpResponse:
        deadline = Deadline.after(deadline_s)
        with self._translate_errors(deadline_s):
            return TimedCall(lambda: self._connect_and_send(method, path, body, deadline)).wait(deadline)

    @contextmanager
    def _translate_errors(self, deadline_s: float) -> Iterator[None]:
        try:
            yield
        except BodyTimeoutError as error:
            problem = f"{self.name} returned HTTP {error.status}{self.describe_route()}, but its body did not end"
            raise NoResponseError(f"{problem} within {format_number(deadline_s, 3)} s") from error
        except (DeadlineExceeded, TimeoutError) as error:
            problem = f"{self.name} did not respond within {format_number(deadline_s, 3)} s"
            raise NoResponseError(problem + self.connection_advice) from error
        except ProxyError as error:
            raise RemoteError(f"{self.name}: {error}") from error
        except ssl.SSLCertVerificationError as error:
            reason = error.verify_message.replace(f"'{self.address.host}'", "its address")
            raise UntrustedServerError(f"{self.name} is not trusted: {reason}") from error
        except HttpError as error:
            # A chained error quotes the server, and some servers echo the request: a secret URL or a token.
            reason = "incomplete HTTP response" if error.__cause__ else str(error)
            raise RemoteError(f"{self.name}: {reason}") from None
        except OSError as error:
            raise RemoteError(f"{self.name}: {error.strerror or error}{self.connection_advice}") from error

    def _connect_and_send(self, method: str, path: str, body: bytes, deadline: Deadline) -> HttpResponse:
        stream = SocketStream(self._open_socket(deadline), lambda: None)
        try:
            response = http_request(
                stream,
                method,
                self._build_target(path),
                body,
                host=self.address.netloc,
                deadline_s=deadline.remaining_s(),
                limit_bytes=MAX_RESPONSE_BYTES,
                headers=self._build_headers(),
            )
        finally:
            stream.close()
        self._require_proxy_login(response.status)
        # Messages quote the server, and some servers quote the request's credentials.
        for _, authorization in self._build_headers():
            secret = authorization.partition(" ")[2]
            if response.status != HTTPStatus.OK or len(secret) > MAX_WORD_CHARS:
                response = replace(response, body=_mask_secret(response.body, secret))
        return response

    def _open_socket(self, deadline: Deadline) -> socket.socket:
        address = (self.address.host, self.address.port)
        if self.proxy is None:
            raw = connect_to_any_address(*address, deadline)
        else:
            raw = self.proxy.connect(deadline) if self.tls is None else self.proxy.open_tunnel(*address, deadline)
        if self.tls is None:
            return raw
        try:
            # A timeout of 0 would make the socket non-blocking.
            raw.settimeout(max(0.001, deadline.remaining_s()))
            return self.tls.wrap_socket(raw, server_hostname=self.address.host)
        except BaseException:
            raw.close()
            raise


def _mask_secret(body: bytes, secret: str) -> bytes:
    """Mask the secret, also where its punctuation is escaped as in JSON or in a URL."""
    pattern = ""
    for char in secret:
        code = f"{ord(char):02x}"
        pattern += char if char.isalnum() else rf"(?i:\\u00{code}|%{code}|\\?{re.escape(char)})"
    return re.sub(pattern.encode(), b"***", body)


def is_loopback(host: str) -> bool:
    """Return whether `host` is localhost or a loopback address."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def parse_server_url(url: str, credentials_hint: str) -> ServerUrl:
    """Parse a server URL. Raises ValueError, without quoting the URL, if it is invalid.

    Credentials in the URL are rejected; `credentials_hint` tells the user what to do instead.
    """
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port
        host.encode("idna")
    except ValueError:
        raise ValueError(_INVALID_URL) from None
    if parts.scheme not in DEFAULT_PORTS or not host or not is_visible_ascii(url):
        raise ValueError(_INVALID_URL)
    if "@" in parts.netloc or parts.fragment:
        raise ValueError(f"the URL must not contain credentials or a fragment; {credentials_hint}")
    path = f"{parts.path or '/'}?{parts.query}" if parts.query else parts.path
    return ServerUrl(parts.scheme, host, port or DEFAULT_PORTS[parts.scheme], parts.netloc, path)


def read_secret(path: Path, kind: str) -> str:
    """Read a single-word secret of the given `kind`. Raises ValueError, which never quotes the content."""
    try:
        secret = userfile.decode_text(userfile.read_bytes(path)).strip()
    except OSError as error:
        raise ValueError(str(error.strerror)) from None
    except ValueError:
        # The original error would quote the secret.
        raise ValueError(f"is not a valid {kind}: expected one ASCII word") from None
    if not secret or not is_visible_ascii(secret):
        raise ValueError(f"is not a valid {kind}: expected one ASCII word")
    return secret


def create_trust_context(ca_file: Path | None) -> ssl.SSLContext:
    """Create a TLS context that trusts the CAs in a PEM file, or else the system's.

    Raises ValueError if the file has no certificates.
    """
    try:
        if ca_file is None:
            return create_verifying_context()
        # With the newline, an empty file gets OpenSSL's error, like any other file without a certificate.
        return create_verifying_context(userfile.read_bytes(ca_file) + b"\n")
    except OSError as error:
        raise ValueError(f"cannot load PEM certificates: {error.strerror or error}") from error
