"""A fake Prometheus server on loopback that records its requests."""

import json
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

from tests.support.paths import FIXTURE_DIR

RECORDED = FIXTURE_DIR / "prometheus"


def load_recorded_response(name: str) -> bytes:
    return (RECORDED / f"{name}.json").read_bytes()


def build_time_response(unix_s: float) -> bytes:
    data = {"resultType": "scalar", "result": [unix_s, str(unix_s)]}
    return json.dumps({"status": "success", "data": data}).encode()


@dataclass
class FakePrometheus:
    """`responses` maps a query to (status, body); `time()` defaults to the clock."""

    responses: Mapping[str, tuple[int, bytes]] = field(default_factory=dict)
    url: str = ""
    requests: list[tuple[str, dict[str, str]]] = field(default_factory=list)
    authorizations: list[str | None] = field(default_factory=list)

    def respond(self, query: str) -> tuple[int, bytes]:
        if query == "time()" and query not in self.responses:
            return 200, build_time_response(time.time())
        return self.responses[query]


@contextmanager
def serve_prometheus(prometheus: FakePrometheus) -> Iterator[FakePrometheus]:

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            url = urlsplit(self.path)
            params = dict(parse_qsl(url.query))
            prometheus.requests.append((url.path, params))
            prometheus.authorizations.append(self.headers.get("Authorization"))
            status, body = prometheus.respond(params["query"])
            self.send_response(status)
            if status == 302:
                self.send_header("Location", f"{prometheus.url}/elsewhere?query=time()")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            """Do not log."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        prometheus.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield prometheus
        finally:
            server.shutdown()
