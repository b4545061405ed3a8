"""A small loopback HTTP server that records requests and returns scripted responses."""

import json
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


@dataclass(frozen=True)
class RecordedRequest:
    method: str
    path: str
    authorization: str | None
    body: bytes
    user_agent: str | None = None

    @property
    def json(self) -> Any:
        return json.loads(self.body)


def build_response(status: int, body: bytes = b"ok", *headers: str) -> bytes:
    lines = (f"HTTP/1.1 {status} X", f"Content-Length: {len(body)}", *headers)
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + body


@dataclass
class HttpRecorder:
    """The requests received, in order. `closing` is set when the server is about to stop."""

    url: str = ""
    requests: list[RecordedRequest] = field(default_factory=list)
    closing: threading.Event = field(default_factory=threading.Event)


@contextmanager
def serve_recorder(
    respond: Callable[[HttpRecorder, RecordedRequest], bytes] | None = None, tls: ssl.SSLContext | None = None
) -> Iterator[HttpRecorder]:
    """Serve the raw response from `respond`, or 200, for the duration of the block."""
    recorder = HttpRecorder()

    class Handler(BaseHTTPRequestHandler):
        def _handle_request(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            login = self.headers.get("Authorization")
            received = RecordedRequest(self.command, self.path, login, body, self.headers.get("User-Agent"))
            recorder.requests.append(received)
            self.wfile.write(respond(recorder, received) if respond else build_response(200))
            self.close_connection = True

        def do_GET(self) -> None:
            self._handle_request()

        def do_POST(self) -> None:
            self._handle_request()

        def do_DELETE(self) -> None:
            self._handle_request()

        def log_message(self, *_: object) -> None:
            """Do not log."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        recorder.url = f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield recorder
        finally:
            recorder.closing.set()
            server.shutdown()
