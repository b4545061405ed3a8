"""Parsing of complete objects in the form that API servers send."""

import json
from pathlib import Path
from typing import Any

import pytest

from stressor.access.kube.model import AccessQuery, LimitFacts, RunNamespace, StorageClassFacts
from stressor.access.kube.parse import parse_access_review
from tests.support.fake_kube import FakeKube, MemoryApi

FIXTURES = Path(__file__).parent / "fixtures"
GIB = float(1 << 30)
QUERY = AccessQuery("delete", "pods", namespace="stressor-r1")


def read_fixture(name: str) -> Any:
    return json.loads((FIXTURES / f"{name}.json").read_text())


def make_kube_with(path: str, name: str) -> FakeKube:
    api = MemoryApi()
    api.groups.add("quota.openshift.io")
    api.add_object(path, read_fixture(name))
    return FakeKube(api)


def test_node_images_are_parsed() -> None:
    (node,) = make_kube_with("/api/v1/nodes", "node").list_node_images(deadline_s=1.0)
    assert (node.node, node.listed) == ("worker-2", 5)
    assert "registry.example/team/stressor-load:1" in node.names
    assert len(node.names) == 8


def test_terminating_run_namespace_is_parsed() -> None:
    kube = make_kube_with("/api/v1/namespaces", "namespace-terminating")
    assert kube.list_run_namespaces(deadline_s=1.0) == (
        RunNamespace(
            name="stressor-r4f21c9",
            run="r4f21c9",
            phase="Terminating",
            live_jobs=0,
            terminating_since="2026-11-30T21:31:07Z",
            finalizers=("kubernetes",),
            conditions=("Some resources are remaining: pods. has 1 resource instances",),
        ),
    )


def test_a_quota_has_limits_and_use() -> None:
    api = MemoryApi()
    api.objects["/api/v1/namespaces/team-a/resourcequotas/compute"] = read_fixture("resourcequota")
    (parsed,) = FakeKube(api).list_quotas(deadline_s=1.0)
    assert (parsed.namespace, parsed.name) == ("team-a", "compute")
    assert (parsed.hard["requests.cpu"], parsed.used["requests.cpu"]) == (7.5, 4.15)
    assert (parsed.hard["limits.memory"], parsed.used["limits.memory"]) == (32 * GIB, 18 * GIB)
    assert set(parsed.hard) == set(parsed.used)


def test_a_limit_range_has_bounds_for_containers_and_claims() -> None:
    (parsed,) = make_kube_with("/api/v1/namespaces/team-a/limitranges", "limitrange").list_limit_ranges(deadline_s=1.0)
    assert parsed.limits == (
        LimitFacts(
            "Container", {"cpu": 2.0, "memory": 4 * GIB}, {"cpu": 0.01, "memory": float(16 << 20)}, {"cpu": 10.0}
        ),
        LimitFacts("PersistentVolumeClaim", {"storage": 50 * GIB}, {"storage": GIB}, {}),
    )


def test_cluster_quota_applies_only_to_selected_namespaces() -> None:
    path = "/apis/quota.openshift.io/v1/clusterresourcequotas"
    kube = make_kube_with(path, "clusterresourcequota")
    (parsed,) = kube.list_cluster_quotas({"app.kubernetes.io/name": "stressor"}, deadline_s=1.0)
    assert (parsed.name, parsed.namespace) == ("load-tests", "")
    assert (parsed.hard, parsed.used) == ({"limits.cpu": 8.0, "pods": 20.0}, {"limits.cpu": 2.0, "pods": 1.0})
    assert kube.list_cluster_quotas({"app.kubernetes.io/name": "other"}, deadline_s=1.0) == ()


def test_storage_class_is_parsed() -> None:
    kube = make_kube_with("/apis/storage.k8s.io/v1/storageclasses", "storageclass")
    assert kube.list_storage_classes(deadline_s=1.0) == (
        StorageClassFacts(
            name="ceph-block",
            provisioner="rook-ceph.rbd.csi.ceph.com",
            binding="Immediate",
            reclaim="Delete",
            default=True,
            parameters={"clusterID": "rook-ceph", "imageFeatures": "layering", "pool": "replicapool"},
        ),
    )


@pytest.mark.parametrize(
    ("name", "allowed", "reason"),
    [
        ("review-yes", True, "RBAC: allowed by"),
        ("review-no", False, ""),
        ("review-error", None, '"team-admin" not found'),
    ],
)
def test_a_review_is_yes_no_or_unknown(name: str, *, allowed: bool | None, reason: str) -> None:
    result = parse_access_review(QUERY, read_fixture(name))
    assert result.allowed is allowed
    assert reason in result.reason


@pytest.mark.parametrize("review", [{}, {"status": {}}, {"status": {"allowed": "yes"}}])
def test_i4_review_without_a_result_is_unknown(review: dict[str, Any]) -> None:
    assert parse_access_review(QUERY, review).allowed is None
