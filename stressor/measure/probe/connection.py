"""A persistent connection for timed requests. Encoding a request and parsing its response are not part of the time."""

import io
import json
import math
import ssl
from collections.abc import Callable
from http import HTTPStatus
from typing import Any
from urllib.parse import urlsplit

from stressor import USER_AGENT
from stressor.access.kube.connection import ApiTarget
from stressor.access.kube.credentials import RENEWAL_LIMIT_S, has_expired
from stressor.access.kube.dialers import is_closed_by_peer
from stressor.access.kube.model import Credential
from stressor.access.net.http import read_response
from stressor.access.ssh.base import Stream
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import KubeError, RemoteError
from stressor.measure.probe.spec import ProbeRequest
from stressor.measure.probe.windows import RequestResult

REQUEST_ERRORS = (OSError, ValueError, RemoteError, KubeError)
MAX_IDLE_S = 25.0
"""An API server closes a new connection that sends no request for 32 s."""
_MAX_BODY_BYTES = 2**20
_CERTIFICATE_ALERTS = ("SSLV3_ALERT_CERTIFICATE_EXPIRED", "SSLV3_ALERT_BAD_CERTIFICATE")
"""OpenSSL's reason codes for a peer that rejects an expired client certificate."""
MAX_ERROR_LENGTH = 160


class ProbeConnection:
    """A verified connection for one thread. It never repeats a request. Its methods raise REQUEST_ERRORS."""

    def __init__(self, target: ApiTarget, now_s: Callable[[], float]) -> None:
        self._target, self._now_s, self._url = target, now_s, urlsplit(target.url)
        self._stream: Stream | None = None
        self._credential = Credential()
        self._handshake_credential = Credential()
        self._used_s = 0.0

    def is_open(self) -> bool:
        return self._stream is not None and self._now_s() - self._used_s <= MAX_IDLE_S

    def discard_if_unusable(self) -> None:
        """Stop using this idle connection if the peer has closed it, or if its expired certificate was renewed.

        No failure is hidden: nothing was sent, and a server that is down fails the next `connect`. This never blocks.
        """
        stream = self._stream
        if stream is None:
            return
        current = self._target.credentials.source.get_credential(0.0)
        has_old_certificate = self._handshake_credential.client_pem != current.client_pem
        needs_new_certificate = has_old_certificate and has_expired(self._handshake_credential)
        if needs_new_certificate or is_closed_by_peer(stream):
            # Closing an SSH tunnel may block, so that is left to the connection's thread.
            self._used_s = -math.inf

    def is_expired_certificate_error(self, error: Exception) -> bool:
        """Return whether the peer rejected an expired client certificate with a TLS alert instead of a 401."""
        cause = error.__cause__
        is_rejected = isinstance(cause, ssl.SSLError) and cause.reason in _CERTIFICATE_ALERTS
        return is_rejected and has_expired(self._handshake_credential)

    def build_expired_result(self, ended_s: float) -> RequestResult:
        """Build the unknown result of a request whose credential had expired. A renewal in time needs no message."""
        error = ""
        if has_expired(self._credential, for_s=RENEWAL_LIMIT_S):
            error = f"the kubeconfig's credential expired and was not renewed in {RENEWAL_LIMIT_S:g} s; log in again"
        return RequestResult(ended_s, error=error, lacks_access=True)

    def connect(self, until_s: float) -> None:
        """Open a new connection with the current client certificate, or give up at `until_s`."""
        self.close()
        credential = self._target.credentials.source.get_credential(0.0)
        self._handshake_credential = credential
        self._stream = self._target.open_tls_stream(credential, Deadline.after(until_s - self._now_s()))
        self._used_s = self._now_s()

    def encode_request(self, request: ProbeRequest) -> bytes:
        """Encode a request with the current token."""
        self._credential = self._target.credentials.source.get_credential(0.0)
        headers = [("Host", self._url.netloc), ("User-Agent", USER_AGENT), ("Accept", "application/json")]
        headers += self._target.credentials.list_headers(self._credential)
        if request.body:
            headers += (("Content-Type", "application/merge-patch+json"), ("Content-Length", str(len(request.body))))
        lines = (f"{request.method} {self._url.path.rstrip('/')}{request.path} HTTP/1.1", *map(": ".join, headers))
        if not all(line.isprintable() for line in lines):
            raise ValueError("a request header contains a control character")
        return "\r\n".join((*lines, "", "")).encode() + request.body

    def exchange(self, encoded: bytes, until_s: float) -> RequestResult:
        """Send a request, and wait until `until_s` at most. It ends when the response's last byte arrives."""
        stream = self._stream
        if stream is None:
            raise ValueError("the connection is closed")
        sent_s = self._now_s()
        stream.settimeout(until_s - sent_s)
        stream.sendall(encoded)
        reader = _TimedReader(stream, self._now_s)
        response = read_response(io.BufferedReader(reader), limit_bytes=_MAX_BODY_BYTES)
        self._used_s = reader.received_s
        has_old_certificate = self._handshake_credential.client_pem != self._credential.client_pem
        if has_old_certificate or not response.reusable:
            self.close()
        if response.status == HTTPStatus.UNAUTHORIZED:
            self._target.credentials.source.replace_rejected(self._credential, 0.0)
            # Any other 401 is a miss: a server that cannot reach etcd or its token webhook also answers with it.
            if has_expired(self._credential):
                return self.build_expired_result(reader.received_s)
        if 200 <= response.status < 300:
            return RequestResult(reader.received_s, sent_s)
        return RequestResult(reader.received_s, error=describe_http_error(response.status, response.body))

    def close(self) -> None:
        """Close the connection. Another thread may call this to cut a pending request."""
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()


class _TimedReader(io.RawIOBase):
    def __init__(self, stream: Stream, now_s: Callable[[], float]) -> None:
        self._stream, self._now_s = stream, now_s
        self.received_s = 0.0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._stream.recv(len(buffer))
        self.received_s = self._now_s()
        buffer[: len(data)] = data
        return len(data)


def describe_http_error(status: int, body: bytes) -> str:
    """Return the HTTP status with the start of the API's message, or of the body if that is no Status object."""
    message = body.decode(errors="replace")
    try:
        document = json.loads(message)
    except ValueError, RecursionError:
        document = None
    if isinstance(document, dict):
        message = str(document.get("message") or "")
    return shorten_error(f"HTTP {status}: {message}").removesuffix(":")


def shorten_error(text: str) -> str:
    """Return one short line. A webhook chooses its message, so control characters are removed."""
    start = text[: 4 * MAX_ERROR_LENGTH]
    printable = "".join(character if character.isprintable() else " " for character in start)
    line = " ".join(printable.split())
    return line if len(line) <= MAX_ERROR_LENGTH else f"{line[: MAX_ERROR_LENGTH - 3]}..."
