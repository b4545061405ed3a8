"""Read /readyz and /metrics from a single API server within a wall-clock deadline."""

import http.client
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import NamedTuple

from stressor.access.kube.connection import ApiTarget, HttpsConnection
from stressor.access.kube.model import KubeRefused, UntrustedServerError
from stressor.access.net.certificate import PeerCertificate
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import KubeError, RemoteError

_BODY_LIMIT = 64 * 1024
_CHUNK_BYTES = 64 * 1024
_LINE_BYTES = 64 * 1024
"""Longer lines are not valid Prometheus exposition lines."""
ACCESS_DENIED_STATUSES = frozenset({401, 403})


class ReadyzResponse(NamedTuple):
    """HTTP status, first 64 KiB of the body, and duration of a /readyz request without any wait for a credential."""

    status: int
    body: bytes
    took_s: float


class _KeptConnection(NamedTuple):
    connection: HttpsConnection
    expiry: Deadline


class HealthProbe:
    """Sends GET /readyz and GET /metrics, and nothing else. Credentials from a host exist only inside a probe.

    Each path has its own connection, which is used again for `keep_s` after it was opened: a TLS handshake costs the
    server more than /readyz does (I10). A connection is dropped after any failure, so that a late response is never
    taken for the answer to the next request. Thread-safe.
    """

    def __init__(self, target: ApiTarget, *, keep_s: float = 0.0) -> None:
        self.__target = target
        self.__idle: dict[str, _KeptConnection] = {}
        self._keep_s = keep_s

    @property
    def server_certificate(self) -> PeerCertificate | None:
        """The certificate that the server presented last."""
        return self.__target.certificate

    def fetch_readyz(self, deadline_s: float) -> ReadyzResponse:
        """Return the response, whatever its status.

        Raises KubeError if it is not complete within `deadline_s`, even if bytes are still arriving.
        """
        deadline = Deadline.after(deadline_s)
        # The time that a credential plugin takes is not the server's latency.
        self.__target.credentials.source.get_credential(deadline_s)
        credential_wait_s = deadline.elapsed_s()
        with self.__open_response("/readyz", deadline) as response:
            body = response.read(_BODY_LIMIT)
            if response.length and len(body) < _BODY_LIMIT:
                raise http.client.IncompleteRead(body, response.length)
        return ReadyzResponse(response.status, body, deadline.elapsed_s() - credential_wait_s)

    def has_certificate_for(self, address: str, deadline_s: float) -> bool:
        """Return whether a client that knows the server only as `address` can verify it. Raises KubeError."""
        credentials = replace(self.__target.credentials, server_name=address, name_is_fixed=True)
        probe = HealthProbe(replace(self.__target, credentials=credentials))
        try:
            probe.fetch_readyz(deadline_s)
        except UntrustedServerError:
            return False
        finally:
            probe.close()
        return True

    def stream_metrics(self, deadline_s: float) -> Generator[bytes]:
        """Stream the lines of /metrics, which can be many megabytes. Compression is not requested, to save server CPU.

        Raises KubeRefused if the status is not 200, and KubeError if the response is incomplete after `deadline_s`,
        even after some lines were yielded.
        """
        with self.__open_response("/metrics", Deadline.after(deadline_s)) as response:
            if response.status != 200:
                is_denied = response.status in ACCESS_DENIED_STATUSES
                hint = ": these credentials are not authorized to read it" if is_denied else ""
                raise KubeRefused(f"/metrics returned HTTP {response.status}{hint}", response.status)
            rest = b""
            while chunk := response.read(_CHUNK_BYTES):
                *lines, rest = (rest + chunk).split(b"\n")
                yield from lines
                if len(rest) > _LINE_BYTES:
                    raise ValueError(f"a line exceeds {_LINE_BYTES} bytes")
            if rest or response.length:
                raise ValueError("the response was truncated")

    def close(self) -> None:
        """Close the persistent connections."""
        self._keep_s = 0.0
        for path in tuple(self.__idle):
            if (kept := self.__idle.pop(path, None)) is not None:
                kept.connection.close()

    @contextmanager
    def __open_response(self, path: str, deadline: Deadline) -> Iterator[http.client.HTTPResponse]:
        deadline_s = deadline.at_s - deadline.started_s
        kept = self.__idle.pop(path, None)
        if kept is None:
            kept = _KeptConnection(HttpsConnection(self.__target), Deadline.after(self._keep_s))
        connection, may_keep = kept.connection, not kept.expiry.is_expired()
        is_kept = False
        try:
            with connection.convert_errors(f"GET {self.__target.url}{path}", deadline_s):
                with _send_get(connection, path, deadline, may_keep) as response:
                    yield response
                    is_reusable = may_keep and self._keep_s > 0 and response.isclosed() and not response.will_close
                is_kept = is_reusable and self.__idle.setdefault(path, kept) is kept
        finally:
            if not is_kept:
                connection.close()


def _send_get(connection: HttpsConnection, path: str, deadline: Deadline, keep: bool) -> http.client.HTTPResponse:
    headers = (("Accept", "text/plain"), ("Connection", "keep-alive" if keep else "close"))
    if connection.connect(deadline):
        try:
            return connection.send("GET", path, headers, deadline)
        except ConnectionError, RemoteError:
            # The server may have closed the idle connection while the request was on its way.
            connection.close()
            connection.connect(deadline)
    return connection.send("GET", path, headers, deadline)


def fetch_path(target: ApiTarget, path: str, *, deadline_s: float, limit_bytes: int) -> tuple[int, bytes]:
    """GET `path` on a new connection and return status and body. Raises KubeError without a complete response."""
    connection, deadline = HttpsConnection(target), Deadline.after(deadline_s)
    try:
        with connection.convert_errors(f"GET {target.url}{path}", deadline_s):
            connection.connect(deadline)
            with connection.send("GET", path, (("Accept", "application/json, */*"),), deadline) as response:
                body = response.read(limit_bytes + 1)
                if len(body) > limit_bytes:
                    raise KubeError(f"GET {target.url}{path}: the body is longer than {limit_bytes} bytes")
                if response.length:
                    raise http.client.IncompleteRead(body, response.length)
                return response.status, body
    finally:
        connection.close()
