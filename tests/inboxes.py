"""Tiny HTTP servers on loopback that take what they are told, or behave badly."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


@dataclass(frozen=True)
class Received:
    """A request as it came."""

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
    """`got` is what came, in its order. `closing`: the server is about to end."""

    url: str = ""
    got: list[Received] = field(default_factory=list)
    closing: threading.Event = field(default_factory=threading.Event)


@contextmanager
def inbox(say: Callable[[Inbox, Received], bytes] | None = None) -> Iterator[Inbox]:
    """A server that answers `say`, head and all, or 200, while the block lasts."""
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
            """Nothing."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        box.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield box
        finally:
            box.closing.set()
            server.shutdown()
