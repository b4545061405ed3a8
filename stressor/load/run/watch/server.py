"""`stressor watch --serve`: a read-only live report on loopback.

Other local users and any page in a browser can reach loopback too, so only the secret URL gets a response.
"""

import secrets
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler

from stressor.access.net.server import CLIENT_TIMEOUT_S, BoundedServer
from stressor.base.errors import ConfigError, JournalError


@contextmanager
def serve_page(render_page: Callable[[], str], port: int) -> Iterator[str]:
    """Serve the page and yield its URL. Open connections do not delay the exit. Port 0 picks a free port.

    Raises ConfigError.
    """
    path = f"/{secrets.token_urlsafe(16)}"
    try:
        server = BoundedServer(("127.0.0.1", port), _build_handler(render_page, path))
    except OSError as error:
        raise ConfigError((f"--port {port}: {error.strerror}; choose another port or omit --port",)) from error
    threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
    try:
        yield f"http://127.0.0.1:{server.server_port}{path}"
    finally:
        server.shutdown()
        server.server_close()


def _build_handler(render_page: Callable[[], str], path: str) -> type[BaseHTTPRequestHandler]:
    class Handler(BaseHTTPRequestHandler):
        timeout = CLIENT_TIMEOUT_S

        def handle(self) -> None:
            with suppress(ConnectionError):
                super().handle()

        def do_GET(self) -> None:
            if not secrets.compare_digest(self.path.encode(), path.encode()):
                self.send_error(HTTPStatus.NOT_FOUND)
                return
            try:
                body = render_page().encode()
            except JournalError as error:
                self.send_error(HTTPStatus.SERVICE_UNAVAILABLE, explain=str(error))
                return
            self.send_response(HTTPStatus.OK)
            self.send_header("Content-Type", "text/html; charset=utf-8")
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Cache-Control", "no-store")
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:  # noqa: A002
            """Log nothing, because it would corrupt the live screen."""

    return Handler
