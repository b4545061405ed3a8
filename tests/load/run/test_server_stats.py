"""Server statistics, from scrapes through step facts to measurements by verb."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

import pytest

from stressor.base.common.results import Measurement
from stressor.base.model.plans import Ramp, SearchRules
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.engine.signals import apiserver_metrics, etcd
from stressor.engine.signals.apiserver_metrics import ApiScrape
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run.monitors import MAX_MEMORY_RECORDS, ServerStatsRecorder
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base import api_latency
from stressor.measure.workloads.base.analysis import StepFact, TimeWindow
from stressor.measure.workloads.base.slowest_webhook import SlowestWebhook, list_slowest_webhooks
from tests.engine.signals.test_apiserver_metrics import (
    FIXTURES,
    GET,
    PUT,
    build_scrape,
    format_histogram,
    load_recording,
)
from tests.measure.workloads.api.test_analysis import build_api_step, evaluate_steps
from tests.measure.workloads.cpu.test_analysis import build_ramp
from tests.support.controller_scenario import ControllerScenario
from tests.support.phase_evidence import build_phase, build_step

LIST = 'verb="LIST",scope="cluster",resource="pods"'


@dataclass
class StatsHarness:
    """One API server and one etcd, scraped at given times."""

    kind: str
    hold_s: float = 30.0
    at_s: float = 0.0
    facts: list[StepFact] = field(default_factory=list)
    page: ApiScrape | str = ""

    def __post_init__(self) -> None:
        self.recorder = ServerStatsRecorder(lambda: self.at_s, self.record_fact)
        self.read = self.recorder.wrap_apiserver_scraper("n1", lambda _: self.page)
        self.state = ControllerScenario(make_plan(make_step(kind=self.kind, hold_s=self.hold_s))).state

    def record_fact(self, _: int, topic: str, data: Mapping[str, object]) -> None:
        self.facts.append(StepFact(self.at_s, topic, json.loads(json.dumps(data, allow_nan=False))))

    def scrape_at(self, at_s: float, page: ApiScrape | str) -> None:
        self.at_s, self.page = at_s, page
        assert self.read(1.0) is page

    def tick(self, stage: Stage = Stage.LOADING, since_s: float = 0.0) -> None:
        observer = self.recorder.observe_event
        observer(self.state.enter_stage(stage, since_s), ev.Tick(self.at_s, 0.0), ())


def scrape_requests(*times_s: float) -> StatsHarness:
    """Between two scrapes: ten fast GETs, six slow cluster-wide LISTs and one PUT."""
    bench = StatsHarness("cpu")
    for n, at_s in enumerate(times_s):
        made = {GET: (0.001,) * 10 * n, LIST: (0.5,) * 6 * n, PUT: (0.01,) * n}
        bench.scrape_at(at_s, build_scrape({labels: item for labels, item in made.items() if item}))
    return bench


def compute_measurements(bench: StatsHarness, held: TimeWindow) -> dict[str, Measurement]:
    bench.tick()
    evidence = build_phase("cpu", [replace(build_step(0, ("n1",)), facts=tuple(bench.facts))])
    return {item.name: item for item in api_latency.measure_verb_latencies(evidence, (held,))}


def test_recorded_window_is_split_by_verb_and_scope() -> None:
    by_name = apiserver_metrics.compute_windows_by_verb(load_recording("before"), load_recording("after"))
    assert min(by_name[f"{verb}_resource"].count for verb in ("get", "post", "delete")) >= 40
    assert not [name for name in by_name if name.startswith("watch")]


def test_i4_nothing_is_counted_across_a_restart() -> None:
    assert apiserver_metrics.compute_windows_by_verb(build_scrape({}), build_scrape({GET: (0.1,)}, start_s=8.0)) == {}


def test_windows_within_a_step_are_added_up() -> None:
    by_name = compute_measurements(scrape_requests(27.0, 37.0, 47.0, 57.0, 67.0), TimeWindow(30.0, 60.0))
    assert {name: item.n for name, item in by_name.items()} == {
        "apiserver_get_resource_p50_s": 20,
        "apiserver_get_resource_p99_s": 20,
        "apiserver_list_cluster_p50_s": 12,
        "apiserver_list_cluster_p99_s": 12,
    }
    slow = by_name["apiserver_list_cluster_p50_s"]
    assert slow.value == pytest.approx(0.55)
    assert (slow.low, slow.high) == (0.1, 1.0)
    assert slow.source == api_latency.VERB_LATENCY_SOURCE


def test_short_step_has_the_same_measurement_source() -> None:
    """The history identifies a measurement by its source."""
    by_name = compute_measurements(scrape_requests(17.0, 27.0, 37.0, 47.0), TimeWindow(30.0, 38.0))
    item = by_name["apiserver_get_resource_p50_s"]
    assert (item.n, item.source) == (10, api_latency.VERB_LATENCY_SOURCE)


def test_a_damaged_fact_is_left_out() -> None:
    bench = scrape_requests(30.0, 40.0)
    bench.facts.append(StepFact(1.0, api_latency.API_VERBS_TOPIC, {"edges_s": [1], "verbs": {"x": {"counts": []}}}))
    assert compute_measurements(bench, TimeWindow(30.0, 50.0))["apiserver_get_resource_p50_s"].n == 10


def test_cpu_ramp_and_api_load_report_latency_by_verb() -> None:
    bench = scrape_requests(10.0, 20.0, 30.0, 40.0, 50.0)
    bench.tick()
    evidence = build_ramp(0.1, 0.1)
    first = replace(evidence.steps[0], facts=tuple(bench.facts))
    counts = {f.name: f.n for f in evaluate_phase(replace(evidence, steps=(first, evidence.steps[1]))).measurements}
    assert counts["at 0 cores: apiserver_get_resource_p99_s"] == 20
    assert counts["at 0.5 cores: apiserver_list_cluster_p50_s"] == 12
    result = evaluate_steps(replace(build_api_step(), facts=(*build_api_step().facts, *bench.facts)))
    (item,) = (f for f in result.measurements if f.name == "apiserver_get_resource_p50_s")
    assert (item.n, item.source) == (20, f"{api_latency.VERB_LATENCY_SOURCE}, step 0")


def test_idle_windows_are_held_for_the_next_step() -> None:
    bench = scrape_requests(0.0, 10.0, 20.0)
    bench.tick(Stage.BASELINE)
    assert bench.facts == []
    bench.tick(Stage.COOLING, since_s=5.0)
    assert [item.data["from_s"] for item in bench.facts] == [0.0]
    bench.tick()
    assert [item.data["from_s"] for item in bench.facts] == [0.0, 10.0]


@pytest.mark.parametrize(("kind", "records"), [("soak", MAX_MEMORY_RECORDS), ("disk", 0)])
def test_soak_records_minimum_memory_in_few_records(kind: str, records: int) -> None:
    bench = StatsHarness(kind, hold_s=3600.0)
    page = (FIXTURES.with_name("etcd") / "after.txt").read_bytes()
    of_etcd = bench.recorder.wrap_etcd_scraper("n2", lambda _: page)
    for n in range(1, 361):
        size = f"process_resident_memory_bytes {1 + n % 3}e+08"
        bench.scrape_at(10.0 * n, build_scrape({GET: (0.1,) * n}, size))
        assert of_etcd(1.0) is page
        bench.tick()
    minimums = {"etcd": {"n2": 33161216}, "apiserver": {"n1": 10**8}}
    assert [item.data for item in bench.facts] == [minimums] * records


@pytest.mark.parametrize("end", [b"3.3", b"NaN\n", b"much\n"])
def test_i4_memory_that_cannot_be_read_is_unknown(end: bytes) -> None:
    assert etcd.parse_resident_bytes(b"# TYPE\nprocess_resident_memory_bytes " + end) is None


def build_webhook_scrape(rounds, start_s=7.0):
    """In each round, `policy` takes 0.4 s on average over two operations. `rare` is slower, but called only once."""
    calls = {
        'name="policy",operation="CREATE"': (0.2,) * 3,
        'name="policy",operation="UPDATE"': (0.6,) * 3,
        'name="mesh",operation="CREATE"': (0.01,) * 50,
        'name="rare",operation="CREATE"': (9.0,),
    }
    lines = []
    for labels, times_s in calls.items():
        lines += format_histogram("apiserver_admission_webhook_admission_duration_seconds", labels, times_s * rounds)
    return build_scrape({}, *lines, start_s=start_s)


@pytest.mark.parametrize("is_search", [True, False])
def test_slowest_webhook_is_recorded_in_a_capacity_search_but_not_across_a_restart(is_search):
    bench = StatsHarness("memory")
    ramp = Ramp("bytes", (), 1, 9, rules=SearchRules(0.25) if is_search else None)
    bench.state = replace(bench.state, plan=replace(bench.state.plan, ramps={bench.state.step.phase: ramp}))
    bench.scrape_at(0.0, build_webhook_scrape(1))
    bench.scrape_at(10.0, build_webhook_scrape(1))
    bench.tick(Stage.COOLING)
    assert bench.facts == []
    bench.scrape_at(20.0, build_webhook_scrape(2))
    bench.scrape_at(30.0, build_webhook_scrape(5, start_s=25.0))
    bench.tick()
    phase = build_phase("memory", [replace(build_step(0, ("n1",)), facts=tuple(bench.facts))])
    expected = [SlowestWebhook("n1", 10.0, "", 0.0), SlowestWebhook("n1", 20.0, "policy", pytest.approx(0.4))]
    assert list_slowest_webhooks(phase) == (expected if is_search else [])
