"""Pod status, Job status and events in the in-memory API, through the poller to the controller."""

from dataclasses import replace

import pytest

from stressor.access.kube.job import build_job_name
from stressor.access.kube.job_inspector import JobInspector
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.scenarios import make_plan, make_step
from tests.load.run.test_job_watcher import WatcherHarness
from tests.support.controller_scenario import ControllerScenario
from tests.support.fake_kube import ApiFault

JOB = build_job_name("r1", 0, "n2")
TAINT = "0/3 nodes are available: 1 node(s) had untolerated taint {a: b}. preemption: not helpful"
FULL = "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) had untolerated taint {cp: }."
REJECTED = {"phase": "Failed", "reason": "OutOfcpu", "message": "Pod was rejected"}


def unschedulable(message):
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    return {"phase": "Pending", "conditions": [condition | {"message": message}]}


def waiting(reason, message=""):
    state = {"waiting": {"reason": reason, "message": message}}
    return {"phase": "Pending", "containerStatuses": [{"name": "load", "state": state}]}


class Cluster:
    """A step whose load runs on n1, and whose Job on n2 the test changes."""

    def __init__(self, kind="cpu", nodes=("n1", "n2"), **params):
        plan = make_plan(make_step(kind=kind, nodes=nodes, params=params))
        self.bench = WatcherHarness(plan)
        self.api = self.bench.kube.api
        self.scenario = ControllerScenario(plan).advance_to_starting().report_created().report_load_seen("n1")
        self.bench.clock.advance(self.scenario.at_s)
        self.job = self.api.objects[f"/apis/batch/v1/namespaces/stressor-r1/jobs/{JOB}"]
        self.pods = {path: pod for path, pod in self.api.objects.items() if f"pods/{JOB}" in path}
        self.api.requests.clear()

    def set_status(self, *statuses):
        for pod, status in zip(self.pods.values(), statuses, strict=True):
            pod["status"] = status
        return self

    def remove_pods(self, **job_status):
        for path in self.pods:
            del self.api.objects[path]
        self.job["status"] = job_status
        return self

    def add_event(self, reason, message, name=JOB):
        event = {"kind": "Event", "reason": reason, "message": message}
        event |= {"metadata": {"name": f"e{len(self.api.objects)}"}, "involvedObject": {"name": name}}
        self.api.add_object("/api/v1/namespaces/stressor-r1/events", event)
        return self

    def poll(self, seconds):
        """Returns the reason for the stop, or None if the run goes on."""
        bench = self.bench
        for _ in range(seconds):
            bench.clock.advance(1.0)
            bench.watcher.monitor.observe_event(self.scenario.run_healthy(1.0).state, ev.Tick(0.0, 0.0), ())
            bench.watcher.poll_pods(bench.loads, bench.startups)
            while not bench.events.empty():
                self.scenario.send_events(bench.events.get())
        return self.scenario.state.stop and self.scenario.state.stop.detail

    def count_requests(self, resource):
        return sum(request.path.endswith(resource) for request in self.api.requests)


@pytest.mark.parametrize(
    ("status", "reason", "remedy"),
    [
        (unschedulable(TAINT), "Unschedulable", "`tolerations`"),
        (unschedulable(FULL), "Unschedulable", "free resources"),
        (unschedulable("1 node(s) were unschedulable"), "Unschedulable", "uncordon"),
        (waiting("ErrImagePull"), "ErrImagePull", "stressor pull"),
        (waiting("ImagePullBackOff"), "ImagePullBackOff", "stressor pull"),
        (waiting("InvalidImageName"), "InvalidImageName", "--image"),
        (waiting("ErrImageNeverPull"), "ErrImageNeverPull", "stressor image load"),
        (waiting("CreateContainerConfigError"), "CreateContainerConfigError", "webhook"),
        (REJECTED, "OutOfcpu", "free resources"),
        (REJECTED | {"reason": "Evicted"}, "Evicted", "conditions"),
    ],
)
def test_blocked_pod_stops_the_run_with_node_reason_and_remedy(status, reason, remedy):
    cause, _, fix = Cluster().set_status(status).poll(12).partition("To fix: ")
    assert cause.startswith(f"pod cannot start on n2: {reason}")
    assert remedy in fix


@pytest.mark.parametrize(
    "status",
    [
        {"phase": "Pending"},
        waiting("ContainerCreating"),
        waiting("ErrImagePull", "pull QPS exceeded"),
        waiting("CreateContainerError", "context deadline exceeded"),
        unschedulable("pod has unbound immediate PersistentVolumeClaims"),
        unschedulable("waiting for ephemeral volume controller to create the claim"),
        unschedulable(f"1 node(s) didn't find available persistent volumes to bind, {TAINT}"),
        unschedulable(FULL) | {"nominatedNodeName": "n2"},
    ],
)
def test_pod_in_progress_keeps_the_normal_limit(status):
    cluster = Cluster().set_status(status)
    assert cluster.poll(45) is None
    assert "within 45 s; last status on n2: " in cluster.poll(1)
    assert cluster.count_requests("/events") == cluster.count_requests("/jobs") == 0


@pytest.mark.parametrize(
    ("message", "remedy"),
    [
        ("is forbidden: exceeded quota: team", "ResourceQuota"),
        ('violates PodSecurity "restricted:latest"', "Pod Security level"),
        ('admission webhook "policy.example" denied the request', "webhook"),
        ("minimum cpu usage per Container is 1", "LimitRange"),
    ],
)
def test_failed_create_stops_the_run(message, remedy):
    cluster = Cluster().remove_pods().add_event("FailedCreate", message)
    detail = cluster.poll(13)
    assert detail.startswith(f"pod cannot start on n2: FailedCreate: {message}. To fix: ")
    assert remedy in detail.partition("To fix: ")[2]
    assert cluster.count_requests("/events") + cluster.count_requests("/jobs") <= 13


@pytest.mark.parametrize("message", ["error looking up service account", "status unknown for quota"])
def test_new_namespace_does_not_stop_the_run(message):
    cluster = Cluster().remove_pods(startTime="t").add_event("FailedCreate", message)
    assert cluster.poll(40) is None


def test_failed_create_is_forgotten_once_the_pod_exists():
    cluster = Cluster().remove_pods().add_event("FailedCreate", "exceeded quota")
    assert cluster.poll(8) is None
    cluster.api.objects |= cluster.set_status(waiting("ContainerCreating")).pods
    assert cluster.poll(30) is None


@pytest.mark.parametrize(("status", "stops"), [({"startTime": "t"}, True), ({}, False)])
def test_job_status_is_used_where_events_are_forbidden(status, stops):
    cluster = Cluster().remove_pods(**status)
    cluster.api.denied.add(("list", "events"))
    assert (f"kubectl describe job -n stressor-r1 {JOB}" in (cluster.poll(13) or "")) is stops
    assert (cluster.count_requests("/events"), cluster.bench.notes) == (1, [])


@pytest.mark.parametrize("resource", ["/jobs", "/events"])
@pytest.mark.parametrize("status", [0, 500])
def test_failing_api_keeps_the_normal_limit(resource, status):
    cluster = Cluster().remove_pods(startTime="t").add_event("FailedCreate", "exceeded quota")
    cluster.api.inject_fault(ApiFault("GET", resource, status, times=1000))
    assert cluster.poll(45) is None


def test_malformed_event_keeps_the_normal_limit():
    assert Cluster().remove_pods(startTime="t").add_event("FailedCreate", [7]).poll(45) is None


@pytest.mark.parametrize("polls_before", [0, 2])
def test_eviction_by_a_taint_is_named_after_the_pod_is_gone(polls_before):
    cluster = Cluster().set_status(waiting("ContainerCreating"))
    cluster.poll(polls_before)
    cluster.remove_pods(failed=1, conditions=[{"type": "Failed", "status": "True"}])
    detail = cluster.add_event("TaintManagerEviction", "Marking", f"{JOB}-pod").poll(13)
    assert "n2: TaintManagerEviction" in detail
    assert "`tolerations`" in detail


def test_step_whose_only_pod_was_rejected_ends_at_once_with_the_cause():
    cluster = Cluster(nodes=("n2",)).set_status(REJECTED)
    assert cluster.poll(1) is None
    assert cluster.scenario.is_at(Stage.PROVING)
    (problem,) = cluster.scenario.state.finished[0].problems
    assert problem.startswith("pod cannot start on n2: OutOfcpu: Pod was rejected. To fix: free")


def test_density_step_is_not_stopped_by_pods_beyond_the_ceiling():
    full = unschedulable(FULL)
    assert Cluster("density", pods=2, beyond_ceiling=True).set_status(full, full).poll(40) is None
    assert Cluster("density", pods=2).set_status(full, waiting("")).poll(40) is None
    assert "Insufficient cpu" in Cluster("density", pods=2).set_status(full, full).poll(12)


def test_full_node_is_not_blocked_while_an_earlier_step_holds_its_resources():
    cluster = Cluster()
    monitor, (old,) = cluster.bench.watcher.monitor, cluster.pods.values()
    labels = old["metadata"]["labels"] | {"batch.kubernetes.io/job-name": build_job_name("r1", 1, "n2")}
    pod = {"kind": "Pod", "metadata": {"name": "new", "labels": labels}}
    cluster.api.add_object("/api/v1/namespaces/stressor-r1/pods", pod | {"status": unschedulable(FULL)})
    plan = make_plan(make_step(kind="cpu"), make_step(1, kind="cpu"))
    monitor.observe_event(replace(cluster.scenario.state, plan=plan, step_index=1), ev.Tick(0.0, 0.0), ())
    monitor.report_pods(cluster.bench.kube.list_pods("r1", "stressor-r1", deadline_s=1.0))
    assert cluster.bench.events.empty()
    cluster.api.finish_job(JOB, exit_code=0)
    monitor.report_pods(cluster.bench.kube.list_pods("r1", "stressor-r1", deadline_s=1.0))
    event = cluster.bench.events.get_nowait()
    assert isinstance(event, ev.PodsPending)
    assert event.pods[0].blocked


def test_single_diagnosis_looks_up_events_at_once():
    bench = Cluster().remove_pods().add_event("FailedCreate", "exceeded quota").bench
    cause = JobInspector(bench.kube, "r1", "stressor-r1", bench.clock).diagnose_now(JOB, "n2", ())
    assert (cause.reason, cause.blocked) == ("FailedCreate", True)
