"""Results of pods that were terminated externally, whatever their output says."""

import queue
from typing import Any

import pytest

from stressor.access.kube.job import LoadRequirements, build_job_manifest, build_job_name, build_namespace_manifests
from stressor.access.kube.model import PodFacts
from stressor.access.kube.parse import parse_pod
from stressor.base.model.outcomes import LoadResult, Termination, Verdict
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run.job_watcher import (
    JobWatcher,
    apply_termination_causes,
    list_termination_causes,
    merge_pod_results,
)
from stressor.measure.workloads.base import cpu_stress
from tests.support.fake_clock import ManualClock
from tests.support.fake_kube import FakeKube
from tests.support.paths import FIXTURE_DIR

NORMAL = (FIXTURE_DIR / "stress_ng" / "normal.txt").read_text()
LOW = "The node was low on resource: memory. Threshold quantity: 100Mi, available: 98Mi."
LOW_DISK = "The node was low on resource: ephemeral-storage."
DISRUPTED = {
    "type": "DisruptionTarget",
    "status": "True",
    "reason": "PreemptionByScheduler",
    "message": "to accommodate a higher priority pod",
}


def build_pod(exit_code: int, cause: str, /, **status: Any) -> PodFacts:
    ended = {"terminated": {"exitCode": exit_code, "reason": cause}}
    containers = [{"name": "load", "state": ended}]
    return parse_pod({"metadata": {}, "status": {"containerStatuses": containers, **status}})


def evaluate_pod(facts: PodFacts) -> LoadResult:
    return apply_termination_causes(cpu_stress.parse_result(NORMAL, facts.exit_code, 2.0, "n1"), facts)


def test_pod_that_exits_normally_is_evaluated_by_its_output() -> None:
    assert evaluate_pod(build_pod(0, "Completed")).verdict is Verdict.PASS
    assert evaluate_pod(build_pod(1, "Error")).problems == (
        "exit code 1: stress-ng rejected its options or lacked a resource",
    )


def test_oom_killed_container_with_exit_0_does_not_pass() -> None:
    outcome = evaluate_pod(build_pod(0, "OOMKilled"))
    assert (outcome.verdict, outcome.problems) == (Verdict.UNKNOWN, ("OOMKilled",))
    assert outcome.metrics["cpu_bogo_ops_count"] > 0


@pytest.mark.parametrize(("reason", "also"), [("Error", ()), ("OOMKilled", ("OOMKilled",))])
def test_complaint_44_evicted_pod_is_reported_as_evicted(reason: str, also: tuple[str, ...]) -> None:
    outcome = evaluate_pod(build_pod(137, reason, reason="Evicted", message=LOW))
    assert outcome.verdict is Verdict.UNKNOWN
    assert outcome.problems == (*also, f"Evicted: {LOW}", "exit code 137: killed (SIGKILL)")


@pytest.mark.parametrize(
    ("reason", "status", "termination"),
    [
        ("OOMKilled", {}, Termination.OOM_KILL),
        ("OOMKilled", {"reason": "Evicted", "message": LOW}, Termination.MEMORY_EVICTION),
        ("Error", {"reason": "Evicted", "message": LOW_DISK}, Termination.OTHER_EVICTION),
        ("Error", {"reason": "DeadlineExceeded"}, None),
    ],
)
def test_termination_of_one_pod_is_that_of_its_node(
    reason: str, status: dict[str, str], termination: Termination | None
) -> None:
    results = [evaluate_pod(build_pod(0, "Completed")), evaluate_pod(build_pod(137, reason, **status))]
    assert merge_pod_results("n1", 2, results).termination is termination


def test_pod_without_container_reports_its_cause_once() -> None:
    evicted = parse_pod({"metadata": {}, "status": {"reason": "Evicted", "message": LOW}})
    assert list_termination_causes(evicted) == (f"Evicted: {LOW}",)


def test_a_failed_load_stays_failed() -> None:
    assert evaluate_pod(build_pod(2, "OOMKilled")).verdict is Verdict.FAIL


def test_disruption_condition_is_used_if_the_pod_has_no_reason() -> None:
    cause = "PreemptionByScheduler: to accommodate a higher priority pod"
    assert list_termination_causes(build_pod(137, "Error", conditions=[DISRUPTED])) == (cause,)
    assert list_termination_causes(build_pod(137, "Error", conditions=[{**DISRUPTED, "status": "False"}])) == ()
    late = build_pod(137, "Error", reason="DeadlineExceeded", conditions=[DISRUPTED])
    assert list_termination_causes(late)[0].startswith("DeadlineExceeded")


@pytest.mark.slow
def test_job_watcher_reports_each_termination_cause() -> None:
    plan = make_plan(make_step(kind="cpu", nodes=("n1", "n2"), hold_s=2.0))
    kube, run, space = FakeKube(), plan.run, plan.namespace
    spaces = build_namespace_manifests(run=run, namespace=space, jobs=2, host_path=False)
    kube.apply_namespace(spaces, deadline_s=1.0)
    for node in plan.steps[0].nodes:
        manifest = build_job_manifest(
            run=run,
            namespace=space,
            image="i",
            step=plan.steps[0],
            node=node,
            argv=("true",),
            start_by_unix_s=1,
            end_by_unix_s=2,
            deadline_s=30.0,
            needs=LoadRequirements(),
        )
        kube.create_job(manifest, deadline_s=1.0)
    kube.api.finish_job(build_job_name(run, 0, "n1"), exit_code=0, log=NORMAL, reason="OOMKilled")
    kube.api.finish_job(build_job_name(run, 0, "n2"), exit_code=137, evicted=LOW)
    events: queue.SimpleQueue[ev.Event] = queue.SimpleQueue()

    def ignore(*_: object) -> None: ...

    results = JobWatcher(plan, ManualClock(), events, kube, str, ignore, ignore)
    results.start()
    outcome = [events.get(timeout=10.0) for _ in range(2)]
    results.stop()
    load_results = (item.result for item in outcome if isinstance(item, ev.LoadFinished))
    ends = {item.node: item.problems for item in load_results}
    assert (ends["n1"], ends["n2"][0]) == (("OOMKilled",), f"Evicted: {LOW}")
