"""The Job watcher: one result per node once all of its pods have ended, and pod startup times."""

import copy
import queue
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from stressor.access.kube.capacity import FreeResources, compute_free_capacity
from stressor.access.kube.job import build_job_manifest, build_job_name, build_namespace_manifests
from stressor.access.kube.model import NodeFacts, NodeRequests
from stressor.base.errors import KubeError
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Plan, Ramp, RampLevel
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage
from stressor.lab.simulation.scenarios import NODES, make_plan, make_step
from stressor.load.run.job_watcher import JobProgress, JobWatcher, merge_pod_results
from stressor.measure.pod_startup import PodStartupRecorder
from stressor.measure.registry import TRAITS_BY_KIND, evaluate_phase, get_workload
from stressor.measure.report.results.phases import collect_evidence
from tests.support import journals
from tests.support.fake_clock import ManualClock
from tests.support.fake_kube import ApiFault, FakeKube, Object

STEP = make_step(kind="density", params={"pods": 3})
PLACED = {"type": "PodScheduled", "status": "True", "lastTransitionTime": "2027-01-15T08:00:01Z"}
GOOD = {"exitCode": 0, "startedAt": "2027-01-15T08:00:09Z"}


@dataclass(slots=True)
class WatcherHarness:
    """In-memory Jobs that are polled on demand. `facts` are (topic, data) pairs."""

    plan: Plan = field(default_factory=lambda: make_plan(STEP))
    kube: FakeKube = field(default_factory=FakeKube)
    clock: ManualClock = field(default_factory=ManualClock)
    events: queue.SimpleQueue[ev.Event] = field(default_factory=queue.SimpleQueue)
    facts: list[tuple[str, Mapping[str, object]]] = field(default_factory=list)
    notes: list[tuple[str, str]] = field(default_factory=list)
    watcher: JobWatcher = field(init=False)
    startups: PodStartupRecorder = field(init=False)
    loads: dict[str, JobProgress] = field(init=False)

    def __post_init__(self) -> None:
        for node in NODES:
            self.kube.api.add_node(node)
        self.watcher = JobWatcher(
            self.plan, self.clock, self.events, self.kube, str, self.record_note, self.record_fact
        )
        self.startups = PodStartupRecorder(self.plan, self.kube, str, self.record_fact)
        self.startups.read_capacity()
        self.loads = self.watcher.list_expected_jobs()
        run, step = self.plan.run, self.plan.steps[0]
        kind = get_workload(step.kind)
        spaces = build_namespace_manifests(run=run, namespace="stressor-r1", jobs=2, host_path=False)
        self.kube.apply_namespace(spaces, deadline_s=1.0)
        for node in step.nodes:
            job = build_job_manifest(
                run=run,
                namespace="stressor-r1",
                image="i",
                step=step,
                node=node,
                argv=("sleep", "1"),
                start_by_unix_s=1,
                end_by_unix_s=2,
                deadline_s=9.0,
                needs=kind.get_requirements(step.params),
            )
            self.kube.create_job(job, deadline_s=1.0)

    def record_note(self, topic: str, text: str) -> None:
        assert topic == "waiting", text
        self.notes.append((topic, text))

    def record_fact(self, step: int, topic: str, data: Mapping[str, object]) -> None:
        assert step == 0
        self.facts.append((topic, data))

    def list_pod_facts(self) -> list[Any]:
        return [data for topic, data in self.facts if topic == "pods"]

    def poll_once(self) -> list[ev.LoadFinished]:
        """Poll once and return the resulting events."""
        self.clock.advance(1.0)
        self.watcher.poll_pods(self.loads, self.startups)
        finished = []
        while not self.events.empty():
            event = self.events.get()
            assert isinstance(event, ev.LoadFinished)
            finished.append(event)
        return finished

    def get_pod(self, node: str, index: int) -> Object:
        name = f"{build_job_name(self.plan.run, 0, node)}-{index}"
        return self.kube.api.objects[f"/api/v1/namespaces/stressor-r1/pods/{name}"]

    def finish_pod(self, node: str, index: int, *, code: int = 0) -> None:
        ended = GOOD | {"exitCode": code}
        self.get_pod(node, index)["status"] = {
            "phase": "Failed" if code else "Succeeded",
            "containerStatuses": [{"name": "load", "state": {"terminated": ended}}],
        }


def test_a_node_has_one_result_when_its_last_pod_has_ended() -> None:
    bench = WatcherHarness()
    for index in (0, 1):
        bench.finish_pod("n1", index)
    assert bench.poll_once() == []
    bench.finish_pod("n1", 2)
    (event,) = bench.poll_once()
    assert (event.result.node, event.result.verdict) == ("n1", Verdict.PASS)
    assert event.result.metrics == {"pods_count": 3.0, "pods_passed_count": 3.0}
    assert bench.poll_once() == []


def test_ramp_step_ends_with_the_pods_of_its_level_and_not_of_its_ceiling() -> None:
    ramp = Ramp("pods", (RampLevel(2, {"pods": 2}), RampLevel(3, {"pods": 3})), stride=1, max_steps=1)
    bench = WatcherHarness(make_plan(STEP, ramps={STEP.phase: ramp}))
    for index in (0, 1):
        bench.finish_pod("n1", index)
    chosen = replace(bench.plan, steps=(replace(STEP, params={"pods": 2}),))
    bench.watcher.monitor.observe_event(
        RunState(chosen, Stage.LOADING, 0.0, TRAITS_BY_KIND, started=True), ev.Tick(0.0, 0.0), ()
    )
    bench.watcher.poll_pods(bench.loads, bench.startups)
    events = (bench.events.get() for _ in range(bench.events.qsize()))
    (result,) = (event.result for event in events if isinstance(event, ev.LoadFinished))
    assert (result.verdict, result.metrics["pods_count"]) == (Verdict.PASS, 2.0)


@pytest.mark.parametrize(
    ("current_step", "running_pods", "listed_pods"),
    [(1, 0, 0), (0, 0, 6), (1, 1, 6)],
    ids=["earlier-step", "current-step", "earlier-step-with-a-running-pod"],
)
def test_only_finished_earlier_steps_are_no_longer_listed(current_step, running_pods, listed_pods) -> None:
    bench = WatcherHarness(make_plan(STEP, replace(STEP, index=1)))
    lists = []
    bench.watcher.observe_pods = lambda _at_s, pods: lists.append(pods)
    pods = [(node, index) for node in NODES for index in range(3)]
    for node, index in pods[running_pods:]:
        bench.finish_pod(node, index)
    state = RunState(bench.plan, Stage.LOADING, 0.0, TRAITS_BY_KIND, started=True, step_index=current_step)
    bench.watcher.monitor.observe_event(state, ev.Tick(0.0, 0.0), ())
    for _ in range(2):
        bench.watcher.poll_pods(bench.loads, bench.startups)
    assert [len(pods) for pods in lists] == [6, listed_pods]


def test_node_result_is_that_of_its_worst_pod() -> None:
    bench = WatcherHarness()
    for index in range(3):
        bench.finish_pod("n1", index, code=137 if index else 0)
    (event,) = bench.poll_once()
    assert event.result.verdict is Verdict.UNKNOWN
    assert event.result.problems == ("2 of 3 pods: exited with status 137",)


def test_failed_job_counts_its_deleted_pods() -> None:
    bench = WatcherHarness()
    assert bench.poll_once() == []
    job = build_job_name(bench.plan.run, 0, "n1")
    bench.finish_pod("n1", 0, code=137)
    for index in (1, 2):
        del bench.kube.api.objects[f"/api/v1/namespaces/stressor-r1/pods/{job}-{index}"]
    # The Job may still create pods until its own status says that it has failed.
    assert bench.poll_once() == []
    ended = [{"type": "Failed", "status": "True"}]
    bench.kube.api.objects[f"/apis/batch/v1/namespaces/stressor-r1/jobs/{job}"]["status"] = {"conditions": ended}
    (event,) = bench.poll_once()
    assert event.result.problems == ("1 of 3 pods: exited with status 137", "2 of 3 pods: deleted before it finished")


def mark_deleted(pod: Object) -> None:
    pod["metadata"]["deletionTimestamp"] = "2027-01-15T08:00:10Z"
    ended = {"name": "load", "state": {"terminated": {"exitCode": 143}}}
    pod["status"] = {"phase": "Failed", "containerStatuses": [ended]}


@pytest.mark.parametrize(("kind", "params"), [("cpu", {}), ("density", {"pods": 3})])
@pytest.mark.parametrize("is_surplus", [True, False])
def test_deleted_pod_counts_only_if_its_job_needed_it(kind, params, *, is_surplus: bool) -> None:
    bench = WatcherHarness(make_plan(replace(STEP, kind=kind, params=params, nodes=("n1",))))
    objects = bench.kube.api.objects
    (path, pod), *others = ((path, stored) for path, stored in objects.items() if stored.get("kind") == "Pod")
    for index in range(1, 1 + len(others)):
        bench.finish_pod("n1", index)
    if is_surplus:
        pod = objects[f"{path}x"] = copy.deepcopy(pod)
        pod["metadata"] |= {"name": f"{pod['metadata']['name']}x", "uid": "surplus"}
    mark_deleted(pod)
    verdicts = [event.result.verdict for event in bench.poll_once()]
    assert verdicts == ([] if is_surplus else [Verdict.UNKNOWN])


def test_finished_nodes_are_reported_if_jobs_cannot_be_listed() -> None:
    bench = WatcherHarness()
    assert bench.poll_once() == []
    for index in range(3):
        bench.finish_pod("n1", index)
    for index in (1, 2):
        name = f"{build_job_name(bench.plan.run, 0, 'n2')}-{index}"
        del bench.kube.api.objects[f"/api/v1/namespaces/stressor-r1/pods/{name}"]
    bench.finish_pod("n2", 0)
    bench.kube.api.inject_fault(ApiFault("GET", "/jobs"))
    with pytest.raises(KubeError):
        bench.poll_once()
    reported = bench.events.get_nowait()
    assert isinstance(reported, ev.LoadFinished)
    assert reported.result.node == "n1"


def test_single_pod_result_is_passed_through() -> None:
    only = LoadResult("n1", Verdict.PASS, {"write_iops": 3.0}, ("a note",))
    assert merge_pod_results("n1", 1, [only]) is only


def test_pod_timestamps_are_recorded_once_and_kept_after_exit() -> None:
    bench = WatcherHarness()
    pod_object = bench.get_pod("n1", 0)
    pod_object["metadata"]["creationTimestamp"] = "2027-01-15T08:00:00Z"
    bench.poll_once()
    bench.poll_once()
    network = {"type": "PodReadyToStartContainers", "status": "True"}
    pod_object["status"]["conditions"] = [PLACED, network | {"lastTransitionTime": "2027-01-15T08:00:07Z"}]
    bench.poll_once()
    bench.finish_pod("n1", 0)
    pod_object["status"]["conditions"] = [network | {"status": "False", "lastTransitionTime": "2027-01-15T08:00:30Z"}]
    bench.poll_once()
    bench.poll_once()
    reported = bench.list_pod_facts()
    assert [(data["node"], data["expected"]) for data in reported] == [("n1", 3)] * 3
    (last,) = reported[-1]["pods"].values()
    created_s = 1_800_000_000.0
    assert last == {
        "created_unix_s": created_s,
        "scheduled_unix_s": created_s + 1,
        "networked_unix_s": created_s + 7,
        "started_unix_s": created_s + 9,
        "started_seen_unix_s": bench.clock.unix_s() - 1,
    }


def test_i4_no_observation_time_is_recorded_after_a_polling_gap() -> None:
    bench = WatcherHarness()
    bench.poll_once()
    bench.get_pod("n1", 0)["metadata"]["creationTimestamp"] = "2027-01-15T08:00:00Z"
    bench.clock.advance(5.0)
    bench.poll_once()
    (reported,) = bench.list_pod_facts()
    assert list(reported["pods"].values()) == [{"created_unix_s": 1_800_000_000.0}]


def test_node_pod_capacity_is_recorded_before_its_pods() -> None:
    bench = WatcherHarness()
    bench.get_pod("n1", 0)["metadata"]["creationTimestamp"] = "2027-01-15T08:00:00Z"
    bench.poll_once()
    (topic, data), _ = bench.facts
    # 1.9 cores and nothing on it: 19 pods at 100m each.
    assert topic == "ceiling"
    assert data == {"node": "n1", "pods": 19, "binds": "CPU requests", "unknown": ()}


def test_capacity_is_not_queried_for_one_pod_per_node() -> None:
    bench = WatcherHarness(plan=make_plan(replace(STEP, kind="cpu", params={})))
    requested = [request.path for request in bench.kube.api.requests]
    assert "/api/v1/nodes" not in requested


def test_phase_is_evaluated_from_the_recorded_pod_facts() -> None:
    bench = WatcherHarness()
    for node in NODES:
        for index in range(3):
            bench.finish_pod(node, index)
            pod = bench.get_pod(node, index)
            pod["metadata"]["creationTimestamp"] = "2027-01-15T08:00:00Z"
            pod["status"]["conditions"] = [PLACED]
    bench.poll_once()
    notes = [(2.0, "note.Fact", {"step": 0, "topic": topic, "data": data}) for topic, data in bench.facts]
    started = journals.build_effect_item(1.0, fx.StartLoad(STEP, 1.0))
    (phase,) = collect_evidence(journals.build_journal([started, *notes]))
    result = evaluate_phase(phase)
    assert result.measured == "scheduler p50 1 s, kubelet p50 8 s"
    assert result.bottleneck == ""
    # 8 s, give or take 3 s, is too near to the limit of 5 s.
    assert result.verdict is Verdict.UNKNOWN


def test_free_addresses_come_from_the_pod_cidr() -> None:
    node = NodeFacts("n1", "u", "n1", True, False, False, (), (), 4.0, 8, pod_limit=110)
    requested = NodeRequests("n1", 1.0, 2, pods=9, addresses=3)
    assert compute_free_capacity(node, requested) == FreeResources(3.0, 6, 101, None)
    assert compute_free_capacity(replace(node, pod_cidr="10.42.0.0/26"), requested).addresses == 58
    assert compute_free_capacity(node, None) == FreeResources(4.0, 8, 110, None)
    assert compute_free_capacity(node, replace(requested, cpu_cores=None)).cpu_cores is None


@pytest.mark.parametrize(
    ("reason", "reported"), [("ErrImagePull", True), ("CreateContainerError", True), ("ContainerCreating", False)]
)
def test_waiting_reason_is_reported_once_per_node(reason: str, *, reported: bool) -> None:
    bench, node = WatcherHarness(), STEP.nodes[0]
    waiting = {"waiting": {"reason": reason, "message": "no such image"}}
    for index in range(2):
        bench.get_pod(node, index)["status"] = {
            "phase": "Pending",
            "containerStatuses": [{"name": "load", "state": waiting}],
        }
    assert bench.poll_once() == bench.poll_once() == []
    assert bench.notes == [("waiting", f"{node}: {reason}: no such image")] * reported


@pytest.mark.parametrize(
    ("status", "failures", "exit_code", "deadline_s", "polls", "is_read"),
    [
        pytest.param(0, 3, 0, 90.0, 4, True, id="timeouts"),
        pytest.param(502, 1, 0, 90.0, 2, True, id="bad-gateway"),
        pytest.param(502, 99, 0, 90.0, 26, False, id="retry-limit"),
        pytest.param(502, 99, 0, 15.0, 5, False, id="step-deadline"),
        pytest.param(403, 1, 0, 90.0, 1, False, id="forbidden"),
        pytest.param(502, 1, 137, 90.0, 1, False, id="killed-pod"),
    ],
)
def test_log_read_is_retried_for_a_bounded_time(status, failures, exit_code, deadline_s, polls, is_read) -> None:
    bench = WatcherHarness(make_plan(replace(STEP, kind="cpu", params={}, nodes=("n1",), deadline_s=deadline_s)))
    state = RunState(bench.plan, Stage.LOADING, 0.0, TRAITS_BY_KIND, started=True, load_since_s=bench.clock.now_s())
    bench.watcher.monitor.observe_event(state, ev.Tick(0.0, 0.0), ())
    ended = [{"name": "load", "state": {"terminated": {"exitCode": exit_code}}}]
    for stored in bench.kube.api.objects.values():
        if stored.get("kind") == "Pod":
            stored["status"] = {"phase": "Succeeded", "containerStatuses": ended}
        elif stored.get("kind") == "Job":
            stored["status"] = {"conditions": [{"type": "Complete", "status": "True"}]}
    bench.kube.api.inject_fault(ApiFault("GET", "/log", status, times=failures))
    for _ in range(polls):
        assert bench.loads
        bench.clock.advance(1.0)
        bench.watcher.poll_pods(bench.loads, bench.startups)
    events = (bench.events.get() for _ in range(bench.events.qsize()))
    (result,) = (event.result for event in events if isinstance(event, ev.LoadFinished))
    assert any("could not be read" in problem for problem in result.problems) is not is_read
