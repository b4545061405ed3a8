"""API load with its real adapters, against an HTTPS server on loopback."""

import queue
import re
import ssl
import threading
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from stressor.base.common.clock import BootClock
from stressor.base.model.hosts import Host, Inventory, Route
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.workloads.api.driver import build_api_driver
from stressor.safety.cluster.api_servers import ApiServers
from tests.contract.kube.test_kube_client import read_request
from tests.contract.kube.test_readyz import GOOD, OK, login, serve_tls
from tests.engine.signals.test_apiserver_metrics import FIXTURES

STEP = make_step(kind="api", nodes=("cp",), params={"requests_per_s": 20, "clients": 3}, hold_s=1.0)


@dataclass(slots=True)
class ApiServer:
    """Answers /metrics with the recorded scrapes in turn, and everything else with 200."""

    scrapes: list[str] = field(default_factory=lambda: ["metrics-before.txt", "metrics-after.txt"])
    requests: Counter[str] = field(default_factory=Counter)
    tokens: set[bytes] = field(default_factory=set)

    def serve(self, stream: ssl.SSLSocket) -> None:
        while text := read_request(stream):
            head, _, body = text.partition(b"\r\n\r\n")
            size = re.search(rb"Content-Length: (\d+)", head)
            while size and len(body) < int(size[1]):
                body += stream.recv(4096)
            self.tokens.update(re.findall(rb"Authorization: ([^\r]*)", head))
            method, path, _ = head.decode().split(maxsplit=2)
            self.requests[f"{method} {path.partition('?')[0].rpartition('/')[2]}"] += 1
            stream.sendall(self.next_scrape() if path == "/metrics" else OK)

    def next_scrape(self) -> bytes:
        text = (FIXTURES / self.scrapes.pop(0)).read_bytes()
        return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(text), text)


def test_driver_authenticates_and_records_server_metrics(tmp_path: Path) -> None:
    api, clock = ApiServer(), BootClock.start()
    events = queue.SimpleQueue[ev.Event]()
    facts = list[Any]()
    with serve_tls(GOOD, tmp_path, api.serve) as url:
        host = Host("cp", (Route("127.0.0.1", 1),), apiserver_url=url)
        inventory = Inventory("c", (host,))
        credentials = login(GOOD, server=url, user={"token": "secret"})
        servers = ApiServers(inventory, credentials)
        adapters = (servers, clock, events, lambda step, topic, data: facts.append(data))
        driver = build_api_driver(make_plan(STEP), *adapters)
        assert driver.start(STEP, "cp", threading.Event(), clock.unix_s()) is None
        driver.grant(fx.GrantRequests(0, 20, clock.now_s() + 30.0, last=True))
        event = events.get(timeout=30.0)
        servers.close()
    assert isinstance(event, ev.LoadFinished)
    assert (event.result.verdict, event.result.problems) == (Verdict.PASS, ())
    (fact,) = facts
    assert fact["answers"] == {"200": 20}
    assert {verb: latencies.count for verb, latencies in fact["served"].verbs.items()} == {"create": 40, "delete": 40}
    assert api.requests["GET configmaps"] == 14
    assert api.requests["GET metrics"] == 2
    assert api.tokens == {b"Bearer secret"}
