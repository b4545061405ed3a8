"""Paced pods: every Job needs a grant, and no host is called clean while a pod may still start."""

import queue
import threading
import time

import pytest

from stressor.access.kube.job import has_run_marker
from stressor.access.ssh.dialer import try_start_thread
from stressor.base.common.clock import BootClock
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import StopReason, Verdict
from stressor.base.model.plans import RampRange
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.pod_grants import CLOCK_MARGIN_S
from stressor.engine.controller.state import Stage
from stressor.load.run.launcher import LoadLauncher
from stressor.load.run.pacing.paced_step import PacerContext
from stressor.load.run.pacing.pod_pacer import PodPacer
from tests.load.run.test_launcher import LauncherHarness
from tests.support.fake_kube import ApiFault, FakeKube, make_quota_conflict
from tests.support.paced_cluster import NODES, ClusterModel, PacedRun, plan_paced_phase
from tests.support.pod_events import encode_event

RATE = {"starts_per_s": 2}
LOADS = [("pod_rate", RATE), ("pods_held", {"held_pods": 8})]


def start_pacing(kind="pod_rate", params=RATE, model=None, jobs=4):
    run = PacedRun(kind, model, params=params)
    return run.run_until(lambda: len(run.api.created_jobs) >= jobs)


def request_abort(run):
    run.events.put(ev.StopRequested(run.clock.now_s(), StopReason.ABORTED_ELSEWHERE, "abort"))
    return run


def get_deadline_s(run, job, name):
    (container,) = job["spec"]["template"]["spec"]["containers"]
    return next(int(variable["value"]) for variable in container["env"] if variable["name"] == name) - run.clock.epoch_s


def find_latest_start_s(run):
    """The entry point accepts the whole second of its limit, on a clock that may be 2 s behind."""
    return max(get_deadline_s(run, job, "STRESSOR_START_BY") for _, job in run.api.created_jobs) + 1 + 2


@pytest.mark.parametrize(("kind", "params"), [*LOADS, ("pod_rate", {"starts_per_s": 5.3})])
def test_i2_every_job_has_deadlines_and_marks_and_the_quota_is_exact(kind, params):
    run = PacedRun(kind, params=params).run_to_end()
    assert (run.finish.exit_code, run.evaluate().verdict) == (0, Verdict.PASS)
    ((requested_s, start),) = run.list_effects(fx.StartLoad)
    for created_s, job in run.api.created_jobs:
        pod, end_by_s = job["spec"]["template"]["spec"], get_deadline_s(run, job, "STRESSOR_END_BY")
        assert has_run_marker(pod, "r1")
        assert (job["spec"]["backoffLimit"], pod["restartPolicy"]) == (0, "Never")
        assert end_by_s <= requested_s + start.step.deadline_s
        assert created_s + job["spec"]["activeDeadlineSeconds"] == pytest.approx(end_by_s, abs=2)
    (quota,) = run.list_objects("ResourceQuota")
    hard = quota["spec"]["hard"]
    assert (int(hard["pods"]), int(hard["count/jobs.batch"])) == (run.api.created_pods, len(run.api.created_jobs))
    assert run.list_objects("Job") + run.list_objects("Pod") == []


def test_finished_jobs_are_deleted_while_the_step_runs():
    run = start_pacing(jobs=38)
    assert len(run.list_objects("Job")) <= 16


@pytest.mark.parametrize(("kind", "params"), LOADS)
def test_i2_hung_controller_creates_no_job(kind, params):
    run = start_pacing(kind, params)
    run.is_hung = True
    assert len(run.run_for(30.0).api.created_jobs) == 4


@pytest.mark.parametrize("cause", ["expiry", "stop", "withdrawal"])
def test_i2_i3_request_that_was_suspended_creates_no_job_after(cause):
    run = start_pacing()
    run.holds_requests, run.held = True, []
    run.run_until(lambda: run.held)
    if cause == "expiry":
        run.clock.advance(1.0)
    elif cause == "stop":
        run.launcher.halted.set()
    else:
        run.launcher.grant(fx.GrantRequests(0, 0, run.clock.now_s(), last=True))
    run.held[0]()
    assert len(run.api.created_jobs) == 4


@pytest.mark.parametrize(("kind", "params"), LOADS)
@pytest.mark.parametrize("jobs", [1, 9])
def test_i3_i5_abort_creates_nothing_more_and_waits_for_the_last_start_deadline(kind, params, jobs):
    """After one Job, the second node has none, and must not stay unproven for that."""
    run = request_abort(start_pacing(kind, params, ClusterModel(start_s=3.0), jobs)).run_to_end()
    assert (run.finish.exit_code, len(run.api.created_jobs)) == (99, jobs)
    proof_s, request = run.list_effects(fx.ProveClean)[-1]
    assert request.hosts == ("n1", "n2")
    assert find_latest_start_s(run) <= proof_s <= find_latest_start_s(run) + CLOCK_MARGIN_S
    assert run.api.list_running("n1") + run.api.list_running("n2") == []


def test_i3_breach_during_pacing_stops_the_grants():
    run = start_pacing()
    run.fsync_s = 1.0
    ((stop_s, _),) = run.run_to_end().list_effects(fx.StopLoad)
    assert run.finish.exit_code == 99
    assert max(at_s for at_s, _ in run.api.created_jobs) <= stop_s


def test_i5_passed_step_is_proven_only_after_the_last_start_deadline():
    run = PacedRun("pod_rate", params=RATE).run_to_end()
    assert run.list_effects(fx.ProveClean)[0][0] >= find_latest_start_s(run)


def test_i5_node_whose_granted_job_was_never_sent_is_proven():
    run = PacedRun("pod_rate", params=RATE)
    run.holds_requests = True
    request_abort(run.run_until(lambda: run.state.granted)).run_for(1.0)
    run.held[-1]()
    assert (run.run_to_end().finish.exit_code, run.api.created_jobs) == (99, [])


@pytest.mark.parametrize(("has_lists", "exit_code"), [(True, 99), (False, ExitCode.NOT_PROVEN_DEAD)])
def test_i5_jobs_without_pods_are_proven_only_if_the_api_shows_that(has_lists, exit_code):
    run = start_pacing(model=ClusterModel(creations_per_s=0), jobs=3)
    run.has_lists = has_lists
    assert request_abort(run).run_to_end().finish.exit_code == exit_code


@pytest.mark.parametrize(("kind", "params"), LOADS)
def test_i5_pods_that_no_guard_sees_leave_their_nodes_unproven(kind, params):
    run = PacedRun(kind, ClusterModel(has_guard_view=False), params=params).run_to_end()
    assert run.finish.exit_code == ExitCode.NOT_PROVEN_DEAD
    assert "the guard never saw it" in run.finish.summary


@pytest.mark.parametrize(("kind", "params", "has_lists"), [(*LOADS[0], False), (*LOADS[1], True)])
def test_i11_later_pod_without_marks_stops_the_run_and_is_killed_by_uid(kind, params, has_lists):
    run = start_pacing(kind, params, ClusterModel(marked_pods=9), jobs=9)
    run.has_lists = has_lists
    assert run.run_to_end().finish.exit_code == ExitCode.NOT_PROVEN_DEAD
    assert "00000000-0000-0000-0000-00000000000a" in run.list_effects(fx.KillOverSsh)[0][1].pod_uids
    assert len(run.api.created_jobs) <= 11


def test_i11_list_that_misses_an_unmarked_pod_does_not_withdraw_it():
    run = start_pacing()
    run.events.put(ev.PodsChecked(run.clock.now_s(), 0, "n1", ev.PodFinding.UNMARKED, ("uid",), "no marks"))
    run.events.put(ev.PodsChecked(run.clock.now_s(), 0, "n1", ev.PodFinding.MARKED))
    assert run.run_for(0.25).state.pod_checks["n1"].finding is ev.PodFinding.UNMARKED


def test_i2_job_that_admission_changed_stops_the_run():
    run = start_pacing()
    store = run.api._store_object

    def store_without_deadline(path, api_object):
        api_object["spec"].pop("activeDeadlineSeconds", None)
        return store(path, api_object)

    run.api._store_object = store_without_deadline
    assert "admission rewrites the Job's activeDeadlineSeconds" in run.run_to_end().finish.summary
    assert len(run.api.created_jobs) == 5


@pytest.mark.parametrize("model", [ClusterModel(setups_per_s=0.4), ClusterModel(addresses=1)], ids=["slow", "full"])
def test_i5_early_end_withdraws_the_grants_deletes_the_queue_and_waits_for_late_pods(model):
    run = PacedRun("pod_rate", model, hold_s=120.0, deadline_s=240.0, ramp_range=RampRange())
    run.run_until(lambda: len(run.api.starts_s) >= 2).writes_s = [0.6] * 6
    run.run_until(lambda: run.state.stage is Stage.ENDING).writes_s = [0.015] * 6
    margin_s = run.clock.now_s()
    run.run_for(3.0)
    end_s, last_grant = run.list_effects(fx.GrantRequests)[-1]
    assert (last_grant.count, end_s) == (0, pytest.approx(margin_s, abs=0.3))
    assert run.list_objects("Job") + run.list_objects("Pod") == []
    run.run_until(lambda: run.state.stage is Stage.PROVING or run.state.stage is Stage.COOLING)
    assert max(at_s for at_s, _ in run.api.created_jobs) <= end_s
    assert run.clock.now_s() >= find_latest_start_s(run)
    assert run.state.stop is None


def test_jobs_that_cannot_be_deleted_end_by_their_deadlines():
    run = start_pacing(model=ClusterModel(setups_per_s=0.5))
    run.api.inject_fault(ApiFault("DELETE", "/jobs/", 500, times=1000))
    assert run.run_to_end().finish.exit_code == ExitCode.FAILED
    assert run.list_objects("Job")
    assert max(run.api.starts_s) < run.list_effects(fx.ProveClean)[-1][0]


@pytest.mark.parametrize("status", [0, 403])
def test_i4_job_that_cannot_be_created_makes_the_step_inconclusive(status):
    run = start_pacing()
    run.api.inject_fault(ApiFault("POST", "/jobs", status, times=3))
    assert run.run_to_end().finish.exit_code == ExitCode.INCONCLUSIVE
    assert "could not be created" in run.evaluate().reasons[0]


def test_job_that_meets_a_conflict_on_the_quota_is_sent_again():
    run = start_pacing()
    run.api.inject_fault(make_quota_conflict("/jobs"))
    assert (run.run_to_end().finish.exit_code, len(run.api.created_jobs)) == (0, 40)


def test_job_that_meets_a_conflict_every_time_is_left_out():
    run = start_pacing()
    run.api.inject_fault(make_quota_conflict("/jobs", times=3))
    assert (run.run_to_end().finish.exit_code, len(run.api.created_jobs)) == (0, 39)


def test_i4_step_whose_jobs_keep_meeting_conflicts_does_not_pass():
    run = start_pacing()
    run.api.inject_fault(make_quota_conflict("/jobs", times=30))
    result = run.run_to_end().evaluate()
    assert result.verdict is Verdict.UNKNOWN
    assert "could not update the namespace's quota" in result.findings[0].text


def test_i4_step_without_a_watch_creates_no_pod():
    run = PacedRun("pod_rate", params=RATE)
    run.api.denied.add(("watch", "pods"))
    assert (run.run_to_end().finish.exit_code, run.api.created_jobs) == (ExitCode.INCONCLUSIVE, [])


def test_i4_watch_times_pods_until_it_breaks():
    run = start_pacing(jobs=0)
    run.has_watch = run.has_lists = False
    run.run_until(lambda: run.list_objects("Pod"))
    for chunk in (encode_event(run.list_objects("Pod")[0]), b""):
        run.api.watch_chunks.put(chunk)
    run.held[0]()
    run.has_lists = True
    assert sum(len(job.pods) for job in run.run_for(0.25).steps[0].ledger.jobs.values()) == 1
    assert run.run_to_end().finish.exit_code == ExitCode.INCONCLUSIVE
    assert "ended the watch" in run.evaluate().reasons[0]


def test_i4_step_does_not_start_among_the_pods_of_an_earlier_one():
    run = start_pacing()
    paced = run.pacer.prepare_step(run.plan.steps[0], lambda order: pytest.fail("no Job may be built"))
    paced.add_grant(fx.GrantRequests(0, 1, run.clock.now_s() + 1.0))
    paced.advance()
    events = [run.events.get() for _ in range(run.events.qsize())]
    assert events[-1].result.problems == ("4 pods of earlier steps remained for 25 s",)


def test_i3_pacer_in_real_threads_creates_granted_jobs_and_ends_at_a_stop():
    plan, kube, halted = plan_paced_phase("pods_held"), FakeKube(), threading.Event()
    for node in NODES:
        kube.api.add_node(node)
    clock, events, checks = BootClock.start(), queue.SimpleQueue(), LauncherHarness(plan=plan)
    pacer = PodPacer(PacerContext(plan, clock, events, kube, str, lambda *_: None, halted, try_start_thread))
    launcher = LoadLauncher(plan, clock, events, checks, checks, kube, str, halted=halted, pod_pacer=pacer)
    launcher.start(fx.StartLoad(plan.steps[0], clock.now_s()))
    assert isinstance(events.get(timeout=10.0), ev.LoadCreated)
    assert kube.list_jobs("r1", "stressor-r1", deadline_s=1.0) == ()
    launcher.grant(fx.GrantRequests(0, 1, clock.now_s() + 10.0))
    while not kube.list_jobs("r1", "stressor-r1", deadline_s=1.0):
        assert clock.now_s() < 20.0
        time.sleep(0.01)
    halted.set()
    pacer.grant(fx.GrantRequests(0, 1, clock.now_s() + 10.0))
    check = events.get(timeout=10.0)
    assert (check.node, check.finding) == ("n2", ev.PodFinding.NO_POD)
    assert [job.node for job in kube.list_jobs("r1", "stressor-r1", deadline_s=1.0)] == ["n1"]
