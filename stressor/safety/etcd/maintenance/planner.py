"""Plan etcd maintenance: choose the snapshot source, and the next member to compact or defragment.

Plans use the same steps as a recovery. The cluster is diagnosed again after each member, and a member is paused only
while all others are healthy.
"""

from collections.abc import Sequence
from enum import StrEnum

from stressor.safety.etcd.diagnose.coverage import list_unexamined_members
from stressor.safety.etcd.model.diagnosis import ClusterState, Diagnosis, MemberState
from stressor.safety.etcd.model.facts import MemberFacts, check_space_for_copy
from stressor.safety.etcd.model.readings import ClientFiles, Distro, format_db_usage
from stressor.safety.etcd.recover.advice import check_next_steps
from stressor.safety.etcd.recover.cluster_view import ClusterView, MemberView
from stressor.safety.etcd.recover.model import (
    Barrier,
    NoActionNeeded,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
    RecoveryStage,
    list_attempted_levels,
)
from stressor.safety.etcd.recover.planner import build_cluster_view
from stressor.safety.etcd.recover.steps import (
    StepBuilder,
    build_compact_stage,
    build_defrag_stage,
    build_serving_stage,
    order_leader_last,
)

SETTLE_S = 30.0
"""All members must serve again within this time after a pause. An election takes at most two 5 s timeouts, and the
follower then has to catch up."""
_SNAPSHOT_SOURCE_STATES = (
    MemberState.HEALTHY,
    MemberState.CLOCK_SKEW,
    MemberState.NOSPACE,
    MemberState.SLOW,
    MemberState.NO_LEADER,
    MemberState.PARTITIONED,
    MemberState.UNKNOWN,
)
"""States in which a member can be the snapshot source, best first. The checksum verifies the result. A member with a
full log pipe would hang (docs/etcd-diagnosis.md)."""


class MaintenanceOperation(StrEnum):
    """A maintenance operation on the etcd database."""

    COMPACT = "compact"
    DEFRAG = "defrag"


def plan_maintenance(
    operation: MaintenanceOperation, facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: RecoveryOptions
) -> RecoveryDecision:
    """Return the next decision. `options.attempted` holds the members that are done.

    Refuses unless every member is healthy and no run may be loading the cluster.
    """
    view = build_cluster_view(facts, diagnosis, options)
    checks = [_check_no_load, _check_not_vendor_managed, _check_healthy, _check_client_certificates]
    if operation is MaintenanceOperation.DEFRAG:
        checks += [_check_pauses, _check_free_space]
    for check in checks:
        if (refusal := check(view)) is not None:
            return refusal
    pending = [pair for pair in _order_members(view) if not view.was_attempted(RecoveryLevel.REPAIR, pair[0].host)]
    match operation:
        case MaintenanceOperation.COMPACT if view.was_attempted(RecoveryLevel.REPAIR):
            return NoActionNeeded("the history is compacted")
        case MaintenanceOperation.COMPACT:
            return _plan_compaction(view, *pending[0])
        case MaintenanceOperation.DEFRAG if pending:
            return _plan_defragmentation(view, *pending[0])
        case MaintenanceOperation.DEFRAG:
            if member_ids := list_unexamined_members(diagnosis):
                return NoActionNeeded(f"every member except {', '.join(member_ids)} (host unknown) is defragmented")
            return NoActionNeeded("every member is defragmented")


def preview_maintenance(
    operation: MaintenanceOperation, facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: RecoveryOptions
) -> tuple[RecoveryDecision, ...]:
    """Return all plans in order, assuming that the cluster does not change, or the refusal."""
    decisions = [plan_maintenance(operation, facts, diagnosis, options)]
    while isinstance(last := decisions[-1], RecoveryPlan):
        options = options.with_attempted(list_attempted_levels(last))
        decisions.append(plan_maintenance(operation, facts, diagnosis, options))
    return tuple(decisions if len(decisions) == 1 else decisions[:-1])


def choose_snapshot_source(facts: Sequence[MemberFacts], diagnosis: Diagnosis) -> MemberFacts | RecoveryRefusal:
    """Choose the member to take a snapshot from. No quorum is needed.

    Prefers the healthiest, then a follower over the busy leader, then the highest applied index.
    """
    view = build_cluster_view(facts, diagnosis, RecoveryOptions("", ""))
    is_inconsistent = diagnosis.cluster in (ClusterState.SPLIT, ClusterState.CORRUPT)
    if is_inconsistent and not diagnosis.is_corruption_replaceable:
        reason = f"{diagnosis.cluster}: decide manually which member has the correct data"
        return RecoveryRefusal((reason,), code="cluster-inconsistent")
    candidates = [
        member
        for member in view.members
        if member.finding.state in _SNAPSHOT_SOURCE_STATES
        and member.facts.client_files
        and member.facts.gateway
        and not member.facts.data.is_lost
    ]
    if not candidates:
        lines = [f"{member.host}: {_explain_unusable_source(member)}" for member in view.members]
        if diagnosis.data.set_aside_hosts:
            lines.append("if data was lost, run: stressor diagnose")
            lines.append("if the cluster was rebuilt on purpose, run `stressor preflight --replace-cluster`")
        return RecoveryRefusal(tuple(lines), "stressor diagnose", code="no-snapshot-source")
    return min(candidates, key=_rank_snapshot_source).facts


def _rank_snapshot_source(member: MemberView) -> tuple[int, bool, bool, int, str]:
    applied = member.facts.status[-1].applied_index if member.facts.status else 0
    health = _SNAPSHOT_SOURCE_STATES.index(member.finding.state)
    return health, member.facts.is_learner, member.claims_to_lead, -applied, member.host


def _explain_unusable_source(member: MemberView) -> str:
    if member.finding.state not in _SNAPSHOT_SOURCE_STATES or member.facts.data.is_lost:
        return _describe_state(member)
    return "no usable etcd client certificate was found"


def _describe_state(member: MemberView) -> str:
    return "; ".join((member.finding.state, *member.finding.evidence[:1]))


def _check_no_load(view: ClusterView) -> RecoveryRefusal | None:
    """Refuse under load: a paused member looks like a breach, and during a breach it may cost the quorum."""
    if not view.options.abort:
        return None
    line = "a run may be loading the cluster. Wait for it to end, or stop it with `stressor abort`"
    return RecoveryRefusal((line,), code="load-running")


def _check_not_vendor_managed(view: ClusterView) -> RecoveryRefusal | None:
    for member in view.members:
        if member.facts.distro in (Distro.OPENSHIFT, Distro.TALOS):
            reason = f"{member.host} runs {member.facts.distro}: use that distribution's tools to maintain etcd"
            return RecoveryRefusal((reason,), code="vendor-managed")
    return None


def _check_healthy(view: ClusterView) -> RecoveryRefusal | None:
    unhealthy = [member for member in view.members if member.finding.state is not MemberState.HEALTHY]
    lines = [f"{member.host}: {_describe_state(member)}" for member in unhealthy]
    lines += [f"{member.host}: its unit is {member.facts.unit_state}" for member in view.members if member.is_orphaned]
    if not lines and view.diagnosis.cluster is ClusterState.HEALTHY:
        return None
    lines += view.diagnosis.causes
    advised = check_next_steps(view.diagnosis, [member.facts for member in view.members], view.options.cluster)
    next_step = advised.next_command or "stressor diagnose"
    if any(member.finding.state is MemberState.NOSPACE for member in unhealthy):
        return RecoveryRefusal(tuple(lines), next_step, code="quota-full")
    return RecoveryRefusal(
        tuple(lines) or (f"the cluster is {view.diagnosis.cluster}",), next_step, code="cluster-unhealthy"
    )


def _check_client_certificates(view: ClusterView) -> RecoveryRefusal | None:
    missing = {member.host for member in view.members} - {member.host for member, _ in _order_members(view)}
    if not missing:
        return None
    names = ", ".join(sorted(missing))
    return RecoveryRefusal(
        (f"no usable etcd client certificate was found on {names}",), code="client-certificate-unknown"
    )


def _check_pauses(view: ClusterView) -> RecoveryRefusal | None:
    """Refuse if a pause would cost the quorum. With one or two voters every pause does, so there
    the plan warns instead."""
    checks = (view.diagnosis.get_pause_check(member.host) for member in view.members)
    reasons = tuple(
        f"{check.host} may not be paused: {check.reason}"
        for check in checks
        if not check.is_safe and not check.is_cluster_too_small
    )
    return RecoveryRefusal(reasons, "stressor diagnose", code="pause-breaks-quorum") if reasons else None


def _check_free_space(view: ClusterView) -> RecoveryRefusal | None:
    """Refuse without enough free disk: defragmentation copies the data in use to a new file (etcd, backend.go)."""
    lines = []
    for facts in (member.facts for member in view.members):
        usage = facts.db_usage
        if problem := check_space_for_copy(facts, usage.size if usage.in_use is None else usage.in_use):
            lines.append(f"{facts.host}: {problem}")
    return RecoveryRefusal(tuple(lines), code="insufficient-disk-space") if lines else None


def _order_members(view: ClusterView) -> list[tuple[MemberView, ClientFiles]]:
    """Return the members with a usable certificate, followers first and the leader last."""
    files = [(member, member.facts.client_files) for member in view.members if member.facts.gateway]
    return order_leader_last((member, cert_files) for member, cert_files in files if cert_files is not None)


def _plan_compaction(view: ClusterView, member: MemberView, files: ClientFiles) -> RecoveryPlan:
    stage = build_compact_stage(StepBuilder(view.options, RecoveryLevel.REPAIR), member, files)
    notes = (
        "history before the current revision is dropped; no key is deleted",
        "paginated lists and lagging watches must restart",
        "compaction does not shrink the db file; for that, run `stressor etcd defrag`",
    )
    return _build_plan(view, member, (stage,), notes)


def _plan_defragmentation(view: ClusterView, member: MemberView, files: ClientFiles) -> RecoveryPlan:
    builder = StepBuilder(view.options, RecoveryLevel.REPAIR)
    defrag_stage = build_defrag_stage(builder, member, files)
    verify_stage = build_serving_stage(builder, view.members, Barrier.SERVING, SETTLE_S)
    notes: tuple[str, ...] = ("the member serves no requests meanwhile",)
    pause = view.diagnosis.get_pause_check(member.host)
    if not pause.is_safe:
        notes += (f"the cluster is unavailable meanwhile: {pause.reason}",)
    return _build_plan(view, member, (defrag_stage, verify_stage), notes)


def _build_plan(
    view: ClusterView, member: MemberView, stages: tuple[RecoveryStage, ...], notes: tuple[str, ...]
) -> RecoveryPlan:
    role = "leader" if member.claims_to_lead else "follower"
    reasons = (f"{member.host}: {role}, {format_db_usage(member.facts.db_usage)}",)
    return RecoveryPlan(view.options.cluster, RecoveryLevel.REPAIR, (member.host,), reasons, stages, notes)
