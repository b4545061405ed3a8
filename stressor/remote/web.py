"""Asking a server at its own address, with a token where it wants one.

Redirects are not followed: a login would go wherever they lead. Proxies of the environment are not
used. Nothing here shows a token or a path: whoever has the address of a webhook may write there.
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
"""Of one answer: an hour of 4,000 series, every 30 s."""
PORTS = {"http": 80, "https": 443}
Verb = Callable[..., HttpAnswer]
"""`get`, `post` or `delete` of remote.http."""
_NONE = "no address: write it like https://server.example:9090"


class NotTrusted(RemoteError):
    """Nobody vouches for the server, or only under another name; nothing was sent."""


@dataclass(frozen=True, slots=True)
class Address:
    """Where a server is. `place` is host and port as they were written, `path` may have a query."""

    scheme: str
    host: str
    port: int
    place: str
    path: str = field(repr=False)

    @property
    def is_private(self) -> bool:
        """Whether nobody on the way can read what is sent: it is encrypted, or stays on this
        machine, as with `kubectl port-forward`."""
        return self.scheme == "https" or is_here(self.host)


@dataclass(frozen=True, slots=True)
class Web:
    """A server, and how to be let in. Errors call it `name`. `tls` None: plain HTTP."""

    name: str
    address: Address
    tls: ssl.SSLContext | None = None
    token: str = field(default="", repr=False)

    def get(self, path: str, deadline_s: float) -> HttpAnswer:
        """Any answer to a GET of `path`, which is below the address. Raises RemoteError when there
        is no whole one within `deadline_s`, name look-up and handshake included."""
        return self._asked(get, (self._below(path),), deadline_s)

    def post(self, path: str, body: bytes, deadline_s: float) -> HttpAnswer:
        """The same for a POST of JSON."""
        return self._asked(post, (self._below(path), body), deadline_s)

    def delete(self, path: str, deadline_s: float) -> HttpAnswer:
        """The same for a DELETE."""
        return self._asked(delete, (self._below(path),), deadline_s)

    def _below(self, path: str) -> str:
        return self.address.path + path or "/"

    def _asked(self, verb: Verb, what: tuple[str | bytes, ...], deadline_s: float) -> HttpAnswer:
        deadline = Deadline.after(deadline_s)
        try:
            return Attempt(lambda: self._exchange(verb, what, deadline)).wait(deadline)
        except (Overrun, TimeoutError) as error:
            raise RemoteError(f"{self.name} has not answered within {format_number(deadline_s, 3)} s") from error
        except ssl.SSLCertVerificationError as error:
            why = error.verify_message.replace(f"'{self.address.host}'", "its address")
            raise NotTrusted(f"{self.name} is not trusted: {why}") from error
        except HttpError as error:
            # With a cause, it quotes the server, and some servers quote what they were asked: an
            # address that is a secret, or a token.
            why = "no whole answer" if error.__cause__ else str(error)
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
    """Whether a name or address is one of this machine for itself."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _left_s(deadline: Deadline) -> float:
    """A time-out of 0 would mean not to wait at all."""
    return max(0.001, deadline.remaining_s())


def address(url: str, login: str) -> Address:
    """Where `url` leads. Raises ValueError, which does not show it, for what is none. A login in it
    is not taken: `login` says what to do instead."""
    try:
        parts = urlsplit(url)
        host, port = parts.hostname, parts.port
    except ValueError:
        raise ValueError(_NONE) from None
    if parts.scheme not in PORTS or not host or not is_word(url):
        raise ValueError(_NONE)
    if "@" in parts.netloc or parts.fragment:
        raise ValueError(f"an address only; {login}")
    path = f"{parts.path or '/'}?{parts.query}" if parts.query else parts.path
    return Address(parts.scheme, host, port or PORTS[parts.scheme], parts.netloc, path)


def read_word(path: Path, what: str) -> str:
    """The secret in a file: `what` it is. Raises ValueError, which does not show it."""
    try:
        word = userfile.decode_text(userfile.read_bytes(path)).strip()
    except OSError as error:
        raise ValueError(str(error.strerror)) from None
    except ValueError:
        # Its own words would quote the text.
        raise ValueError(f"is no {what}: one word is") from None
    if not word or not is_word(word):
        raise ValueError(f"is no {what}: one word is")
    return word


def trust(ca_file: Path | None) -> ssl.SSLContext:
    """Who may vouch for a server: those in a file of PEM, or whom this machine trusts. Raises
    ValueError for a file that names nobody."""
    try:
        if ca_file is None:
            return ssl.create_default_context()
        # Never empty: that would select the system's certificate authorities.
        pem = userfile.read_bytes(ca_file).decode("ascii", "ignore") + "\n"
        return ssl.create_default_context(cadata=pem)
    except OSError as error:
        raise ValueError(f"no certificates in PEM: {error.strerror or error}") from error
