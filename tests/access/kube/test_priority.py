"""I13: which priority load gets, and which nodes are refused without its class."""

import pytest

from stressor.access.kube.priority import CLASS_PRIORITY, LOWEST_PRIORITY, PRIORITY_CLASS, build_priority_class
from stressor.base.common.checks import CheckLevel
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import NODES, make_plan
from stressor.load.image.pull.service import ImagePuller
from stressor.load.preflight.cluster_collector import ClusterChecker
from stressor.track.manifests.rbac import ExtraPermissions, RbacProfile, build_rbac_manifests
from tests.load.run.test_launcher import STEP, LauncherHarness
from tests.support.fake_kube import PRIORITY_CLASSES, ApiFault

CLASS_PATH = f"{PRIORITY_CLASSES}/{PRIORITY_CLASS}"
INVENTORY = Inventory("c", tuple(Host(node, (), frozenset({Role.WORKER})) for node in NODES))
LOADED = STEP.nodes[-1]


@pytest.fixture
def bench():
    """A launcher on a cluster that does not have the class yet."""
    bench = LauncherHarness()
    del bench.kube.api.objects[CLASS_PATH]
    return bench


def add_pod(api, node, priority, name="batch", **metadata):
    pod = {"kind": "Pod", "metadata": {"name": name, "namespace": "shop", **metadata}, "status": {"phase": "Running"}}
    api.add_object("/api/v1/namespaces/shop/pods", pod | {"spec": {"nodeName": node, "priority": priority}})


def forbid_class(api):
    """As the role of 0.5.0 does."""
    api.denied.add(("create", "priorityclasses"))


def add_default_class(api, value):
    default = {"metadata": {"name": "usual"}, "value": value, "globalDefault": True}
    api.add_object(PRIORITY_CLASSES, build_priority_class() | default)


def list_priority_fields(api):
    specs = [job["spec"]["template"]["spec"] for job in api.objects.values() if job["kind"] == "Job"]
    return [{key: spec[key] for key in CLASS_PRIORITY.pod_fields if key in spec} for spec in specs]


def run_preflight(bench):
    for node in NODES:
        bench.kube.api.add_node(node)
    findings = ClusterChecker(INVENTORY, make_plan(STEP), "pod-priority".__eq__).check_cluster(bench.kube)
    return [(finding.level, finding.code, finding.host) for finding in findings]


def test_i13_run_creates_the_class_and_every_job_uses_it(bench):
    api = bench.kube.api
    add_pod(api, LOADED, -10)
    assert [level for level, *_ in run_preflight(bench)] == [CheckLevel.PASS]
    assert CLASS_PATH not in api.objects
    assert isinstance(bench.start(), ev.LoadCreated)
    created = api.objects[CLASS_PATH]
    assert (created["value"], created["preemptionPolicy"], created["globalDefault"]) == (-(2**31), "Never", False)
    expected = {"priorityClassName": PRIORITY_CLASS, "priority": -(2**31), "preemptionPolicy": "Never"}
    assert list_priority_fields(api) == [expected] * len(STEP.nodes)


def test_i13_role_that_may_not_create_the_class_uses_an_existing_one():
    bench = LauncherHarness()
    forbid_class(bench.kube.api)
    add_pod(bench.kube.api, LOADED, -10)
    assert isinstance(bench.start(), ev.LoadCreated)
    assert list_priority_fields(bench.kube.api)[0] == CLASS_PRIORITY.pod_fields


def test_i13_class_that_another_command_creates_first_is_used(bench):
    bench.kube.api.inject_fault(ApiFault("POST", "priorityclasses", 409, is_applied=True))
    assert isinstance(bench.start(), ev.LoadCreated)
    assert list_priority_fields(bench.kube.api)[0] == CLASS_PRIORITY.pod_fields


@pytest.mark.parametrize(
    ("default", "priority", "is_refused"),
    [(None, -10, True), (None, 0, False), (100, 0, True), (100, 100, False), (-20, -10, False)],
)
def test_i13_without_the_class_only_a_pod_below_the_default_priority_refuses(bench, default, priority, is_refused):
    api = bench.kube.api
    forbid_class(api)
    if default is not None:
        add_default_class(api, default)
    add_pod(api, LOADED, priority)
    warning, failure = (CheckLevel.WARN, "priority-class-unusable"), (CheckLevel.FAIL, "lower-priority-pod", LOADED)
    (finding,) = run_preflight(bench)
    assert finding == failure if is_refused else finding[:2] == warning
    event = bench.start()
    assert list_priority_fields(api) == ([] if is_refused else [{}] * len(STEP.nodes))
    assert not is_refused or "shop/batch" in event.reason


def test_i13_lower_pods_that_load_cannot_displace_refuse_nothing(bench):
    api = bench.kube.api
    forbid_class(api)
    api.add_node("unloaded")
    add_pod(api, "unloaded", -10)
    add_pod(api, "", -10, "never-scheduled")
    add_pod(api, LOADED, LOWEST_PRIORITY, "earlier-load", labels={"stressor.dev/run": "r0"})
    assert [level for level, *_ in run_preflight(bench)] == [CheckLevel.WARN]
    assert isinstance(bench.start(), ev.LoadCreated)


@pytest.mark.parametrize("has_class", [True, False])
def test_i13_image_is_pulled_on_a_node_with_a_lower_pod_only_with_the_class(bench, has_class):
    api = bench.kube.api
    for node in ("busy", "free"):
        api.add_node(node)
    add_pod(api, "busy", -10)
    if not has_class:
        forbid_class(api)
    puller = ImagePuller("r1", bench.kube, "i", 1.0, bench.clock, bench.clock.advance)
    results = list(puller.pull_on_nodes({"busy": "busy", "free": "free"}, lambda *_: None))
    assert ("shop/batch" in results[0].problem) is not has_class
    # No pod ends here, so the first Job that is created is also the last.
    assert list_priority_fields(api) == [CLASS_PRIORITY.pod_fields if has_class else {}]


def test_role_for_runs_comes_with_the_class_and_may_not_create_one():
    manifests = build_rbac_manifests(RbacProfile.RUN, ExtraPermissions(), None)
    assert build_priority_class() in manifests
    rules = [rule for manifest in manifests for rule in manifest.get("rules", ())]
    assert not any("scheduling.k8s.io" in rule.get("apiGroups", ()) for rule in rules)


@pytest.mark.parametrize("change", [{"value": 0}, {"preemptionPolicy": "PreemptLowerPriority"}])
def test_i13_class_with_other_values_is_neither_used_nor_changed(bench, change):
    api = bench.kube.api
    api.objects[CLASS_PATH] = build_priority_class() | change
    add_pod(api, LOADED, -10)
    assert run_preflight(bench) == [(CheckLevel.FAIL, "lower-priority-pod", LOADED)]
    assert isinstance(bench.start(), ev.StartDropped)
    assert (list_priority_fields(api), api.objects[CLASS_PATH]) == ([], build_priority_class() | change)


def test_i13_policy_that_rewrites_the_class_counts_as_having_none(monkeypatch):
    bench = LauncherHarness()
    rewritten = {"priorityClassName": "usual", "priority": 100}
    monkeypatch.setattr(bench.kube.api, "_admit_priority", lambda spec: spec.update(rewritten))
    add_pod(bench.kube.api, LOADED, 0)
    assert run_preflight(bench) == [(CheckLevel.FAIL, "lower-priority-pod", LOADED)]
    assert isinstance(bench.start(), ev.StartDropped)


@pytest.mark.parametrize("status", [0, 403])
def test_i13_unreadable_pods_refuse_load_without_the_class(bench, status):
    forbid_class(bench.kube.api)
    bench.kube.api.inject_fault(ApiFault("GET", "/api/v1/pods", status, times=2))
    assert [finding[:2] for finding in run_preflight(bench)] == [(CheckLevel.FAIL, "api-request-failed")]
    assert isinstance(bench.start(), ev.StartDropped)
    assert list_priority_fields(bench.kube.api) == []


def test_i13_without_dry_runs_the_api_server_enforces_the_assumed_priority(bench):
    bench.kube.api.denied.add(("create", "pods"))
    forbid_class(bench.kube.api)
    assert isinstance(bench.start(), ev.LoadCreated)
    assert list_priority_fields(bench.kube.api)[0] == {"priority": 0}
