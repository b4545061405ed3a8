"""Pods that a guard cannot see: from the in-memory API through the controller to the report."""

from contextlib import suppress
from copy import deepcopy

import pytest

from stressor.access.kube.job import build_job_name
from stressor.base.errors import ExitCode, KubeError
from stressor.base.model.outcomes import HostProof, HostState
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.pod_coverage import has_pods
from stressor.engine.controller.state import Stage
from stressor.engine.journal.writer import get_record_kind
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.registry import TRAITS_BY_KIND, WORKLOADS, is_podless_step
from stressor.measure.report.builder import build_report
from tests.load.run.test_job_watcher import WatcherHarness
from tests.load.run.test_pod_monitor import TAINT, unschedulable
from tests.support.controller_scenario import ControllerScenario
from tests.support.fake_kube import ApiFault
from tests.support.journals import build_journal

JOB = build_job_name("r1", 0, "n2")
UID = "0b5f6a0e-3c1d-4e7a-9f20-5d8c7b6a4e31"


class RecordedStory(ControllerScenario):
    def __post_init__(self):
        super().__post_init__()
        self.records = [(0.0, "note.Plan", self.plan)]

    def send_events(self, *events):
        for event in events:
            super().send_events(event)
            if isinstance(event, ev.HostProven | ev.PodsChecked):
                self.records.append((self.at_s, get_record_kind("event", event), event))
            effects = (effect for effect in self.last_effects if effect != fx.SendHeartbeat())
            self.records += [(self.at_s, get_record_kind("effect", effect), effect) for effect in effects]
        return self


class Run:
    """A step whose load is seen on n1 only. Every scan of every host comes back clean."""

    def __init__(self, baseline_s=2.0):
        plan = make_plan(make_step(kind="cpu"), baseline_s=baseline_s)
        self.bench, self.scenario = WatcherHarness(plan), RecordedStory(plan)
        self.scenario.advance_to_starting().run_healthy(baseline_s - 2.0)
        self.scenario.report_created(listed=False).report_load_seen("n1")
        self.bench.clock.advance(self.scenario.at_s)
        self.api = self.bench.kube.api
        self.job = self.api.objects[f"/apis/batch/v1/namespaces/stressor-r1/jobs/{JOB}"]
        self.pod = self.api.objects[f"/api/v1/namespaces/stressor-r1/pods/{JOB}-pod"]
        self.pod["metadata"]["uid"] = UID
        self.container = self.pod["spec"]["containers"][0]

    def delete_pod(self, **job_status):
        del self.api.objects[f"/api/v1/namespaces/stressor-r1/pods/{JOB}-pod"]
        self.job["status"] = job_status

    def poll(self, seconds):
        bench, scenario = self.bench, self.scenario
        for _ in range(seconds):
            bench.clock.advance(1.0)
            scenario.at_s += 0.75
            scenario.run_healthy(0.25)
            bench.watcher.monitor.observe_event(scenario.state, ev.Tick(0.0, 0.0), ())
            with suppress(KubeError):
                bench.watcher.poll_pods(bench.loads, bench.startups)
            while not bench.events.empty():
                scenario.send_events(bench.events.get())
            if scenario.is_at(Stage.ABORTING) or scenario.is_at(Stage.PROVING):
                scenario.report_proofs()
        return self

    def finish(self):
        while self.scenario.exit_code is None:
            self.poll(1).scenario.report_cleaned()
        return self.scenario.exit_code

    def get_last_kill(self):
        return [e for e in self.scenario.effects if isinstance(e, fx.KillOverSsh) and e.host == "n2"][-1]


def test_i11_pod_without_marks_stops_the_run_and_leaves_its_host_unproven():
    run = Run()
    del run.container["env"], run.container["volumeMounts"]
    assert "admission removed STRESSOR_RUN" in run.poll(1).scenario.state.stop.detail
    assert (run.get_last_kill().pod_uids, run.get_last_kill().unverified_s) == ((UID,), 0.0)
    run.delete_pod()
    assert run.finish() == ExitCode.NOT_PROVEN_DEAD
    assert run.scenario.count_effects(fx.Disarm) == 0
    proofs = {proof.host: proof for proof in build_report(build_journal(run.scenario.records)).proofs}
    assert (proofs["n1"].state, proofs["n2"].state) == (HostState.CLEAN, HostState.UNVERIFIED)
    assert f"pod stressor-r1/{JOB}-pod" in proofs["n2"].detail


def test_i3_restart_rule_that_no_dry_run_showed_leaves_its_host_unproven():
    run = Run()
    run.container["restartPolicyRules"] = [{"action": "Restart", "exitCodes": {"operator": "In", "values": [137]}}]
    run.scenario.report_load_seen("n2")
    assert "admission added restartPolicyRules" in run.poll(1).scenario.state.stop.detail
    assert run.finish() == ExitCode.NOT_PROVEN_DEAD


def test_i11_a_marked_pod_does_not_vouch_for_an_unmarked_one():
    run = Run()
    run.container["env"].append({"name": "STRESSOR_RUN", "value": "other"})
    run.pod["spec"]["volumes"] = [{"name": "stressor-r1", "hostPath": {"path": "/tmp"}}]
    run.scenario.report_load_seen("n2")
    assert run.finish() == ExitCode.NOT_PROVEN_DEAD


@pytest.mark.parametrize("lost", ["env", "volumeMounts", "nothing"])
def test_i11_abort_just_after_the_start_is_proven_if_the_pod_has_a_mark(lost):
    run = Run()
    run.container.pop(lost, None)
    run.scenario.request_stop()
    run.poll(1).delete_pod()
    assert run.finish() == ExitCode.INTERRUPTED


def test_i11_abort_before_any_pod_exists_is_proven():
    run = Run()
    run.delete_pod()
    run.scenario.request_stop()
    assert run.finish() == ExitCode.INTERRUPTED


def test_i11_pod_that_cannot_start_keeps_exit_99():
    run = Run()
    del run.pod["spec"]["nodeName"]
    run.pod["status"] = unschedulable(TAINT)
    assert run.finish() == ExitCode.BREACH


def test_i11_load_that_only_the_kill_found_was_seen():
    run = Run()
    run.api.inject_fault(ApiFault("GET", "/pods", times=999))
    killed = HostProof("n2", HostState.STOPPED, 4, took_s=0.0)
    run.scenario.request_stop().send_events(ev.HostProven(run.scenario.at_s, killed))
    assert run.finish() == ExitCode.INTERRUPTED


@pytest.mark.parametrize(
    ("path", "failures"),
    [("/pods", 999), ("/pods", 8), ("/jobs", 999)],
    ids=["no-pod-list", "gap-in-pod-lists", "no-job-list"],
)
def test_i11_missing_list_is_no_evidence_that_no_pod_ran(path, failures):
    run = Run()
    run.delete_pod()
    run.api.inject_fault(ApiFault("GET", path, times=failures))
    run.scenario.request_stop()
    assert run.finish() == ExitCode.NOT_PROVEN_DEAD
    assert run.get_last_kill().unverified_s > 0


def test_i11_pod_that_lost_its_label_leaves_its_host_unproven():
    run = Run()
    run.pod["metadata"]["labels"] = {}
    run.poll(5).delete_pod()
    assert run.finish() == ExitCode.NOT_PROVEN_DEAD


@pytest.mark.parametrize(
    ("change", "seconds", "cause"),
    [
        ({}, 12, "ran for 10 s"),
        ({"runtimeClassName": "kata"}, 1, "runtime class kata"),
        ({"nodeSelector": {"pool": "batch"}}, 1, "node selector"),
    ],
)
def test_i11_marked_pod_out_of_the_guards_sight_is_not_proven(change, seconds, cause):
    run = Run()
    run.pod["spec"] |= change
    run.poll(seconds).api.finish_job(JOB, exit_code=0)
    run.api.finish_job(build_job_name("r1", 0, "n1"), exit_code=0)
    assert run.finish() == ExitCode.NOT_PROVEN_DEAD
    assert cause in run.scenario.effects[-1].summary
    assert run.get_last_kill().unverified_s > 0


def test_runtime_class_is_accepted_where_the_guard_sees_the_load():
    run = Run()
    run.pod["spec"]["runtimeClassName"] = "nvidia"
    run.poll(2).scenario.report_load_seen("n2").request_stop()
    assert run.finish() == ExitCode.INTERRUPTED


@pytest.mark.parametrize("kind", [workload.kind for workload in WORKLOADS])
def test_controller_and_workloads_agree_on_which_steps_have_pods(kind):
    step = make_step(kind=kind, params={})
    assert has_pods(step, TRAITS_BY_KIND) != is_podless_step(step)


def copy_pod(run, owners):
    """Someone else's pod with the labels of the run's pod."""
    copy = deepcopy(run.pod)
    copy["metadata"] |= {"name": "copy", "uid": UID.replace("0b", "ff"), "ownerReferences": owners}
    run.api.objects["/api/v1/namespaces/stressor-r1/pods/copy"] = copy
    return copy


@pytest.mark.parametrize("owners", [[], [{"kind": "ReplicaSet", "name": JOB}], [{"kind": "Job", "name": "backup"}]])
def test_i11_pod_that_only_has_the_runs_labels_is_not_killed_by_uid(owners):
    run = Run()
    copy_pod(run, owners)["spec"]["containers"] = [{"name": "shell"}]
    assert run.poll(1).scenario.state.stop is None
    del run.container["env"], run.container["volumeMounts"]
    assert run.poll(1).get_last_kill().pod_uids == (UID,)


def test_i11_marked_copy_is_no_evidence_for_the_jobs_own_pod():
    run = Run()
    copy_pod(run, [])["status"] = {"phase": "Pending"}
    run.delete_pod(active=1)
    run.scenario.request_stop()
    assert run.finish() == ExitCode.NOT_PROVEN_DEAD
