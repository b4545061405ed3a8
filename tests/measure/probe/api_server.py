"""An HTTPS server on loopback that imitates an API server for the probe, and records what it receives."""

import re
import ssl
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from stressor.measure.probe.engine import read_boot_time_s
from tests.contract.kube.test_kube_client import read_request


class Received(NamedTuple):
    at_s: float
    method: str
    path: str
    authorization: str
    body: bytes


@dataclass(slots=True)
class RecordingServer:
    """`respond` returns a request's HTTP status, or None to close the connection without a response."""

    respond: Callable[[Received], int | None] = lambda _: 200
    requests: list[Received] = field(default_factory=list)
    connections: list[threading.Thread] = field(default_factory=list)

    def serve(self, stream: ssl.SSLSocket) -> None:
        self.connections.append(threading.current_thread())
        while text := read_request(stream):
            head, _, body = text.partition(b"\r\n\r\n")
            size = re.search(rb"Content-Length: (\d+)", head)
            while size and len(body) < int(size[1]):
                body += stream.recv(4096)
            method, path, _ = head.decode().split(maxsplit=2)
            authorization = b"".join(re.findall(rb"Authorization: ([^\r]*)", head)).decode()
            request = Received(read_boot_time_s(), method, path, authorization, body)
            self.requests.append(request)
            if (status := self.respond(request)) is None:
                return
            stream.sendall(b"HTTP/1.1 %d X\r\nContent-Length: 2\r\n\r\n{}" % status)


def wait_until(is_done: Callable[[], object], limit_s: float = 30.0) -> None:
    end_s = time.monotonic() + limit_s
    while not is_done():
        assert time.monotonic() < end_s, "the condition was not met in time"
        time.sleep(0.02)
