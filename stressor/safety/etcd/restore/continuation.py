"""Decide how an unfinished restore continues.

Its journal may be weeks old. Meanwhile the operator may have undone steps by hand, or repaired the cluster in another
way, and a lost host may be back. So the members are diagnosed again, and some steps are repeated.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.member_data import decide_data_remedy
from stressor.safety.etcd.model.facts import DataRemedy, MemberFacts
from stressor.safety.etcd.recover.cluster_view import has_quorum
from stressor.safety.etcd.recover.model import RecoveryOptions
from stressor.safety.etcd.recover.restore_steps.model import RestoreAction
from stressor.safety.etcd.restore import refusals
from stressor.safety.etcd.restore.model import (
    STEP_LIMIT_S,
    HostInspection,
    RestoreChoice,
    RestorePlan,
    RestoreProgress,
    RestoreRefused,
)

_STOP_ACTIONS = (
    RestoreAction.STOP_LOAD,
    RestoreAction.CLAIM,
    RestoreAction.CANCEL_TIMERS,
    RestoreAction.STOP_CONTROL_PLANE,
    RestoreAction.STOP_ETCD,
)
_GIVE_UP = "bring it back, or give up"
_PLAN_AGAIN = "plan again, after"
_CLOCK_MARGIN_S = 5.0
_STOP_MARGIN_S = 2 * STEP_LIMIT_S
"""etcd writes to its database while it stops. That can be this long after the last journal entry."""


def has_same_source(first: RestoreChoice, second: RestoreChoice) -> bool:
    return (first.snapshot, first.from_member) == (second.snapshot, second.from_member)


def _list_needed_hosts(plan: RestorePlan) -> list[str]:
    hosts = [member.host for member in (*plan.inputs.members, *plan.inputs.dropped)]
    return [*hosts, *(api_host.host for api_host in plan.inputs.api_hosts)]


def merge_choices(plan: RestorePlan, given: RestoreChoice) -> RestoreChoice:
    """Options that are left out keep their stored values. A reason counts only for the source that it was for.

    A host that died during the restore must be declared off each time, so that it takes part again once it is back.
    """
    stored, needed_hosts = plan.choice, _list_needed_hosts(plan)
    still_off = [name for name in stored.powered_off if name not in needed_hosts]
    powered_off = tuple(dict.fromkeys((*still_off, *given.powered_off)))
    merged = given
    if has_same_source(stored, given) or not given.has_source:
        merged = replace(
            stored,
            origin_reason=given.origin_reason or stored.origin_reason,
            checksum_reason=given.checksum_reason or stored.checksum_reason,
            majority_reason=given.majority_reason or stored.majority_reason,
        )
    set_aside = given.set_aside or stored.set_aside
    return replace(merged, powered_off=powered_off, set_aside=set_aside, copy_dir=given.copy_dir or stored.copy_dir)


def format_abandon_command(options: RecoveryOptions) -> str:
    return refusals.format_restore_command(
        options.target_args, RestoreChoice(), "--abandon", "--confirm", options.cluster
    )


def has_restored_quorum(plan: RestorePlan, facts: Sequence[MemberFacts]) -> bool:
    """Return whether there is a quorum, and it serves the restored data. Old or empty data lacks the bump."""
    serving = [member for member in facts if has_quorum((member,))]
    for member in serving:
        if not member.status or member.status[-1].revision < plan.first_revision:
            return False
    return bool(serving)


def is_outdated(progress: RestoreProgress, facts: Sequence[MemberFacts]) -> bool:
    """Return whether only the last checks were left, and the restored cluster has been lost since."""
    return RestoreAction.RELEASE in progress.done and not has_restored_quorum(progress.plan, facts)


def require_safe_continuation(
    progress: RestoreProgress,
    choice: RestoreChoice,
    facts: Sequence[MemberFacts],
    known_hosts: Collection[str],
    options: RecoveryOptions,
) -> None:
    """Raises RestoreRefused."""
    plan, abandon_command = progress.plan, format_abandon_command(options)
    if choice.copy_dir != plan.choice.copy_dir:
        directory = plan.choice.copy_dir or "the data directories"
        reason = f"--copy-dir {choice.copy_dir}: the unfinished restore already keeps its copies in {directory}"
        corrected = replace(choice, copy_dir=plan.choice.copy_dir)
        command = refusals.format_restore_command(options.target_args, corrected, "--confirm", options.cluster)
        raise RestoreRefused("copy-dir-differs", reason, command=command)
    needed_hosts = _list_needed_hosts(plan)
    for host in (*needed_hosts, *plan.nodes):
        if host not in known_hosts:
            reason = f"the restore needs {host}, which is no longer known"
            raise RestoreRefused("host-needed", reason, next_step=_GIVE_UP, command=abandon_command)
    refusals.require_silence(facts, (), choice)
    is_restored = RestoreAction.START_ETCD in progress.started and has_restored_quorum(plan, facts)
    if not is_restored:
        _require_no_other_cluster(progress, choice, facts, options)

    # Once the restored etcd is verified, Kubernetes can start without a host that has died since.
    has_api_host = any(api_host.host not in choice.powered_off for api_host in plan.inputs.api_hosts)
    can_spare_hosts = is_restored and RestoreAction.VERIFY in progress.done and has_api_host
    for host in needed_hosts:
        if host in choice.powered_off and not can_spare_hosts:
            reason = f"the restore cannot continue without {host}"
            raise RestoreRefused("host-needed", reason, next_step=_GIVE_UP, command=abandon_command)


def _require_no_other_cluster(
    progress: RestoreProgress, choice: RestoreChoice, facts: Sequence[MemberFacts], options: RecoveryOptions
) -> None:
    """Refuse if the cluster was repaired or rebuilt. A rebuilt one shows no quorum, because its answers are ignored."""
    data, abandon_command = decide_data_remedy(facts), format_abandon_command(options)
    has_swapped = RestoreAction.SWAP in progress.started
    if has_swapped or data.remedy is not DataRemedy.RESTORE:
        refusals.require_no_quorum(facts, abandon_command, "if the cluster was repaired in another way")
    if not has_swapped:
        # A copy of this source would put the other data on every member.
        if choice.from_member in data.set_aside_hosts and RestoreAction.SAVE_SNAPSHOT not in progress.done:
            reason = f"{choice.from_member} was the source, and no longer holds this cluster's data"
            raise RestoreRefused("source-unusable", reason, next_step=_PLAN_AGAIN, command=abandon_command)
        refusals.require_set_aside(data, choice, options.target_args, "--confirm", options.cluster)
        return
    # The restore had stopped every member, so --set-aside was not about one that runs now.
    for member in facts:
        if member.host in data.set_aside_hosts and symptoms.is_running(member) is not False:
            reason = f"etcd on {member.host} has started with other data since the restore stopped"
            raise RestoreRefused("plan-outdated", reason, next_step=_PLAN_AGAIN, command=abandon_command)


def require_unchanged_data(
    progress: RestoreProgress, inspections: Mapping[str, HostInspection], journal_age_s: float, abandon_command: str
) -> None:
    """Refuse, before the swap, if a member has run since. Its writes are in no copy, and were never weighed."""
    refusals.require_complete_inspections(inspections, {})
    was_stopped = RestoreAction.STOP_ETCD in progress.done or RestoreAction.COPY_DATA in progress.started
    margin_s = _CLOCK_MARGIN_S if was_stopped else _STOP_MARGIN_S
    for member in progress.plan.inputs.members:
        if member.host not in inspections:
            reason = f"{member.host} could not be inspected"
            raise RestoreRefused("host-needed", reason, next_step=_GIVE_UP, command=abandon_command)
        database = inspections[member.host].database
        if database is not None and database.age_s < journal_age_s - margin_s:
            reason = f"etcd on {member.host} has run since the restore stopped, so its plan is out of date"
            raise RestoreRefused("plan-outdated", reason, next_step=_PLAN_AGAIN, command=abandon_command)


def list_lasting_actions(progress: RestoreProgress, facts: Sequence[MemberFacts]) -> list[RestoreAction]:
    """Return the completed actions that need not be repeated."""
    repeated: list[RestoreAction] = []
    if RestoreAction.START_ETCD not in progress.started:
        repeated += _STOP_ACTIONS
    if RestoreAction.VERIFY not in progress.done or not has_restored_quorum(progress.plan, facts):
        # A power loss may have undone the swap. A host on which it is complete skips it.
        repeated += (RestoreAction.SWAP, RestoreAction.START_ETCD, RestoreAction.VERIFY)
    if RestoreAction.SUSPEND_JOBS not in progress.done:
        # An API server that kept crashing is now held by the kubelet's back-off, or by systemd's start limit.
        repeated.append(RestoreAction.START_API_SERVERS)
    return [action for action in progress.done if action not in repeated]
