"""API load clients send only what is granted, and count the responses."""

import queue
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.engine.api_load import ApiLoads
from stressor.errors import KubeError
from stressor.kube.load import Reply
from stressor.kube.transport import KubeRequest
from stressor.model import LoadResult, Verdict
from stressor.probes.api_requests import ApiPage
from stressor.testing.clock import ManualClock
from stressor.testing.story import a_plan, one_step
from tests.threads import no_threads

STEP = one_step(kind="api", nodes=("cp",), params={"requests_per_s": 20, "clients": 4}, hold_s=1.0)
EMPTY = ApiPage({}, {}, 0, 7.0)


@dataclass(slots=True)
class Server:
    """A fake connection. `answer` returns a status, or None for a timeout. It blocks until `open` is set."""

    answer: Callable[[KubeRequest], int | None] = lambda request: 200
    open: threading.Event = field(default_factory=threading.Event)
    requests: list[KubeRequest] = field(default_factory=list)
    closed: int = 0
    severed: bool = False
    lock: threading.Lock = field(default_factory=threading.Lock)

    def __post_init__(self) -> None:
        self.open.set()

    def send(self, request: KubeRequest, deadline_s: float) -> Reply:
        with self.lock:
            self.requests.append(request)
        assert self.open.wait(30.0)
        status = self.answer(request)
        if status is None or self.severed:
            raise KubeError("timed out")
        return Reply(status, 0.0123)

    def close(self) -> None:
        with self.lock:
            self.closed += 1

    def sever(self) -> None:
        self.severed = True
        self.open.set()


def until(true: Callable[[], bool]) -> None:
    end_s = time.monotonic() + 30.0
    while not true():
        assert time.monotonic() < end_s
        time.sleep(0.002)


@dataclass(slots=True)
class Bench:
    """API load on one server, under a manual clock. Every scrape returns `scrape`."""

    server: Server = field(default_factory=Server)
    page: ApiPage | str = EMPTY
    halted: threading.Event = field(default_factory=threading.Event)
    events: queue.SimpleQueue[ev.Event] = field(default_factory=queue.SimpleQueue)
    facts: list[Mapping[str, object]] = field(default_factory=list)
    clock: ManualClock = field(default_factory=ManualClock)
    loads: ApiLoads = field(init=False)

    def __post_init__(self) -> None:
        self.loads = ApiLoads(
            a_plan(STEP),
            self.clock,
            self.events,
            lambda node: lambda: self.server,
            lambda node: self.page,
            lambda step, topic, data: self.facts.append(data),
        )

    def start(self) -> str | None:
        return self.loads.start(STEP, "cp", self.halted, self.clock.unix_s())

    def grant(self, count: int, *, last: bool = False) -> None:
        self.loads.grant(fx.GrantRequests(0, count, self.clock.now_s() + 1.0, last))

    def result(self) -> LoadResult:
        event = self.events.get(timeout=30.0)
        assert isinstance(event, ev.LoadFinished)
        return event.result


def test_what_is_granted_is_asked_and_nothing_before() -> None:
    bench = Bench()
    assert bench.start() is None
    time.sleep(0.05)
    assert bench.server.requests == []
    bench.grant(12)
    bench.grant(8, last=True)
    found = bench.result()
    assert (found.node, found.verdict, found.problems) == ("cp", Verdict.PASS, ())
    known = {name: found.metrics[name] for name in found.metrics if name.startswith("requests")}
    assert known == {
        "requests_made_count": 20.0,
        "requests_asked_count": 20.0,
        "requests_refused_count": 0.0,
        "requests_failed_count": 0.0,
    }
    assert found.metrics["client_list_count"] == 12.0
    assert found.metrics["client_list_p50_s"] == pytest.approx(0.012, abs=1e-3)
    assert (len(bench.server.requests), bench.server.closed) == (20, 4)
    assert bench.facts[0]["answers"] == {"200": 20}


def test_i2_a_silent_decider_lets_no_further_request_be_made() -> None:
    """Four clients stay busy until the grant expires, so the rest of it is dropped."""
    bench = Bench()
    bench.server.open.clear()
    bench.start()
    bench.grant(100)
    until(lambda: len(bench.server.requests) == 4)
    bench.clock.advance(1.0)
    bench.server.open.set()
    bench.grant(1, last=True)
    found = bench.result()
    assert len(bench.server.requests) == 5
    assert found.verdict is Verdict.UNKNOWN
    assert "the client was the limit: 5 of 20 requests made" in found.problems[0]


def test_i3_a_stop_cuts_what_a_silent_server_was_asked_and_nobody_waits() -> None:
    bench = Bench()
    bench.server.open.clear()
    bench.start()
    bench.grant(1000)
    until(lambda: len(bench.server.requests) == 4)
    bench.halted.set()
    bench.grant(1000)
    until(lambda: bench.server.closed == 4)
    assert bench.server.severed
    assert len(bench.server.requests) == 4
    assert bench.events.empty()


def test_nothing_is_asked_beyond_the_deadline_of_the_step_whatever_is_granted() -> None:
    bench = Bench()
    bench.start()
    bench.clock.advance(STEP.deadline_s)
    bench.grant(20)
    bench.result()
    assert bench.server.requests == []


def test_each_client_has_one_object_whatever_the_answers_are() -> None:
    """An unanswered create may have taken effect, so its object is deleted next."""
    bench = Bench(Server(lambda request: None if request.method == "POST" else 200))
    bench.start()
    bench.grant(20, last=True)
    found = bench.result()
    writes = [one for one in bench.server.requests if one.method != "GET"]
    names = {str(one.body["metadata"]) for one in writes if one.body}
    assert 0 < len(names) <= 4
    posts = sum(one.method == "POST" for one in writes)
    assert found.metrics["requests_failed_count"] == posts
    assert found.metrics["objects_left_count"] == 2 * posts - len(writes)
    assert found.verdict is Verdict.PASS, "failed requests still count as sent"


@pytest.mark.parametrize(
    ("status", "metric", "problem"),
    [
        (429, "requests_refused_count", ""),
        (503, "requests_failed_count", ""),
        (403, "", "20 of 20 requests were denied (401 or 403): check the credentials' permissions"),
    ],
)
def test_answers_are_told_apart(status: int, metric: str, problem: str) -> None:
    bench = Bench(Server(lambda request: status))
    bench.start()
    bench.grant(20, last=True)
    found = bench.result()
    assert found.problems == ((problem,) if problem else ())
    assert {name for name in found.metrics if found.metrics[name] == 20.0} == {
        "requests_made_count",
        "requests_asked_count",
        *([metric] if metric else []),
    }
    assert not any(name.startswith("client") for name in found.metrics)


def test_i4_a_server_whose_page_cannot_be_read_is_unknown() -> None:
    bench = Bench(page="/metrics answered 403")
    bench.start()
    bench.loads.see("cp", {})
    bench.grant(20, last=True)
    bench.result()
    (fact,) = bench.facts
    assert (fact["served"], fact["why"]) == (None, "/metrics answered 403")
    assert (fact["inqueue"], fact["looks"]) == (None, 0)


def test_the_fullest_moment_of_each_queue_is_kept() -> None:
    bench = Bench()
    bench.loads.see("cp", {"global-default": 99})
    bench.start()
    for waiting in ({"global-default": 2, "system": 0}, {"global-default": 1}, {}):
        bench.loads.see("cp", waiting)
    bench.grant(20, last=True)
    bench.result()
    (fact,) = bench.facts
    assert (fact["inqueue"], fact["looks"]) == ({"global-default": 2, "system": 0}, 2)


def test_a_machine_without_a_thread_begins_nothing() -> None:
    bench = Bench()
    with no_threads():
        assert bench.start() == "this machine has no thread left"
