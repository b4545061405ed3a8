"""Clusters for the contract tests: in memory, in memory behind HTTP with the real client, and the lab."""

import json
import threading
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import pytest

from stressor.access.kube.client import connect_cluster
from stressor.access.kube.kubeconfig import build_login, load_kubeconfig
from stressor.access.kube.model import Kube, KubeLogin
from stressor.access.kube.transport import KubeRequest
from stressor.base.errors import KubeError
from tests.e2e.harness import LabHarness
from tests.support.fake_kube import FakeKube, MemoryApi


@dataclass(frozen=True)
class Cluster:
    """Two clients for one cluster, and a unique run ID."""

    kube: Kube
    other: Kube
    run: str
    node: str


def serve(api: MemoryApi) -> ThreadingHTTPServer:
    """An HTTP server on loopback that answers from `api`."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        wbufsize = 65536

        def answer(self) -> None:
            url = urlsplit(self.path)
            raw = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            body = json.loads(raw) if raw else None
            query = dict(parse_qsl(url.query))
            kind = self.headers.get("Content-Type", "")
            request = KubeRequest(self.command, url.path, query, body, kind)
            try:
                response = api.send(request, deadline_s=1.0)
            except KubeError:
                self.close_connection = True
                return
            self.send_response_only(response.status)
            self.send_header("Date", formatdate(api.unix_s, usegmt=True))
            self.send_header("Content-Length", str(len(response.body)))
            if response.retry_after_s is not None:
                self.send_header("Retry-After", f"{response.retry_after_s:g}")
            for text in response.warnings:
                quoted = text.replace("\\", "\\\\").replace('"', '\\"')
                self.send_header("Warning", f'299 - "{quoted}"')
            self.end_headers()
            self.wfile.write(response.body)

        def log_message(self, *_: object) -> None:
            """Suppress request logging."""

    for method in ("GET", "POST", "PUT", "PATCH", "DELETE"):
        setattr(Handler, f"do_{method}", Handler.answer)
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    return server


def login(server: str, *, token: str = "sesame") -> KubeLogin:
    """Build a login for `server`."""
    return KubeLogin(
        {
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": {"server": server}}],
            "users": [{"name": "u", "user": {"token": token}}],
        },
        "context c of k",
    )


@pytest.fixture
def api() -> MemoryApi:
    """The in-memory API behind the fake clusters."""
    memory = MemoryApi()
    memory.add_node("w-1")
    return memory


@pytest.fixture
def http_url(api: MemoryApi) -> Iterator[str]:
    """`api` behind HTTP on loopback."""
    server = serve(api)
    yield f"http://127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()


@pytest.fixture(
    params=[
        "memory",
        "http",
        # The first such test may start the lab.
        pytest.param("lab", marks=[pytest.mark.lab, pytest.mark.timeout(1500)]),
    ]
)
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Each kind of cluster. Objects with the run's label are removed afterwards."""
    run = f"t{uuid.uuid4().hex[:12]}"
    if request.param == "memory":
        api = request.getfixturevalue("api")
        yield Cluster(FakeKube(api), FakeKube(api), run, "w-1")
        return
    if request.param == "http":
        kube_login = login(request.getfixturevalue("http_url"))
        yield Cluster(connect_cluster(kube_login), connect_cluster(kube_login), run, "w-1")
        return
    lab: LabHarness = request.getfixturevalue("lab")
    kube_login = build_login(load_kubeconfig(lab.inventory.kubeconfig_path, {}))
    kube = connect_cluster(kube_login)
    node = next(n.hostname for n in kube.list_nodes(deadline_s=10.0) if not n.taints)
    yield Cluster(kube, connect_cluster(kube_login), run, node)
    kube.delete_run(run, deadline_s=40.0)
    # A test that failed half way may have left its lock behind.
    lease = kube.read_lease(deadline_s=10.0)
    if lease is not None and lease.holder.startswith(("ann@", "bob@", "racer-")):
        kube.release_lease(lease, deadline_s=10.0)
