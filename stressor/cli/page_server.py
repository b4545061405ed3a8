"""The HTTP server of `exporter serve` and `watch --serve`. It stands beside a run that may have to
be aborted: whoever asks, it takes few threads, and none for long."""

import threading
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socket import AF_INET6, socket
from urllib.parse import urlsplit

from prometheus_client import CollectorRegistry, MetricsHandler

from stressor.remote.web import is_here

AT_ONCE = 16
"""Connections; a Prometheus needs one. Further ones are closed unheard."""
PATIENCE_S = 5.0
"""For the next bytes of who asks, or for it to take those of the answer."""


class _Page(MetricsHandler):
    timeout = PATIENCE_S
    only_own = True

    def do_GET(self) -> None:  # noqa: N802
        """A page on the web can have its own name lead to this machine, and then read what a
        browser here may read (DNS rebinding): a request for such a name has no answer."""
        asked = self.headers.get("Host", "")
        if self.only_own and asked and not is_here(_name(asked)):
            self.send_error(HTTPStatus.MISDIRECTED_REQUEST, "Ask for 127.0.0.1 or localhost")
            return
        # Who asks may be gone before the answer is there.
        with suppress(ConnectionError, TimeoutError):
            super().do_GET()


class BoundedServer(ThreadingHTTPServer):
    """A thread for each connection, and AT_ONCE of them."""

    # With fewer waiting, a Prometheus would have to knock again after a second, and after three.
    request_queue_size = 4 * AT_ONCE

    def __init__(self, address: tuple[str, int], page: type[BaseHTTPRequestHandler]) -> None:
        self._places = threading.BoundedSemaphore(AT_ONCE)
        super().__init__(address, page)

    def process_request(self, request: socket | tuple[bytes, socket], client_address: object) -> None:
        """One thread for each connection, as long as there are few."""
        if not self._places.acquire(blocking=False):
            self.shutdown_request(request)
            return
        try:
            super().process_request(request, client_address)
        except RuntimeError:  # no thread left
            self._places.release()
            raise

    def process_request_thread(self, request: socket | tuple[bytes, socket], client_address: object) -> None:
        """In that thread."""
        try:
            super().process_request_thread(request, client_address)
        finally:
            self._places.release()


class _Server6(BoundedServer):
    address_family = AF_INET6


def server(address: str, port: int, registry: CollectorRegistry) -> ThreadingHTTPServer:
    """Listens already; `serve_forever` answers. Raises OSError."""
    kind = _Server6 if ":" in address else BoundedServer
    page = type("Page", (_Page,), {"registry": registry, "only_own": is_here(address)})
    return kind((address, port), page)


def _name(asked: str) -> str:
    try:
        return urlsplit(f"//{asked}").hostname or ""
    except ValueError:
        return ""
