"""The generated roles grant exactly the requests that stressor sends."""

from collections.abc import Iterator
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from stressor.access.kube.model import OPENSHIFT_QUOTA_GROUP, AccessQuery
from stressor.access.kube.transport import KubeRequest
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.base.model.plans import Phase, Suite
from stressor.load.plan.service import make_plan
from stressor.load.preflight.cluster_collector import ClusterChecker, locate_class_volumes
from stressor.track.manifests.cli import manifests
from stressor.track.manifests.rbac import ExtraPermissions, RbacProfile
from tests.load.preflight.checks.test_rbac import collect_all_requests
from tests.load.preflight.checks.test_rbac import make_namespace as namespace
from tests.support.fake_kube import FakeKube, MemoryApi, derive_access_attributes
from tests.support.manifest_schema import keep_known_fields
from tests.support.rbac_authorizer import (
    ALL_EXTRAS,
    RbacApi,
    build_expected_access,
    find_access_mismatches,
    list_granted_permissions,
)

OPTIONS = {ALL_EXTRAS: ("--ceph", "--openshift", "--rancher"), ExtraPermissions(): ()}
INVENTORY = Inventory("c", (Host("w1", (Route("10.9.0.2"),), frozenset({Role.WORKER})),), load_image="image:1")


def generate_rbac(profile: RbacProfile, extras: ExtraPermissions = ALL_EXTRAS) -> list[dict[str, Any]]:
    """Run `stressor manifests rbac` and parse its output."""
    result = CliRunner().invoke(manifests, ["rbac", "--profile", str(profile), *OPTIONS[extras]])
    assert result.exit_code == 0
    assert max(map(len, result.stdout.splitlines())) <= 100
    return list(yaml.safe_load_all(result.stdout))


@pytest.mark.parametrize("profile", RbacProfile)
@pytest.mark.parametrize("extras", OPTIONS)
def test_profile_grants_what_it_needs_and_nothing_else(profile: RbacProfile, extras: ExtraPermissions) -> None:
    """tests/e2e/test_manifests.py checks the same on a real API."""
    kube = FakeKube(RbacApi(generate_rbac(profile, extras), f"stressor-{profile}"))
    expected = build_expected_access(profile, extras)
    assert set(expected.values()) == {True, False}
    assert find_access_mismatches(kube, expected) == []


def list_access_reviews(requests: list[KubeRequest]) -> Iterator[AccessQuery]:
    """Yield the access reviews for `requests`, except dry runs, which need a run's permissions."""
    for request in requests:
        question = derive_access_attributes(request)
        if question is not None and "dryRun" not in request.query:
            yield question


def test_every_request_of_a_run_is_granted() -> None:
    printed = CliRunner().invoke(
        manifests, ["rbac", "--profile", "run", *OPTIONS[ALL_EXTRAS], "--pull-secret", "ops/login"]
    )
    api = RbacApi(list(yaml.safe_load_all(printed.stdout)), "stressor-run")
    for question in list_access_reviews(collect_all_requests()):
        assert api._is_allowed(question), question


def record_preflight_requests() -> list[KubeRequest]:
    """Return the requests of all checks on a cluster with every optional feature."""
    api = MemoryApi()
    api.add_node("w1")
    FakeKube(api).apply_namespace(namespace(), deadline_s=1.0)
    api.requests.clear()
    api.groups.add(OPENSHIFT_QUOTA_GROUP)
    suite = Suite("s", 0.0, (Phase("warm", "cpu", ("w1",), 10.0, 60.0),))
    plan = make_plan(suite, INVENTORY, run="planned", image=None, election_timeout_s=1.0)
    ClusterChecker(INVENTORY, plan, lambda _: True).check_cluster(FakeKube(api))
    locate_class_volumes(("any",), FakeKube(api))
    return api.requests


def test_readonly_profile_matches_preflight_requests_exactly() -> None:
    requested = set(list_access_reviews(record_preflight_requests()))
    roles = generate_rbac(RbacProfile.READONLY)
    api = RbacApi(roles, "stressor-readonly")
    assert [question for question in requested if not api._is_allowed(question)] == []
    granted = {
        (verb, resource)
        for role in roles
        for rule in role.get("rules", ())
        for verb in rule["verbs"]
        for resource in rule["resources"]
    }
    assert granted == {(question.verb, question.resource) for question in requested}


@pytest.mark.slow
@pytest.mark.parametrize("profile", RbacProfile)
def test_an_api_server_knows_every_field(profile: RbacProfile) -> None:
    for manifest in generate_rbac(profile):
        assert keep_known_fields(manifest) == manifest


def print_run_role(*options: str) -> str:
    return CliRunner().invoke(manifests, ["rbac", "--profile", "run", *options], catch_exceptions=False).stdout


def test_the_run_role_allows_api_load_and_the_kubelets_metrics() -> None:
    granted = list_granted_permissions(print_run_role())
    assert {((None, ""), "nodes/metrics", None, "get"), ((None, ""), "configmaps", None, "watch")} <= granted


def test_profiling_adds_only_the_profile_endpoints() -> None:
    default = list_granted_permissions(print_run_role())
    with_profiling = list_granted_permissions(print_run_role("--profiling"))
    assert default < with_profiling
    assert with_profiling - default == {
        ((None, ""), "nodes/proxy", None, "get"),
        ((None,), "/debug/pprof/profile", None, "get"),
        ((None,), "/debug/pprof/allocs", None, "get"),
    }


def test_only_the_profiling_role_warns_of_the_node_proxy() -> None:
    header = print_run_role("--profiling").partition("---")[0]
    assert "WARNING: --profiling adds `get` on nodes/proxy" in header
    assert "nodes/proxy" not in print_run_role()


def test_profiling_without_the_run_profile_is_refused() -> None:
    result = CliRunner().invoke(manifests, ["rbac", "--profiling"])
    assert str(result.exception) == "--profiling extends the profile run, not readonly: add --profile run"


def test_invalid_namespace_is_refused() -> None:
    result = CliRunner().invoke(manifests, ["rbac", "--namespace", "a: \x1b[2J"])
    assert str(result.exception).startswith(r"--namespace 'a: \x1b[2J'")


@pytest.mark.parametrize(
    ("options", "namespace", "owned"),
    [
        ((), "stressor", ["stressor"]),
        (("--namespace", "monitoring"), "monitoring", []),
        (("--namespace", "stressor"), "stressor", []),
    ],
)
def test_deleting_the_manifest_keeps_a_namespace_that_the_operator_named(
    options: tuple[str, ...], namespace: str, owned: list[str]
) -> None:
    documents = list(yaml.safe_load_all(print_run_role(*options)))
    assert [item["metadata"]["name"] for item in documents if item["kind"] == "Namespace"] == owned
    assert [item["metadata"]["namespace"] for item in documents if item["kind"] == "ServiceAccount"] == [namespace]
