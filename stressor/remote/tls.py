"""TLS for servers that require a client certificate. The certificate and key come from the host as text and stay in
memory: `ssl` loads them only from a file, so an anonymous one is used (memfd_create(2))."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

from stressor.errors import RemoteError
from stressor.remote.base import Stream
from stressor.system import create_memory_file

T = TypeVar("T")

_NO_CHECK_TIME = ssl.VerifyFlags(0x200000)
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME. An expired certificate must be diagnosed, not fail the connection."""
_TLS_CHUNK_BYTES = 65536


class TlsError(RemoteError):
    """The handshake failed, or the server rejected it afterwards. The message is OpenSSL's."""


@dataclass(frozen=True, slots=True)
class PeerCertificate:
    """A server certificate's validity period in Unix seconds, and its subject."""

    not_before_unix_s: float
    not_after_unix_s: float
    subject: str


def create_client_context(authorities: str, certificate: str = "", key: str = "") -> ssl.SSLContext:
    """Create a client context from PEM texts. Raises TlsError if they are invalid.

    It trusts only `authorities`, which may be the server's own certificate, and presents `certificate` if given. Dates
    and host names are not checked: the stream ends on the host where it was opened.
    """
    tls_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls_context.check_hostname = False
    tls_context.verify_flags |= _NO_CHECK_TIME | ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        tls_context.load_verify_locations(cadata=authorities)
        if certificate:
            _load_client_certificate(tls_context, f"{certificate}\n{key}\n".encode())
    except (ssl.SSLError, ValueError, OSError) as error:
        raise TlsError(f"invalid certificate or key: {_describe_ssl_error(error)}") from error
    return tls_context


def _load_client_certificate(tls_context: ssl.SSLContext, pem: bytes) -> None:
    with open(create_memory_file("stressor"), "wb") as file:
        file.write(pem)
        file.flush()
        tls_context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")


class TlsStream:
    """A TLS Stream on top of another Stream. Raises TimeoutError or RemoteError."""

    def __init__(self, stream: Stream, tls_context: ssl.SSLContext) -> None:
        self._stream = stream
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = tls_context.wrap_bio(self._in, self._out)

    def do_handshake(self) -> PeerCertificate:
        """Perform the handshake. With TLS 1.3, a client certificate may still be rejected later."""
        self._pump_until_done(self._tls.do_handshake)
        certificate = self._tls.getpeercert() or {}
        names = [f"{k}={v}" for part in certificate.get("subject", ()) for k, v in part]  # type: ignore[str-unpack]
        not_before, not_after = str(certificate.get("notBefore")), str(certificate.get("notAfter"))
        seconds = ssl.cert_time_to_seconds
        return PeerCertificate(float(seconds(not_before)), float(seconds(not_after)), ", ".join(names))

    def settimeout(self, timeout: float | None) -> None:
        self._stream.settimeout(timeout)

    def sendall(self, data: bytes) -> None:
        view = memoryview(data)
        while view:
            view = view[self._pump_until_done(partial(self._tls.write, view)) :]

    def recv(self, size: int) -> bytes:
        try:
            return self._pump_until_done(lambda: self._tls.read(size))
        except _ConnectionClosed:
            return b""

    def close(self) -> None:
        """Close the underlying stream without waiting for a TLS shutdown."""
        self._stream.close()

    def _pump_until_done(self, step: Callable[[], T]) -> T:
        """Repeat `step` until it needs nothing more from the peer."""
        while True:
            try:
                result = step()
            except ssl.SSLWantReadError:
                self._send_pending()
                data = self._stream.recv(_TLS_CHUNK_BYTES)
                if not data:
                    raise _ConnectionClosed("the server closed the connection") from None
                self._in.write(data)
            except ssl.SSLZeroReturnError as error:
                raise _ConnectionClosed("the server closed the connection") from error
            except ssl.SSLError as error:
                self._send_pending()
                raise TlsError(_describe_ssl_error(error)) from error
            else:
                self._send_pending()
                return result

    def _send_pending(self) -> None:
        if self._out.pending:
            self._stream.sendall(self._out.read())


class _ConnectionClosed(TlsError):
    """The peer closed the connection."""


def _describe_ssl_error(error: Exception) -> str:
    """Return OpenSSL's message without its source file and line."""
    text = str(error)
    return text.partition("] ")[2].partition(" (_ssl")[0] or text
