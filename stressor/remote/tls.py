"""TLS over a Stream, for servers on a host's own loopback that want a certificate of their clients.

The certificate and its key come from the host, as text, and stay in this process's memory: the
standard library takes them from a file only, so the file is an anonymous one of the kernel
(memfd_create(2)), which no folder shows and which is gone when it is closed.
"""

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from stressor.errors import RemoteError
from stressor.remote.base import Stream
from stressor.system import memory_file

T = TypeVar("T")

_NO_CHECK_TIME = ssl.VerifyFlags(0x200000)
"""X509_V_FLAG_NO_CHECK_TIME of OpenSSL: whether a certificate has ended is what is asked, and not a
reason to hear nothing."""
_CHUNK_BYTES = 65536


class TlsError(RemoteError):
    """No handshake, or the server refused it later: the message is OpenSSL's."""


@dataclass(frozen=True, slots=True)
class Shown:
    """The certificate that a server showed: its span in Unix seconds, and its subject."""

    begins_unix_s: float
    ends_unix_s: float
    subject: str


def context(authorities: str, certificate: str = "", key: str = "") -> ssl.SSLContext:
    """What a client needs, of PEM texts: it believes in `authorities` alone, which may be the
    server's own certificate as well, and shows `certificate` where there is one. Dates are not
    checked, and neither are names: the stream ends on the host that it was opened on. Raises
    TlsError for texts that are no certificates."""
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    made.check_hostname = False
    made.verify_flags |= _NO_CHECK_TIME | ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        made.load_verify_locations(cadata=authorities)
        if certificate:
            _load(made, f"{certificate}\n{key}\n".encode())
    except (ssl.SSLError, ValueError, OSError) as error:
        raise TlsError(f"not a certificate and its key: {_reason(error)}") from error
    return made


def _load(made: ssl.SSLContext, pem: bytes) -> None:
    with open(memory_file("stressor"), "wb") as file:
        file.write(pem)
        file.flush()
        made.load_cert_chain(f"/proc/self/fd/{file.fileno()}")


class TlsStream:
    """A Stream inside of another one. Raises TimeoutError, RemoteError."""

    def __init__(self, stream: Stream, by: ssl.SSLContext) -> None:
        self._stream = stream
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = by.wrap_bio(self._in, self._out)

    def shake_hands(self) -> Shown:
        """Do the handshake. The answer to a client's certificate may come later, with TLS 1.3."""
        self._driven(self._tls.do_handshake)
        found = self._tls.getpeercert() or {}
        names = [f"{k}={v}" for part in found.get("subject", ()) for k, v in part]  # type: ignore[str-unpack]
        begins, ends = str(found.get("notBefore")), str(found.get("notAfter"))
        seconds = ssl.cert_time_to_seconds
        return Shown(float(seconds(begins)), float(seconds(ends)), ", ".join(names))

    def settimeout(self, timeout: float | None) -> None:
        """See Stream."""
        self._stream.settimeout(timeout)

    def sendall(self, data: bytes) -> None:
        """See Stream."""
        view = memoryview(data)
        while view:
            view = view[self._driven(partial(self._tls.write, view)) :]

    def recv(self, size: int) -> bytes:
        """See Stream."""
        try:
            return self._driven(lambda: self._tls.read(size))
        except _Ended:
            return b""

    def close(self) -> None:
        """Close the stream below, without a goodbye that somebody would have to wait for."""
        self._stream.close()

    def _driven(self, step: Callable[[], T]) -> T:
        """Repeat `step` until it needs nothing more from the peer."""
        while True:
            try:
                done = step()
            except ssl.SSLWantReadError:
                self._flush()
                data = self._stream.recv(_CHUNK_BYTES)
                if not data:
                    raise _Ended("the server closed the connection") from None
                self._in.write(data)
            except ssl.SSLZeroReturnError as error:
                raise _Ended("the server closed the connection") from error
            except ssl.SSLError as error:
                self._flush()
                raise TlsError(_reason(error)) from error
            else:
                self._flush()
                return done

    def _flush(self) -> None:
        if self._out.pending:
            self._stream.sendall(self._out.read())


class _Ended(TlsError):
    """Nothing more comes."""


def _reason(error: Exception) -> str:
    """OpenSSL's words without its file and line."""
    text = str(error)
    return text.partition("] ")[2].partition(" (_ssl")[0] or text
