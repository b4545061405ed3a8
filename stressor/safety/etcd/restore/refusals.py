"""The conditions under which a restore is refused: about the cluster, and about the source.

Each function raises RestoreRefused. All are decided before anything is stopped.
"""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.model.diagnosis import Diagnosis
from stressor.safety.etcd.model.facts import DataDecision, DataRemedy, MemberFacts, format_set_aside_args
from stressor.safety.etcd.model.readings import Alarm
from stressor.safety.etcd.recover.cluster_view import ClusterView, describe_unread_host, has_quorum
from stressor.safety.etcd.recover.distros import VENDOR_COMMANDS
from stressor.safety.etcd.recover.model import RecoveryLevel, RecoveryOptions, RecoveryPlan, RecoveryRefusal
from stressor.safety.etcd.recover.planner import build_cluster_view, preview_recovery
from stressor.safety.etcd.recover.refusals import RESTORE_REQUIRED
from stressor.safety.etcd.recover.render import format_recovery_next_step
from stressor.safety.etcd.recover.restore_steps.model import FileLocation, RestoreMember
from stressor.safety.etcd.recover.restore_steps.planner import is_lost, list_viable_voters
from stressor.safety.etcd.recover.restore_steps.services import PARKED_DIR
from stressor.safety.etcd.restore.host_checks import PERFORMED_DISTROS
from stressor.safety.etcd.restore.model import HostInspection, RestoreChoice, RestoreRefused, RestoreSource

SOURCE_FAULT_CODES = frozenset(
    {"snapshot-damaged", "snapshot-unreadable", "source-unusable", "source-too-new", "other-cluster"}
)
"""The refusals that another source may lift."""
FETCHED_SNAPSHOT = FileLocation("", "./snapshot.db")
"""Where the operator is advised to put a snapshot that stressor cannot reach."""


def format_restore_command(target_args: Sequence[str], choice: RestoreChoice, *more: str) -> str:
    argv = ["stressor", "etcd", "restore", *target_args]
    if choice.snapshot is not None:
        argv += ["--snapshot", str(choice.snapshot)]
    if choice.from_member is not None:
        argv += ["--from-member", choice.from_member]
    argv += format_set_aside_args(choice.set_aside)
    for name in choice.powered_off:
        argv += ["--powered-off", name]
    reasons = {"origin": choice.origin_reason, "checksum": choice.checksum_reason, "majority": choice.majority_reason}
    for check, reason in reasons.items():
        if reason:
            argv += ["--accept", f"{check}={reason}"]
    if choice.copy_dir:
        argv += ["--copy-dir", choice.copy_dir]
    return shlex.join((*argv, *more))


def format_next_step(refusal: RestoreRefused, choice: RestoreChoice, target_args: Sequence[str], *more: str) -> str:
    """Return the refusal's next step, ending with a command. A retry with the same source gets the options `more`."""
    if refusal.command:
        return refusal.next_step
    if refusal.code in SOURCE_FAULT_CODES:
        command = format_restore_command(target_args, choice.drop_source())
        return f"{refusal.next_step}. For a plan without this source: {command}"
    if refusal.code == "no-source":
        choice = replace(choice, snapshot=FETCHED_SNAPSHOT)
    return f"{refusal.next_step}, then: {format_restore_command(target_args, choice, *more)}"


def require_no_quorum(facts: Sequence[MemberFacts], command: str, advice: str = "") -> None:
    serving = [member.host for member in facts if has_quorum((member,))]
    if serving:
        reason = f"etcd has a quorum: it serves on {', '.join(serving)}. A restore would discard its data"
        raise RestoreRefused("quorum-holds", reason, next_step=advice, command=command)


def require_set_aside(data: DataDecision, choice: RestoreChoice, target_args: Sequence[str], *more: str) -> None:
    """Refuse until the operator has named each member with other data. It may have been rebuilt on purpose (I7)."""
    if unnamed := [host for host in data.set_aside_hosts if host not in choice.set_aside]:
        raise RestoreRefused(
            "set-aside-required",
            f"etcd on {', '.join(unnamed)} does not hold this cluster's data. --set-aside lets the restore stop it "
            "and rename its data. Nothing is deleted",
            "if the cluster was rebuilt on purpose, do not restore. Run `stressor preflight --replace-cluster`",
            command=format_restore_command(target_args, replace(choice, set_aside=data.lost_hosts), *more),
        )


def require_lost_majority(
    facts: Sequence[MemberFacts], diagnosis: Diagnosis, options: RecoveryOptions, choice: RestoreChoice
) -> ClusterView:
    """Return the view in which only a restore is left, even if every unreachable host stays away.

    The conditions are those under which `stressor recover --majority-gone` prints the procedure.
    """
    diagnose_command = shlex.join(("stressor", "diagnose", *options.target_args))
    # A wiped member can still vote. A quorum that depends on its vote is no intact majority.
    if diagnosis.data.remedy is not DataRemedy.RESTORE:
        require_no_quorum(facts, diagnose_command)
    members = build_cluster_view(facts, diagnosis, options).members
    # A slow host is not a lost one, and may hold the newest data.
    unread = [member for member in members if member.is_unread]
    require_silence((), [member.host for member in unread], choice)
    _refuse_unread_hosts([describe_unread_host(member) for member in unread])
    view = _require_no_recovery(facts, diagnosis, options, choice, diagnose_command)
    for host in choice.set_aside:
        if host not in diagnosis.data.lost_hosts:
            lost_hosts = ", ".join(diagnosis.data.lost_hosts) or "none"
            reason = f"--set-aside {host}: nothing proves that its data is lost. Hosts with lost data: {lost_hosts}"
            raise RestoreRefused("set-aside-not-lost", reason, command=diagnose_command)
    require_set_aside(diagnosis.data, choice, options.target_args)
    return view


def _require_no_recovery(
    facts: Sequence[MemberFacts],
    diagnosis: Diagnosis,
    options: RecoveryOptions,
    choice: RestoreChoice,
    diagnose_command: str,
) -> ClusterView:
    members = build_cluster_view(facts, diagnosis, options).members
    for member in members:
        if member.facts.distro in VENDOR_COMMANDS:
            command = ("stressor", "recover", *options.target_args, "--majority-gone", "--confirm", options.cluster)
            reason = f"{member.facts.distro} has its own restore tools. This command prints their steps"
            raise RestoreRefused("vendor-managed", reason, command=shlex.join(command))

    unreachable = frozenset(member.host for member in members if member.is_unreachable)
    assumed = replace(options, without=unreachable, yes=True, majority_gone=True, confirmed_cluster=options.cluster)
    decisions = preview_recovery(facts, diagnosis, assumed)
    last = decisions[-1]
    is_restore_offered = isinstance(last, RecoveryRefusal) and last.code == RESTORE_REQUIRED
    view = build_cluster_view(facts, diagnosis, assumed)
    remaining = [member.facts for member in view.members if not is_lost(view, member)]
    # That stressor cannot start a member does not mean that its data is lost, so the operator must name the source.
    # For RKE2 and k3s that is not enough: their servers may only be stopped.
    is_requested = choice.has_source and all(member.distro in PERFORMED_DISTROS for member in remaining)
    if is_restore_offered and (is_requested or not diagnosis.data.is_majority_intact):
        return view
    levels = {decision.level for decision in decisions if isinstance(decision, RecoveryPlan)}
    if is_restore_offered or RecoveryLevel.RESTART_ALL in levels or not isinstance(last, RecoveryRefusal):
        reasons = [
            "enough members may still have data: a restart may bring back the quorum, and loses no writes",
            "if a member's disk has failed, replace or unmount the disk, or power the host off",
        ]
        # Data that reads as intact can still crash etcd. No reason overrides a viable majority or an unsafe start.
        is_start_safe = all(member.is_restart_safe for member in remaining)
        if is_start_safe and len(list_viable_voters(view)) < view.quorum_size:
            if choice.majority_reason:
                return view
            reasons.append("if etcd still crashes on this data after a restart, add --accept majority=REASON")
        recover_command = shlex.join(("stressor", "recover", *options.target_args))
        raise RestoreRefused("recovery-possible", *reasons, command=recover_command)
    reasons = list(last.reasons)
    if recovery_step := format_recovery_next_step(last, options):
        reasons.append(f"to correct this: {recovery_step}")
    raise RestoreRefused(last.code, *reasons, next_step="correct this, then", command=diagnose_command)


def require_complete_inspections(inspections: Mapping[str, HostInspection], failures: Mapping[str, str]) -> None:
    """Refuse unless each host that is on was read in full. A query that timed out looks like a missing file or unit."""
    reasons = [f"{host} could not be inspected: {failure}" for host, failure in failures.items()]
    _refuse_unread_hosts([*reasons, *list_inspection_timeouts(inspections)])


def list_inspection_timeouts(inspections: Mapping[str, HostInspection]) -> list[str]:
    timeouts = []
    for host, inspection in inspections.items():
        if inspection.timed_out_programs:
            programs = ", ".join(inspection.timed_out_programs)
            timeouts.append(f"{host} could not be read in time: no answer from {programs} within 10 s")
    return timeouts


def _refuse_unread_hosts(reasons: Sequence[str]) -> None:
    if reasons:
        raise RestoreRefused("inspection-failed", *reasons, next_step="check the host's login, load and disks")


def require_known_distributions(view: ClusterView) -> None:
    """Refuse a host that was read in full, but on which nothing was found that starts etcd."""
    hosts = []
    for member in view.members:
        is_read = not (member.is_unreachable or member.facts.is_scan_missing or member.facts.is_installation_unread)
        if is_read and member.facts.distro is None:
            hosts.append(member.host)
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


def require_powered_off(
    names: Sequence[str], problems: Mapping[str, str], choice: RestoreChoice, target_args: Sequence[str]
) -> None:
    """Refuse until the operator has named each of these hosts or members. Only they can see a machine's power.

    `problems` says why a host could not be read, so that the operator can tell a slow host from a lost one.
    """
    undeclared = [name for name in names if name not in choice.powered_off]
    if undeclared:
        complete = replace(choice, powered_off=(*choice.powered_off, *undeclared))
        raise RestoreRefused(
            "not-declared-powered-off",
            f"stressor cannot stop {', '.join(undeclared)}. Old members that return could form a second cluster, and "
            "an old API server or controller would act on old data",
            *(f"{name}: {problems[name]}" for name in undeclared if problems.get(name)),
            next_step="power them off and keep them off, then",
            command=format_restore_command(target_args, complete),
        )


def require_silence(facts: Sequence[MemberFacts], answering_hosts: Sequence[str], choice: RestoreChoice) -> None:
    """Refuse if a host that was declared powered off has answered."""
    answering = set(answering_hosts)
    for member in facts:
        if member.is_scan_missing or symptoms.is_running(member) is not None or member.listeners is not None:
            answering.add(member.host)
    if wrong := [name for name in choice.powered_off if name in answering]:
        reason = f"{', '.join(wrong)}: declared powered off, but the host answers"
        alternative = "before a restore starts, the host can stay on without that option"
        raise RestoreRefused("host-is-on", reason, alternative, next_step="power it off")


def describe_other_cluster(source: RestoreSource, cluster_uid: str | None) -> str:
    """Return the proof that the source holds another cluster's keys, or an empty string."""
    return "" if source.database is None else source.database.describe_other_cluster(cluster_uid)


def require_usable_source(source: RestoreSource, cluster_uid: str | None) -> None:
    """Refuse a source that is unreadable or empty, or that is known to hold another cluster's data."""
    database, code = source.database, "source-unusable"
    if problem := describe_other_cluster(source, cluster_uid):
        code = "other-cluster"
    elif source.problem or database is None or database.revision == 0:
        problem = source.problem or "it holds no keys"
    elif Alarm.CORRUPT in database.alarms:
        problem = "it has etcd's CORRUPT alarm: the members' data differed, and this may be the wrong one"
    if problem:
        raise RestoreRefused(
            code, f"{source.location} cannot be restored: {problem}", next_step="choose another source"
        )


def require_checksum_reason(
    source: RestoreSource, choice: RestoreChoice, target_args: Sequence[str], *more: str
) -> None:
    """Refuse a database without its WAL, unless it has a written reason. Only a snapshot has a checksum."""
    if not source.is_database_only or choice.checksum_reason:
        return
    host = source.location.host
    obstacle = f"{host} is a learner" if source.is_learner else f"etcd may not start on the data of {host}"
    if not source.is_member:
        obstacle = "the file is a copy of a member's db"
    raise RestoreRefused(
        "checksum-missing",
        f"{obstacle}, so only its database can be restored, at revision {source.revision}. That file has no checksum: "
        "etcdutl checks its structure, but a damaged value would go unnoticed",
        command=format_restore_command(target_args, replace(choice, checksum_reason=obstacle), *more),
    )


def is_origin_proven(source: RestoreSource, cluster_uid: str | None) -> bool:
    """Equal addresses or member IDs are no proof: a cluster that was rebuilt on the same hosts has them too."""
    has_same_uid = source.database is not None and source.database.cluster_uid == cluster_uid
    return source.is_member or source.is_recorded or (cluster_uid is not None and has_same_uid)


def require_known_origin(
    source: RestoreSource,
    cluster_uid: str | None,
    members: Sequence[RestoreMember],
    choice: RestoreChoice,
    target_args: Sequence[str],
    *more: str,
) -> None:
    """Refuse a snapshot of unknown origin, unless it has a written reason."""
    if is_origin_proven(source, cluster_uid) or choice.origin_reason:
        return
    assert source.database is not None
    gap = "this machine does not know the cluster's UID" if cluster_uid is None else "its cluster UID is encrypted"
    reasons = [f"nothing proves that {source.location} is from this cluster: stressor did not take it, and {gap}"]
    # Other peer URLs are no proof either: an earlier restore or a change of address leaves them too.
    stored_urls = {url for member in source.database.members for url in member.peer_urls}
    if stored_urls and not any(stored_urls.intersection(member.peer_urls) for member in members):
        reasons.append(f"its members have other addresses than this cluster's: {', '.join(sorted(stored_urls))}")
    accepted = replace(choice, origin_reason="the operator knows this snapshot")
    command = format_restore_command(target_args, accepted, *more)
    raise RestoreRefused(
        "origin-unknown", *reasons, next_step="only if you know that it is from this cluster", command=command
    )
