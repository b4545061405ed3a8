"""A loopback TCP proxy with injectable faults (Shopify/toxiproxy)."""

import http.client
import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from typing import Any

from tests.e2e.harness import wait_for
from tests.support.paths import ROOT

TOXICS = {
    "slow": ("latency", {"latency": 300}),
    "reset": ("reset_peer", {"timeout": 0}),
    "half-open": ("timeout", {"timeout": 0}),
    "cut": ("limit_data", {"bytes": 3500}),
}
"""All apply downstream. `cut` lets a TLS handshake through, but not a pod list."""


@dataclass(frozen=True, slots=True)
class FaultyProxy:
    control: int
    port: int

    @contextmanager
    def with_fault(self, name: str) -> Iterator[None]:
        kind, attributes = TOXICS[name]
        _post(self.control, "/proxies/one/toxics", {"type": kind, "attributes": attributes})
        try:
            yield
        finally:
            _post(self.control, "/reset", {})


@contextmanager
def run_proxy(upstream: str) -> Iterator[FaultyProxy]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        control = free.getsockname()[1]
    argv = (ROOT / "build" / "toxiproxy" / "server", "-host", "127.0.0.1", "-port", str(control))
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL) as server:
        try:
            spec = {"name": "one", "listen": "127.0.0.1:0", "upstream": upstream}
            wait_for(lambda: _is_listening(control), 20.0, lambda: "no toxiproxy")
            created = _post(control, "/proxies", spec)
            yield FaultyProxy(control, int(created["listen"].rpartition(":")[2]))
        finally:
            server.kill()


def _is_listening(port: int) -> bool | None:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0 or None


def _post(port: int, path: str, body: object) -> Any:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request("POST", path, json.dumps(body))
        answer = connection.getresponse()
        response_body = answer.read()
    assert answer.status < 300, response_body
    return json.loads(response_body or b"null")
