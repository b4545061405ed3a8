"""Reach a server through the HTTP proxy of the environment, by the standard library's rules.

Each client opts in, so that traffic which works without a proxy is not rerouted. No message has the proxy's password.
"""

import base64
import os
import re
import socket
from dataclasses import dataclass, field
from urllib.parse import unquote, urlsplit

from stressor.access.net.tcp import connect_to_any_address
from stressor.base.common.concurrency import Deadline
from stressor.base.common.framing import format_host_port
from stressor.base.errors import RemoteError

_MAX_REPLY_BYTES = 2**14


class ProxyError(RemoteError):
    """The proxy cannot be reached, or does not pass the request on."""


@dataclass(frozen=True, slots=True)
class Proxy:
    host: str
    port: int
    authorization: str = field(default="", repr=False)

    def __str__(self) -> str:
        return f"the proxy {format_host_port(self.host, self.port)}"

    @property
    def headers(self) -> tuple[tuple[str, str], ...]:
        return (("Proxy-Authorization", self.authorization),) if self.authorization else ()

    def connect(self, deadline: Deadline) -> socket.socket:
        """Raises ProxyError."""
        try:
            return connect_to_any_address(self.host, self.port, deadline)
        except OSError as error:
            raise ProxyError(f"{self} cannot be reached: {error.strerror or error}") from error

    def open_tunnel(self, host: str, port: int, deadline: Deadline) -> socket.socket:
        """Return a connection to the server, whose name the proxy resolves. Raises ProxyError and OSError."""
        target = format_host_port(host, port)
        headers = "".join(f"{name}: {value}\r\n" for name, value in self.headers)
        connection = self.connect(deadline)
        try:
            connection.sendall(f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{headers}\r\n".encode())
            # Only the status is shown: the rest of the reply may repeat the request.
            status = re.match(rb"HTTP/1\.[01] (\d{3})", _read_head(connection, deadline))
            if status is None:
                raise ProxyError(f"{self} did not answer in HTTP")
            if not status[1].startswith(b"2"):
                raise self.explain_status(int(status[1]))
        except BaseException:
            connection.close()
            raise
        return connection

    def explain_status(self, status: int) -> ProxyError:
        advice = "check the user and password in its variable" if status == 407 else "check that it allows this server"
        return ProxyError(f"{self} answered HTTP {status}: {advice}")


def _read_head(connection: socket.socket, deadline: Deadline) -> bytes:
    """The server sends nothing before the TLS handshake, so this cannot read past the proxy's own reply."""
    head = b""
    while not re.search(rb"\r?\n\r?\n", head) and len(head) < _MAX_REPLY_BYTES:
        if deadline.is_expired():
            raise TimeoutError
        connection.settimeout(max(0.001, deadline.remaining_s()))
        chunk = connection.recv(4096)
        if not chunk:
            break
        head += chunk
    return head


def get_proxy_url(scheme: str, netloc: str) -> str:
    """Return the value of the variable that applies to the server, or an empty string."""
    if not any(name.lower() == f"{scheme}_proxy" for name in os.environ):
        return ""
    # Imported late: it takes longer than the rest of this package.
    from urllib import request

    proxies = request.getproxies_environment()
    # The type stubs lack this function. Unlike `proxy_bypass`, it reads only the variables on every system.
    is_bypassed = request.proxy_bypass_environment(netloc, proxies)  # type: ignore[attr-defined]
    return "" if is_bypassed else proxies.get(scheme, "")


def parse_proxy_url(url: str, variable: str) -> Proxy:
    """Raises ValueError, which never quotes the URL."""
    problem = f"{variable} must look like http://proxy.example:3128, with any special character in a password as %XX"
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        host, port = parts.hostname or "", parts.port
        host.encode("idna")
    except ValueError:
        raise ValueError(problem) from None
    if parts.scheme != "http" or not host or parts.path not in ("", "/") or parts.query or parts.fragment:
        raise ValueError(problem)
    if parts.username is None:
        return Proxy(host, port or 80)
    login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
    return Proxy(host, port or 80, f"Basic {base64.b64encode(login.encode()).decode()}")
