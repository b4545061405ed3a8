"""A small loopback HTTP server that records requests and returns scripted responses."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


@dataclass(frozen=True)
class Received:
    method: str
    path: str
    login: str | None
    body: bytes
    user_agent: str | None = None

    @property
    def json(self) -> Any:
        return json.loads(self.body)


def answer(status: int, body: bytes = b"ok", *head: str) -> bytes:
    lines = (f"HTTP/1.1 {status} X", f"Content-Length: {len(body)}", *head)
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + body


@dataclass
class Inbox:
    """The requests received, in order. `closing` is set when the server is about to stop."""

    url: str = ""
    got: list[Received] = field(default_factory=list)
    closing: threading.Event = field(default_factory=threading.Event)


@contextmanager
def inbox(say: Callable[[Inbox, Received], bytes] | None = None) -> Iterator[Inbox]:
    """Serve the raw response from `respond`, or 200, for the duration of the block."""
    box = Inbox()

    class Handler(BaseHTTPRequestHandler):
        def _take(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            login = self.headers.get("Authorization")
            received = Received(self.command, self.path, login, body, self.headers.get("User-Agent"))
            box.got.append(received)
            self.wfile.write(say(box, received) if say else answer(200))
            self.close_connection = True

        def do_GET(self) -> None:
            self._take()

        def do_POST(self) -> None:
            self._take()

        def do_DELETE(self) -> None:
            self._take()

        def log_message(self, *_: object) -> None:
            """Do not log."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        box.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield box
        finally:
            box.closing.set()
            server.shutdown()
