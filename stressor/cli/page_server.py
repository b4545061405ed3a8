"""The HTTP server of `exporter serve` and `watch --serve`.

It runs next to a run that may need to be aborted, so clients can hold only a few threads, briefly.
"""

import threading
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socket import AF_INET6, socket
from urllib.parse import urlsplit

from prometheus_client import CollectorRegistry, MetricsHandler

from stressor.remote.web import is_here

AT_ONCE = 16
"""Prometheus needs one connection. Connections above the limit are closed without a response."""
PATIENCE_S = 5.0
"""Timeout of each read from, and write to, a client."""


class _Page(MetricsHandler):
    timeout = PATIENCE_S
    only_own = True

    def do_GET(self) -> None:  # noqa: N802
        """Reject non-loopback Host headers, so that a web page cannot read the metrics by DNS rebinding."""
        asked = self.headers.get("Host", "")
        if self.only_own and asked and not is_here(_name(asked)):
            self.send_error(HTTPStatus.MISDIRECTED_REQUEST, "Use 127.0.0.1 or localhost")
            return
        # The client may disconnect before the response is sent.
        with suppress(ConnectionError, TimeoutError):
            super().do_GET()


class BoundedServer(ThreadingHTTPServer):
    """A server with one thread per connection, up to MAX_CONNECTIONS."""

    # With a shorter backlog, Prometheus would have to retry its SYN after one second, then after three.
    request_queue_size = 4 * AT_ONCE

    def __init__(self, address: tuple[str, int], page: type[BaseHTTPRequestHandler]) -> None:
        self._places = threading.BoundedSemaphore(AT_ONCE)
        super().__init__(address, page)

    def process_request(self, request: socket | tuple[bytes, socket], client_address: object) -> None:
        """Start a thread for the connection, or close it if the limit is reached."""
        if not self._places.acquire(blocking=False):
            self.shutdown_request(request)
            return
        try:
            super().process_request(request, client_address)
        except RuntimeError:  # no thread left
            self._places.release()
            raise

    def process_request_thread(self, request: socket | tuple[bytes, socket], client_address: object) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            self._places.release()


class _Server6(BoundedServer):
    address_family = AF_INET6


def server(address: str, port: int, registry: CollectorRegistry) -> ThreadingHTTPServer:
    """Create a listening server; call `serve_forever` to handle requests. Raises OSError."""
    kind = _Server6 if ":" in address else BoundedServer
    page = type("Page", (_Page,), {"registry": registry, "loopback_only": is_here(address)})
    return kind((address, port), page)


def _name(asked: str) -> str:
    try:
        return urlsplit(f"//{asked}").hostname or ""
    except ValueError:
        return ""
