"""The conditions under which a restore is refused: about the cluster, and about the source.

Each function raises RestoreRefused. All are decided before anything is stopped.
"""

import shlex
from collections.abc import Sequence
from dataclasses import replace

from stressor.etcd.diagnose import symptoms
from stressor.etcd.model import Alarm, Diagnosis, MemberFacts
from stressor.etcd.recover.cluster_view import ClusterView, has_quorum
from stressor.etcd.recover.distros import VENDOR_COMMANDS
from stressor.etcd.recover.model import RecoveryLevel, RecoveryOptions, RecoveryPlan, RecoveryRefusal
from stressor.etcd.recover.planner import build_cluster_view, preview_recovery
from stressor.etcd.recover.refusals import RESTORE_REQUIRED
from stressor.etcd.recover.render import format_recovery_next_step
from stressor.etcd.recover.restore_steps.model import RestoreMember
from stressor.etcd.recover.restore_steps.services import PARKED_DIR
from stressor.etcd.restore.model import RestoreChoice, RestoreRefused, RestoreSource


def format_restore_command(target_args: Sequence[str], choice: RestoreChoice, *more: str) -> str:
    argv = ["stressor", "etcd", "restore", *target_args]
    if choice.snapshot is not None:
        argv += ["--snapshot", str(choice.snapshot)]
    if choice.from_member is not None:
        argv += ["--from-member", choice.from_member]
    for name in choice.powered_off:
        argv += ["--powered-off", name]
    if choice.origin_reason:
        argv += ["--accept", f"origin={choice.origin_reason}"]
    return shlex.join((*argv, *more))


def require_no_quorum(facts: Sequence[MemberFacts], next_step: str) -> None:
    serving = [member.host for member in facts if has_quorum((member,))]
    if serving:
        raise RestoreRefused(
            "quorum-holds",
            f"etcd has a quorum: it serves on {', '.join(serving)}. A restore would discard its data",
            "a member that started without data may have formed a new, empty cluster. In that case, stop its kubelet "
            "or unit, kill that etcd, and move `member` aside in its data directory. Leave its manifest in place",
            next_step=next_step,
        )


def require_lost_majority(facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: RecoveryOptions) -> ClusterView:
    """Return the view in which only a restore is left, even if every unreachable host stays away.

    The conditions are those under which `stressor recover --majority-gone` prints the procedure.
    """
    require_no_quorum(facts, shlex.join(("stressor", "diagnose", *options.target_args)))
    members = build_cluster_view(facts, diagnosis, options).members
    for member in members:
        if member.facts.distro in VENDOR_COMMANDS:
            command = ("stressor", "recover", *options.target_args, "--majority-gone", "--confirm", options.cluster)
            reason = f"{member.facts.distro} has its own restore tools. This command prints their steps"
            raise RestoreRefused("vendor-managed", reason, next_step=shlex.join(command))

    unreachable = frozenset(member.host for member in members if member.is_unreachable)
    assumed = replace(options, without=unreachable, yes=True, majority_gone=True, confirmed_cluster=options.cluster)
    decisions = preview_recovery(facts, diagnosis, assumed)
    last = decisions[-1]
    if isinstance(last, RecoveryRefusal) and last.code == RESTORE_REQUIRED:
        return build_cluster_view(facts, diagnosis, assumed)
    levels = {decision.level for decision in decisions if isinstance(decision, RecoveryPlan)}
    if RecoveryLevel.RESTART_ALL in levels or not isinstance(last, RecoveryRefusal):
        raise RestoreRefused(
            "recovery-possible",
            "enough members still have data: a restart may bring back the quorum, and loses no writes",
            "a member that cannot start counts as lost once it is stopped and `member` is moved aside in its data "
            "directory. If its disk has failed, replace or unmount the disk, or power the host off",
            next_step=shlex.join(("stressor", "recover", *options.target_args)),
        )
    raise RestoreRefused(last.code, *last.reasons, next_step=format_recovery_next_step(last, options))


def require_known_distributions(view: ClusterView) -> None:
    """Refuse a host that answers, but on which nothing was found that starts etcd."""
    hosts = [member.host for member in view.members if member.facts.distro is None and not member.is_unreachable]
    if hosts:
        raise RestoreRefused(
            "etcd-not-installed",
            f"{', '.join(hosts)}: no manifest and no unit starts etcd",
            f"a restore that another machine has left unfinished keeps the manifests in {PARKED_DIR}",
            next_step="if etcd.yaml was moved, stop the kubelet and put it back. If the host is lost, power it off",
        )


def describe_quota_alarm(source: RestoreSource) -> list[str]:
    """Return the warning for a source with the NOSPACE alarm."""
    if source.database is None or Alarm.NOSPACE not in source.database.alarms:
        return []
    return [
        "the source has etcd's NOSPACE alarm. A restore clears it, but it returns while the database exceeds its "
        "quota. `stressor recover --yes` then frees space"
    ]


def require_powered_off(names: Sequence[str], choice: RestoreChoice, target_args: Sequence[str]) -> None:
    """Refuse until the operator has named each of these hosts or members. Only they can see a machine's power."""
    undeclared = [name for name in names if name not in choice.powered_off]
    if undeclared:
        complete = replace(choice, powered_off=(*choice.powered_off, *undeclared))
        raise RestoreRefused(
            "not-declared-powered-off",
            f"stressor cannot stop {', '.join(undeclared)}. Old members that return could form a second cluster, and "
            "an old API server or controller would act on old data",
            next_step=f"power them off and keep them off, then: {format_restore_command(target_args, complete)}",
        )


def require_silence(facts: Sequence[MemberFacts], answering_hosts: Sequence[str], choice: RestoreChoice) -> None:
    """Refuse if a host that was declared powered off has answered."""
    answering = set(answering_hosts)
    for member in facts:
        if member.is_scan_missing or symptoms.is_running(member) is not None or member.listeners is not None:
            answering.add(member.host)
    if wrong := [name for name in choice.powered_off if name in answering]:
        reason = f"{', '.join(wrong)}: declared powered off, but the host answers"
        raise RestoreRefused(
            "host-is-on", reason, next_step="power it off. Before a restore starts, it can stay on without that option"
        )


def require_usable_source(source: RestoreSource, cluster_uid: str | None) -> None:
    """Refuse a source that is unreadable or empty, or that is known to hold another cluster's data."""
    database = source.database
    if database is None or database.revision == 0:
        reason = f"{source.location} cannot be restored: {source.problem or 'it holds no keys'}"
        raise RestoreRefused("source-unusable", reason, next_step="choose another source")
    if Alarm.CORRUPT in database.alarms:
        reason = (
            f"{source.location} has etcd's CORRUPT alarm: the members' data differed, and this may be the wrong one"
        )
        raise RestoreRefused("source-unusable", reason, next_step="choose another source")
    if cluster_uid is None:
        return
    if database.lacks_namespace:
        reason = f"{source.location} is not from this cluster: it has no namespace kube-system"
        raise RestoreRefused("other-cluster", reason, next_step="choose another source")
    if database.cluster_uid not in (None, cluster_uid):
        reason = f"{source.location} is from cluster {database.cluster_uid}, and this is {cluster_uid}"
        raise RestoreRefused("other-cluster", reason, next_step="choose another source")


def is_origin_proven(source: RestoreSource, cluster_uid: str | None) -> bool:
    """Equal addresses or member IDs are no proof: a cluster that was rebuilt on the same hosts has them too."""
    has_same_uid = source.database is not None and source.database.cluster_uid == cluster_uid
    return source.is_member or source.is_recorded or (cluster_uid is not None and has_same_uid)


def require_known_origin(
    source: RestoreSource, cluster_uid: str | None, members: Sequence[RestoreMember], choice: RestoreChoice
) -> None:
    """Refuse a snapshot of unknown origin, unless it shares a member with this cluster and has a written reason."""
    if is_origin_proven(source, cluster_uid):
        return
    assert source.database is not None
    stored_urls = {url for member in source.database.members for url in member.peer_urls}
    if stored_urls and not any(stored_urls.intersection(member.peer_urls) for member in members):
        reason = f"{source.location} is from another cluster, whose members are at {', '.join(sorted(stored_urls))}"
        raise RestoreRefused("other-cluster", reason, next_step="choose another source")
    if not choice.origin_reason:
        gap = "this machine does not know the cluster's UID" if cluster_uid is None else "its cluster UID is encrypted"
        raise RestoreRefused(
            "origin-unknown",
            f"nothing proves that {source.location} is from this cluster: stressor did not take it, and {gap}",
            next_step="if you know where it is from, add: --accept 'origin=REASON'",
        )
