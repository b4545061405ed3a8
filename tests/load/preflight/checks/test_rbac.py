"""The permission list must match every request that the API client makes."""

import ast
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

import stressor.access.kube
from stressor.access.kube.job import (
    LoadRequirements,
    build_job_manifest,
    build_namespace_manifests,
    build_service_manifest,
)
from stressor.access.kube.model import AccessQuery, AccessResult, Kube
from stressor.access.kube.pod_admission import build_pod_manifest
from stressor.access.kube.transport import KubeRequest
from stressor.base.common.checks import CheckLevel
from stressor.base.model.plans import ApiVerb, Step
from stressor.load.preflight.checks import rbac
from stressor.load.preflight.checks.rbac import check_permissions, list_run_permissions
from stressor.measure.workloads.api import client as api_client
from stressor.track.manifests.rbac import ExtraPermissions, RbacProfile, list_permissions
from tests.support.fake_kube import FakeKube, MemoryApi, derive_access_attributes

RUN, NAMESPACE = "r1", "stressor-r1"
KUBE = Path(stressor.access.kube.__file__).parent
ALL_PERMISSIONS = (
    *list_run_permissions(
        NAMESPACE,
        storage_class=True,
        cluster_quotas=True,
        ceph=True,
        api_load=True,
        calico=True,
        service=True,
        network_policies=True,
        webhooks=True,
        pod_watch=True,
    ),
    *(
        query
        for query in list_permissions(RbacProfile.RUN, ExtraPermissions(pull_secret="ops/login"))
        if (query.verb, query.resource) == ("get", "secrets")
    ),
)
DIRECT_REQUESTS = (KubeRequest("GET", "/metrics"),)
"""`kube.apiserver` requests this from each API server directly."""
NOT_A_RESOURCE = {"/apis", "/version"}
"""Granted to all users by system:discovery."""
NEVER_REQUIRED = AccessQuery("get", "nodes", subresource="proxy", name="w-1")
"""Also allows running commands in pods, so it is used only if granted. Otherwise host files are read."""


def make_job() -> dict[str, object]:
    return build_job_manifest(
        run=RUN,
        namespace=NAMESPACE,
        image="i",
        step=Step(0, "p", "cpu", ("w-1",), {}, 0.0, 5.0, 0.0, 30.0, ()),
        node="w-1",
        argv=("true",),
        start_by_unix_s=1,
        end_by_unix_s=2,
        deadline_s=30.0,
        needs=LoadRequirements(),
    )


def make_namespace() -> tuple[dict[str, object], ...]:
    return build_namespace_manifests(run=RUN, namespace=NAMESPACE, jobs=1, host_path=False)


def acquire_lock(kube: Kube, api: MemoryApi) -> Any:
    return kube.acquire_lease(holder="ann", run=RUN, abort_command="a", expires_s=30, deadline_s=1.0)


def exercise_lock(kube: Kube, api: MemoryApi) -> None:
    """Acquire, renew, reacquire after expiry, and release the lock."""
    kube.renew_lease(acquire_lock(kube, api), expires_s=30, deadline_s=1.0)
    api.unix_s += 60
    kube.release_lease(acquire_lock(kube, api), deadline_s=1.0)
    kube.read_lease(deadline_s=1.0)


def call_twice(call: Callable[[], object]) -> None:
    """The second call reads the existing object to check its owner."""
    call()
    call()


def read_log(kube: Kube) -> None:
    (pod,) = kube.list_pods(RUN, NAMESPACE, deadline_s=1.0)
    kube.read_pod_log(pod.namespace, pod.name, limit_bytes=1, deadline_s=1.0)


def read_secret(kube: Kube, api: MemoryApi) -> None:
    api.add_object("/api/v1/namespaces/ops/secrets", {"kind": "Secret", "metadata": {"name": "login"}})
    kube.read_secret("ops", "login", deadline_s=1.0)


CALLS: dict[str, Callable[[Kube, MemoryApi], object]] = {
    "copy_with_throttling_allowance": lambda kube, _: kube.copy_with_throttling_allowance(),
    "get_cluster_uid": lambda kube, _: kube.get_cluster_uid(deadline_s=1.0),
    "list_nodes": lambda kube, _: kube.list_nodes(deadline_s=1.0),
    "list_node_events": lambda kube, _: kube.list_node_events(deadline_s=1.0),
    "list_events": lambda kube, _: kube.list_events(NAMESPACE, "Pulled", deadline_s=1.0),
    "list_felix_configs": lambda kube, _: kube.list_felix_configs(deadline_s=1.0),
    "list_network_policies": lambda kube, _: kube.list_network_policies(NAMESPACE, deadline_s=1.0),
    "read_configz": lambda kube, _: kube.read_configz("w-1", deadline_s=1.0),
    "read_cadvisor": lambda kube, _: kube.read_cadvisor("w-1", deadline_s=1.0),
    "read_version": lambda kube, _: kube.read_version(deadline_s=1.0),
    "list_api_groups": lambda kube, _: kube.list_api_groups(deadline_s=1.0),
    "review_access": lambda kube, _: kube.review_access((AccessQuery("list", "pods"),), deadline_s=1.0),
    "dry_run": lambda kube, _: kube.dry_run(
        (*make_namespace(), make_job(), build_pod_manifest(make_job())), deadline_s=1.0
    ),
    "read_secret": read_secret,
    "list_node_images": lambda kube, _: kube.list_node_images(deadline_s=1.0),
    "list_node_requests": lambda kube, _: kube.list_node_requests(deadline_s=1.0),
    "list_system_pods": lambda kube, _: kube.list_system_pods(deadline_s=1.0),
    "list_pod_webhooks": lambda kube, _: kube.list_pod_webhooks(deadline_s=1.0),
    "list_storage_classes": lambda kube, _: kube.list_storage_classes(deadline_s=1.0),
    "list_free_volumes": lambda kube, _: kube.list_free_volumes(deadline_s=1.0),
    "list_quotas": lambda kube, _: kube.list_quotas(deadline_s=1.0),
    "list_cluster_quotas": lambda kube, _: kube.list_cluster_quotas({}, deadline_s=1.0),
    "list_limit_ranges": lambda kube, _: kube.list_limit_ranges(deadline_s=1.0),
    "apply_namespace": lambda kube, _: call_twice(lambda: kube.apply_namespace(make_namespace(), deadline_s=1.0)),
    "create_service": lambda kube, _: call_twice(
        lambda: kube.create_service(build_service_manifest(RUN, NAMESPACE), deadline_s=1.0)
    ),
    "create_job": lambda kube, _: call_twice(lambda: kube.create_job(make_job(), deadline_s=1.0)),
    "delete_job": lambda kube, _: recreate_job(kube),
    "list_run_namespaces": lambda kube, _: kube.list_run_namespaces(deadline_s=1.0),
    "list_jobs": lambda kube, _: kube.list_jobs(RUN, NAMESPACE, deadline_s=1.0),
    "list_pods": lambda kube, _: kube.list_pods(RUN, NAMESPACE, deadline_s=1.0),
    "watch_pods": lambda kube, _: kube.watch_pods(RUN, NAMESPACE, 0, duration_s=1.0, deadline_s=1.0),
    "read_pod_log": lambda kube, _: read_log(kube),
    "list_leftovers": lambda kube, _: kube.list_leftovers(RUN, deadline_s=1.0),
    "suspend_jobs": lambda kube, _: kube.suspend_jobs(RUN, deadline_s=1.0),
    "delete_pods": lambda kube, _: kube.delete_pods(RUN, deadline_s=1.0),
    "acquire_lease": exercise_lock,
    "renew_lease": exercise_lock,
    "release_lease": exercise_lock,
    "read_lease": exercise_lock,
    "delete_run": lambda kube, _: delete_all(kube),
}
"""A call of each `Kube` method that makes all its requests, in dependency order."""


def recreate_job(kube: Kube) -> None:
    kube.delete_job(kube.create_job(make_job(), deadline_s=1.0), deadline_s=1.0)
    kube.create_job(make_job(), deadline_s=1.0)


def delete_all(kube: Kube) -> None:
    """Include an unsuspended Job, whose pod must also be deleted."""
    kube.delete_run(RUN, deadline_s=1.0)
    kube.apply_namespace(make_namespace(), deadline_s=1.0)
    kube.create_job(make_job(), deadline_s=1.0)
    kube.delete_run(RUN, deadline_s=1.0)


def collect_all_requests() -> list[KubeRequest]:
    api = MemoryApi()
    api.add_node("w-1")
    api.groups |= {"quota.openshift.io", "crd.projectcalico.org", "networking.k8s.io"}
    kube = FakeKube(api)
    for use in CALLS.values():
        use(kube, api)
    manifest = {"kind": "ConfigMap", "metadata": {"name": "one", "namespace": NAMESPACE}}
    loads = (api_client.build_request(verb, manifest) for verb in ApiVerb)
    requests = (*api.requests, *DIRECT_REQUESTS, *loads)
    return [item for item in requests if derive_access_attributes(item) != NEVER_REQUIRED]


def is_granted(permission: AccessQuery, query: AccessQuery) -> bool:
    """As in RBAC, an empty namespace or name grants all of them."""
    same = all(
        getattr(permission, part) == getattr(query, part) for part in ("verb", "resource", "group", "subresource")
    )
    return same and permission.namespace in ("", query.namespace) and permission.name in ("", query.name)


def test_every_kube_method_is_exercised() -> None:
    methods = {name for name in vars(Kube) if not name.startswith("_")}
    # No role may create the PriorityClass, and a run works without that.
    assert set(CALLS) == methods - {"create_priority_class"}


def test_every_request_has_a_permission() -> None:
    for request in collect_all_requests():
        query = derive_access_attributes(request)
        if query is None:
            assert request.path in NOT_A_RESOURCE
            continue
        assert any(is_granted(permission, query) for permission in ALL_PERMISSIONS), request


def test_every_permission_is_used_by_a_request() -> None:
    queries = [a for a in map(derive_access_attributes, collect_all_requests()) if a is not None]
    for permission in ALL_PERMISSIONS:
        assert any(is_granted(permission, item) for item in queries), permission


@pytest.mark.parametrize("permission", ALL_PERMISSIONS, ids=str)
def test_removing_any_permission_leaves_a_request_uncovered(permission: AccessQuery) -> None:
    """No permission is redundant."""
    rest = [item for item in ALL_PERMISSIONS if item != permission]
    queries = [a for a in map(derive_access_attributes, collect_all_requests()) if a is not None]
    assert not all(any(is_granted(item, a) for item in rest) for a in queries)


def find_request_call_sites() -> set[tuple[str, int]]:
    """Return the (file, line) of each request in the client."""
    return {
        (path.name, node.lineno)
        for path in KUBE.glob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id == "KubeRequest"
    }


def test_every_request_call_site_is_exercised() -> None:
    """A request in a branch that the calls above miss would go unchecked."""
    seen: set[tuple[str, int]] = set()

    def watch(frame: FrameType, event: str, _: object) -> None:
        if event == "call" and frame.f_code is KubeRequest.__init__.__code__ and frame.f_back:
            seen.add((Path(frame.f_back.f_code.co_filename).name, frame.f_back.f_lineno))

    before = sys.getprofile()
    threading.setprofile(watch)
    sys.setprofile(watch)
    try:
        collect_all_requests()
    finally:
        sys.setprofile(before)
        threading.setprofile(None)
    sites = find_request_call_sites()
    assert len(sites) > 10
    assert sites - seen == set()


@pytest.mark.parametrize("storage_class", [True, False])
@pytest.mark.parametrize("cluster_quotas", [True, False])
@pytest.mark.parametrize("ceph", [True, False])
def test_optional_permissions_are_listed_only_when_needed(
    *, storage_class: bool, cluster_quotas: bool, ceph: bool
) -> None:
    flags = {"storage_class": storage_class, "cluster_quotas": cluster_quotas, "ceph": ceph}
    permissions = list_run_permissions(NAMESPACE, **flags)
    resources = {permission.resource for permission in permissions}
    assert ("storageclasses" in resources) is storage_class
    assert ("clusterresourcequotas" in resources) is cluster_quotas
    assert ("persistentvolumes" in resources) is (storage_class and ceph)


def test_api_load_adds_configmap_permissions() -> None:
    without = list_run_permissions(
        NAMESPACE,
        storage_class=True,
        cluster_quotas=True,
        ceph=True,
        calico=True,
        service=True,
        network_policies=True,
        webhooks=True,
        pod_watch=True,
    )
    added = [query for query in ALL_PERMISSIONS if query not in without and query.resource != "secrets"]
    assert {query.verb for query in added} == {"list", "watch", "create", "delete"}
    assert {query.resource for query in added} == {"configmaps"}


def test_empty_namespace_requires_cluster_wide_permissions() -> None:
    permissions = list_run_permissions("", storage_class=False, cluster_quotas=False, ceph=False)
    names = {permission.namespace for permission in permissions}
    assert names == {"", "kube-system"}
    assert AccessQuery("delete", "namespaces") in permissions


def make_results(*gaps: tuple[str, str], allowed: bool | None = False, reason: str = "") -> Iterator[AccessResult]:
    for permission in ALL_PERMISSIONS:
        gap = (permission.verb, permission.resource) in gaps
        yield AccessResult(permission, allowed if gap else True, reason if gap else "")


def test_all_granted_passes() -> None:
    (finding,) = check_permissions(tuple(make_results()))
    assert (finding.level, finding.check) == (CheckLevel.PASS, rbac.RBAC_CHECK)
    assert str(len(ALL_PERMISSIONS)) in finding.text


@pytest.mark.parametrize("permission", [n for n in ALL_PERMISSIONS if not n.is_optional], ids=str)
def test_missing_permission_fails_and_is_named(permission: AccessQuery) -> None:
    (finding,) = check_permissions([AccessResult(item, item != permission) for item in ALL_PERMISSIONS])
    assert finding.level is CheckLevel.FAIL
    assert f"{permission.verb} {permission.resource}" in finding.text
    assert f"--verb={permission.verb} --resource={permission.resource}" in finding.remedy


def test_remedy_is_a_kubectl_command() -> None:
    (finding,) = check_permissions(tuple(make_results(("create", "jobs"), ("delete", "jobs"))))
    assert finding.text == "not allowed to create, delete jobs.batch in namespace stressor-r1"
    assert finding.remedy.startswith(
        "`kubectl create clusterrole stressor-jobs --verb=create,delete --resource=jobs.batch`"
    )


def test_a_subresource_is_written_as_kubectl_writes_it() -> None:
    (finding,) = check_permissions([AccessResult(n, not n.subresource) for n in ALL_PERMISSIONS])
    assert finding.text == "not allowed to get pods/log in namespace stressor-r1"
    assert "clusterrole stressor-pods-log --verb=get --resource=pods/log" in finding.remedy


def test_missing_metrics_permission_warns() -> None:
    (finding,) = check_permissions(tuple(make_results(("get", "/metrics"))))
    assert (finding.level, finding.text) == (CheckLevel.WARN, "not allowed to get /metrics")
    assert finding.remedy.startswith(
        "`kubectl create clusterrole stressor-metrics --verb=get --non-resource-url=/metrics`,"
    )
    (finding,) = check_permissions(tuple(make_results(("get", "/metrics"), allowed=None)))
    assert (finding.level, finding.remedy) == (CheckLevel.WARN, "`kubectl auth can-i get /metrics`")


def test_missing_optional_permission_warns() -> None:
    (finding,) = check_permissions(tuple(make_results(("list", "limitranges"))))
    assert (finding.level, finding.text) == (CheckLevel.WARN, "not allowed to list limitranges")


def test_i4_unknown_permission_fails() -> None:
    gaps = (("delete", "pods"), ("list", "nodes"))
    (finding,) = check_permissions(tuple(make_results(*gaps, allowed=None, reason="webhook: refused")))
    assert (finding.level, finding.unknown) == (CheckLevel.FAIL, True)
    assert finding.text == "unknown: permission to list nodes and 1 more: webhook: refused"
    assert finding.remedy == "`kubectl auth can-i list nodes --all-namespaces`"


def test_i4_no_results_fails() -> None:
    (finding,) = check_permissions(())
    assert (finding.level, finding.unknown) == (CheckLevel.FAIL, True)


def test_permission_denied_by_the_api_is_reported() -> None:
    """End to end: permission list, access reviews and findings."""
    api = MemoryApi()
    api.denied.add(("delete", "pods"))
    (finding,) = check_permissions(FakeKube(api).review_access(ALL_PERMISSIONS, deadline_s=5.0))
    assert finding.text == "not allowed to delete pods in namespace stressor-r1"
