"""Choice of the snapshot source, and planning of compaction and defragmentation."""

from dataclasses import replace

import pytest

from stressor.safety.etcd.maintenance.planner import (
    MaintenanceOperation,
    choose_snapshot_source,
    plan_maintenance,
    preview_maintenance,
)
from stressor.safety.etcd.model.diagnosis import MemberState
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Alarm, DbUsage, Distro, FilesystemSpace, RequestResult, format_db_usage
from stressor.safety.etcd.recover.model import (
    NoActionNeeded,
    RecoveryDecision,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
    StepAction,
    list_attempted_levels,
)
from tests.support import etcd_clusters
from tests.support.etcd_members import make_status

HEALTHY = tuple(etcd_clusters.healthy(host, storage=FilesystemSpace(free_bytes=2**30)) for host in etcd_clusters.HOSTS)
"""n1 is the leader."""


def decide(
    *facts: MemberFacts,
    operation: MaintenanceOperation = MaintenanceOperation.DEFRAG,
    options: RecoveryOptions = etcd_clusters.OPTIONS,
) -> RecoveryDecision:
    return plan_maintenance(operation, facts, etcd_clusters.diagnose_facts(*facts), options)


def expect_refusal(*facts: MemberFacts, options: RecoveryOptions = etcd_clusters.OPTIONS) -> RecoveryRefusal:
    decision = decide(*facts, options=options)
    assert isinstance(decision, RecoveryRefusal)
    return decision


def test_defrag_plans_one_member_at_a_time_with_the_leader_last() -> None:
    plans = preview_maintenance(
        MaintenanceOperation.DEFRAG, HEALTHY, etcd_clusters.diagnose_facts(*HEALTHY), etcd_clusters.OPTIONS
    )
    assert [member_plan.hosts for member_plan in plans if isinstance(member_plan, RecoveryPlan)] == [
        ("n2",),
        ("n3",),
        ("n1",),
    ]
    for member_plan in plans:
        assert isinstance(member_plan, RecoveryPlan)
        defrag_stage, after = member_plan.stages
        assert [(step.host, step.action) for step in defrag_stage.steps] == [(*member_plan.hosts, StepAction.DEFRAG)]
        assert defrag_stage.steps[0].limit_s >= 60
        assert [step.host for step in after.steps] == list(etcd_clusters.HOSTS)


def test_defrag_is_complete_after_every_member() -> None:
    options = etcd_clusters.OPTIONS
    for _ in etcd_clusters.HOSTS:
        decision = decide(*HEALTHY, options=options)
        assert isinstance(decision, RecoveryPlan)
        options = replace(options, attempted=options.attempted | list_attempted_levels(decision))
    assert decide(*HEALTHY, options=options) == NoActionNeeded("every member is defragmented")


def test_history_is_compacted_once_through_a_follower() -> None:
    decision = decide(*HEALTHY, operation=MaintenanceOperation.COMPACT)
    assert isinstance(decision, RecoveryPlan)
    assert [(step.host, step.action) for step in decision.steps] == [("n2", StepAction.COMPACT)]
    options = replace(etcd_clusters.OPTIONS, attempted=list_attempted_levels(decision))
    assert decide(*HEALTHY, operation=MaintenanceOperation.COMPACT, options=options) == NoActionNeeded(
        "the history is compacted"
    )


@pytest.mark.parametrize(
    "unhealthy", [etcd_clusters.stopped("n3"), etcd_clusters.leaderless("n3"), etcd_clusters.unreachable("n3")]
)
def test_unhealthy_member_is_refused(unhealthy: MemberFacts) -> None:
    decision = expect_refusal(*HEALTHY[:2], unhealthy)
    assert decision.reasons[0].startswith("n3: ")
    assert decision.next_command.startswith(("stressor", "fix access to n3", "check the network"))
    assert decision.code == "cluster-unhealthy"


def test_running_load_is_refused() -> None:
    decision = expect_refusal(*HEALTHY, options=replace(etcd_clusters.OPTIONS, abort=("stressor", "abort")))
    assert decision.code == "load-running"


def test_unqueried_voter_is_refused() -> None:
    assert "(n3) is a voter and was not queried" in expect_refusal(*HEALTHY[:2]).reasons[0]


def test_full_quota_is_refused_and_suggests_recover() -> None:
    full = [replace(member, alarms=(("11", Alarm.NOSPACE),)) for member in HEALTHY]
    refusal = expect_refusal(*full)
    assert (refusal.code, refusal.next_command) == ("quota-full", "stressor recover --yes")


def test_vendor_managed_etcd_is_refused() -> None:
    vendor = [replace(member, distro=Distro.OPENSHIFT) for member in HEALTHY]
    assert expect_refusal(*vendor).code == "vendor-managed"


def test_missing_client_certificate_is_refused() -> None:
    blind = replace(HEALTHY[1], client_files=None)
    refusal = expect_refusal(HEALTHY[0], blind, HEALTHY[2])
    assert refusal.code == "client-certificate-unknown"
    assert refusal.reasons[0].endswith(" on n2")


@pytest.mark.parametrize(
    ("storage", "text"),
    [
        (
            FilesystemSpace(free_bytes=2**24),
            "n2: not enough disk space for a second copy of the db: 16 MiB free, 19 MiB",
        ),
        (FilesystemSpace(), "n2: free disk space or db size is unknown"),
        (None, "n2: free disk space or db size is unknown"),
    ],
)
def test_low_disk_space_refuses_defrag_but_not_compaction(storage: FilesystemSpace | None, text: str) -> None:
    cramped = (HEALTHY[0], replace(HEALTHY[1], storage=storage), HEALTHY[2])
    assert expect_refusal(*cramped).reasons[0].startswith(text)
    assert expect_refusal(*cramped).code == "insufficient-disk-space"
    assert isinstance(decide(*cramped, operation=MaintenanceOperation.COMPACT), RecoveryPlan)


def get_source_or_reason(*facts: MemberFacts) -> str:
    decision = choose_snapshot_source(facts, etcd_clusters.diagnose_facts(*facts))
    return decision.host if isinstance(decision, MemberFacts) else decision.reasons[0]


def test_a_snapshot_comes_from_the_follower_that_has_applied_most() -> None:
    ahead = replace(HEALTHY[2], status=(make_status("n3", applied_index=5999),))
    assert get_source_or_reason(*HEALTHY) == "n2"
    assert get_source_or_reason(HEALTHY[0], HEALTHY[1], ahead) == "n3"
    learner = replace(ahead, status=(make_status("n3", applied_index=5999, is_learner=True),))
    assert get_source_or_reason(HEALTHY[0], HEALTHY[1], learner) == "n2"


def test_snapshot_needs_no_quorum_but_skips_wedged_members() -> None:
    assert (
        get_source_or_reason(etcd_clusters.stopped("n1"), etcd_clusters.stopped("n2"), etcd_clusters.leaderless("n3"))
        == "n3"
    )
    assert (
        get_source_or_reason(etcd_clusters.healthy("n1"), etcd_clusters.stopped("n2"), etcd_clusters.unreachable("n3"))
        == "n1"
    )
    assert get_source_or_reason(
        etcd_clusters.stopped("n1"), etcd_clusters.stopped("n2"), etcd_clusters.unreachable("n3")
    ).startswith("n1: wedged")


def test_member_in_unknown_state_is_the_last_snapshot_source() -> None:
    """A loaded host may not respond in time, although its db is intact."""
    vague = etcd_clusters.healthy("n2", linearizable=(), serializable=(), status=(), counters=(), health=None)
    assert etcd_clusters.diagnose_facts(vague).members[0].state is MemberState.UNKNOWN
    assert get_source_or_reason(HEALTHY[0], vague, etcd_clusters.stopped("n3")) == "n1"
    assert get_source_or_reason(etcd_clusters.stopped("n1"), vague, etcd_clusters.stopped("n3")) == "n2"


def test_snapshot_of_a_split_cluster_is_refused() -> None:
    other = replace(HEALTHY[2], status=(make_status("n3", cluster_id="c2"),))
    facts = (HEALTHY[0], HEALTHY[1], other)
    assert choose_snapshot_source(facts, etcd_clusters.diagnose_facts(*facts)).code == "cluster-inconsistent"


def test_healthy_member_is_preferred_over_a_slow_one() -> None:
    slow = replace(HEALTHY[1], linearizable=(RequestResult(True, 3.0),))
    assert get_source_or_reason(HEALTHY[0], slow, HEALTHY[2]) == "n3"


MIB = 2**20


@pytest.mark.parametrize(
    ("usage", "full", "sparse", "text"),
    [
        (DbUsage(96 * MIB, 90 * MIB, 100 * MIB), True, False, "db 96.0 MiB, 94% in use; 96% of its"),
        (DbUsage(95 * MIB, 90 * MIB, 100 * MIB), False, False, "95% of its quota of 100 MiB"),
        (DbUsage(300 * MIB, 120 * MIB, 2048 * MIB), False, True, "40% in use"),
        (DbUsage(30 * MIB, 3 * MIB, 2048 * MIB), False, False, "10% in use"),
        (DbUsage(30 * MIB, None, None), False, False, "db 30.0 MiB, use unknown; quota unknown"),
        (DbUsage(30 * MIB, 3 * MIB, -1), False, False, "no quota"),
        (DbUsage(), False, False, "db size unknown"),
    ],
)
def test_i4_db_usage_is_reported_or_marked_unknown(usage: DbUsage, full: bool, sparse: bool, text: str) -> None:
    assert (usage.is_nearly_full, usage.is_fragmented) == (full, sparse)
    assert text in format_db_usage(usage)
