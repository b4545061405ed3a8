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

from stressor.access.net.client import is_loopback

MAX_CONNECTIONS = 16
"""Prometheus needs one connection. Connections above the limit are closed without a response."""
CLIENT_TIMEOUT_S = 5.0
"""Timeout of each read from, and write to, a client."""


class _LoopbackMetricsHandler(MetricsHandler):
    timeout = CLIENT_TIMEOUT_S
    loopback_only = True

    def do_GET(self) -> None:  # noqa: N802
        """Reject non-loopback Host headers, so that a web page cannot read the metrics by DNS rebinding."""
        host_header = self.headers.get("Host", "")
        if self.loopback_only and host_header and not is_loopback(_parse_host_header(host_header)):
            self.send_error(HTTPStatus.MISDIRECTED_REQUEST, "Use 127.0.0.1 or localhost")
            return
        # The client may disconnect before the response is sent.
        with suppress(ConnectionError, TimeoutError):
            super().do_GET()


class BoundedServer(ThreadingHTTPServer):
    """A server with one thread per connection, up to MAX_CONNECTIONS."""

    # With a shorter backlog, Prometheus would have to retry its SYN after one second, then after three.
    request_queue_size = 4 * MAX_CONNECTIONS

    def __init__(self, address: tuple[str, int], handler: type[BaseHTTPRequestHandler]) -> None:
        self._slots = threading.BoundedSemaphore(MAX_CONNECTIONS)
        super().__init__(address, handler)

    def process_request(self, request: socket | tuple[bytes, socket], client_address: object) -> None:
        """Start a thread for the connection, or close it if the limit is reached."""
        if not self._slots.acquire(blocking=False):
            self.shutdown_request(request)
            return
        try:
            super().process_request(request, client_address)
        except RuntimeError:  # no thread left
            self._slots.release()
            raise

    def process_request_thread(self, request: socket | tuple[bytes, socket], client_address: object) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            self._slots.release()


class _BoundedServerIPv6(BoundedServer):
    address_family = AF_INET6


def create_metrics_server(address: str, port: int, registry: CollectorRegistry) -> ThreadingHTTPServer:
    """Create a listening server; call `serve_forever` to handle requests. Raises OSError."""
    server_class = _BoundedServerIPv6 if ":" in address else BoundedServer
    handler = type("Page", (_LoopbackMetricsHandler,), {"registry": registry, "loopback_only": is_loopback(address)})
    return server_class((address, port), handler)


def _parse_host_header(host_header: str) -> str:
    try:
        return urlsplit(f"//{host_header}").hostname or ""
    except ValueError:
        return ""
