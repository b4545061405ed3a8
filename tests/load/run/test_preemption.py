"""I13: load that gave way to another pod is reported as that. It neither passes nor blames the cluster."""

import copy
import json

import pytest

from stressor.access.kube.job import build_job_name
from stressor.access.kube.priority import describe_preemption
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.load.run.job_watcher import apply_preemption
from stressor.measure.report.results.phases import collect_evidence
from stressor.measure.workloads.density.burst import read_burst
from tests.load.run.test_churn import ChurnRun
from tests.load.run.test_job_watcher import WatcherHarness
from tests.load.run.test_pod_termination import DISRUPTED
from tests.load.run.test_stages import StagedRun
from tests.measure.workloads.pods_held.test_pods_held import hold_pods
from tests.support.journals import build_journal
from tests.support.paced_cluster import PacedRun

BY_SCHEDULER, BY_KUBELET = {"conditions": [DISRUPTED]}, {"reason": "Preempting"}


def watch_preemption(watcher, api, api_object):
    """Show the preemption only to the watch, in two chunks, as when the pod is gone before the next list."""
    pod = copy.deepcopy(api_object)
    pod["status"] |= BY_SCHEDULER
    event = json.dumps({"type": "MODIFIED", "object": pod}).encode() + b"\n"
    for chunk in (event[:-40], event[-40:], b""):
        api.watch_chunks.put(chunk)
    watcher.trigger._read_watch(watcher._stopping)


@pytest.mark.parametrize("status", [BY_SCHEDULER, BY_KUBELET], ids=["scheduler", "kubelet"])
def test_i13_preempted_pod_that_exits_with_0_does_not_pass(status):
    harness = WatcherHarness()
    for node in ("n1", "n2"):
        for index in range(3):
            harness.finish_pod(node, index)
    harness.get_pod("n1", 0)["status"] |= status
    results = {event.result.node: (event.result.verdict, event.result.is_preempted) for event in harness.poll_once()}
    assert results == {"n1": (Verdict.UNKNOWN, True), "n2": (Verdict.PASS, False)}


def test_i13_preemption_that_no_list_shows_is_reported():
    harness = WatcherHarness()
    api, job = harness.kube.api, build_job_name(harness.plan.run, 0, "n1")
    harness.poll_once()
    watch_preemption(harness.watcher, api, harness.get_pod("n1", 0))
    api.finish_job(job, exit_code=143)
    api._remove_pods(job)
    (event,) = harness.poll_once()
    assert (event.result.verdict, event.result.is_preempted) == (Verdict.UNKNOWN, True)


def test_preemption_hides_no_failure():
    failed = LoadResult("n1", Verdict.FAIL, problems=("memory was corrupted",))
    assert apply_preemption(failed) == failed


@pytest.mark.parametrize(("status", "is_invalid"), [({}, False), (BY_SCHEDULER, True)])
def test_i13_burst_with_a_preempted_pod_is_invalid(status, is_invalid):
    run = PacedRun("density", params={"pods": 3})
    run.run_until(lambda: len(run.api.starts_s) == 6).run_for(5.0)
    run.api.end_pod(run.api.list_running("n1")[0], 143, **status)
    (phase,) = collect_evidence(build_journal(run.run_to_end().items))
    assert (describe_preemption("n1") in read_burst(phase, phase.steps[0]).invalid_reasons) is is_invalid


@pytest.mark.parametrize("is_listed", [True, False])
def test_i13_preempted_held_pod_is_no_miss(is_listed):
    run = hold_pods()
    pod = run.api.pods[0]
    if is_listed:
        run.api.end_pod(pod, 143, **BY_SCHEDULER)
    else:
        watch_preemption(run.watcher, run.api, pod.api_object)
        run.api._remove_pods(pod.job["metadata"]["name"])
    assert run.run_to_end().finish.exit_code == ExitCode.INCONCLUSIVE
    assert run.list_events(ev.LoadMissed) == []
    assert "was preempted" in " ".join(run.evaluate().reasons)


@pytest.mark.slow
def test_i13_preempted_idle_pod_ends_the_stage_without_failing_it():
    run = StagedRun().run_to_stage(0, Stage.LOADING).run_for(20.0)
    run.api.end_pod(run.api.list_running("n1")[0], 143, **BY_SCHEDULER)
    result = run.run_to_end().evaluate()
    assert (run.list_started(), result.verdict) == ([0], Verdict.UNKNOWN)
    assert "was preempted" in repr(result)


@pytest.mark.slow
def test_i13_preempted_churn_pods_are_no_failed_starts():
    run = ChurnRun(1.0).run_for(20.0)
    for _ in range(40):
        for pod in run.run_for(1.0).api.list_running("n1"):
            if pod.job["metadata"]["name"] in run.steps[0].ledger.jobs:
                run.api.end_pod(pod, 143, **BY_SCHEDULER)
    assert run.run_to_end().find_texts("soak-churn-failed") == []
    ((severity, text),) = run.find_texts("soak-churn-short")
    assert (severity, "was preempted" in text) == (Verdict.UNKNOWN, True)
