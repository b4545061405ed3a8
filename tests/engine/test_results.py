"""The Job watcher: one result per node once all of its pods have ended, and pod startup times."""

import queue
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.ceilings import FreeResources
from stressor.engine.results import Load, Results, together
from stressor.engine.startups import PodStartupRecorder, compute_free_capacity
from stressor.errors import KubeError
from stressor.findings import evaluate_phase
from stressor.kube.base import NodeFacts
from stressor.kube.pods import NodeRequests
from stressor.model import LoadResult, Plan, Verdict
from stressor.report.evidence import evidence
from stressor.testing.clock import ManualClock
from stressor.testing.kube import FakeKube, Fault, Object
from stressor.testing.story import NODES, a_plan, one_step
from stressor.workloads import get_workload
from stressor.workloads.job import build_job_manifest, build_job_name, build_namespace_manifests
from tests.report import journals

STEP = one_step(kind="density", params={"pods": 3})
PLACED = {
    "type": "PodScheduled",
    "status": "True",
    "lastTransitionTime": "2027-01-15T08:00:01Z",
}
GOOD = {"exitCode": 0, "startedAt": "2027-01-15T08:00:09Z"}


@dataclass(slots=True)
class Bench:
    """In-memory Jobs that are polled on demand. `facts` are (topic, data) pairs."""

    plan: Plan = field(default_factory=lambda: a_plan(STEP))
    kube: FakeKube = field(default_factory=FakeKube)
    clock: ManualClock = field(default_factory=ManualClock)
    events: queue.SimpleQueue[ev.Event] = field(default_factory=queue.SimpleQueue)
    facts: list[tuple[str, Mapping[str, object]]] = field(default_factory=list)
    notes: list[tuple[str, str]] = field(default_factory=list)
    results: Results = field(init=False)
    startups: PodStartupRecorder = field(init=False)
    loads: dict[str, Load] = field(init=False)

    def __post_init__(self) -> None:
        for node in NODES:
            self.kube.api.add_node(node)
        self.results = Results(self.plan, self.clock, self.events, self.kube, str, self.note, self.fact)
        self.startups = PodStartupRecorder(self.plan, self.kube, str, self.fact)
        self.startups.read_capacity()
        self.loads = self.results.loads()
        run, step = self.plan.run, self.plan.steps[0]
        kind = get_workload(step.kind)
        spaces = build_namespace_manifests(run=run, namespace="n", jobs=2, host_path=False)
        self.kube.apply_namespace(spaces, deadline_s=1.0)
        for node in step.nodes:
            job = build_job_manifest(
                run=run,
                namespace="n",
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

    def note(self, topic: str, text: str) -> None:
        assert topic == "waiting", text
        self.notes.append((topic, text))

    def fact(self, step: int, topic: str, data: Mapping[str, object]) -> None:
        assert step == 0
        self.facts.append((topic, data))

    def pods_told(self) -> list[Any]:
        return [data for topic, data in self.facts if topic == "pods"]

    def look(self) -> list[ev.LoadFinished]:
        """Poll once and return the resulting events."""
        self.clock.advance(1.0)
        self.results.look(self.loads, self.startups)
        found = []
        while not self.events.empty():
            event = self.events.get()
            assert isinstance(event, ev.LoadFinished)
            found.append(event)
        return found

    def pod(self, node: str, index: int) -> Object:
        name = f"{build_job_name(self.plan.run, 0, node)}-{index}"
        return self.kube.api.objects[f"/api/v1/namespaces/n/pods/{name}"]

    def end(self, node: str, index: int, *, code: int = 0) -> None:
        ended = GOOD | {"exitCode": code}
        self.pod(node, index)["status"] = {
            "phase": "Failed" if code else "Succeeded",
            "containerStatuses": [{"name": "load", "state": {"terminated": ended}}],
        }


def test_a_node_has_one_result_when_its_last_pod_has_ended() -> None:
    bench = Bench()
    for index in (0, 1):
        bench.end("n1", index)
    assert bench.look() == []
    bench.end("n1", 2)
    (event,) = bench.look()
    assert (event.result.node, event.result.verdict) == ("n1", Verdict.PASS)
    assert event.result.metrics == {"pods_count": 3.0, "pods_passed_count": 3.0}
    assert bench.look() == []


def test_the_worst_pod_of_a_node_stands() -> None:
    bench = Bench()
    for index in range(3):
        bench.end("n1", index, code=137 if index else 0)
    (event,) = bench.look()
    assert event.result.verdict is Verdict.UNKNOWN
    assert event.result.problems == ("2 of 3 pods: ended with 137",)


def test_a_job_that_failed_takes_its_other_pods_with_it() -> None:
    bench = Bench()
    assert bench.look() == []
    job = build_job_name(bench.plan.run, 0, "n1")
    bench.end("n1", 0, code=137)
    for index in (1, 2):
        del bench.kube.api.objects[f"/api/v1/namespaces/n/pods/{job}-{index}"]
    # The Job may still create pods until its own status says that it has failed.
    assert bench.look() == []
    ended = [{"type": "Failed", "status": "True"}]
    bench.kube.api.objects[f"/apis/batch/v1/namespaces/n/jobs/{job}"]["status"] = {"conditions": ended}
    (event,) = bench.look()
    assert event.result.problems == (
        "1 of 3 pods: ended with 137",
        "2 of 3 pods: deleted before it finished",
    )


def test_what_has_ended_is_told_also_where_jobs_cannot_be_listed() -> None:
    bench = Bench()
    assert bench.look() == []
    for index in range(3):
        bench.end("n1", index)
    for index in (1, 2):
        name = f"{build_job_name(bench.plan.run, 0, 'n2')}-{index}"
        del bench.kube.api.objects[f"/api/v1/namespaces/n/pods/{name}"]
    bench.end("n2", 0)
    bench.kube.api.fail(Fault("GET", "/jobs"))
    with pytest.raises(KubeError):
        bench.look()
    told = bench.events.get_nowait()
    assert isinstance(told, ev.LoadFinished)
    assert told.result.node == "n1"


def test_the_result_of_a_single_pod_is_its_own() -> None:
    only = LoadResult("n1", Verdict.PASS, {"write_iops": 3.0}, ("a note",))
    assert together("n1", 1, [only]) is only


def test_a_pods_stamps_are_noted_once_as_they_come_and_kept_when_it_ends() -> None:
    bench = Bench()
    one = bench.pod("n1", 0)
    one["metadata"]["creationTimestamp"] = "2027-01-15T08:00:00Z"
    bench.look()
    bench.look()
    network = {"type": "PodReadyToStartContainers", "status": "True"}
    one["status"]["conditions"] = [
        PLACED,
        network | {"lastTransitionTime": "2027-01-15T08:00:07Z"},
    ]
    bench.look()
    bench.end("n1", 0)
    one["status"]["conditions"] = [network | {"status": "False", "lastTransitionTime": "2027-01-15T08:00:30Z"}]
    bench.look()
    bench.look()
    told = bench.pods_told()
    assert [(data["node"], data["expected"]) for data in told] == [("n1", 3)] * 3
    (last,) = told[-1]["pods"].values()
    born_s = 1_800_000_000.0
    assert last == {
        "created_unix_s": born_s,
        "scheduled_unix_s": born_s + 1,
        "networked_unix_s": born_s + 7,
        "started_unix_s": born_s + 9,
        "started_seen_unix_s": bench.clock.unix_s() - 1,
    }


def test_i4_nobody_knows_when_something_came_in_a_silence() -> None:
    bench = Bench()
    bench.look()
    bench.pod("n1", 0)["metadata"]["creationTimestamp"] = "2027-01-15T08:00:00Z"
    bench.clock.advance(5.0)
    bench.look()
    (told,) = bench.pods_told()
    assert list(told["pods"].values()) == [{"created_unix_s": 1_800_000_000.0}]


def test_a_nodes_ceiling_is_noted_before_its_pods_as_it_was_before_them() -> None:
    bench = Bench()
    bench.pod("n1", 0)["metadata"]["creationTimestamp"] = "2027-01-15T08:00:00Z"
    bench.look()
    (topic, data), _ = bench.facts
    # 1.9 cores and nothing on it: 19 pods at 100m each.
    assert topic == "ceiling"
    assert data == {"node": "n1", "pods": 19, "binds": "CPU requests", "unknown": ()}


def test_where_a_node_gets_one_pod_no_room_is_looked_for() -> None:
    bench = Bench(plan=a_plan(replace(STEP, kind="cpu", params={})))
    asked = [request.path for request in bench.kube.api.requests]
    assert "/api/v1/nodes" not in asked


def test_what_is_noted_of_pods_is_what_their_phase_is_judged_by() -> None:
    bench = Bench()
    for node in NODES:
        for index in range(3):
            bench.end(node, index)
            pod = bench.pod(node, index)
            pod["metadata"]["creationTimestamp"] = "2027-01-15T08:00:00Z"
            pod["status"]["conditions"] = [PLACED]
    bench.look()
    notes = [(2.0, "note.Fact", {"step": 0, "topic": topic, "data": data}) for topic, data in bench.facts]
    started = journals.effect(1.0, fx.StartLoad(STEP, 1.0))
    (phase,) = evidence(journals.journal([started, *notes]))
    result = evaluate_phase(phase)
    assert result.measured == "scheduler p50 1 s, kubelet p50 8 s"
    assert result.bottleneck == "CPU requests, at 38 pods"
    # 8 s, give or take 3 s, is too near to the limit of 5 s.
    assert result.verdict is Verdict.UNKNOWN


def test_a_nodes_addresses_are_those_of_its_range_that_pods_get() -> None:
    node = NodeFacts("n1", "u", "n1", True, False, False, (), (), 4.0, 8, pod_limit=110)
    asked = NodeRequests("n1", 1.0, 2, pods=9, addresses=3)
    assert compute_free_capacity(node, asked) == FreeResources(3.0, 6, 101, None)
    assert compute_free_capacity(replace(node, pod_cidr="10.42.0.0/26"), asked).addresses == 58
    assert compute_free_capacity(node, None) == FreeResources(4.0, 8, 110, None)
    assert compute_free_capacity(node, replace(asked, cpu_cores=None)).cpu_cores is None


@pytest.mark.parametrize(
    ("reason", "reported"),
    [("ErrImagePull", True), ("CreateContainerError", True), ("ContainerCreating", False)],
)
def test_why_pods_do_not_start_is_told_once_a_node(reason: str, *, told: bool) -> None:
    bench, node = Bench(), STEP.nodes[0]
    waiting = {"waiting": {"reason": reason, "message": "no such image"}}
    for index in range(2):
        bench.pod(node, index)["status"] = {
            "phase": "Pending",
            "containerStatuses": [{"name": "load", "state": waiting}],
        }
    assert bench.look() == bench.look() == []
    assert bench.notes == [("waiting", f"{node}: {reason}: no such image")] * told
