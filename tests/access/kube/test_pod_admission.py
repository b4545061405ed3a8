"""Pods are dry-run before load starts, and fit an imitation of OpenShift's SCC admission."""

from dataclasses import replace
from typing import Any

import pytest

from stressor.access.kube.model import RANCHER_GROUP
from stressor.access.kube.openshift import SCC_GROUP
from stressor.access.kube.pod_admission import PodAdmission, build_pod_manifest
from stressor.access.kube.transport import KubeRequest
from stressor.base.common.checks import CheckLevel
from stressor.base.errors import KubeError
from stressor.base.model.plans import Step
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan
from stressor.load.image.pull.service import ImagePuller
from stressor.load.preflight.cluster_collector import ClusterChecker
from stressor.track.manifests.rbac import ExtraPermissions, RbacProfile, build_rbac_manifests
from tests.load.preflight.checks.test_rbac import make_job, make_namespace
from tests.load.run.test_launcher import STEP, LauncherHarness
from tests.support.fake_clock import ManualClock
from tests.support.fake_kube import ApiFault, FakeKube, MemoryApi
from tests.support.rbac_authorizer import RbacApi
from tests.track.manifests.test_rbac import INVENTORY

HOST_PATH = replace(STEP, kind="disk", params={"host_path": "/srv/scratch"})
HOST_NETWORK = replace(STEP, kind="network", params={"path": "host"})
SCC_ALLOWS = {
    "restricted-v2": {"seccomp"},
    "hostnetwork-v2": {"seccomp", "hostNetwork"},
    "hostmount-anyuid": {"ids", "hostPath"},
}


class SccApi(MemoryApi):
    """Admits a pod only if an SCC of its service account allows all of its features."""

    def __init__(self) -> None:
        super().__init__()
        self.groups.add(SCC_GROUP)

    def is_admitted(self, pod: Any) -> bool:
        spec, context = pod["spec"], pod["spec"]["securityContext"]
        used = {
            "ids": "runAsUser" in context or "fsGroup" in context,
            "seccomp": "seccompProfile" in context,
            "hostNetwork": "hostNetwork" in spec,
            "hostPath": any("hostPath" in volume for volume in spec["volumes"]),
        }
        scc = pod["metadata"]["annotations"].get("openshift.io/required-scc", "restricted-v2")
        is_granted = scc == "restricted-v2" or f"system:openshift:scc:{scc}" in self.list_bound_roles()
        return is_granted and {name for name in used if used[name]} <= SCC_ALLOWS[scc]

    def list_bound_roles(self) -> list[str]:
        return [binding["roleRef"]["name"] for binding in self.objects.values() if binding["kind"] == "RoleBinding"]

    def list_admissions(self) -> list[bool]:
        return [self.is_admitted(build_pod_manifest(job)) for job in self.objects.values() if job["kind"] == "Job"]

    def _handle_post(self, request: KubeRequest) -> tuple[int, dict[str, Any]]:
        if request.path.endswith("/pods") and not self.is_admitted(request.body):
            return 403, {"message": "unable to validate against any security context constraint"}
        return super()._handle_post(request)


@pytest.mark.parametrize(
    ("step", "sccs"), [(STEP, []), (HOST_PATH, ["hostmount-anyuid"]), (HOST_NETWORK, ["hostnetwork-v2"])]
)
def test_openshift_admits_load_with_the_narrowest_scc(step: Step, sccs: list[str]) -> None:
    api = SccApi()
    assert isinstance(LauncherHarness(plan=make_plan(step), kube=FakeKube(api)).start(), ev.LoadCreated)
    assert set(api.list_admissions()) == {True}
    assert api.list_bound_roles() == [f"system:openshift:scc:{scc}" for scc in sccs]


def test_openshift_admits_pull_jobs() -> None:
    api, clock = SccApi(), ManualClock()
    list(ImagePuller("r1", FakeKube(api), "i", 1.0, clock, clock.advance).pull_on_nodes({"w": "w"}, lambda *_: None))
    assert api.list_admissions() == [True]


def test_rejected_pod_prevents_every_job() -> None:
    api = SccApi()
    api.groups.remove(SCC_GROUP)
    harness = LauncherHarness(kube=FakeKube(api))
    event = harness.start()
    assert isinstance(event, ev.StartDropped)
    assert "admission rejects the load pods" in event.reason
    assert "security context constraint" in event.reason
    assert (event.created, harness.count_jobs()) == (0, 0)


def prepare_admission(api: MemoryApi) -> tuple[PodAdmission, list[str]]:
    kube, notes = FakeKube(api), list[str]()
    kube.apply_namespace(make_namespace(), deadline_s=1.0)
    return PodAdmission(kube, 5.0, notes.append), notes


def test_role_without_pod_creation_gets_one_note() -> None:
    api = MemoryApi()
    api.denied.add(("create", "pods"))
    admission, notes = prepare_admission(api)
    admission.dry_run_pod(make_job())
    admission.dry_run_pod(make_job())
    assert len(notes) == 1
    assert "may not create pods" in notes[0]


@pytest.mark.parametrize("status", [0, 500])
def test_i11_dry_run_without_a_result_is_no_acceptance(status: int) -> None:
    api = MemoryApi()
    api.inject_fault(ApiFault("POST", "/pods", status))
    with pytest.raises(KubeError, match="had no result"):
        prepare_admission(api)[0].dry_run_pod(make_job())


@pytest.mark.parametrize(
    "message", ["error looking up service account x/default", "unable to find annotation openshift.io/sa.scc.mcs"]
)
def test_dry_run_waits_for_a_new_namespace(message: str) -> None:
    class SlowApi(MemoryApi):
        def _handle_post(self, request: KubeRequest) -> tuple[int, dict[str, Any]]:
            response = super()._handle_post(request)
            self.rejections.clear()
            return response

    api = SlowApi()
    admission, notes = prepare_admission(api)
    api.rejections["Pod"] = (403, message)
    admission.dry_run_pod(make_job())
    assert [request.query for request in api.requests if request.path.endswith("/pods")] == [{"dryRun": "All"}] * 2
    assert notes == []


@pytest.mark.parametrize(
    ("group", "option", "level"),
    [(SCC_GROUP, "openshift", CheckLevel.FAIL), (RANCHER_GROUP, "rancher", CheckLevel.WARN)],
)
def test_preflight_names_the_rbac_option_that_the_cluster_needs(group: str, option: str, level: CheckLevel) -> None:
    def check_role(extras: ExtraPermissions) -> set[tuple[CheckLevel, bool]]:
        api = RbacApi(build_rbac_manifests(RbacProfile.RUN, extras, "stressor"), "stressor-run")
        api.groups.add(group)
        findings = ClusterChecker(INVENTORY, make_plan(HOST_PATH), "rbac".__eq__).check_cluster(FakeKube(api))
        return {(finding.level, f"--{option}" in finding.remedy) for finding in findings}

    assert check_role(ExtraPermissions()) == {(level, True)}
    assert check_role(ExtraPermissions(**{option: True})) == {(CheckLevel.PASS, False)}


def test_namespace_rejected_by_rancher_names_the_missing_verb() -> None:
    api = MemoryApi()
    api.rejections["Namespace"] = (403, 'admission webhook "rancher.cattle.io.namespaces.create-non-kubesystem" denied')
    findings = ClusterChecker(INVENTORY, make_plan(STEP), "admission".__eq__).check_cluster(FakeKube(api))
    assert ["updatepsa" in finding.remedy for finding in findings if finding.level is CheckLevel.FAIL] == [True]
