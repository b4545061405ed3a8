"""Runs whose pods get a sidecar that never exits."""

import pytest
import yaml

from stressor.access.kube.job import build_job_name
from stressor.access.kube.parse import parse_pod
from stressor.access.kube.pull_events import ImageState
from stressor.base.errors import ExitCode, KubeError
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.image.pull.display import PullResult
from stressor.load.image.pull.service import ImagePuller
from stressor.measure.workloads.base.pod_ledger import PacedJob, PodLedger
from tests.load.run.test_job_watcher import WatcherHarness
from tests.load.run.test_pod_checks import UID, Run
from tests.load.run.test_pod_termination import NORMAL
from tests.load.run.test_pull import COLD, WARM
from tests.support.fake_clock import ManualClock
from tests.support.fake_kube import ApiFault, FakeKube
from tests.support.paths import ROOT
from tests.support.rbac_authorizer import RbacApi

RUNNING, EXITED = {"running": {}}, {"terminated": {"exitCode": 0, "reason": "Completed"}}


def list_objects(api, kind):
    return [stored for stored in api.objects.values() if stored["kind"] == kind]


def end_load_beside_sidecar(api, pod, sidecar_state=RUNNING):
    pod["spec"]["containers"].insert(0, {"name": "proxy"})
    statuses = [{"name": "proxy", "state": sidecar_state}, {"name": "load", "state": EXITED}]
    pod["status"] = {"phase": "Running", "containerStatuses": statuses}
    api.logs[pod["metadata"]["namespace"], pod["metadata"]["name"]] = NORMAL.encode()


@pytest.fixture
def harness():
    return WatcherHarness(make_plan(make_step(kind="cpu", nodes=("n1",), hold_s=2.0)))


def test_result_is_read_from_the_load_container_and_the_job_is_deleted(harness):
    api = harness.kube.api
    end_load_beside_sidecar(api, *list_objects(api, "Pod"))
    (event,) = harness.poll_once()
    assert (event.result.verdict, event.result.problems) == (Verdict.PASS, ())
    assert list_objects(api, "Job") == list_objects(api, "Pod") == []


def test_released_role_may_read_the_result_and_delete_the_job():
    role = list(yaml.safe_load_all((ROOT / "tests/compat/b9801c61/rbac-run.yaml").read_text()))
    api = RbacApi(role, "stressor-run")
    harness = WatcherHarness(make_plan(make_step(kind="cpu", nodes=("n1",), hold_s=2.0)), FakeKube(api))
    end_load_beside_sidecar(api, *list_objects(api, "Pod"))
    assert [event.result.verdict for event in harness.poll_once()] == [Verdict.PASS]
    assert list_objects(api, "Job") == []


def test_job_without_a_sidecar_keeps_its_pod_and_log(harness):
    harness.kube.api.finish_job(build_job_name("r1", 0, "n1"), exit_code=0, log=NORMAL)
    assert len(harness.poll_once()) == len(list_objects(harness.kube.api, "Pod")) == 1


def test_pod_whose_containers_all_ended_waits_for_the_reason_of_its_eviction(harness):
    (pod,) = list_objects(harness.kube.api, "Pod")
    end_load_beside_sidecar(harness.kube.api, pod, EXITED)
    assert harness.poll_once() == []
    pod["status"] |= {"phase": "Failed", "reason": "Evicted"}
    assert [event.result.verdict for event in harness.poll_once()] == [Verdict.UNKNOWN]


def test_failed_deletion_is_repeated_and_does_not_lose_the_result(harness):
    api = harness.kube.api
    end_load_beside_sidecar(api, *list_objects(api, "Pod"))
    api.inject_fault(ApiFault("DELETE", "/jobs", 500))
    with pytest.raises(KubeError):
        harness.poll_once()
    assert [event.result.verdict for event in harness.poll_once()] == [Verdict.PASS]
    assert list_objects(api, "Job") == []


def test_job_stays_until_the_load_of_all_its_pods_has_ended():
    harness = WatcherHarness()
    for index in range(3):
        assert (harness.poll_once(), len(list_objects(harness.kube.api, "Job"))) == ([], 2)
        end_load_beside_sidecar(harness.kube.api, harness.get_pod("n1", index))
    assert [event.result.verdict for event in harness.poll_once()] == [Verdict.PASS]
    assert [job["metadata"]["name"] for job in list_objects(harness.kube.api, "Job")] == [build_job_name("r1", 0, "n2")]


def test_i5_step_with_sidecars_ends_only_with_the_proof_of_every_host():
    run = Run()
    run.scenario.report_load_seen("n2")
    for pod in list_objects(run.api, "Pod"):
        end_load_beside_sidecar(run.api, pod)
    run.bench.watcher.monitor.observe_event(run.scenario.state, ev.Tick(0.0, 0.0), ())
    run.bench.watcher.poll_pods(run.bench.loads, run.bench.startups)
    while not run.bench.events.empty():
        run.scenario.send_events(run.bench.events.get())
    assert list_objects(run.api, "Pod") == []
    assert run.scenario.run_healthy(2.0).is_at(Stage.PROVING)


def test_i11_marks_on_a_sidecar_do_not_vouch_for_the_load_container():
    run = Run()
    marks = {"env": run.container.pop("env"), "volumeMounts": run.container.pop("volumeMounts")}
    end_load_beside_sidecar(run.api, run.pod)
    run.pod["spec"]["containers"][0] |= marks
    assert run.finish() == ExitCode.NOT_PROVEN_DEAD
    assert run.get_last_kill().pod_uids == (UID,)
    assert run.scenario.count_effects(fx.Disarm) == 0


def test_i2_deadlines_cover_the_whole_pod_and_cleanup_removes_it(harness):
    api = harness.kube.api
    ((job,), (pod,)) = list_objects(api, "Job"), list_objects(api, "Pod")
    end_load_beside_sidecar(api, pod)
    assert job["spec"]["activeDeadlineSeconds"] == pod["spec"]["activeDeadlineSeconds"] == 9
    assert harness.kube.delete_pods("r1", deadline_s=5.0) == (pod["metadata"]["name"],)
    assert harness.kube.delete_run("r1", deadline_s=5.0).remaining == ()


def test_paced_job_ends_with_its_load_container(harness):
    (pod,) = list_objects(harness.kube.api, "Pod")
    end_load_beside_sidecar(harness.kube.api, pod)
    facts, ledger = parse_pod(pod), PodLedger(harness.plan.steps[0], None)
    ledger.add_job(PacedJob(facts.job, "n1", 1, 0.0, 60.0))
    ledger.add_list(1.0, [facts])
    ledger.close_jobs(1.0)
    assert ledger.open_jobs == []


def test_pull_does_not_wait_for_a_sidecar():
    kube, clock = FakeKube(), ManualClock()

    def pause(span_s):
        clock.advance(span_s)
        end_load_beside_sidecar(kube.api, *list_objects(kube.api, "Pod"))

    (result,) = ImagePuller("p1", kube, "i", 600.0, clock, pause).pull_on_nodes({"w": "w"}, lambda *_: None)
    assert (result.problem, clock.now_s() < 600.0) == ("", True)


@pytest.mark.parametrize("injected", ["spec.containers{proxy}", "spec.initContainers{proxy}"])
def test_pull_time_is_that_of_the_load_image_and_not_of_a_sidecar(injected):
    kube, clock = FakeKube(), ManualClock()

    def pause(span_s):
        clock.advance(span_s)
        (pod,) = list_objects(kube.api, "Pod")
        end_load_beside_sidecar(kube.api, pod)
        for name, field_path, message in (("1", injected, WARM), ("2", "spec.containers{load}", COLD)):
            involved = {"kind": "Pod", "name": pod["metadata"]["name"], "fieldPath": field_path}
            event = {"kind": "Event", "metadata": {"name": name}, "involvedObject": involved}
            event |= {"reason": "Pulled", "message": message}
            kube.api.add_object("/api/v1/namespaces/stressor-p1/events", event)

    (result,) = ImagePuller("p1", kube, "i", 600.0, clock, pause).pull_on_nodes({"w": "w"}, lambda *_: None)
    assert result == PullResult("w", "", ImageState.PULLED, 62.5)
