"""Quotas, limit ranges and node capacity against a plan's demand."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from stressor.access.kube.capacity import FreeResources
from stressor.access.kube.job import LoadRequirements
from stressor.access.kube.model import LimitFacts, LimitRangeFacts, QuotaFacts
from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.load.preflight.checks.capacity import (
    NodeCapacity,
    StepDemand,
    check_node_capacity,
    check_quotas,
    report_unreadable_quotas,
)

GIB = 1 << 30
RUN_NAMESPACE = "stressor-r1"
Rules = Mapping[str, Mapping[str, float | None]]
POD = LoadRequirements(
    cpu_request_cores=0.05,
    cpu_limit_cores=2.0,
    memory_request_bytes=GIB // 32,
    memory_limit_bytes=GIB // 4,
    scratch_bytes=GIB // 16,
)
CLAIM = replace(POD, claim_bytes=2 * GIB, storage_class="fast")
PLAN = (StepDemand(0, ("a", "b", "c"), POD), StepDemand(1, ("a",), POD))
WITH_CLAIMS = (StepDemand(0, ("a", "b"), CLAIM), StepDemand(1, ("a",), CLAIM))


def cluster_quota(scopes: tuple[str, ...] = (), **values: tuple[float | None, float | None]) -> QuotaFacts:
    """Each value is (hard, used); `limits_cpu` means limits.cpu."""
    names = {name: name.replace("_", ".") for name in values}
    hard = {names[name]: pair[0] for name, pair in values.items()}
    used = {names[name]: pair[1] for name, pair in values.items()}
    return QuotaFacts("", "team", hard, used, scopes)


def with_quota(*quotas: QuotaFacts, steps: tuple[StepDemand, ...] = PLAN) -> tuple[CheckFinding, ...]:
    return check_quotas(steps, quotas, (), run_namespace=RUN_NAMESPACE)


def with_range(*ranges: LimitRangeFacts, steps: tuple[StepDemand, ...] = PLAN) -> tuple[CheckFinding, ...]:
    return check_quotas(steps, (), ranges, run_namespace=RUN_NAMESPACE)


def test_no_quotas_or_limit_ranges_passes() -> None:
    (finding,) = check_quotas(PLAN, (), (), run_namespace=RUN_NAMESPACE)
    assert finding.level is CheckLevel.PASS


def test_check_is_skipped_without_a_plan() -> None:
    (finding,) = check_quotas((), (cluster_quota(pods=(0, 0)),), (), run_namespace="")
    assert finding.level is CheckLevel.SKIP


def test_i4_forbidden_quota_list_is_unknown() -> None:
    (finding,) = report_unreadable_quotas("403 forbidden")
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, True)
    assert "403 forbidden" in finding.text


def test_a_quota_with_too_little_left_is_a_failure() -> None:
    (finding,) = with_quota(cluster_quota(limits_cpu=(10.0, 5.0)))
    assert finding.level is CheckLevel.FAIL
    assert finding.code == "quota-exceeded"
    assert finding.text == "cluster quota team: limits.cpu: the plan needs 6, but only 5 of 10 remain"


def test_exact_fit_passes_despite_float_rounding() -> None:
    assert 3 * 0.05 > 0.15
    (finding,) = with_quota(cluster_quota(requests_cpu=(0.15, 0.0), limits_cpu=(6.0, 0.0)))
    assert finding.level is CheckLevel.PASS


def test_exhausted_quota_for_unused_resource_passes() -> None:
    (finding,) = with_quota(cluster_quota(services=(0.0, 0.0), persistentvolumeclaims=(0.0, 0.0)))
    assert finding.level is CheckLevel.PASS


def test_pods_count_per_step_and_jobs_cumulatively() -> None:
    assert with_quota(cluster_quota(pods=(3.0, 0.0)))[0].level is CheckLevel.PASS
    jobs = QuotaFacts("", "team", {"count/jobs.batch": 3.0}, {"count/jobs.batch": 0.0})
    (finding,) = with_quota(jobs)
    assert (finding.level, "needs 4, but only 3 of 3" in finding.text) == (CheckLevel.FAIL, True)


@pytest.mark.parametrize(
    "name",
    [
        "persistentvolumeclaims",
        "count/persistentvolumeclaims",
        "fast.storageclass.storage.k8s.io/persistentvolumeclaims",
    ],
)
def test_claims_count_cumulatively(name: str) -> None:
    quota = QuotaFacts("", "team", {name: 2.0}, {name: 0.0})
    (finding,) = with_quota(quota, steps=WITH_CLAIMS)
    assert (finding.level, "needs 3" in finding.text) == (CheckLevel.FAIL, True)
    assert with_quota(quota)[0].level is CheckLevel.PASS


def test_the_size_of_claims_counts_also_by_class() -> None:
    for name in ("requests.storage", "fast.storageclass.storage.k8s.io/requests.storage"):
        quota = QuotaFacts("", "team", {name: 5.0 * GIB}, {name: 0.0})
        assert with_quota(quota, steps=WITH_CLAIMS)[0].level is CheckLevel.FAIL
    other = "slow.storageclass.storage.k8s.io/requests.storage"
    quota = QuotaFacts("", "team", {other: 0.0}, {other: 0.0})
    assert with_quota(quota, steps=WITH_CLAIMS)[0].level is CheckLevel.PASS


@pytest.mark.parametrize(
    ("scopes", "level", "unknown"),
    [
        (("Terminating",), CheckLevel.FAIL, False),
        (("NotBestEffort", "Terminating"), CheckLevel.FAIL, False),
        (("Terminating Exists",), CheckLevel.FAIL, False),
        (("NotTerminating",), CheckLevel.PASS, False),
        (("BestEffort",), CheckLevel.PASS, False),
        (("PriorityClass In high", "NotTerminating"), CheckLevel.PASS, False),
        (("PriorityClass In high",), CheckLevel.WARN, True),
    ],
)
def test_a_scope_decides_whether_load_counts(scopes: tuple[str, ...], level: CheckLevel, unknown: bool) -> None:
    (finding,) = with_quota(cluster_quota(scopes, pods=(1.0, 0.0)))
    assert (finding.level, finding.unknown) == (level, unknown)


@pytest.mark.parametrize("values", [(None, 0.0), (9.0, None)])
def test_i4_a_quota_that_cannot_be_read_is_unknown(values: tuple[float | None, float | None]) -> None:
    (finding,) = with_quota(cluster_quota(pods=values))
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, True)


def test_quota_in_the_runs_namespace_applies() -> None:
    quota = replace(cluster_quota(pods=(1.0, 0.0)), namespace=RUN_NAMESPACE)
    (finding,) = with_quota(quota)
    assert (finding.level, finding.text.startswith("quota team")) == (CheckLevel.FAIL, True)


def test_quota_in_another_namespace_is_ignored() -> None:
    others = [replace(cluster_quota(pods=(0.0, 0.0)), namespace=name) for name in ("x", "y")]
    assert with_quota(*others)[0].level is CheckLevel.PASS


def test_identical_quota_in_three_namespaces_warns() -> None:
    others = [replace(cluster_quota(pods=(1.0, 1.0)), namespace=name) for name in ("x", "y", "z")]
    (finding,) = with_quota(*others)
    assert finding.level is CheckLevel.WARN
    assert "in 3 namespaces and may be added to the run's: pods: the plan needs 3" in finding.text
    roomy = [replace(quota, hard={"pods": 3.0}) for quota in others]
    # Usage in other namespaces does not count against the new one.
    assert with_quota(*roomy)[0].level is CheckLevel.PASS


def test_quotas_of_earlier_runs_are_ignored() -> None:
    leftovers = (QuotaFacts(f"stressor-r{n}", "stressor", {"pods": 2.0}, {"pods": 0.0}) for n in (7, 8, 9))
    (finding,) = with_quota(*leftovers)
    assert finding.level is CheckLevel.PASS


def test_i4_unreadable_default_quota_is_unknown() -> None:
    (finding,) = with_quota(*(QuotaFacts(f"shop-{n}", "all", {"pods": None}, {}) for n in range(3)))
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, True)


def limit_range(rules: Rules, kind: str = "Container", namespace: str = RUN_NAMESPACE) -> LimitRangeFacts:
    limit = LimitFacts(kind, rules.get("most", {}), rules.get("least", {}), rules.get("ratio", {}))
    return LimitRangeFacts(namespace, "bounds", (limit,))


@pytest.mark.parametrize("kind", ["Container", "Pod"])
@pytest.mark.parametrize(
    ("rules", "text"),
    [
        ({"most": {"cpu": 1.0}}, "its limit is 2, the maximum is 1"),
        ({"most": {"memory": 1.0}}, "the maximum is 1"),
        ({"most": {"ephemeral-storage": 1.0}}, "the maximum is 1"),
        ({"least": {"cpu": 0.1}}, "it requests 0.05, the minimum is 0.1"),
        ({"ratio": {"cpu": 4.0}}, "its limit is 40 times its request, the maximum is 4"),
    ],
)
def test_limit_range_violation_fails(kind: str, rules: Rules, text: str) -> None:
    findings = with_range(limit_range(rules, kind))
    assert [finding.level for finding in findings] == [CheckLevel.FAIL, CheckLevel.FAIL]
    assert text in findings[0].text
    assert [f"step {n}" in findings[n].text for n in (0, 1)] == [True, True]


@pytest.mark.parametrize(
    "rules",
    [
        {"most": {"cpu": 2.0, "memory": float(GIB)}},
        {"least": {"cpu": 0.05}},
        {"ratio": {"cpu": 40.0}},
        {"most": {"nvidia.com/gpu": 0.0}},
    ],
)
def test_demand_within_limit_range_passes(rules: Rules) -> None:
    assert with_range(limit_range(rules))[0].level is CheckLevel.PASS


def test_claim_limit_range_applies_only_to_claims() -> None:
    claims = limit_range({"most": {"storage": float(GIB)}}, "PersistentVolumeClaim")
    assert with_range(claims)[0].level is CheckLevel.PASS
    assert with_range(claims, steps=WITH_CLAIMS)[0].level is CheckLevel.FAIL


def test_i4_a_bound_that_cannot_be_read_is_unknown() -> None:
    findings = with_range(limit_range({"most": {"cpu": None}}))
    assert {(finding.level, finding.unknown) for finding in findings} == {(CheckLevel.WARN, True)}


def test_identical_limit_range_in_three_namespaces_warns() -> None:
    others = [limit_range({"most": {"cpu": 1.0}}, namespace=name) for name in ("x", "y", "z")]
    assert {finding.level for finding in with_range(*others)} == {CheckLevel.WARN}
    assert with_range(*others[:2])[0].level is CheckLevel.PASS


FREE = NodeCapacity("a", "node-a", 4.0, 8.0 * GIB, 1.0, 1.0 * GIB)


def test_node_with_capacity_passes() -> None:
    (finding,) = check_node_capacity(PLAN, [FREE])
    assert (finding.level, finding.host) == (CheckLevel.PASS, "a")


def test_full_node_fails_for_each_exhausted_resource() -> None:
    full = replace(FREE, cpu_requested_cores=4.0, memory_requested_bytes=8.0 * GIB)
    findings = check_node_capacity(PLAN, [full])
    assert [finding.level for finding in findings] == [CheckLevel.FAIL, CheckLevel.FAIL]
    assert findings[0].text == "node node-a has 0 CPU available, but the load requests 0.05"


def test_node_without_load_is_not_checked() -> None:
    assert check_node_capacity(PLAN, [replace(FREE, host="x", cpu_requested_cores=4.0)]) == ()


@pytest.mark.parametrize("field", ["cpu_cores", "cpu_requested_cores"])
def test_i4_unreadable_node_capacity_is_unknown(field: str) -> None:
    capacity = NodeCapacity(**{**{name: getattr(FREE, name) for name in FREE.__slots__}, field: None})
    (finding,) = check_node_capacity(PLAN, [capacity])
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, True)


MANY = (StepDemand(0, ("a",), POD, pods=50),)
FREE_PODS = replace(FREE, free=FreeResources(3.0, 7.0 * GIB, 40))


def test_too_many_pods_fails_with_the_count_that_fits() -> None:
    (finding,) = check_node_capacity(MANY, [FREE_PODS])
    assert finding.level is CheckLevel.FAIL
    assert finding.text == "node node-a fits 40 of the 50 pods of step 0; bottleneck: the kubelet's pod limit"
    assert finding.remedy == (
        "add --set PHASE.params.pods=40, or add --set PHASE.params.beyond_ceiling=true to let pods wait"
    )
    enough = replace(FREE_PODS, free=FreeResources(3.0, 7.0 * GIB, 50))
    assert check_node_capacity(MANY, [enough])[0].level is CheckLevel.PASS


def test_too_many_pods_warns_if_they_may_wait() -> None:
    (finding,) = check_node_capacity((replace(MANY[0], may_wait=True),), [FREE_PODS])
    assert finding.level is CheckLevel.WARN


@pytest.mark.parametrize("free", [FreeResources(3.0, 7.0 * GIB, None), FreeResources(None, None, None)])
def test_i4_unreadable_pod_capacity_is_unknown(free: FreeResources) -> None:
    (finding,) = check_node_capacity(MANY, [replace(FREE_PODS, free=free)])
    assert (finding.level, finding.unknown) == (CheckLevel.WARN, True)


def test_every_pod_of_a_step_counts_against_a_quota_and_its_job_once() -> None:
    hard = {"pods": 50.0, "count/pods": 50.0, "requests.cpu": 2.5, "count/jobs.batch": 1.0}
    used = dict.fromkeys(hard, 0.0)
    assert with_quota(QuotaFacts("", "team", hard, used), steps=MANY)[0].level is CheckLevel.PASS
    for name, limit in hard.items():
        quota = QuotaFacts("", "team", {name: limit * 0.99}, {name: 0.0})
        assert with_quota(quota, steps=MANY)[0].level is CheckLevel.FAIL, name
