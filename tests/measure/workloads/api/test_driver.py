"""API load clients send only what is granted, and count the responses."""

import queue
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

import pytest

from stressor.access.kube.model import CredentialError
from stressor.access.kube.transport import KubeRequest
from stressor.access.ssh.dialer import NO_THREAD
from stressor.base.errors import KubeError
from stressor.base.model.hosts import MetadataEntry
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Ramp, SearchRules
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.workloads.api.client import ApiReply, ClientStats, RequestOutcome
from stressor.measure.workloads.api.driver import ApiLoadDriver, build_api_result
from stressor.measure.workloads.base.api_metrics import ApiMetricsScrape
from tests.support.fake_clock import ManualClock
from tests.support.thread_limits import exhaust_threads

STEP = make_step(kind="api", nodes=("cp",), params={"requests_per_s": 20, "clients": 4}, hold_s=1.0)
EMPTY = ApiMetricsScrape({}, {}, 0, 7.0)


@dataclass(slots=True)
class FakeApiConnection:
    """A fake connection. `answer` returns a status, or None for a timeout. It blocks until `open` is set."""

    answer: Callable[[KubeRequest], int | None] = lambda request: 200
    open: threading.Event = field(default_factory=threading.Event)
    requests: list[KubeRequest] = field(default_factory=list)
    closed: int = 0
    aborted: bool = False
    lock: threading.Lock = field(default_factory=threading.Lock)

    def __post_init__(self) -> None:
        self.open.set()

    def send(self, request: KubeRequest, deadline_s: float) -> ApiReply:
        with self.lock:
            self.requests.append(request)
        assert self.open.wait(30.0)
        status = self.answer(request)
        if status is None or self.aborted:
            raise KubeError("timed out")
        return ApiReply(status, 0.0123)

    def close(self) -> None:
        with self.lock:
            self.closed += 1

    def abort(self) -> None:
        self.aborted = True
        self.open.set()


def wait_until(condition: Callable[[], bool]) -> None:
    end_s = time.monotonic() + 30.0
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.002)


@dataclass(slots=True)
class Harness:
    """API load on one server, under a manual clock. Every scrape returns `scrape`."""

    server: FakeApiConnection = field(default_factory=FakeApiConnection)
    scrape: ApiMetricsScrape | str = EMPTY
    halted: threading.Event = field(default_factory=threading.Event)
    events: queue.SimpleQueue[ev.Event] = field(default_factory=queue.SimpleQueue)
    facts: list[Mapping[str, object]] = field(default_factory=list)
    clock: ManualClock = field(default_factory=ManualClock)
    driver: ApiLoadDriver = field(init=False)

    def __post_init__(self) -> None:
        self.driver = ApiLoadDriver(
            make_plan(STEP),
            self.clock,
            self.events,
            lambda node: lambda: self.server,
            lambda node: self.scrape,
            lambda step, topic, data: self.facts.append(data),
        )

    def start(self) -> str | None:
        return self.driver.start(STEP, "cp", self.halted, self.clock.unix_s())

    def grant(self, count: int, *, last: bool = False) -> None:
        self.driver.grant(fx.GrantRequests(0, count, self.clock.now_s() + 1.0, last))

    def wait_for_result(self) -> LoadResult:
        event = self.events.get(timeout=30.0)
        assert isinstance(event, ev.LoadFinished)
        return event.result


def test_created_config_maps_have_the_operators_labels():
    harness = Harness()
    harness.driver.object_metadata = (MetadataEntry("", "labels", "owner", "sre"),)
    harness.start()
    harness.grant(100, last=True)
    harness.wait_for_result()
    created = [request.body for request in harness.server.requests if request.method == "POST"]
    assert {body["metadata"]["labels"].get("owner") for body in created} == {"sre"}


def test_clients_send_exactly_the_granted_requests() -> None:
    harness = Harness()
    assert harness.start() is None
    time.sleep(0.05)
    assert harness.server.requests == []
    harness.grant(12)
    harness.grant(8, last=True)
    result = harness.wait_for_result()
    assert (result.node, result.verdict, result.problems) == ("cp", Verdict.PASS, ())
    counts = {name: result.metrics[name] for name in result.metrics if name.startswith("requests")}
    assert counts == {
        "requests_made_count": 20.0,
        "requests_asked_count": 20.0,
        "requests_refused_count": 0.0,
        "requests_denied_count": 0.0,
        "requests_failed_count": 0.0,
        "requests_failed_ratio": 0.0,
        "requests_offered_per_s": 20.0,
        "requests_error_ratio": 0.0,
    }
    assert result.metrics["client_list_count"] == 12.0
    assert result.metrics["client_list_p50_s"] == pytest.approx(0.012, abs=1e-3)
    assert (len(harness.server.requests), harness.server.closed) == (20, 4)
    assert harness.facts[0]["answers"] == {"200": 20}


def test_i2_expired_grant_allows_no_more_requests() -> None:
    """Four clients stay busy until the grant expires, so the rest of it is dropped."""
    harness = Harness()
    harness.server.open.clear()
    harness.start()
    harness.grant(100)
    wait_until(lambda: len(harness.server.requests) == 4)
    harness.clock.advance(1.0)
    harness.server.open.set()
    harness.grant(1, last=True)
    result = harness.wait_for_result()
    assert len(harness.server.requests) == 5
    assert (result.verdict, result.metrics["requests_failed_ratio"]) == (Verdict.PASS, 0.75)
    assert "5 of 20 requests made" in result.problems[0]


def test_i3_stop_aborts_pending_requests_without_waiting() -> None:
    harness = Harness()
    harness.server.open.clear()
    harness.start()
    harness.grant(1000)
    wait_until(lambda: len(harness.server.requests) == 4)
    harness.halted.set()
    harness.grant(1000)
    wait_until(lambda: harness.server.closed == 4)
    assert harness.server.aborted
    assert len(harness.server.requests) == 4
    assert harness.events.empty()


def test_no_request_is_sent_after_step_deadline() -> None:
    harness = Harness()
    harness.start()
    harness.clock.advance(STEP.deadline_s)
    harness.grant(20)
    harness.wait_for_result()
    assert harness.server.requests == []


def test_each_client_has_one_object_whatever_the_answers_are() -> None:
    """An unanswered create may have taken effect, so its object is deleted next."""
    harness = Harness(FakeApiConnection(lambda request: None if request.method == "POST" else 200))
    harness.start()
    harness.grant(20, last=True)
    result = harness.wait_for_result()
    writes = [write for write in harness.server.requests if write.method != "GET"]
    names = {str(write.body["metadata"]) for write in writes if write.body}
    assert 0 < len(names) <= 4
    posts = sum(write.method == "POST" for write in writes)
    assert result.metrics["requests_failed_count"] == posts
    assert result.metrics["objects_left_count"] == 2 * posts - len(writes)
    assert result.verdict is Verdict.PASS, "failed requests still count as sent"


@pytest.mark.parametrize(
    ("status", "metric", "problem"),
    [
        (429, "requests_refused_count", ""),
        (503, "requests_failed_count", ""),
        (
            403,
            "requests_denied_count",
            "20 of 20 requests were denied (401 or 403): check the credentials' permissions",
        ),
    ],
)
def test_responses_are_classified_by_status(status: int, metric: str, problem: str) -> None:
    harness = Harness(FakeApiConnection(lambda request: status))
    harness.start()
    harness.grant(20, last=True)
    result = harness.wait_for_result()
    assert result.problems == ((problem,) if problem else ())
    assert {name for name in result.metrics if result.metrics[name] == 20.0} == {
        "requests_offered_per_s",
        "requests_made_count",
        "requests_asked_count",
        metric,
    }
    assert result.metrics["requests_failed_ratio"] == 1.0
    assert not any(name.startswith("client") for name in result.metrics)


def test_missing_credential_leaves_the_step_unmeasured_and_is_no_server_failure() -> None:
    def fail_renewal(request: KubeRequest) -> int:
        raise CredentialError("the plugin failed")

    harness = Harness(FakeApiConnection(fail_renewal))
    harness.start()
    harness.grant(20, last=True)
    result = harness.wait_for_result()
    assert (result.verdict, result.metrics["requests_failed_count"]) == (Verdict.UNKNOWN, 0.0)
    assert result.problems == ("20 of 20 requests were not sent, because the credential expired: log in again",)


@pytest.mark.parametrize(
    ("part", "denied", "verdict"), [("api", 10, Verdict.PASS), ("api", 11, Verdict.UNKNOWN), ("", 1, Verdict.UNKNOWN)]
)
def test_only_a_soak_tolerates_a_late_token(part, denied, verdict):
    stats = ClientStats()
    stats.outcomes.update({RequestOutcome.SERVED: 1000 - denied, RequestOutcome.DENIED: denied})
    assert build_api_result(replace(STEP, hold_s=50.0, part=part), "cp", stats).verdict is verdict


def test_i4_unreadable_metrics_are_recorded_as_unknown() -> None:
    harness = Harness(scrape="/metrics answered 403")
    harness.start()
    harness.driver.observe_queues("cp", {})
    harness.grant(20, last=True)
    harness.wait_for_result()
    (fact,) = harness.facts
    assert (fact["served"], fact["why"]) == (None, "/metrics answered 403")
    assert (fact["inqueue"], fact["looks"]) == (None, 0)


def test_peak_length_of_each_queue_is_recorded() -> None:
    harness = Harness()
    harness.driver.observe_queues("cp", {"global-default": 99})
    harness.start()
    for waiting in ({"global-default": 2, "system": 0}, {"global-default": 1}, {}):
        harness.driver.observe_queues("cp", waiting)
    harness.grant(20, last=True)
    harness.wait_for_result()
    (fact,) = harness.facts
    assert (fact["inqueue"], fact["looks"]) == ({"global-default": 2, "system": 0}, 2)


def test_start_fails_when_no_thread_is_available() -> None:
    harness = Harness()
    with exhaust_threads():
        assert harness.start() == NO_THREAD


def test_withdrawn_grants_cut_pending_requests_at_once() -> None:
    harness = Harness()
    harness.server.open.clear()
    harness.start()
    harness.grant(20)
    wait_until(lambda: len(harness.server.requests) == 4)
    harness.grant(0, last=True)
    result = harness.events.get(timeout=4.0).result
    assert (result.verdict, result.problems) == (Verdict.UNKNOWN, ("the step was ended early",))
    assert (len(harness.server.requests), harness.server.aborted) == (4, True)


@pytest.mark.parametrize(("rules", "owner"), [(SearchRules(0.25), 0), (None, 1)], ids=["search", "ramp"])
def test_only_the_steps_of_a_search_share_their_objects(rules: SearchRules | None, owner: int) -> None:
    harness, second = Harness(), replace(STEP, index=1)
    harness.driver.plan = make_plan(STEP, second, ramps={STEP.phase: Ramp("requests/s", (), 1, 2, rules=rules)})
    harness.driver.start(second, "cp", harness.halted, harness.clock.unix_s())
    harness.driver.grant(fx.GrantRequests(1, 20, harness.clock.now_s() + 1.0, last=True))
    harness.wait_for_result()
    names = [request.body["metadata"]["name"] for request in harness.server.requests if request.body]
    assert {name.split("-")[2] for name in names} == {str(owner)}
