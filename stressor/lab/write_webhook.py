"""An admission webhook that delays, queues or rejects writes. `lab.write_faults` runs it as a process."""

import itertools
import json
import select
import ssl
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, NamedTuple


class WriteRule(NamedTuple):
    """What happens to writes through the API servers at `addresses`.

    Each takes `delay_s` longer, and every `reject_every`th fails (0: none). It ends `for_s` after the first write.
    With `writes_per_s`, the writes of all those servers wait in one queue that is served at this rate.
    """

    addresses: list[str]
    delay_s: float = 0.0
    reject_every: int = 0
    for_s: float | None = None
    writes_per_s: float | None = None


class WriteQueue:
    """Serves waiting threads in their order of arrival, one in each time slot. A write that finds no queue does not
    wait."""

    def __init__(self, writes_per_s: float) -> None:
        self._interval_s = 1 / writes_per_s
        self._next_slot_s = 0.0
        self._turns: deque[threading.Event] = deque()
        self._lock = threading.Lock()

    def wait_for_slot(self, has_client_gone: Callable[[], bool]) -> bool:
        """Return False if the client gave up. Such a write uses no slot, so the queue drains as soon as load ends."""
        arrival_s, turn = time.monotonic(), threading.Event()
        with self._lock:
            self._turns.append(turn)
            self._turns[0].set()
        turn.wait()
        try:
            # The slot does not depend on when this thread wakes, so a busy machine does not lower the rate.
            slot_s = max(arrival_s, self._next_slot_s)
            time.sleep(max(0.0, slot_s - time.monotonic()))
            if has_client_gone():
                return False
            self._next_slot_s = slot_s + self._interval_s
            return True
        finally:
            with self._lock:
                self._turns.popleft()
                if self._turns:
                    self._turns[0].set()


class ReviewServer(ThreadingHTTPServer):
    """Answers AdmissionReviews over TLS. `key_pair` is a file with the certificate and its key."""

    request_queue_size = 256

    def __init__(self, address: tuple[str, int], key_pair: Path) -> None:
        super().__init__(address, _ReviewHandler)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(key_pair)
        # Each connection's thread makes the handshake, so that none waits for another.
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)

    def build_response(
        self, request: Mapping[str, Any], source: str, has_client_gone: Callable[[], bool]
    ) -> dict[str, Any]:
        """Return the AdmissionResponse, without its UID, for a request from the API server at `source`."""
        raise NotImplementedError


class WebhookServer(ReviewServer):
    def __init__(self, address: tuple[str, int], key_pair: Path, rule: WriteRule) -> None:
        super().__init__(address, key_pair)
        self._rule = rule
        self._counters = {source: itertools.count(1) for source in rule.addresses}
        self._first_write_s: float | None = None
        self._queue = None if rule.writes_per_s is None else WriteQueue(rule.writes_per_s)

    def build_response(
        self, request: Mapping[str, Any], source: str, has_client_gone: Callable[[], bool]
    ) -> dict[str, Any]:
        if self.review_write(source, has_client_gone):
            return {"allowed": True}
        return {"allowed": False, "status": {"code": HTTPStatus.INTERNAL_SERVER_ERROR, "message": "lab fault"}}

    def review_write(self, source: str, has_client_gone: Callable[[], bool]) -> bool:
        """Apply the rule's queue and delay, and return whether the write is allowed."""
        rule, now_s = self._rule, time.monotonic()
        if source not in rule.addresses:
            return True
        if self._first_write_s is None:
            self._first_write_s = now_s
        if rule.for_s is not None and now_s - self._first_write_s >= rule.for_s:
            return True
        if self._queue is not None and not self._queue.wait_for_slot(has_client_gone):
            return False
        time.sleep(rule.delay_s)
        return not rule.reject_every or next(self._counters[source]) % rule.reject_every != 0


class _ReviewHandler(BaseHTTPRequestHandler):
    server: ReviewServer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        # An API server closes the connection when its own client gives up.
        with suppress(OSError):
            super().handle()

    def _has_client_gone(self) -> bool:
        """A client that waits for its answer sends nothing, so anything to read is the end of the connection."""
        poller = select.poll()
        poller.register(self.connection, select.POLLIN)
        return bool(poller.poll(0))

    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        response = self.server.build_response(request, self.client_address[0], self._has_client_gone)
        review["response"] = {"uid": request["uid"], **response}
        body = json.dumps(review).encode()
        self.send_response_only(HTTPStatus.OK)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    listen_address, key_pair_file, port_file, rule_json = sys.argv[1:]
    webhook = WebhookServer((listen_address, 0), Path(key_pair_file), WriteRule(*json.loads(rule_json)))
    Path(port_file).write_text(str(webhook.server_address[1]))
    webhook.serve_forever()
