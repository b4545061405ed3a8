"""Decide how an unfinished restore continues.

Its journal may be weeks old. Meanwhile the operator may have undone steps by hand, or repaired the cluster in another
way, and a lost host may be back. So the members are diagnosed again, and some steps are repeated.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from stressor.etcd.model import MemberFacts
from stressor.etcd.recover.cluster_view import has_quorum
from stressor.etcd.recover.restore_steps.model import RestoreAction
from stressor.etcd.restore import refusals
from stressor.etcd.restore.model import (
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
_CLOCK_MARGIN_S = 5.0
_STOP_MARGIN_S = 2 * STEP_LIMIT_S
"""etcd writes to its database while it stops. That can be this long after the last journal entry."""


def has_same_source(first: RestoreChoice, second: RestoreChoice) -> bool:
    return (first.snapshot, first.from_member) == (second.snapshot, second.from_member)


def _list_needed_hosts(plan: RestorePlan) -> list[str]:
    hosts = [member.host for member in (*plan.inputs.members, *plan.inputs.dropped)]
    return [*hosts, *(api_host.host for api_host in plan.inputs.api_hosts)]


def merge_choices(plan: RestorePlan, given: RestoreChoice) -> RestoreChoice:
    """Options that are left out keep their stored values. A reason counts only for the snapshot that it was for.

    A host that died during the restore must be declared off each time, so that it takes part again once it is back.
    """
    stored, needed_hosts = plan.choice, _list_needed_hosts(plan)
    still_off = [name for name in stored.powered_off if name not in needed_hosts]
    powered_off = tuple(dict.fromkeys((*still_off, *given.powered_off)))
    if has_same_source(stored, given) or not given.has_source:
        return replace(stored, powered_off=powered_off, origin_reason=given.origin_reason or stored.origin_reason)
    return replace(given, powered_off=powered_off)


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
    abandon_command: str,
) -> None:
    """Raises RestoreRefused."""
    plan, give_up = progress.plan, f"bring it back, or give up: {abandon_command}"
    needed_hosts = _list_needed_hosts(plan)
    for host in (*needed_hosts, *plan.nodes):
        if host not in known_hosts:
            reason = f"the restore needs {host}, which is no longer known"
            raise RestoreRefused("host-needed", reason, next_step=give_up)
    refusals.require_silence(facts, (), choice)
    is_restored = RestoreAction.START_ETCD in progress.started and has_restored_quorum(plan, facts)
    if not is_restored:
        refusals.require_no_quorum(facts, f"if the cluster was repaired in another way: {abandon_command}")

    # Once the restored etcd is verified, Kubernetes can start without a host that has died since.
    has_api_host = any(api_host.host not in choice.powered_off for api_host in plan.inputs.api_hosts)
    can_spare_hosts = is_restored and RestoreAction.VERIFY in progress.done and has_api_host
    for host in needed_hosts:
        if host in choice.powered_off and not can_spare_hosts:
            raise RestoreRefused("host-needed", f"the restore cannot continue without {host}", next_step=give_up)


def require_unchanged_data(
    progress: RestoreProgress, inspections: Mapping[str, HostInspection], journal_age_s: float, abandon_command: str
) -> None:
    """Refuse, before the swap, if a member has run since. Its writes are in no copy, and were never weighed."""
    was_stopped = RestoreAction.STOP_ETCD in progress.done or RestoreAction.COPY_DATA in progress.started
    margin_s = _CLOCK_MARGIN_S if was_stopped else _STOP_MARGIN_S
    for member in progress.plan.inputs.members:
        if member.host not in inspections:
            reason = f"{member.host} could not be inspected"
            raise RestoreRefused("host-needed", reason, next_step=f"bring it back, or give up: {abandon_command}")
        database = inspections[member.host].database
        if database is not None and database.age_s < journal_age_s - margin_s:
            reason = f"etcd on {member.host} has run since the restore stopped, so its plan is out of date"
            raise RestoreRefused("plan-outdated", reason, next_step=f"plan again, after: {abandon_command}")


def list_lasting_actions(progress: RestoreProgress, facts: Sequence[MemberFacts]) -> list[RestoreAction]:
    """Return the completed actions that need not be repeated."""
    repeated: list[RestoreAction] = []
    if RestoreAction.START_ETCD not in progress.started:
        repeated += _STOP_ACTIONS
    if RestoreAction.VERIFY not in progress.done or not has_restored_quorum(progress.plan, facts):
        # A power loss may have undone the swap. A host on which it is complete skips it.
        repeated += (RestoreAction.SWAP, RestoreAction.START_ETCD, RestoreAction.VERIFY)
    return [action for action in progress.done if action not in repeated]
