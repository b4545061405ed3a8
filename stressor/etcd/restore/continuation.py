"""Decide how an unfinished restore continues.

Its journal may be weeks old. Meanwhile the operator may have undone steps by hand, or repaired the cluster in another
way, and a lost host may be back. So the members are diagnosed again, and some steps are repeated.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace

from stressor.etcd.model import MemberFacts
from stressor.etcd.recover.cluster_view import has_quorum
from stressor.etcd.recover.restore_steps.model import RestoreAction
from stressor.etcd.restore import refusals
from stressor.etcd.restore.model import RestoreChoice, RestoreProgress, RestoreRefused

_STOP_ACTIONS = (
    RestoreAction.STOP_LOAD,
    RestoreAction.CLAIM,
    RestoreAction.CANCEL_TIMERS,
    RestoreAction.STOP_CONTROL_PLANE,
    RestoreAction.STOP_ETCD,
)
_SURVIVOR_ACTIONS = (
    RestoreAction.COPY_DATA,
    RestoreAction.SAVE_SNAPSHOT,
    RestoreAction.COPY_SNAPSHOT,
    RestoreAction.CHECK_SNAPSHOT,
    RestoreAction.STAGE,
)


def has_same_source(first: RestoreChoice, second: RestoreChoice) -> bool:
    return (first.snapshot, first.from_member) == (second.snapshot, second.from_member)


def merge_choices(stored: RestoreChoice, given: RestoreChoice) -> RestoreChoice:
    """Options that are left out keep their stored values. A reason counts only for the snapshot that it was for."""
    powered_off = tuple(dict.fromkeys((*stored.powered_off, *given.powered_off)))
    if has_same_source(stored, given) or not given.has_source:
        return replace(stored, powered_off=powered_off, origin_reason=given.origin_reason or stored.origin_reason)
    return replace(given, powered_off=powered_off)


def is_outdated(progress: RestoreProgress, facts: Sequence[MemberFacts]) -> bool:
    """Return whether only the last checks were left, and the quorum has been lost again since."""
    return RestoreAction.RELEASE in progress.done and not has_quorum(facts)


def require_safe_continuation(
    progress: RestoreProgress,
    choice: RestoreChoice,
    facts: Sequence[MemberFacts],
    known_hosts: Collection[str],
    abandon_command: str,
) -> None:
    """Raises RestoreRefused."""
    inputs, give_up = progress.plan.inputs, f"bring it back, or give up: {abandon_command}"
    api_hosts = [api_host.host for api_host in inputs.api_hosts]
    needed_hosts = [*(member.host for member in (*inputs.members, *inputs.dropped)), *api_hosts]
    for host in (*needed_hosts, *progress.plan.nodes):
        if host not in known_hosts:
            raise RestoreRefused(
                "host-needed", f"the restore needs {host}, which is no longer known", next_step=give_up
            )

    # Once the restored etcd has a quorum, Kubernetes can start without a host that has died since.
    is_etcd_restored = RestoreAction.VERIFY in progress.done and has_quorum(facts)
    has_api_host = any(host not in choice.powered_off for host in api_hosts)
    for host in needed_hosts:
        if host in choice.powered_off and not (is_etcd_restored and has_api_host):
            raise RestoreRefused("host-needed", f"the restore cannot continue without {host}", next_step=give_up)

    if RestoreAction.START_ETCD not in progress.started:
        refusals.require_no_quorum(facts, f"if the cluster was repaired in another way: {abandon_command}")
        refusals.require_silence(facts, (), choice)


def list_lasting_actions(progress: RestoreProgress, facts: Sequence[MemberFacts]) -> list[RestoreAction]:
    """Return the completed actions that need not be repeated."""
    repeated: list[RestoreAction] = []
    if RestoreAction.START_ETCD not in progress.started:
        repeated += _STOP_ACTIONS
    if RestoreAction.SWAP not in progress.started and progress.plan.inputs.has_survivor:
        # The survivor may have taken writes since it was copied.
        repeated += _SURVIVOR_ACTIONS
    if RestoreAction.VERIFY not in progress.done or not has_quorum(facts):
        # A power loss may have undone the swap. A host on which it is complete skips it.
        repeated += (RestoreAction.SWAP, RestoreAction.START_ETCD, RestoreAction.VERIFY)
    return [action for action in progress.done if action not in repeated]
