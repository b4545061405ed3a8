"""A real Prometheus with 30 s blocks instead of 2 h, and pages for it to scrape."""

import json
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.support.sshd import free_port
from tests.track.exporter.test_prometheus import fetch_text, poll_until_truthy, start_process


@contextmanager
def serve_page(text: Callable[[], str]) -> Iterator[str]:
    """Serve a page that is generated for each request, and yield its address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = text().encode()
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            """Do not log requests."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_port}/metrics"
        finally:
            server.shutdown()


@contextmanager
def run_prometheus(folder: Path, jobs: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """Yield the URL of a Prometheus that scrapes itself and each job's pages (ADDRESS/PATH) every 5 s."""
    address = f"127.0.0.1:{free_port()}"
    scrapes = [
        # With cAdvisor's timestamps, a series would count for 5 minutes after its pod is gone.
        {"job_name": job, "honor_timestamps": False, "static_configs": [*map(_build_target, pages)]}
        for job, pages in {"prometheus": [f"{address}/metrics"], **jobs}.items()
    ]
    config = folder / "prometheus.yml"
    config.write_text(json.dumps({"global": {"scrape_interval": "5s"}, "scrape_configs": scrapes}))
    blocks = (f"--storage.tsdb.{end}-block-duration=30s" for end in ("min", "max"))
    files = (f"--config.file={config}", f"--storage.tsdb.path={folder}/data")
    with start_process("prometheus", *files, *blocks, f"--web.listen-address={address}"):
        poll_until_truthy(60.0, lambda: fetch_text(f"http://{address}/-/ready"))
        yield f"http://{address}"


def _build_target(text: str) -> dict[str, object]:
    address, _, path = text.partition("/")
    return {"targets": [address], "labels": {"__metrics_path__": f"/{path}", "metrics_path": path}}
