"""Results of pods that were terminated externally, whatever their output says."""

import queue
from pathlib import Path
from typing import Any

import pytest

from stressor.core import events as ev
from stressor.engine.ends import causes, judged
from stressor.engine.results import Results
from stressor.kube.base import PodFacts
from stressor.kube.facts import parse_pod
from stressor.model import LoadResult, Verdict
from stressor.testing.clock import ManualClock
from stressor.testing.kube import FakeKube
from stressor.testing.story import a_plan, one_step
from stressor.workloads import cpu
from stressor.workloads.job import build_job_manifest, build_job_name, build_namespace_manifests
from stressor.workloads.needs import LoadRequirements

NORMAL = (Path(__file__).parents[1] / "workloads/fixtures/stress_ng/normal.txt").read_text()
LOW = "The node was low on resource: memory. Threshold quantity: 100Mi, available: 98Mi."
DISRUPTED = {
    "type": "DisruptionTarget",
    "status": "True",
    "reason": "PreemptionByScheduler",
    "message": "to accommodate a higher priority pod",
}


def pod(exit_code: int, why: str, /, **status: Any) -> PodFacts:
    ended = {"terminated": {"exitCode": exit_code, "reason": why}}
    containers = [{"name": "load", "state": ended}]
    return parse_pod({"metadata": {}, "status": {"containerStatuses": containers, **status}})


def result(own: PodFacts) -> LoadResult:
    return judged(cpu.parse_result(NORMAL, own.exit_code, 2.0, "n1"), own)


def test_a_pod_that_ended_by_itself_is_judged_by_its_output() -> None:
    assert result(pod(0, "Completed")).verdict is Verdict.PASS
    assert result(pod(1, "Error")).problems == ("exit code 1: stress-ng refused its options or lacked a resource",)


def test_a_container_that_lost_a_process_does_not_pass_although_it_ended_with_0() -> None:
    found = result(pod(0, "OOMKilled"))
    assert (found.verdict, found.problems) == (Verdict.UNKNOWN, ("OOMKilled",))
    assert found.metrics["cpu_bogo_ops_count"] > 0


@pytest.mark.parametrize(("reason", "also"), [("Error", ()), ("OOMKilled", ("OOMKilled",))])
def test_complaint_44_an_evicted_pod_is_called_evicted_whatever_its_container_says(
    reason: str, also: tuple[str, ...]
) -> None:
    found = result(pod(137, reason, reason="Evicted", message=LOW))
    assert found.verdict is Verdict.UNKNOWN
    assert found.problems == (*also, f"Evicted: {LOW}", "exit code 137: killed (SIGKILL)")


def test_a_pod_without_a_container_is_told_once() -> None:
    evicted = parse_pod({"metadata": {}, "status": {"reason": "Evicted", "message": LOW}})
    assert causes(evicted) == (f"Evicted: {LOW}",)


def test_a_failed_load_stays_failed() -> None:
    assert result(pod(2, "OOMKilled")).verdict is Verdict.FAIL


def test_a_disrupted_pod_is_told_by_its_condition_where_it_has_no_reason() -> None:
    why = "PreemptionByScheduler: to accommodate a higher priority pod"
    assert causes(pod(137, "Error", conditions=[DISRUPTED])) == (why,)
    assert causes(pod(137, "Error", conditions=[{**DISRUPTED, "status": "False"}])) == ()
    late = pod(137, "Error", reason="DeadlineExceeded", conditions=[DISRUPTED])
    assert causes(late)[0].startswith("DeadlineExceeded")


@pytest.mark.slow
def test_a_run_is_told_the_cause_of_each_end() -> None:
    plan = a_plan(one_step(kind="cpu", nodes=("n1", "n2"), hold_s=2.0))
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
    kube.api.finish(build_job_name(run, 0, "n1"), exit_code=0, log=NORMAL, reason="OOMKilled")
    kube.api.finish(build_job_name(run, 0, "n2"), exit_code=137, evicted=LOW)
    events: queue.SimpleQueue[ev.Event] = queue.SimpleQueue()

    def nobody(*_: object) -> None: ...

    results = Results(plan, ManualClock(), events, kube, str, nobody, nobody)
    results.start()
    found = [events.get(timeout=10.0) for _ in range(2)]
    results.stop()
    told = (one.result for one in found if isinstance(one, ev.LoadFinished))
    ends = {one.node: one.problems for one in told}
    assert (ends["n1"], ends["n2"][0]) == (("OOMKilled",), f"Evicted: {LOW}")
