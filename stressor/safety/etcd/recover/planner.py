"""Plan the next recovery level from the facts and the diagnosis.

The result is a plan for one level, a refusal, or no action. After a plan, the planner is called again with new facts
and that level in `RecoveryOptions.attempted`. No level is repeated for a host, so the loop ends. The levels follow
etcd's disaster recovery guide and FAQ, and Kubernetes' guide to operating etcd.
"""

import shlex
from collections.abc import Callable, Sequence
from dataclasses import replace

from stressor.safety.etcd.diagnose.coverage import list_unexamined_members
from stressor.safety.etcd.diagnose.diagnosis import SERVING_STATES
from stressor.safety.etcd.model.diagnosis import CauseKind, ClusterState, Diagnosis, MemberState, WedgeEvidence
from stressor.safety.etcd.model.facts import DataRemedy, MemberFacts, format_set_aside_args
from stressor.safety.etcd.recover import cluster_view, refusals, replace_member, steps
from stressor.safety.etcd.recover.cluster_view import (
    WAITING_STATES,
    ClusterView,
    MemberView,
    resolve_exclusions,
)
from stressor.safety.etcd.recover.distros import VENDOR_COMMANDS
from stressor.safety.etcd.recover.model import (
    NoActionNeeded,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
    list_attempted_levels,
)

_UNSAFE_TO_KILL_VERSIONS = frozenset({"3.5.0", "3.5.1", "3.5.2"})
"""Versions whose members may diverge permanently after a SIGKILL under load (etcd #13766)."""
_MAX_PREVIEW_DECISIONS = 8
VERSION_UNSAFE = "version-unsafe-to-kill"
MEMBER_UNREACHABLE = "member-unreachable"
MAJORITY_UNREACHABLE = "majority-unreachable"
_NEEDS_YES_CODES = frozenset({VERSION_UNSAFE, "quota-repair-needs-yes", replace_member.REPLACEMENT_NEEDS_YES})
_REPLACEMENT_CODES = frozenset({replace_member.REPLACEMENT_NEEDS_YES, replace_member.SET_ASIDE_REQUIRED})
MISSING_OPTION_CODES = _NEEDS_YES_CODES | _REPLACEMENT_CODES | {MEMBER_UNREACHABLE}
"""The refusals that one more option may lift."""

Gate = Callable[[ClusterView], RecoveryDecision | None]


def plan_recovery(facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: RecoveryOptions) -> RecoveryDecision:
    """Return the next decision. `facts` must cover every known member host, reachable or not."""
    view = build_cluster_view(facts, diagnosis, options)
    decision = _apply_gates(view)
    if isinstance(decision, RecoveryRefusal) and decision.code in MISSING_OPTION_CODES:
        # Scripts depend on the code, so it names the first obstacle even if the next step is about a later one.
        return replace(_check_suggested_options(view, decision), code=decision.code)
    return decision


def _apply_gates(view: ClusterView) -> RecoveryDecision:
    for gate in GATES:
        decision = gate(view)
        if decision is not None:
            return decision
    return refusals.refuse_exhausted(view)


def predict_outcome(facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: RecoveryOptions) -> RecoveryDecision:
    """Return the first decision that acts on etcd or refuses to, if the facts stay as they are.

    A refusal has one of MISSING_OPTION_CODES only if no other obstacle is behind it.
    """
    view = build_cluster_view(facts, diagnosis, _skip_passive_levels(facts, diagnosis, options))
    decision = _apply_gates(view)
    if isinstance(decision, RecoveryRefusal) and decision.code in MISSING_OPTION_CODES:
        return _check_suggested_options(view, decision)
    return decision


def _skip_passive_levels(
    facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: RecoveryOptions
) -> RecoveryOptions:
    """Mark the aborts and waits that come first as attempted: they may only delay a refusal.

    A wait stays while a member is starting, because then it is the remedy.
    """
    passive_levels = {RecoveryLevel.ABORT}
    if all(finding.state is not MemberState.STARTING for finding in diagnosis.members):
        passive_levels.add(RecoveryLevel.WAIT)
    decision = _apply_gates(build_cluster_view(facts, diagnosis, options))
    while isinstance(decision, RecoveryPlan) and decision.level in passive_levels:
        options = options.with_attempted(list_attempted_levels(decision))
        decision = _apply_gates(build_cluster_view(facts, diagnosis, options))
    return options


def _check_suggested_options(view: ClusterView, refusal: RecoveryRefusal) -> RecoveryRefusal:
    """Suggest all the options that lead to a plan. If none do, return the code of the obstacle behind them."""
    facts = [member.facts for member in view.members]
    options = view.options
    argv, reasons = ["stressor", "recover"], list[str]()
    decision: RecoveryDecision = refusal
    while isinstance(decision, RecoveryRefusal):
        unreachable = [member for member in _list_unreachable_voters(view) if member.host not in options.without]
        unnamed = frozenset(view.diagnosis.data.lost_hosts) - options.set_aside
        if decision.code in _REPLACEMENT_CODES and unnamed:
            # Also a host that needs no name now: a member in a crash loop may be running at the next command.
            argv += [] if options.yes else ["--yes"]
            argv += format_set_aside_args(unnamed)
            options = replace(options, yes=True, set_aside=options.set_aside | unnamed)
        elif decision.code in _NEEDS_YES_CODES and not options.yes:
            options = replace(options, yes=True)
            argv.append("--yes")
        elif decision.code == MEMBER_UNREACHABLE and unreachable and not _list_login_failures(unreachable):
            for member in unreachable:
                options = replace(options, without=options.without | {member.host})
                argv += ["--without", member.host]
        elif assumed_off := sorted(options.without - view.options.without):
            # Only the operator knows whether these hosts are off. No step may rely on it, least of all a restore.
            return replace(refusal, next_command=_describe_bring_back_step(assumed_off), code=decision.code)
        else:
            return replace(decision, reasons=tuple(dict.fromkeys((*reasons, *decision.reasons))))
        reasons += decision.reasons
        later_options = _skip_passive_levels(facts, view.diagnosis, options)
        decision = _apply_gates(build_cluster_view(facts, view.diagnosis, later_options))
    return replace(refusal, reasons=tuple(dict.fromkeys(reasons)), next_command=shlex.join(argv))


def _describe_bring_back_step(hosts: Sequence[str]) -> str:
    exclusions = " ".join(f"--without {host}" for host in hosts)
    return (
        f"bring back {', '.join(hosts)}: the other members cannot form a quorum. Then run `stressor diagnose`. "
        f"Use {exclusions} only for a host that is permanently lost"
    )


def preview_recovery(
    facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: RecoveryOptions
) -> tuple[RecoveryDecision, ...]:
    """Return the next decision, and those that would follow if no plan changed anything."""
    decisions: list[RecoveryDecision] = []
    while len(decisions) < _MAX_PREVIEW_DECISIONS:
        decision = plan_recovery(facts, diagnosis, options)
        decisions.append(decision)
        if not isinstance(decision, RecoveryPlan):
            break
        options = options.with_attempted(list_attempted_levels(decision))
    return tuple(decisions)


def build_cluster_view(facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: RecoveryOptions) -> ClusterView:
    by_host = {finding.host: finding for finding in diagnosis.members}
    members = tuple(MemberView(member, by_host[member.host]) for member in facts)
    return ClusterView(members, diagnosis, options, resolve_exclusions(facts, options.without))


def _refuse_invalid_exclusion(view: ClusterView) -> RecoveryDecision | None:
    return RecoveryRefusal(view.excluded.errors, code="invalid-exclusion") if view.excluded.errors else None


def _refuse_data_dir_mismatch(view: ClusterView) -> RecoveryDecision | None:
    """Refuse if the configured data directory is unused: a start or kill could hit a working member."""
    mismatched = [member for member in view.members if member.facts.other_data_dir is not None]
    if not mismatched:
        return None
    reasons = tuple(f"{member.host}: {'; '.join(member.finding.evidence)}" for member in mismatched)
    return RecoveryRefusal(reasons, mismatched[0].finding.next_command, code="data-dir-mismatch")


def _refuse_without_etcd(view: ClusterView) -> RecoveryDecision | None:
    if view.diagnosis.cluster is not ClusterState.NO_ETCD:
        return None
    reasons = tuple(f"{member.host}: {member.finding.evidence[0]}" for member in view.members)
    return RecoveryRefusal(reasons, view.diagnosis.next_command, code="no-etcd")


def _refuse_vendor_managed(view: ClusterView) -> RecoveryDecision | None:
    """Refuse on distributions that must be recovered with their own tools."""
    for member in view.members:
        distro = member.facts.distro
        if distro is not None and distro in VENDOR_COMMANDS:
            return refusals.refuse_vendor_managed(view, distro)
    return None


def _refuse_unstarted_voter(view: ClusterView) -> RecoveryDecision | None:
    """Only the added member, or a reset, brings the quorum back. Wait if that one is starting."""
    for cause in view.diagnosis.cause_details:
        if cause.kind is CauseKind.MEMBER_ADD_TOOK_QUORUM and not view.has_quorum:
            states = [member.finding.state for member in view.list_included() if member.host in cause.hosts]
            if MemberState.STARTING in states and not view.was_attempted(RecoveryLevel.WAIT):
                return steps.plan_wait(view)
            return refusals.refuse_unstarted_voter(view, cause)
    return None


def _refuse_inconsistent_cluster(view: ClusterView) -> RecoveryDecision | None:
    """Refuse on a split cluster or diverged data."""
    states = {member.finding.state for member in view.members}
    if view.diagnosis.cluster is ClusterState.SPLIT or MemberState.SPLIT in states:
        return _refuse_for_states(
            view, {MemberState.SPLIT}, "the members belong to different clusters", "cluster-split"
        )
    is_corrupt = view.diagnosis.cluster is ClusterState.CORRUPT or MemberState.CORRUPT in states
    if is_corrupt and not view.diagnosis.is_corruption_replaceable:
        return _refuse_for_states(view, {MemberState.CORRUPT}, "the members' data differs", "data-inconsistent")
    return None


def _refuse_invalid_set_aside(view: ClusterView) -> RecoveryDecision | None:
    """Refuse a name in `--set-aside` whose data is not lost: the operator has another picture of the cluster."""
    if any(level is not RecoveryLevel.ABORT for level, _ in view.options.attempted):
        # This recovery may have repaired the member. Its name then has no effect.
        return None
    accepted = {member.host for member in view.members if member.facts.data.is_lost or member.facts.replacing}
    invalid = sorted(view.options.set_aside - accepted)
    if not invalid:
        return None
    reasons = tuple(f"--set-aside {host}: no host of that name is known to have lost its data" for host in invalid)
    return RecoveryRefusal(reasons, "stressor diagnose", code="set-aside-not-lost")


def _refuse_lost_data(view: ClusterView) -> RecoveryDecision | None:
    """Refuse at once if a majority has lost its data: no wait or restart brings it back."""
    return refusals.refuse_lost_data(view) if view.diagnosis.data.remedy is DataRemedy.RESTORE else None


def _refuse_expired_certificates(view: ClusterView) -> RecoveryDecision | None:
    """A member that is restarted with an expired certificate does not come back."""
    expired = {MemberState.CERTIFICATE_EXPIRED}
    if not expired & {member.finding.state for member in view.members}:
        return None
    reason = "certificates have expired: restarted members could not rejoin"
    return _refuse_for_states(view, expired, reason, "certificate-expired")


def _check_healthy(view: ClusterView) -> RecoveryDecision | None:
    has_orphans = any(member.is_orphaned for member in view.list_included())
    if view.diagnosis.cluster is not ClusterState.HEALTHY or has_orphans:
        return None
    members = "examined member" if list_unexamined_members(view.diagnosis) else "member"
    return NoActionNeeded("; ".join((f"every {members} is healthy", *view.diagnosis.causes)))


def _plan_abort(view: ClusterView) -> RecoveryDecision | None:
    if not view.options.abort or view.was_attempted(RecoveryLevel.ABORT):
        return None
    return steps.plan_abort(view)


def _plan_revival(view: ClusterView) -> RecoveryDecision | None:
    """Plan R2, which needs no restart, before any restart."""
    revivable = {WedgeEvidence.STOPPED, WedgeEvidence.PIPE_WRITE}
    members = [member for member in view.list_included() if not view.was_attempted(RecoveryLevel.REVIVE, member.host)]
    stuck = [member for member in members if revivable & set(member.finding.kill_evidence) and member.etcd]
    # A kubelet or RKE2 that starts may also restart etcd.
    orphans = [member for member in members if member.is_orphaned and member.facts.is_restart_safe]
    return steps.plan_revival(view, stuck, orphans) if stuck or orphans else None


def _refuse_unsafe_version(view: ClusterView) -> RecoveryDecision | None:
    """Refuse to kill these versions until the operator has copied the data."""
    versions = {status.version for member in view.members for status in member.facts.status}
    would_kill = any(member.kill_target is not None for member in view.list_broken())
    if view.options.yes or not would_kill or not versions & _UNSAFE_TO_KILL_VERSIONS:
        return None
    warning = f"etcd {', '.join(sorted(versions & _UNSAFE_TO_KILL_VERSIONS))} may corrupt its data when it is killed"
    advice = "copy the data directories, then rerun with --yes"
    return RecoveryRefusal((warning, advice), "stressor recover --yes", code=VERSION_UNSAFE)


def _plan_single_restart(view: ClusterView) -> RecoveryDecision | None:
    """Plan R3 while the quorum holds: members that are down first, and a member that claims to lead last.

    A member is killed only if a majority without it has served a read. One whose unit is active may be about to start.
    """
    if not view.has_quorum:
        return None
    broken = [member for member in view.list_broken() if not view.was_attempted(RecoveryLevel.RESTART_ONE, member.host)]
    has_majority = view.count_responding() >= view.quorum_size
    checks = view.diagnosis.pause_checks
    safe = {check.host for check in checks if check.is_safe and has_majority}
    candidates = sorted(
        (member for member in broken if (not _is_starting(view, member) if member.is_down else member.host in safe)),
        key=lambda member: (not member.is_down, member.claims_to_lead, member.host),
    )
    return steps.plan_single_restart(view, candidates[0]) if candidates else None


def _plan_quota_repair(view: ClusterView) -> RecoveryDecision | None:
    """Plan R5 for a full quota. It rewrites the db, so it needs `--yes` (I7)."""
    full = [candidate for candidate in view.list_included() if candidate.finding.state is MemberState.NOSPACE]
    if not full or not view.has_quorum or view.was_attempted(RecoveryLevel.REPAIR):
        return None
    if not view.options.yes:
        explanation = "the quota is full: compaction and defragmentation rewrite the db, so they need --yes"
        return RecoveryRefusal((explanation,), "stressor recover --yes", code="quota-repair-needs-yes")
    serving = [candidate for candidate in view.list_included() if candidate.finding.state in SERVING_STATES]
    for member in serving:
        check = view.diagnosis.get_pause_check(member.host)
        if not check.is_safe and not check.is_cluster_too_small:
            reason = f"the quota is full, but {member.host} cannot be paused to defragment it"
            reasons = (f"{reason}: {check.reason}", *refusals.list_obstacles(view))
            return RecoveryRefusal(reasons, refusals.choose_next_step(view), code="pause-breaks-quorum")
    files = [(candidate, candidate.facts.client_files) for candidate in serving if candidate.facts.gateway]
    usable = [(candidate, cert_files) for candidate, cert_files in files if cert_files is not None]
    missing = [candidate.host for candidate, cert_files in files if cert_files is None]
    if missing or not usable:
        reason = f"no usable etcd client certificate was found on {', '.join(missing)}"
        next_step = "compact, defragment and disarm the alarm with etcdctl"
        return RecoveryRefusal((reason,), next_step, code="client-certificate-unknown")
    return steps.plan_quota_repair(view, usable)


def _refuse_too_many_excluded(view: ClusterView) -> RecoveryDecision | None:
    """Refuse if `--without` leaves no majority: the excluded members could form one."""
    remaining = view.voter_count - view.excluded_voter_count
    if view.has_quorum or remaining >= view.quorum_size:
        return None
    reason = f"{remaining} of {view.voter_count} members remain, and a quorum needs {view.quorum_size}"
    return refusals.refuse_lost_majority(view, (reason,), "too-many-excluded")


def _plan_wait_for_starting(view: ClusterView) -> RecoveryDecision | None:
    """Wait for starting members while the quorum holds."""
    starting = [member for member in view.list_included() if _is_starting(view, member)]
    return steps.plan_wait(view, starting) if view.has_quorum and starting else None


def _is_starting(view: ClusterView, member: MemberView) -> bool:
    starting = member.finding.state in WAITING_STATES or (member.is_down and not member.is_unit_stopped)
    can_start = view.diagnosis.can_restart_help(member.host)
    return starting and can_start and not view.was_attempted(RecoveryLevel.WAIT, member.host)


def _plan_wait_for_quorum(view: ClusterView) -> RecoveryDecision | None:
    """Wait first, unless too many members cannot recover by themselves, or a peer path is known to be down."""
    is_majority_lost = view.voter_count - view.count_lost() < view.quorum_size
    is_all_unreachable = all(member.is_unreachable for member in view.list_included())
    if view.has_quorum or is_majority_lost or is_all_unreachable or view.was_attempted(RecoveryLevel.WAIT):
        return None
    if any(cause.kind is CauseKind.PEER_PATH_DOWN for cause in view.diagnosis.cause_details):
        return None
    return replace(steps.plan_wait(view), notes=cluster_view.explain_missing_proof(view))


def _refuse_unreachable(view: ClusterView) -> RecoveryDecision | None:
    """Refuse if a member is unreachable: it may be part of another quorum."""
    unreachable = _list_unreachable_voters(view)
    if view.has_quorum or not unreachable:
        return None
    reasons = tuple(f"{member.host} is unreachable: {member.facts.problem or 'no response'}" for member in unreachable)
    remaining = view.voter_count - view.excluded_voter_count - len(unreachable)
    is_majority_unreachable = remaining < view.quorum_size
    code = MAJORITY_UNREACHABLE if is_majority_unreachable else MEMBER_UNREACHABLE
    login_hosts = _list_login_failures(unreachable)
    # These members may be serving, so neither an exclusion nor a restore is suggested. --majority-gone still
    # counts, because a reinstalled host also rejects the login.
    if login_hosts and not (is_majority_unreachable and view.options.majority_gone):
        advice = (
            f"the SSH login to {', '.join(login_hosts)} failed, so etcd may still be running there."
            " Fix the login: check your SSH agent, key, host keys, sudo and any proxy or bastion"
        )
        return RecoveryRefusal((*reasons, advice), "stressor diagnose", code=code)
    if is_majority_unreachable:
        summary = (
            f"without them {remaining} of {view.voter_count} members remain, and a quorum needs {view.quorum_size}"
        )
        return refusals.refuse_lost_majority(view, (*reasons, summary), code)
    names = " ".join(f"--without {member.host}" for member in unreachable)
    return RecoveryRefusal(reasons, f"stressor recover {names}", code=code)


def _list_unreachable_voters(view: ClusterView) -> list[MemberView]:
    return [member for member in view.list_included_voters() if member.is_unreachable]


def _list_login_failures(members: Sequence[MemberView]) -> list[str]:
    return [member.host for member in members if member.facts.has_login_error]


def _refuse_unattainable_quorum(view: ClusterView) -> RecoveryDecision | None:
    """Refuse if restarts cannot produce a quorum."""
    if view.has_quorum or view.count_attainable() >= view.quorum_size:
        return None
    recoverable = f"{view.count_attainable()} of {view.voter_count} members can be recovered"
    summary = f"{recoverable}, and a quorum needs {view.quorum_size}"
    reasons = (summary, *refusals.list_obstacles(view))
    return refusals.refuse_lost_majority(view, reasons, "quorum-unattainable")


def _plan_joint_restart(view: ClusterView) -> RecoveryDecision | None:
    broken = view.list_restartable()
    if view.has_quorum or not broken or view.was_attempted(RecoveryLevel.RESTART_ALL):
        return None
    return steps.plan_joint_restart(view, broken)


GATES: tuple[Gate, ...] = (
    _refuse_invalid_exclusion,
    _refuse_data_dir_mismatch,
    _refuse_without_etcd,
    _refuse_inconsistent_cluster,
    _refuse_expired_certificates,
    replace_member.resume_replacement,
    _check_healthy,
    _refuse_invalid_set_aside,
    _plan_abort,
    _refuse_vendor_managed,
    _refuse_unstarted_voter,
    _refuse_lost_data,
    _refuse_too_many_excluded,
    _plan_revival,
    _refuse_unsafe_version,
    _plan_single_restart,
    _plan_quota_repair,
    replace_member.replace_damaged_member,
    _plan_wait_for_starting,
    _plan_wait_for_quorum,
    _refuse_unreachable,
    _refuse_unattainable_quorum,
    _plan_joint_restart,
)
"""The first decision wins: conditions that forbid any action, then the levels from the least invasive."""


def _refuse_for_states(view: ClusterView, states: set[MemberState], summary: str, code: str) -> RecoveryRefusal:
    lines = tuple(
        f"{member.host}: {'; '.join(member.finding.evidence[:2])}"
        for member in view.members
        if member.finding.state in states
    )
    next_steps = [member.finding.next_command for member in view.members if member.finding.state in states]
    return RecoveryRefusal(
        (summary, *lines), next_steps[0] if next_steps else refusals.choose_next_step(view), code=code
    )
