"""The storage isolation check."""

from dataclasses import replace

from stressor.base.common.checks import CheckLevel
from stressor.base.model.hosts import Inventory
from stressor.load.preflight.checks import storage
from stressor.safety.storage.isolation import Isolation, IsolationFinding

INVENTORY = Inventory("c", (), bystanders_none_reason="alone in the rack")
SHARED = tuple(
    IsolationFinding(load, etcd, Isolation.SHARED, "same source spindle on both hosts")
    for load in ("n1", "n2", "n3", "n4")
    for etcd in ("n1", "n2")
)
UNKNOWN = (IsolationFinding("n1", "n2", Isolation.UNKNOWN, "different guest devices"),)


def test_pairs_with_the_same_cause_share_a_finding() -> None:
    (finding,) = storage.check_storage_isolation(SHARED, INVENTORY, needed=True, unknown_reason=None)
    assert finding.level is CheckLevel.FAIL
    assert finding.text.startswith("load on n1, n2, n3 and 1 more, etcd on n1, n2: shared (same")


def test_a_plan_without_storage_load_is_warned_only() -> None:
    levels = [
        f.level for f in storage.check_storage_isolation(SHARED + UNKNOWN, INVENTORY, needed=False, unknown_reason=None)
    ]
    assert levels == [CheckLevel.WARN, CheckLevel.WARN]


def test_reason_accepts_unknown_storage_but_not_shared() -> None:
    findings = storage.check_storage_isolation(SHARED + UNKNOWN, INVENTORY, needed=True, unknown_reason="own SAN")
    assert [f.level for f in findings] == [CheckLevel.FAIL, CheckLevel.WARN]
    assert "allowed: own SAN" in findings[1].text
    assert findings[1].unknown


def test_shared_storage_on_disposable_cluster_warns() -> None:
    lab = replace(INVENTORY, disposable=True)
    (finding,) = storage.check_storage_isolation(SHARED, lab, needed=True, unknown_reason=None)
    assert finding.level is CheckLevel.WARN
    assert "disposable: true" in finding.text


def test_unconfigured_bystanders_fail() -> None:
    findings = storage.check_storage_isolation(UNKNOWN, Inventory("c", ()), needed=True, unknown_reason="own SAN")
    assert findings[0].level is CheckLevel.FAIL
    assert findings[0].code == "bystanders-not-configured"


def test_no_pairs_is_skipped() -> None:
    (finding,) = storage.check_storage_isolation((), INVENTORY, needed=True, unknown_reason=None)
    assert finding.level is CheckLevel.SKIP


def test_disjoint_storage_passes_with_its_evidence() -> None:
    apart = (IsolationFinding("n1", "n2", Isolation.DISJOINT, "by Ceph's CRUSH rules"),)
    passed, failed = storage.check_storage_isolation(apart + UNKNOWN, INVENTORY, needed=True, unknown_reason=None)
    assert (passed.level, passed.remedy) == (CheckLevel.PASS, "")
    assert passed.text == "load on n1, etcd on n2: disjoint (by Ceph's CRUSH rules)"
    assert failed.level is CheckLevel.FAIL


def test_i11_a_reason_does_not_cover_a_failed_query() -> None:
    failed = (IsolationFinding("n1", "n2", Isolation.UNKNOWN, "`ceph` ended with 13", query_failed=True),)
    (finding,) = storage.check_storage_isolation(failed, INVENTORY, needed=True, unknown_reason="own SAN")
    assert (finding.level, "fix the failed query" in finding.remedy) == (CheckLevel.FAIL, True)
