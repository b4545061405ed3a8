"""Collecting memory facts before, during and after a step."""

import json
import queue
import threading
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

import pytest

from stressor.access.ssh.base import Completed, Remote
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Ramp, RampLevel, SearchRules
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.journal.writer import encode_value
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import StepFact
from stressor.measure.workloads.base.collector_threads import wait_for_collectors
from stressor.measure.workloads.base.host_memory import CollectionPoint
from stressor.measure.workloads.memory import collector
from stressor.measure.workloads.memory.collector import MAX_EVENTS, MemoryCollector
from tests.safety.guard.trees import eventually
from tests.support.controller_scenario import ControllerScenario
from tests.support.fake_clock import ManualClock
from tests.support.fake_kube import ApiFault, FakeKube
from tests.support.fake_ssh import FakeFault, FakeHost, FakeRemote
from tests.support.paths import FIXTURE_DIR
from tests.support.phase_evidence import build_phase, build_series, build_step

STEP = make_step(kind="memory", nodes=("n1",), params={"bytes": "1GiB"})
FIXTURES = FIXTURE_DIR / "node_config"
Facts = dict[str, list[Mapping[str, object]]]


def build_host_output(kills: int, *log: str) -> Completed:
    lines = (
        "stressor-facts memory",
        "meminfo=MemTotal: 8000000 kB",
        "meminfo=MemAvailable: 6000000 kB",
        f"vmstat=oom_kill {kills}",
        *(f"kill={line}" for line in log),
        "end memory",
        (FIXTURES / "rke2.txt").read_text(),
    )
    return Completed(0, "\n".join(lines).encode(), b"", 0.1)


@dataclass(slots=True)
class Harness:
    """A node, its host, and the recorded facts by topic, encoded as in the journal."""

    machine: FakeHost = field(default_factory=lambda: FakeHost(Host("n1", ()), {("sh",): build_host_output(3)}))
    kube: FakeKube = field(default_factory=FakeKube)
    facts: Facts = field(default_factory=lambda: defaultdict(list))
    events: ev.EventQueue = field(default_factory=queue.SimpleQueue)

    def build_collector(self) -> MemoryCollector:
        hosts = {"n1": self.machine.host}
        return MemoryCollector(hosts, str, self.kube, self.connect, self.fact, ManualClock(), self.events)

    def connect(self, host: Host) -> Remote:
        return FakeRemote(self.machine)

    def fact(self, step: int, topic: str, data: Mapping[str, object]) -> None:
        assert step == STEP.index
        self.facts[topic].append(json.loads(json.dumps(encode_value(data))))

    def add_event(self, reason: str, kind: str, name: str, message: str, count: int = 1, node: str = "") -> None:
        about = {"kind": kind, "name": name}
        fields = {"metadata": {"name": f"{name}.{reason}"}, "reason": reason, "message": message}
        resource = {**fields, "kind": "Event", "involvedObject": about, "count": count, "source": {"host": node}}
        self.kube.api.add_object("/api/v1/namespaces/default/events", resource)


@pytest.fixture
def harness() -> Harness:
    created = Harness()
    created.kube.api.add_node("n1")
    created.kube.api.add_node("n2", ready="Unknown")
    return created


def get_due_point(state: RunState, at_s: float) -> CollectionPoint | None:
    return Harness().build_collector().get_due_point(state, at_s)


def test_collection_point_follows_run_stage() -> None:
    story = ControllerScenario(make_plan(STEP))
    assert get_due_point(story.state, story.at_s) is None
    story.advance_to_starting()
    assert get_due_point(story.state, story.at_s) is CollectionPoint.BEFORE
    story.report_created().report_load_seen("n1")
    assert get_due_point(story.state, story.at_s) is None
    assert get_due_point(story.state, story.at_s + STEP.hold_s / 2) is CollectionPoint.HELD
    story.report_finished("n1")
    assert story.is_at(Stage.PROVING)
    assert get_due_point(story.state, story.at_s) is CollectionPoint.AFTER
    assert get_due_point(story.report_proofs().state, story.at_s) is None


def test_nothing_is_collected_for_other_kinds() -> None:
    assert get_due_point(ControllerScenario(make_plan(make_step(kind="cpu"))).advance_to_starting().state, 3.0) is None


def test_nothing_is_collected_during_the_kill() -> None:
    story = (
        ControllerScenario(make_plan(STEP)).advance_to_starting().report_created().report_load_seen("n1").request_stop()
    )
    assert get_due_point(story.state, story.at_s + 60.0) is None


def test_host_query_records_memory_and_eviction_config(harness: Harness) -> None:
    harness.build_collector().collect_from_host(STEP, CollectionPoint.BEFORE, harness.machine.host)
    (node,) = harness.facts["node"]
    assert (node["when"], node["node"], node["oom_kills"]) == ("before", "n1", 3)
    assert node["available_bytes"] == 6000000 * 1024
    (setup,) = harness.facts["setup"]
    assert (setup["node"], setup["severity"]) == ("n1", "serious")
    assert "the OOM killer runs before the kubelet evicts" in str(setup["reason"])


def test_eviction_config_is_read_only_before_load(harness: Harness) -> None:
    harness.build_collector().collect_from_host(STEP, CollectionPoint.AFTER, harness.machine.host)
    assert "setup" not in harness.facts
    assert len(harness.facts["node"]) == 1


@pytest.mark.parametrize("fault", [FakeFault.UNREACHABLE, FakeFault.FROZEN, FakeFault.LYING])
def test_unresponsive_host_is_recorded_as_problem(harness: Harness, fault: FakeFault) -> None:
    harness.machine.fault = fault
    harness.build_collector().collect_from_host(STEP, CollectionPoint.BEFORE, harness.machine.host)
    assert harness.facts["node"] == [{"when": "before", "node": "n1", "problem": "the host did not respond"}]


def test_evictions_on_other_nodes_neither_count_nor_displace_those_that_do(harness: Harness) -> None:
    collector = harness.build_collector()
    collector.collect_from_api(STEP, CollectionPoint.BEFORE)
    nodes_by_pod = {f"batch-{number}": "n2" for number in range(MAX_EVENTS)}
    nodes_by_pod |= {"loaded": "n1", "removed": "n3", "unnamed": ""}
    for pod, node in nodes_by_pod.items():
        harness.add_event("Evicted", "Pod", pod, "The node was low on resource: memory.", node=node)
    collector.collect_from_api(STEP, CollectionPoint.AFTER)
    (events,) = harness.facts["events"]
    assert isinstance(events["found"], list)
    assert {event["name"] for event in events["found"]} == {"loaded", "removed", "unnamed"}


def test_api_query_records_all_nodes_and_new_events(harness: Harness) -> None:
    collector = harness.build_collector()
    harness.add_event("SystemOOM", "Node", "n1", "victim process: java", count=1)
    harness.add_event("Unhealthy", "Pod", "web", "not asked for")
    collector.collect_from_api(STEP, CollectionPoint.BEFORE)
    assert harness.facts["load"] == [{"held_bytes": 2**30}]
    nodes = [(record["node"], record["ready"], record["memory_pressure"]) for record in harness.facts["node"]]
    assert nodes == [("n1", True, False), ("n2", None, False)]
    repeated = next(o for o in harness.kube.api.objects.values() if o.get("reason") == "SystemOOM")
    repeated["count"] = 2
    harness.add_event("Evicted", "Pod", "web", "The node was low on resource: memory.")
    collector.collect_from_api(STEP, CollectionPoint.AFTER)
    (events,) = harness.facts["events"]
    new_events = events["found"]
    assert isinstance(new_events, list)
    assert sorted(record["reason"] for record in new_events) == ["Evicted", "SystemOOM"]


def test_forbidden_event_list_is_unknown(harness: Harness) -> None:
    harness.kube.api.denied.add(("list", "events"))
    collector = harness.build_collector()
    for when in (CollectionPoint.BEFORE, CollectionPoint.AFTER):
        collector.collect_from_api(STEP, when)
    assert [record["found"] for record in harness.facts["events"]] == [None, None]
    assert "403" in str(harness.facts["events"][0]["problem"])


def test_one_failed_api_query_does_not_affect_later_ones(harness: Harness) -> None:
    harness.kube.api.inject_fault(ApiFault("GET", "/api/v1/nodes"))
    collector = harness.build_collector()
    collector.collect_from_api(STEP, CollectionPoint.HELD)
    collector.collect_from_api(STEP, CollectionPoint.AFTER)
    assert len(harness.facts["node"]) == 2


def test_observer_starts_each_query_once_without_blocking(harness: Harness) -> None:
    story, connected = ControllerScenario(make_plan(STEP)).advance_to_starting(), queue.SimpleQueue[str]()
    held = threading.Event()

    def connect(host: Host) -> Remote:
        connected.put(host.name)
        held.wait(10.0)
        return harness.connect(host)

    collector = harness.build_collector()
    collector.connect = connect
    for _ in range(3):
        collector.observe_event(story.state, ev.Tick(story.at_s, 0.0), ())
    assert connected.get(timeout=10.0) == "n1"
    held.set()
    collector.observe_event(story.request_stop().state, ev.Tick(story.at_s, 0.0), ())
    assert wait_for_collectors(10.0)
    assert len(harness.facts["setup"]) == 1


def test_collected_facts_feed_the_phase_analysis(harness: Harness) -> None:
    """From host and API responses to a verdict, through the journal's JSON encoding."""
    facts, collector = list[StepFact](), harness.build_collector()
    at_s = {CollectionPoint.BEFORE: 29.0, CollectionPoint.HELD: 40.0, CollectionPoint.AFTER: 51.0}
    for when in CollectionPoint:
        harness.facts.clear()
        collector.collect_from_api(STEP, when)
        collector.collect_from_host(STEP, when, harness.machine.host)
        for topic, records in harness.facts.items():
            facts += [StepFact(at_s[when], topic, record) for record in records]
    held = build_step(0, ["n1"], metrics={"written_bytes": 2.0**30})
    latency = build_series("apiserver_readyz_s", "n1", {float(at): 0.1 for at in range(100)})
    result = evaluate_phase(build_phase("memory", [replace(held, facts=tuple(facts))], [latency]))
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    setup, _unjudged = result.findings
    assert setup.code == "node-eviction-config"
    assert setup.text.startswith("n1: no memory.available")


RAMP = Ramp("bytes", (RampLevel(2.0**30, STEP.params),), 1, 1, fills_memory=True)


def observe_ramp(harness, stage, observe=None, ramp=RAMP):
    state = ControllerScenario(make_plan(STEP, ramps={STEP.phase: ramp} if ramp else {})).state.enter_stage(stage, 0.0)
    observe = observe or harness.build_collector().observe_event
    observe(state, ev.Tick(0.0, 0.0), ())
    return observe


def wait_for_first_readings(harness):
    assert eventually(lambda: harness.facts["setup"] and len(harness.facts["node"]) == 3)


def test_one_login_in_the_baseline_serves_the_whole_step(harness):
    collector, logins = harness.build_collector(), []
    collector.connect = lambda host: logins.append(host.name) or harness.connect(host)
    observe = observe_ramp(harness, Stage.BASELINE, collector.observe_event)
    assert wait_for_collectors(10.0)
    assert logins == ["n1"]
    for stage in (Stage.STARTING, Stage.PROVING):
        observe_ramp(harness, stage, observe)
    assert harness.events.get(timeout=10.0).is_final
    assert logins == ["n1"]


def test_victims_of_a_stopped_step_are_read_without_the_api(harness):
    observe = observe_ramp(harness, Stage.STARTING)
    wait_for_first_readings(harness)
    harness.machine.commands = {("sh",): build_host_output(4, "[9.1] Out of memory: Killed process 7 (java) x")}
    story = ControllerScenario(make_plan(STEP)).advance_to_starting().report_created().report_load_seen("n1")
    observe(story.request_stop().report_proofs().state, ev.Tick(0.0, 0.0), ())
    assert wait_for_collectors(10.0)
    assert [fact.get("killed") for fact in harness.facts["node"] if fact["when"] == "after"] == [["node java[7]"]]


@pytest.mark.parametrize("ramp", [RAMP, None])
def test_oom_kill_is_reported_while_the_load_runs(harness, monkeypatch, ramp):
    monkeypatch.setattr(collector, "HOST_POLL_PERIOD_S", 0.01)
    observe = observe_ramp(harness, Stage.STARTING, ramp=ramp)
    wait_for_first_readings(harness)
    assert harness.events.empty()
    kill = "[9.1] oom-kill:constraint=CONSTRAINT_NONE,global_oom,task_memcg=/a,task=java,pid=7,uid=0"
    harness.machine.commands = {("sh",): build_host_output(4, kill)}
    event = harness.events.get(timeout=10.0)
    assert (event.faults, event.is_final) == (("n1 ran out of memory, and the kernel killed java[7]",), False)
    observe_ramp(harness, Stage.ABORTING, observe)
    assert wait_for_collectors(10.0)


def test_final_check_of_a_ramp_names_what_it_could_not_read(harness):
    harness.kube.api.denied.add(("list", "events"))
    observe = observe_ramp(harness, Stage.STARTING)
    wait_for_first_readings(harness)
    observe_ramp(harness, Stage.PROVING, observe)
    assert harness.events.get(timeout=10.0) == ev.MemoryChecked(
        0.0, 0, (), ("the API did not list the evictions",), True
    )


@pytest.mark.parametrize(("next_gib", "fits"), [(4, True), (5, False)])
def test_search_checks_that_the_next_level_fits_after_an_early_end(harness, next_gib, fits):
    ramp = replace(RAMP, levels=(*RAMP.levels, RampLevel(next_gib * 2.0**30, {})), rules=SearchRules(0.25))
    observe = observe_ramp(harness, Stage.STARTING, ramp=ramp)
    wait_for_first_readings(harness)
    for stage in (Stage.ENDING, Stage.PROVING):
        observe_ramp(harness, stage, observe, ramp)
    event = harness.events.get(timeout=10.0)
    assert event.is_final
    assert ["only 4.96 GiB to spare" in text for text in event.unknowns] == ([] if fits else [True])


def test_real_group_kill_on_cgroup_v2_is_one_known_victim(harness):
    observe = observe_ramp(harness, Stage.STARTING)
    wait_for_first_readings(harness)
    log = (FIXTURE_DIR / "systemd_node/oom-kill.txt").read_text().splitlines()
    harness.machine.commands = {("sh",): build_host_output(3 + 2, *log)}
    observe_ramp(harness, Stage.PROVING, observe)
    event = harness.events.get(timeout=10.0)
    while not event.is_final:
        event = harness.events.get(timeout=10.0)
    assert (event.faults, event.unknowns) == (("n1 ran out of memory, and the kernel killed dd[7058]",), ())


def test_logout_that_hangs_does_not_block_the_controller(harness, monkeypatch):
    has_returned, waits = threading.Event(), []
    monkeypatch.setattr(FakeRemote, "close", lambda _: waits.append(has_returned.wait(5.0)))
    observe = observe_ramp(harness, Stage.BASELINE)
    assert wait_for_collectors(10.0)
    observe_ramp(harness, Stage.ENDED, observe)
    has_returned.set()
    assert wait_for_collectors(10.0)
    assert waits == [True]
