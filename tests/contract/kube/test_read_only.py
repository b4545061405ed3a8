"""The read-only `Kube` methods with errors, timeouts, warnings and realistic objects."""

from typing import Any

import pytest

from stressor.access.kube.client import connect_cluster
from stressor.access.kube.job import build_namespace_manifests
from stressor.access.kube.model import AccessQuery, FreeVolume, KubeRefused, NodeRequests, RunNamespace
from stressor.access.kube.parse import (
    is_selected_by_quota,
    parse_limit_range,
    parse_quota,
    parse_run_namespace,
    sum_node_requests,
)
from stressor.access.kube.priority import PodPriority
from stressor.access.kube.transport import KubeRequest
from stressor.base.errors import KubeError
from tests.contract.kube.conftest import login
from tests.support.fake_kube import ApiFault, FakeKube, MemoryApi

LIST_PODS = AccessQuery("list", "pods")
NAMESPACE = build_namespace_manifests(run="r1", namespace="n", jobs=1, host_path=False)[0]
LABEL = "stressor.dev/run"


@pytest.fixture
def kube(api: MemoryApi) -> FakeKube:
    return FakeKube(api)


def check_access(kube: FakeKube, query: AccessQuery = LIST_PODS) -> tuple[bool | None, str]:
    (result,) = kube.review_access((query,), deadline_s=1.0)
    return result.allowed, result.reason


def test_access_review_contains_the_query_fields(kube: FakeKube, api: MemoryApi) -> None:
    query = AccessQuery("get", "pods", "", "log", "n", "p")
    kube.review_access((query,), deadline_s=1.0)
    body: Any = api.requests[-1].body
    assert body["spec"]["resourceAttributes"] == {
        "verb": "get",
        "resource": "pods",
        "subresource": "log",
        "namespace": "n",
        "name": "p",
    }


def test_path_is_reviewed_as_a_non_resource_url(kube: FakeKube, api: MemoryApi) -> None:
    api.denied.add(("get", "/metrics"))
    assert check_access(kube, AccessQuery("get", "/metrics"))[0] is False
    body: Any = api.requests[-1].body
    assert body["spec"] == {"nonResourceAttributes": {"verb": "get", "path": "/metrics"}}


def test_denied_permission_is_reported_and_enforced(kube: FakeKube, api: MemoryApi) -> None:
    api.denied.add(("list", "pods"))
    assert check_access(kube)[0] is False
    with pytest.raises(KubeRefused):
        kube.list_pods("r1", "stressor-r1", deadline_s=1.0)


def test_i4_denial_with_authorizer_error_is_unknown(kube: FakeKube, api: MemoryApi) -> None:
    api.authorizer_errors.add(("list", "pods"))
    assert check_access(kube) == (None, "webhook authorizer: connection refused")


@pytest.mark.parametrize("status", [0, 403, 500])
def test_i4_failed_access_review_is_unknown(kube: FakeKube, api: MemoryApi, status: int) -> None:
    api.inject_fault(ApiFault("POST", "selfsubjectaccessreviews", status=status))
    result, reason = check_access(kube)
    assert (result, "selfsubjectaccessreviews" in reason) == (None, True)


def test_i4_reviews_past_the_deadline_are_unknown(kube: FakeKube) -> None:
    results = kube.review_access((LIST_PODS, LIST_PODS), deadline_s=0.0)
    assert [result.allowed for result in results] == [None, None]


def test_rejected_dry_run_carries_the_servers_message(kube: FakeKube, api: MemoryApi) -> None:
    api.rejections["Namespace"] = (403, 'admission webhook "validate.kyverno.svc" denied the request')
    (result,) = kube.dry_run((NAMESPACE,), deadline_s=1.0)
    assert result.accepted is False
    assert "denied the request" in result.message


@pytest.mark.parametrize(
    ("status", "message"),
    [
        (400, 'admission webhook "w" does not support dry run'),
        (404, 'namespaces "n" not found'),
        (429, "slow down"),
        (500, 'failed calling webhook "w"'),
    ],
)
def test_i4_error_before_admission_leaves_dry_run_undecided(
    kube: FakeKube, api: MemoryApi, status: int, message: str
) -> None:
    api.rejections["Namespace"] = (status, message)
    (result,) = kube.dry_run((NAMESPACE,), deadline_s=1.0)
    assert (result.accepted, message in result.message) == (None, True)


def test_i4_timeout_affects_only_one_dry_run(kube: FakeKube, api: MemoryApi) -> None:
    api.inject_fault(ApiFault("POST", "namespaces"))
    result = kube.dry_run((NAMESPACE, NAMESPACE), deadline_s=1.0)
    assert [item.accepted for item in result] == [None, True]


def test_complaint_49_dry_run_sets_the_dry_run_parameter(kube: FakeKube, api: MemoryApi) -> None:
    kube.dry_run((NAMESPACE,), deadline_s=1.0)
    assert [r.query for r in api.requests if r.method == "POST"] == [{"dryRun": "All"}]


def test_warnings_arrive_through_the_real_client(api: MemoryApi, http_url: str) -> None:
    warnings = ('would violate PodSecurity "restricted:latest": unrestricted', 'a "quoted\\" one')
    api.warnings["Namespace"] = warnings
    (result,) = connect_cluster(login(http_url)).dry_run((NAMESPACE,), deadline_s=5.0)
    assert result.warnings == warnings


def test_names_of_images_are_counted_by_image(kube: FakeKube, api: MemoryApi) -> None:
    both = ("docker.io/library/stressor-load:1", "docker.io/library/stressor-load@sha256:0a")
    api.add_node("w-2", images=(both, ("registry.k8s.io/pause:3.9",)))
    first, second = kube.list_node_images(deadline_s=1.0)
    assert (first.node, first.listed) == ("w-1", 0)
    assert (second.names, second.listed) == ((*both, "registry.k8s.io/pause:3.9"), 2)


def test_storage_classes_are_described(kube: FakeKube, api: MemoryApi) -> None:
    path = "/apis/storage.k8s.io/v1/storageclasses"
    mark = {"storageclass.kubernetes.io/is-default-class": "true"}
    fast: dict[str, Any] = {
        "kind": "StorageClass",
        "metadata": {"name": "fast", "annotations": mark},
        "provisioner": "csi.example",
        "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {"pool": "bench"},
    }
    api.add_object(path, fast)
    api.add_object(path, {**fast, "metadata": {"name": "bare"}, "volumeBindingMode": None})
    bare, parsed = kube.list_storage_classes(deadline_s=1.0)
    assert (bare.name, bare.binding, bare.default) == ("bare", "", False)
    assert (parsed.name, parsed.provisioner, parsed.binding, parsed.reclaim, parsed.default) == (
        "fast",
        "csi.example",
        "WaitForFirstConsumer",
        "Delete",
        True,
    )
    assert (bare.parameters, parsed.parameters) == ({"pool": "bench"}, {"pool": "bench"})


def test_only_available_unclaimed_volumes_are_free(kube: FakeKube, api: MemoryApi) -> None:
    attributes = {"clusterID": "rook-ceph", "pool": "bench", "imageName": "csi-vol-1"}
    csi = {"driver": "rbd.csi.ceph.com", "volumeAttributes": attributes}
    spec: dict[str, Any] = {"storageClassName": "fast", "csi": csi}
    for name, phase, more in (
        ("b", "Available", {}),
        ("a", "Available", {"csi": None, "local": {"path": "/d"}}),
        ("bound", "Bound", {"claimRef": {"name": "x"}}),
        ("kept", "Available", {"claimRef": {"name": "x"}}),
        ("left", "Released", {}),
    ):
        volume = {"metadata": {"name": name}, "spec": spec | more, "status": {"phase": phase}}
        api.add_object("/api/v1/persistentvolumes", {"kind": "PersistentVolume", **volume})
    assert kube.list_free_volumes(deadline_s=1.0) == (
        FreeVolume("a", "fast", "", {}),
        FreeVolume("b", "fast", "rbd.csi.ceph.com", attributes),
    )


def cluster_quota(**selector: object) -> dict[str, Any]:
    return {
        "kind": "ClusterResourceQuota",
        "metadata": {"name": "team"},
        "spec": {"selector": selector, "quota": {"hard": {"limits.cpu": "1500m"}}},
        "status": {"total": {"hard": {"limits.cpu": "1500m"}, "used": {"limits.cpu": "1"}}},
    }


@pytest.mark.parametrize(
    ("selector", "chosen"),
    [
        ({}, True),
        ({"labels": None, "annotations": None}, True),
        ({"labels": {"matchLabels": {LABEL: "r1"}}}, True),
        ({"labels": {"matchLabels": {LABEL: "r2"}}}, False),
        ({"annotations": {"openshift.io/requester": "ann"}}, False),
        ({"labels": {"matchExpressions": [{"key": LABEL, "operator": "Exists"}]}}, True),
        ({"labels": {"matchExpressions": [{"key": "team", "operator": "Exists"}]}}, False),
        ({"labels": {"matchExpressions": [{"key": "team", "operator": "DoesNotExist"}]}}, True),
        ({"labels": {"matchExpressions": [{"key": LABEL, "operator": "In", "values": ["r1"]}]}}, True),
        ({"labels": {"matchExpressions": [{"key": "t", "operator": "NotIn", "values": ["r1"]}]}}, True),
        ({"labels": {"matchExpressions": [{"key": "t", "operator": "Near"}]}}, True),
    ],
)
def test_a_cluster_quota_counts_where_it_selects_the_namespace(selector: dict[str, object], *, chosen: bool) -> None:
    assert is_selected_by_quota(cluster_quota(**selector), {LABEL: "r1"}, {}) is chosen


def test_cluster_quota_can_select_the_operators_annotation():
    quota = cluster_quota(annotations={"team": "sre"})
    assert is_selected_by_quota(quota, {}, {"team": "sre", "other": "x"})
    assert not is_selected_by_quota(quota, {}, {"team": "web"})


def test_cluster_quotas_are_listed_only_if_the_api_group_exists(kube: FakeKube, api: MemoryApi) -> None:
    api.denied.add(("list", "clusterresourcequotas"))
    assert kube.list_cluster_quotas({}, deadline_s=1.0) == ()
    api.groups.add("quota.openshift.io")
    with pytest.raises(KubeRefused):
        kube.list_cluster_quotas({}, deadline_s=1.0)
    api.denied.clear()
    api.add_object("/apis/quota.openshift.io/v1/clusterresourcequotas", cluster_quota())
    (parsed,) = kube.list_cluster_quotas({}, deadline_s=1.0)
    assert (parsed.namespace, parsed.hard, parsed.used) == ("", {"limits.cpu": 1.5}, {"limits.cpu": 1.0})


def test_i4_response_without_api_groups_is_an_error(kube: FakeKube, api: MemoryApi) -> None:
    api.objects["/apis"] = {"kind": "Status"}
    with pytest.raises(KubeError, match="returned no API groups"):
        kube.list_cluster_quotas({}, deadline_s=1.0)


def test_quota_has_scopes_and_none_for_unparsable_values() -> None:
    parsed = parse_quota(
        {
            "metadata": {"namespace": "n", "name": "q"},
            "spec": {
                "hard": {"pods": "4"},
                "scopes": ["NotTerminating"],
                "scopeSelector": {
                    "matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": ["high"]}]
                },
            },
            "status": {"hard": {"pods": "3", "requests.memory": "lots"}, "used": {"pods": "1"}},
        }
    )
    assert parsed.hard == {"pods": 3.0, "requests.memory": None}
    assert parsed.used == {"pods": 1.0}
    assert parsed.scopes == ("NotTerminating", "PriorityClass In high")


def test_limit_range_bounds_are_parsed() -> None:
    (limit,) = parse_limit_range(
        {
            "metadata": {"namespace": "n", "name": "l"},
            "spec": {
                "limits": [
                    {
                        "type": "Container",
                        "max": {"cpu": "500m", "memory": "1Gi"},
                        "min": {"cpu": "10m"},
                        "default": {"cpu": "250m"},
                        "maxLimitRequestRatio": {"cpu": "4"},
                    }
                ]
            },
        }
    ).limits
    assert limit.kind == "Container"
    assert limit.maximum == {"cpu": 0.5, "memory": float(1 << 30)}
    assert (limit.minimum, limit.max_ratio) == ({"cpu": 0.01}, {"cpu": 4.0})


def test_terminating_namespace_reports_what_blocks_it(kube: FakeKube, api: MemoryApi) -> None:
    kube.apply_namespace((NAMESPACE,), deadline_s=1.0)
    api.objects["/api/v1/namespaces/n"] |= {
        "spec": {"finalizers": ["kubernetes"]},
        "status": {
            "phase": "Terminating",
            "conditions": [
                {"type": "NamespaceContentRemaining", "status": "True", "message": "1 pod left"},
                {"type": "NamespaceDeletionDiscoveryFailure", "status": "False", "message": "ok"},
            ],
        },
    }
    api.block_deletion("Namespace")
    api.send(KubeRequest("DELETE", "/api/v1/namespaces/n"), deadline_s=1.0)
    assert kube.list_run_namespaces(deadline_s=1.0) == (
        RunNamespace(
            name="n",
            run="r1",
            phase="Terminating",
            live_jobs=0,
            terminating_since="2027-01-15T08:00:00Z",
            finalizers=("kubernetes",),
            conditions=("1 pod left",),
        ),
    )


@pytest.mark.parametrize(
    ("status", "suspend", "live"),
    [
        ({"active": 1}, False, 1),
        ({}, False, 1),
        ({"active": 1}, True, 1),
        ({"active": 0, "conditions": [{"type": "Suspended", "status": "True"}]}, True, 0),
        ({"conditions": [{"type": "Complete", "status": "True"}]}, False, 0),
        ({"conditions": [{"type": "Failed", "status": "True"}]}, False, 0),
    ],
)
def test_job_is_live_until_finished_or_suspended_without_pods(
    status: dict[str, Any], *, suspend: bool, live: int
) -> None:
    job = {"metadata": {"namespace": "n"}, "spec": {"suspend": suspend}, "status": status}
    elsewhere = {"metadata": {"namespace": "m"}, "status": {"active": 1}}
    namespace = {"metadata": {"name": "n", "labels": {LABEL: "r1"}}}
    assert parse_run_namespace(namespace, [job, elsewhere]).live_jobs == live


def make_pod(*containers: object, **spec: object) -> dict[str, Any]:
    return {"spec": {"containers": list(containers), **spec}}


def make_container(cpu: str, memory: str = "1Mi", **more: str) -> dict[str, Any]:
    return {"resources": {"requests": {"cpu": cpu, "memory": memory}}, **more}


@pytest.mark.parametrize(
    ("item", "cpu_cores"),
    [
        (make_pod(make_container("100m"), make_container("200m")), 0.3),
        (make_pod({"name": "free"}), 0.0),
        (make_pod(make_container("100m"), initContainers=[make_container("700m"), make_container("200m")]), 0.7),
        (make_pod(make_container("100m"), initContainers=[make_container("50m", restartPolicy="Always")]), 0.15),
        (
            make_pod(
                make_container("100m"),
                initContainers=[make_container("50m", restartPolicy="Always"), make_container("400m")],
            ),
            0.45,
        ),
        (make_pod(make_container("100m"), overhead={"cpu": "250m"}), 0.35),
        (make_pod(make_container("100m"), resources={"requests": {"cpu": "1"}}), 1.0),
        (make_pod(make_container("some")), None),
        (make_pod(make_container("100m"), initContainers=[make_container("some")]), None),
    ],
)
def test_requests_are_counted_as_the_scheduler_does(item: dict[str, Any], cpu_cores: float | None) -> None:
    parsed = sum_node_requests("n", [item])
    assert parsed.cpu_cores == (None if cpu_cores is None else pytest.approx(cpu_cores))
    assert parsed.pods == 1


def test_container_count_includes_sidecars_but_not_init_containers() -> None:
    first = [make_container("50m", restartPolicy="Always"), make_container("400m")]
    pods = [
        make_pod(make_container("100m"), make_container("100m"), initContainers=first),
        make_pod(make_container("100m")),
    ]
    assert sum_node_requests("n", pods).containers == 4


def test_finished_and_unscheduled_pods_are_not_counted(kube: FakeKube, api: MemoryApi) -> None:
    for number, (phase, node) in enumerate(
        (("Running", "w-1"), ("Pending", "w-1"), ("Succeeded", "w-1"), ("Pending", ""))
    ):
        meta = {"name": f"p-{number}", "namespace": "default"}
        spec = {"nodeName": node, "containers": [make_container("1", "2Mi")]}
        manifest = {"kind": "Pod", "metadata": meta, "spec": spec, "status": {"phase": phase}}
        api.add_object("/api/v1/namespaces/default/pods", manifest)
    lowest = PodPriority(0, "default/p-0")
    expected = NodeRequests("w-1", 2.0, float(4 << 20), pods=2, addresses=2, containers=2, lowest_pod=lowest)
    assert kube.list_node_requests(deadline_s=1.0) == (expected,)
