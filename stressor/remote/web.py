"""An HTTP client for servers that are reached directly, with an optional bearer token.

Redirects are not followed, because credentials would go with them, and proxy environment variables are ignored. Errors
never contain a token or a path: a webhook URL is a secret.
"""

import ipaddress
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from stressor import userfile
from stressor.errors import RemoteError
from stressor.formatting import format_number
from stressor.remote.deadline import Attempt, Deadline, Overrun
from stressor.remote.http import HttpAnswer, HttpError, bearer, delete, get, is_word, post
from stressor.remote.streams import SocketStream

LIMIT_BYTES = 16 * 2**20
"""Size limit of one response: an hour of 4,000 series at a 30 s step."""
PORTS = {"http": 80, "https": 443}
Verb = Callable[..., HttpAnswer]
"""`http_get`, `http_post` or `http_delete`."""
_NONE = "not a valid URL: write it like https://server.example:9090"


class NotTrusted(RemoteError):
    """The server's certificate is not trusted or is for another name. Nothing was sent."""


@dataclass(frozen=True, slots=True)
class Address:
    """A parsed server URL. `netloc` is the host and port as written; `path` may include a query."""

    scheme: str
    host: str
    port: int
    place: str
    path: str = field(repr=False)

    @property
    def is_private(self) -> bool:
        """Whether traffic is encrypted or stays on this machine, as with `kubectl port-forward`."""
        return self.scheme == "https" or is_here(self.host)


@dataclass(frozen=True, slots=True)
class Web:
    """A client for one server. Errors refer to it as `name`. If `tls` is None it uses plain HTTP."""

    name: str
    address: Address
    tls: ssl.SSLContext | None = None
    token: str = field(default="", repr=False)

    def get(self, path: str, deadline_s: float) -> HttpAnswer:
        """GET `path`, relative to the base URL, and return the response whatever its status.

        Raises RemoteError if no complete response arrives within `deadline_s`, including DNS and the handshake.
        """
        return self._asked(get, (self._below(path),), deadline_s)

    def post(self, path: str, body: bytes, deadline_s: float) -> HttpAnswer:
        """Like `get`, but POST a JSON body."""
        return self._asked(post, (self._below(path), body), deadline_s)

    def delete(self, path: str, deadline_s: float) -> HttpAnswer:
        """Like `get`, but send DELETE."""
        return self._asked(delete, (self._below(path),), deadline_s)

    def _below(self, path: str) -> str:
        return self.address.path + path or "/"

    def _asked(self, verb: Verb, what: tuple[str | bytes, ...], deadline_s: float) -> HttpAnswer:
        deadline = Deadline.after(deadline_s)
        try:
            return Attempt(lambda: self._exchange(verb, what, deadline)).wait(deadline)
        except (Overrun, TimeoutError) as error:
            raise RemoteError(f"{self.name} did not respond within {format_number(deadline_s, 3)} s") from error
        except ssl.SSLCertVerificationError as error:
            why = error.verify_message.replace(f"'{self.address.host}'", "its address")
            raise NotTrusted(f"{self.name} is not trusted: {why}") from error
        except HttpError as error:
            # A chained error quotes the server, and some servers echo the request: a secret URL or a token.
            why = "incomplete HTTP response" if error.__cause__ else str(error)
            raise RemoteError(f"{self.name}: {why}") from None
        except OSError as error:
            raise RemoteError(f"{self.name}: {error.strerror or error}") from error

    def _exchange(self, verb: Verb, what: tuple[str | bytes, ...], deadline: Deadline) -> HttpAnswer:
        stream = SocketStream(self._dialled(deadline), lambda: None)
        try:
            return verb(
                stream,
                *what,
                host=self.address.place,
                deadline_s=deadline.remaining_s(),
                limit_bytes=LIMIT_BYTES,
                headers=bearer(self.token),
            )
        finally:
            stream.close()

    def _dialled(self, deadline: Deadline) -> socket.socket:
        where = (self.address.host, self.address.port)
        raw = socket.create_connection(where, timeout=_left_s(deadline))
        if self.tls is None:
            return raw
        try:
            raw.settimeout(_left_s(deadline))
            return self.tls.wrap_socket(raw, server_hostname=self.address.host)
        except BaseException:
            raw.close()
            raise


def is_here(host: str) -> bool:
    """Return whether `host` is localhost or a loopback address."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _left_s(deadline: Deadline) -> float:
    """Never return 0, which would make the socket non-blocking."""
    return max(0.001, deadline.remaining_s())


def address(url: str, login: str) -> Address:
    """Parse a server URL. Raises ValueError, without quoting the URL, if it is invalid.

    Credentials in the URL are rejected; `credentials_hint` tells the user what to do instead.
    """
    try:
        parts = urlsplit(url)
        host, port = parts.hostname, parts.port
    except ValueError:
        raise ValueError(_NONE) from None
    if parts.scheme not in PORTS or not host or not is_word(url):
        raise ValueError(_NONE)
    if "@" in parts.netloc or parts.fragment:
        raise ValueError(f"the URL must not contain credentials or a fragment; {login}")
    path = f"{parts.path or '/'}?{parts.query}" if parts.query else parts.path
    return Address(parts.scheme, host, port or PORTS[parts.scheme], parts.netloc, path)


def read_word(path: Path, what: str) -> str:
    """Read a single-word secret of the given `kind`. Raises ValueError, which never quotes the content."""
    try:
        word = userfile.decode_text(userfile.read_bytes(path)).strip()
    except OSError as error:
        raise ValueError(str(error.strerror)) from None
    except ValueError:
        # The original error would quote the secret.
        raise ValueError(f"is not a valid {what}: expected one ASCII word") from None
    if not word or not is_word(word):
        raise ValueError(f"is not a valid {what}: expected one ASCII word")
    return word


def trust(ca_file: Path | None) -> ssl.SSLContext:
    """Create a TLS context that trusts the CAs in a PEM file, or else the system's.

    Raises ValueError if the file has no certificates.
    """
    try:
        if ca_file is None:
            return ssl.create_default_context()
        # Never empty: that would select the system's certificate authorities.
        pem = userfile.read_bytes(ca_file).decode("ascii", "ignore") + "\n"
        return ssl.create_default_context(cadata=pem)
    except OSError as error:
        raise ValueError(f"cannot load PEM certificates: {error.strerror or error}") from error
