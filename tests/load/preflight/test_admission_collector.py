"""What admission would change or reject: in preflight, and in the run's own dry run before each step."""

import copy
from dataclasses import replace

import pytest

from stressor.access.kube.pod_admission import PodAdmission
from stressor.access.state.lifeline import Lifeline
from stressor.base.common.checks import CheckLevel
from stressor.base.errors import Refused
from stressor.base.model.hosts import MetadataEntry
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.preflight.cluster_collector import ClusterChecker
from stressor.load.preflight.service import PreflightRequest, parse_accept_options, require_preflight
from tests.load.preflight.checks.test_rbac import make_job, make_namespace
from tests.load.run.test_launcher import STEP, LauncherHarness
from tests.support.fake_kube import FakeKube, MemoryApi
from tests.track.manifests.test_rbac import INVENTORY

LOCAL_IMAGE = "localhost/stressor-load:1"
RESTRICTED = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
TWO_PHASES = (STEP, replace(STEP, index=1), replace(STEP, index=2, phase="other"))


class MutatingApi(MemoryApi):
    """Passes the spec of each submitted pod to `mutate`, except in the namespace `exempt`."""

    def __init__(self, mutate, exempt=""):
        super().__init__()
        self.mutate, self.exempt = mutate, exempt

    def _handle_post(self, request):
        body = copy.deepcopy(request.body)
        if body["kind"] == "Pod" and body["metadata"]["namespace"] != self.exempt:
            self.mutate(body["spec"])
        return super()._handle_post(replace(request, body=body))


class OwnerPolicyApi(MemoryApi):
    def __init__(self, kind):
        super().__init__()
        self.kind = kind

    def _handle_post(self, request):
        if request.body["kind"] == self.kind and "owner" not in request.body["metadata"]["labels"]:
            return 422, {"message": "the label owner is required"}
        return super()._handle_post(request)


def add_container(section="containers", context=RESTRICTED):
    return lambda spec: spec.setdefault(section, []).insert(0, {"name": "proxy", "securityContext": context})


def change_load(**changes):
    return lambda spec: spec["containers"][0].update(changes)


def list_problems(kube, **plan_changes):
    plan = make_plan(*TWO_PHASES, probe_rate_per_s=10.0, **plan_changes)
    findings = ClusterChecker(INVENTORY, plan, "admission".__eq__).check_cluster(kube)
    return [finding for finding in findings if finding.level is not CheckLevel.PASS]


def test_unchanged_objects_pass_and_nothing_is_stored():
    kube = FakeKube()
    stored = set(kube.api.objects)
    assert list_problems(kube) == []
    dry_runs = [request.body["kind"] for request in kube.api.requests if "dryRun" in request.query]
    # The first pod shows which priority the others get.
    assert dry_runs == ["Pod", "Namespace", "Job", "Job", "Job", "Pod", "Pod", "ConfigMap"]
    assert set(kube.api.objects) == stored


@pytest.mark.parametrize(
    ("mutate", "code"),
    [
        (add_container(), "sidecar-injected"),
        (add_container("initContainers"), "sidecar-injected"),
        (add_container(context={}), "sidecar-not-restricted"),
        (add_container(context=RESTRICTED | {"runAsUser": 0}), "sidecar-not-restricted"),
        (
            add_container(context=RESTRICTED | {"capabilities": {"drop": ["ALL"], "add": ["NET_ADMIN"]}}),
            "sidecar-not-restricted",
        ),
    ],
)
def test_injected_container_is_reported_once_with_the_setting_that_opts_out(mutate, code):
    (finding,) = list_problems(FakeKube(MutatingApi(mutate)))
    assert (finding.level, finding.code) == (CheckLevel.WARN, code)
    assert "(proxy)" in finding.text
    assert "stressor_pod_labels" in finding.remedy


@pytest.mark.parametrize(
    ("changes", "level"), [({}, CheckLevel.FAIL), ({"image": "mirror.example/load:1"}, CheckLevel.WARN)]
)
def test_always_pulled_image_fails_only_if_it_is_local(changes, level):
    api = MutatingApi(change_load(imagePullPolicy="Always", **changes))
    (finding,) = list_problems(FakeKube(api), image=LOCAL_IMAGE)
    assert finding.level is level
    assert "stressor_load_image" in finding.remedy


def test_changed_limit_is_reported_but_another_spelling_is_not():
    def mutate(spec):
        resources = spec["containers"][0]["resources"]
        resources["limits"]["cpu"] = "10m"
        resources["requests"]["memory"] = f"{int(resources['requests']['memory']) // 1024}Ki"

    (finding,) = list_problems(FakeKube(MutatingApi(mutate)))
    assert finding.code == "resources-changed"
    assert ("limits.cpu from" in finding.text, "to 10m" in finding.text, "memory" in finding.text) == (
        True,
        True,
        False,
    )


@pytest.mark.parametrize("kind", ["Namespace", "Job", "Pod", "ConfigMap"])
def test_required_label_is_reported_with_the_setting_that_satisfies_it(kind):
    problems = list_problems(FakeKube(OwnerPolicyApi(kind)))
    assert {finding.level for finding in problems} == {CheckLevel.FAIL if kind == "Namespace" else CheckLevel.WARN}
    assert all("label owner is required" in finding.text for finding in problems)
    assert all("stressor_labels" in finding.remedy for finding in problems)
    assert list_problems(FakeKube(OwnerPolicyApi(kind), (MetadataEntry("", "labels", "owner", "sre"),))) == []


def test_i4_role_that_may_not_create_pods_leaves_their_admission_unknown():
    kube = FakeKube()
    kube.api.denied |= {("create", "pods"), ("create", "configmaps")}
    (finding,) = list_problems(kube)
    assert (finding.level, finding.unknown, finding.code) == (CheckLevel.WARN, True, "pods-not-dry-run")


def start_load(api):
    harness = LauncherHarness(plan=make_plan(STEP, image=LOCAL_IMAGE), kube=FakeKube(api))
    event = harness.start()
    assert isinstance(event, ev.StartDropped)
    assert (event.created, harness.count_jobs()) == (0, 0)
    return event.reason


@pytest.mark.parametrize(
    ("mutate", "field"),
    [
        (lambda spec: spec.pop("activeDeadlineSeconds"), "activeDeadlineSeconds"),
        (lambda spec: spec.update(restartPolicy="Always"), "restartPolicy"),
        (change_load(env=[], volumeMounts=[]), "env, volumeMounts"),
        (change_load(command=["sleep", "999"]), "command"),
    ],
)
def test_i2_no_job_is_created_if_its_pods_would_lose_a_safeguard(mutate, field):
    assert f"rewrites the Pod's {field}:" in start_load(MutatingApi(mutate))


def test_no_job_is_created_if_its_local_image_would_be_pulled():
    assert "stressor image push" in start_load(MutatingApi(change_load(imagePullPolicy="Always")))


@pytest.mark.parametrize(("exempt", "jobs"), [("stressor-r1", 2), ("", 0)], ids=["exempt", "not-exempt"])
def test_accepted_pull_policy_leaves_the_decision_to_the_dry_run_of_the_run(tmp_path, monkeypatch, exempt, jobs):
    kube = FakeKube(MutatingApi(change_load(imagePullPolicy="Always"), exempt))
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setattr(ClusterChecker, "run", lambda checker: checker.check_cluster(kube))
    plan, inventory = make_plan(STEP, image=LOCAL_IMAGE), replace(INVENTORY, hosts=())
    request = PreflightRequest(inventory, Lifeline("c", 0.0, ()), 0.5, frozenset({"admission"}), plan=plan)
    with pytest.raises(Refused, match="admission=REASON"):
        require_preflight(request, {}, print)

    (accepted,) = require_preflight(request, parse_accept_options(["admission=exempt by policy"]), print)
    assert "imagePullPolicy: Always" in accepted.note
    assert accepted.note.endswith("accepted: exempt by policy")
    harness = LauncherHarness(plan=plan, kube=kube)
    harness.start()
    assert harness.count_jobs() == jobs


@pytest.mark.parametrize("kind", ["Job", "Pod"])
def test_run_names_the_setting_for_a_required_label(kind):
    assert "stressor_labels" in start_load(OwnerPolicyApi(kind))


def test_run_notes_a_sidecar_once():
    kube, notes = FakeKube(MutatingApi(add_container())), []
    kube.apply_namespace(make_namespace(), deadline_s=5.0)
    admission = PodAdmission(kube, 5.0, notes.append)
    admission.dry_run_pod(make_job())
    admission.dry_run_pod(make_job())
    assert ["(proxy)" in note for note in notes] == [True]


def make_density_plan(beyond_ceiling):
    params = {"pods": 4, "beyond_ceiling": beyond_ceiling}
    return make_plan(replace(STEP, phase="burst", kind="density", params=params, deadline_s=300.0))


def add_native_sidecar(spec):
    spec["initContainers"] = [{"name": "proxy", "restartPolicy": "Always", "securityContext": RESTRICTED}]


def test_i12_pods_that_would_wait_behind_sidecars_get_a_warning_and_no_job():
    plan, kube = make_density_plan(True), FakeKube(MutatingApi(add_container()))
    findings = ClusterChecker(INVENTORY, plan, "admission".__eq__).check_cluster(kube)
    (warning,) = [finding for finding in findings if finding.code == "sidecar-blocks-waiting-pods"]
    assert warning.level is CheckLevel.WARN
    assert "it stops at phase burst" in warning.text

    harness = LauncherHarness(plan=plan, kube=kube)
    dropped = harness.start()
    assert (dropped.created, harness.count_jobs()) == (0, 0)
    for text in ("(proxy)", "beyond_ceiling", "stressor_pod_annotations"):
        assert text in dropped.reason


@pytest.mark.parametrize(
    ("beyond_ceiling", "mutate"),
    [(False, add_container()), (True, add_native_sidecar), (True, add_container("initContainers"))],
    ids=["no-pod-waits", "native-sidecar", "init-container"],
)
def test_density_starts_if_no_sidecar_can_block_a_waiting_pod(beyond_ceiling, mutate):
    plan, kube = make_density_plan(beyond_ceiling), FakeKube(MutatingApi(mutate))
    findings = ClusterChecker(INVENTORY, plan, "admission".__eq__).check_cluster(kube)
    assert [finding.code for finding in findings if finding.level is not CheckLevel.PASS] == ["sidecar-injected"]
    assert LauncherHarness(plan=plan, kube=kube).start() == ev.LoadCreated(0.0, 0, 4)
