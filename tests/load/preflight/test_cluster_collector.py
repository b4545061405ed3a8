"""Preflight's API checks, and how they stop for an unreachable or wrong cluster."""

from dataclasses import replace

import pytest

from stressor.access.config.load_image import compute_default_image
from stressor.access.kube.model import Kube, KubeRefused, StorageClassFacts
from stressor.base.common.checks import CheckLevel
from stressor.base.errors import KubeError
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.load.preflight.cluster_collector import API_CHECK_NAMES, ClusterChecker
from tests.support.fake_kube import FakeKube

NODE = Host("node1", (Route("10.0.0.1"),), frozenset({Role.CONTROL_PLANE, Role.WORKER}))
INVENTORY = Inventory("c", (NODE,), load_image="registry.example/load:1")


def make_checker(inventory: Inventory, *only: str) -> ClusterChecker:
    return ClusterChecker(inventory, None, lambda name: not only or name in only)


class FailingKube(FakeKube):
    """An API whose first request fails."""

    def __init__(self, error: KubeError) -> None:
        super().__init__()
        self.error = error

    def get_cluster_uid(self, *, deadline_s: float) -> str:
        raise self.error


@pytest.mark.parametrize(
    ("error", "remedy"),
    [
        (KubeError("connection refused"), "check stressor_kubeconfig"),
        (KubeRefused("Unauthorized", 401), "log in again"),
        (KubeRefused("Forbidden", 403), "check stressor_kubeconfig"),
    ],
)
def test_i4_unreachable_api_gives_one_failure(error: KubeError, remedy: str) -> None:
    findings = make_checker(INVENTORY).check_cluster(FailingKube(error))
    assert [(finding.check, finding.level) for finding in findings] == [
        ("pin", CheckLevel.FAIL),
        ("api", CheckLevel.SKIP),
    ]
    assert findings[0].unknown
    assert str(error) in findings[0].text
    assert remedy in findings[0].remedy


class NoStorageClassAccessKube(FakeKube):
    """An API that forbids listing StorageClasses."""

    def list_storage_classes(self, *, deadline_s: float) -> tuple[StorageClassFacts, ...]:
        raise KubeRefused("Forbidden", 403)


def test_forbidden_class_list_is_skipped_if_none_is_needed() -> None:
    (finding,) = make_checker(INVENTORY, "storage-class").check_cluster(NoStorageClassAccessKube())
    assert finding.level is CheckLevel.SKIP
    (finding,) = make_checker(INVENTORY, "storage-class").check_cluster(FakeKube())
    assert (finding.level, "no StorageClass exists" in finding.text) == (CheckLevel.WARN, True)


def test_wrong_cluster_skips_the_other_checks() -> None:
    inventory = replace(INVENTORY, cluster_uid="00000000-0000-4000-8000-000000000000")
    findings = make_checker(inventory, "nodes").check_cluster(FakeKube())
    assert [finding.check for finding in findings] == ["pin", "api"]
    assert findings[0].level is CheckLevel.FAIL


def test_pinned_cluster_runs_all_selected_checks() -> None:
    kube: Kube = FakeKube()
    inventory = replace(INVENTORY, cluster_uid=kube.get_cluster_uid(deadline_s=1.0))
    findings = make_checker(inventory).check_cluster(kube)
    assert {finding.check for finding in findings} == set(API_CHECK_NAMES) - {"access-path"}
    assert {finding.check for finding in make_checker(inventory, "rbac").check_cluster(kube)} == {"rbac"}


@pytest.mark.parametrize(("is_prepared", "code"), [(False, "image-missing"), (True, "image-not-imported")])
def test_a_node_that_prepare_left_out_does_not_ask_for_prepare_again(is_prepared: bool, code: str) -> None:
    inventory, kube = Inventory("c", (NODE, replace(NODE, name="node2", routes=(Route("10.0.0.2"),)))), FakeKube()
    kube.api.add_node("node1", images=((compute_default_image() if is_prepared else "other",),))
    kube.api.add_node("node2", images=(("other",),))
    (finding,) = (f for f in make_checker(inventory, "images").check_cluster(kube) if f.host == "node2")
    assert (finding.level, finding.code) == (CheckLevel.WARN, code)
