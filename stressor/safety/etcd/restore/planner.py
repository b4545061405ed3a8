"""Plan a restore from what was found on the hosts. Each function raises RestoreRefused."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor.base.common.text import format_name_list
from stressor.safety.etcd.model.diagnosis import MemberState
from stressor.safety.etcd.model.facts import DataKind, MemberFacts
from stressor.safety.etcd.model.readings import Alarm
from stressor.safety.etcd.recover.cluster_view import ClusterView, MemberView
from stressor.safety.etcd.recover.model import RecoveryOptions
from stressor.safety.etcd.recover.restore_steps.model import (
    REVISION_BUMP,
    ApiHost,
    FileLocation,
    HostGroup,
    RestoreInputs,
    RestoreMember,
)
from stressor.safety.etcd.recover.restore_steps.planner import build_restore_inputs, list_survivors
from stressor.safety.etcd.recover.restore_steps.services import KUBELET_UNIT
from stressor.safety.etcd.restore import host_checks, refusals
from stressor.safety.etcd.restore.host_checks import PERFORMED_DISTROS
from stressor.safety.etcd.restore.model import HostInspection, RestoreChoice, RestorePlan, RestoreRefused, RestoreSource
from stressor.safety.etcd.versions import describe_version, format_version, is_older, select_oldest


@dataclass(frozen=True, slots=True)
class ClusterSurvey:
    """What is known about a cluster that has lost its majority.

    `inspections` has the usable etcd and control-plane hosts; `failures` says why another could not be inspected.
    `workers` are the nodes that are neither. `answering_hosts` also has those that rejected the login.
    `restored_revision` is the highest revision with which an earlier restore has started this cluster, or 0.
    """

    view: ClusterView
    cluster_uid: str | None
    inspections: Mapping[str, HostInspection]
    failures: Mapping[str, str]
    workers: tuple[str, ...]
    sources: tuple[RestoreSource, ...]
    answering_hosts: tuple[str, ...] = ()
    restored_revision: int = 0


def classify_sources(
    view: ClusterView, sources: Sequence[RestoreSource], cluster_uid: str | None
) -> tuple[RestoreSource, ...]:
    """Return the sources in order, each marked with whether and how it can be restored."""
    members = {member.host: member for member in view.members}
    classified = []
    for listed in sources:
        source = _add_diagnosed_uid(listed, members[listed.location.host]) if listed.is_member else listed
        if problem := refusals.describe_other_cluster(source, cluster_uid):
            classified.append(replace(source, problem=problem, lacks_cluster_data=True))
        elif source.is_member:
            classified.append(_classify_member_source(view, members[source.location.host], source))
        else:
            classified.append(source)
    return sort_sources(classified)


def _add_diagnosed_uid(source: RestoreSource, member: MemberView) -> RestoreSource:
    """The diagnosis searches further than a listing, whose UID may be that of another cluster in a shared etcd."""
    uid = member.facts.data.cluster_uid
    if source.database is None or uid is None:
        return source
    return replace(source, database=replace(source.database, cluster_uid=uid))


def _classify_member_source(view: ClusterView, member: MemberView, source: RestoreSource) -> RestoreSource:
    data = member.facts.data
    if data.kind in (DataKind.EMPTY, DataKind.OTHER_CLUSTER):
        return replace(source, problem="it holds none of this cluster's data", lacks_cluster_data=True)
    if data.needs_set_aside or member.finding.state is MemberState.CORRUPT:
        return replace(source, problem="its data differs from that of the other members")
    # --force-new-cluster fails on a learner, because it would leave no voter.
    is_learner = _is_learner(member.facts, source)
    return replace(source, is_learner=is_learner, is_database_only=is_learner or member not in list_survivors(view))


def _is_learner(member: MemberFacts, source: RestoreSource) -> bool:
    if member.status:
        return member.status[-1].is_learner
    for entry in source.database.members if source.database else ():
        if entry.name == member.member_name or set(entry.peer_urls) & set(member.peer_urls):
            return entry.is_learner
    return False


def sort_sources(sources: Sequence[RestoreSource]) -> tuple[RestoreSource, ...]:
    """Return the newest first, then those of unknown revision by age, and the unusable last.

    Revisions decide, because a copy or a restart makes a file look younger than its data. At equal revisions a
    member's WAL may hold more, and a snapshot has the checksum that a database alone lacks.
    """
    readable = [source for source in sources if not source.problem]
    readable.sort(key=lambda source: source.age_s)
    readable.sort(
        key=lambda source: (source.revision or 0, not source.is_database_only, source.is_member), reverse=True
    )
    return (*readable, *(source for source in sources if source.problem))


def add_default_source(choice: RestoreChoice, sources: Sequence[RestoreSource]) -> RestoreChoice:
    """Return the choice with the newest source, unless it has one."""
    if choice.has_source:
        return choice
    for source in sources:
        if source.problem or source.revision == 0:
            continue
        if source.is_member:
            return replace(choice, from_member=source.location.host)
        return replace(choice, snapshot=source.location)
    reason = "no reachable member has usable data, and no usable snapshot was found"
    raise RestoreRefused(
        "no-source", reason, next_step=f"copy a snapshot of this cluster to {refusals.FETCHED_SNAPSHOT}"
    )


def reject_source(
    sources: Sequence[RestoreSource], choice: RestoreChoice, refusal: RestoreRefused
) -> tuple[RestoreSource, ...]:
    """Return the sources, with the chosen one marked unusable."""
    marked = []
    for source in sources:
        is_chosen = (
            source.location.host == choice.from_member if source.is_member else source.location == choice.snapshot
        )
        if is_chosen and not source.problem:
            marked.append(replace(source, problem=str(refusal), lacks_cluster_data=refusal.code == "other-cluster"))
        else:
            marked.append(source)
    return sort_sources(marked)


def resolve_member_path(choice: RestoreChoice, databases: Sequence[FileLocation]) -> RestoreChoice:
    """Return the choice with --from-member in place of a --snapshot that names one of the members' databases."""
    if choice.snapshot is not None and choice.snapshot in databases:
        return replace(choice, snapshot=None, from_member=choice.snapshot.host)
    return choice


def find_member_source(sources: Sequence[RestoreSource], host: str) -> RestoreSource:
    for source in sources:
        if source.is_member and source.location.host == host:
            return source
    reason = f"{host} is not a reachable member with a database"
    raise RestoreRefused("source-unusable", reason, next_step="choose another source")


def plan_restore(survey: ClusterSurvey, source: RestoreSource, choice: RestoreChoice) -> RestorePlan:
    """Return the plan that restores `source` onto the hosts that remain."""
    view, target_args = survey.view, survey.view.options.target_args
    refusals.require_known_distributions(view)
    refusals.require_usable_source(source, survey.cluster_uid)
    assert source.database is not None
    inputs = build_restore_inputs(view, choice.from_member, source.database.members)
    _require_usable_members(survey, inputs)
    refusals.require_known_origin(source, survey.cluster_uid, (*inputs.members, *inputs.dropped), choice, target_args)
    refusals.require_checksum_reason(source, choice, target_args)
    versions = _find_member_versions(survey, inputs, source.database.version)
    _require_readable_version(source, versions)

    etcd_hosts = [member.host for member in view.members]
    absent_names = [member.host for member in inputs.lost]
    absent_names += [host for host in survey.failures if host not in etcd_hosts]
    absent_names += inputs.hostless_members
    _require_known_names(choice, [*etcd_hosts, *absent_names, *survey.inspections, *survey.workers], target_args)
    refusals.require_silence(
        [member.facts for member in view.members], (*survey.inspections, *survey.answering_hosts), choice
    )
    problems = {member.host: member.facts.problem for member in view.members} | dict(survey.failures)
    refusals.require_powered_off(absent_names, problems, choice, target_args)

    api_hosts = _list_api_hosts(survey, inputs.members[0])
    nodes = list_kubelet_hosts(api_hosts, survey.inspections)
    nodes += [host for host in survey.workers if host not in choice.powered_off]
    members = []
    for member in inputs.members:
        tools = host_checks.choose_tools(survey.inspections[member.host], source.database.version)
        members.append(replace(member, tools=tools))
    # RKE2 and k3s are reset on the first server. It should be the one that already has the snapshot.
    members.sort(key=lambda member: member.host != source.location.host)
    inputs = replace(
        inputs,
        members=tuple(members),
        snapshot=choice.snapshot,
        api_hosts=api_hosts,
        node_hosts=tuple(nodes),
        copy_dir=choice.copy_dir,
    )
    # Clients may have seen the revisions of an earlier restore, or of a member with other data.
    # A watch on a future revision would miss events.
    known_revisions = [survey.restored_revision, *(other.revision or 0 for other in survey.sources)]
    known_revisions += [member.facts.data.revision or 0 for member in view.members]
    inputs = _fit_to_source(inputs, source, max(known_revisions) + REVISION_BUMP)
    _require_ready_hosts(survey, inputs, source)

    # A source that replaces this one halfway must fit the oldest member too.
    etcd_version = select_oldest(versions.values())
    warnings = (
        *_describe_loss(source, survey.sources, choice),
        *_describe_unlisted_data(survey, source),
        *_describe_risks(view, inputs),
    )
    return RestorePlan(choice, inputs, source.database.revision, source.digest, etcd_version, warnings)


def switch_to_snapshot(
    plan: RestorePlan, source: RestoreSource, choice: RestoreChoice, cluster_uid: str | None, options: RecoveryOptions
) -> RestorePlan:
    """Return the plan with another source, for a restore whose first one failed after the hosts were stopped."""
    refusals.require_usable_source(source, cluster_uid)
    assert source.database is not None
    members = (*plan.inputs.members, *plan.inputs.dropped)
    refusals.require_known_origin(
        source, cluster_uid, members, choice, options.target_args, "--confirm", options.cluster
    )
    refusals.require_checksum_reason(source, choice, options.target_args, "--confirm", options.cluster)
    _require_readable_version(source, {"the oldest member": plan.etcd_version})
    inputs = replace(plan.inputs, has_survivor=False, snapshot=choice.snapshot)
    warnings = list(_describe_loss(source, (), choice))
    if plan.revision > source.database.revision:
        warnings.append(f"the first source is newer than this one: it has revision {plan.revision}")
    return replace(
        plan,
        choice=choice,
        inputs=_fit_to_source(inputs, source, plan.first_revision),
        revision=source.database.revision,
        digest=source.digest,
        warnings=tuple(warnings),
    )


def switch_to_database(plan: RestorePlan, choice: RestoreChoice) -> RestorePlan:
    """Return the plan without the survivor's WAL, for a restore whose temporary etcd has failed on it."""
    warnings = (*plan.warnings, _describe_missing_checksum(choice))
    return replace(plan, choice=choice, inputs=replace(plan.inputs, is_database_only=True), warnings=warnings)


def _fit_to_source(inputs: RestoreInputs, source: RestoreSource, first_revision: int) -> RestoreInputs:
    """Return the inputs with which the restored cluster starts at `first_revision` or later, without an alarm."""
    assert source.database is not None
    bump = max(REVISION_BUMP, first_revision - source.database.revision)
    has_alarm = Alarm.NOSPACE in source.database.alarms
    return replace(inputs, revision_bump=bump, has_quota_alarm=has_alarm, is_database_only=source.is_database_only)


def _require_usable_members(survey: ClusterSurvey, inputs: RestoreInputs) -> None:
    kinds = {member.distro in PERFORMED_DISTROS for member in inputs.members}
    if len(kinds) != 1:
        distros = ", ".join(f"{member.host}: {member.distro}" for member in inputs.members) or "no host is usable"
        command = shlex.join(("stressor", "diagnose", *survey.view.options.target_args))
        raise RestoreRefused("no-procedure", f"no procedure fits these hosts ({distros})", command=command)


def _require_known_names(choice: RestoreChoice, names: Sequence[str], target_args: Sequence[str]) -> None:
    if unknown := [name for name in choice.powered_off if name not in names]:
        reason = f"--powered-off {unknown[0]}: no host and no member has that name"
        corrected = replace(choice, powered_off=tuple(name for name in choice.powered_off if name in names))
        raise RestoreRefused("unknown-host", reason, command=refusals.format_restore_command(target_args, corrected))


def is_etcd_only(member: MemberFacts, *, is_performed: bool) -> bool:
    """Return whether an RKE2 or k3s server is known to run no API server. Elsewhere, the inspection decides."""
    return not is_performed and member.serves_api is False


def list_kubelet_hosts(api_hosts: Sequence[ApiHost], inspections: Mapping[str, HostInspection]) -> list[str]:
    """Return the API hosts that have a unit for the kubelet."""
    return [api_host.host for api_host in api_hosts if KUBELET_UNIT in inspections[api_host.host].units]


def list_api_hosts(inspections: Mapping[str, HostInspection], *, is_performed: bool) -> tuple[ApiHost, ...]:
    """Return the inspected hosts that have an API server."""
    api_hosts = []
    for host, inspection in inspections.items():
        api_host = host_checks.find_api_host(host, inspection)
        if not is_performed:
            # RKE2 and k3s start the API server themselves.
            api_host = ApiHost(host, (), inspection.kubectl)
        if api_host is not None:
            api_hosts.append(api_host)
    return tuple(api_hosts)


def _list_api_hosts(survey: ClusterSurvey, first: RestoreMember) -> tuple[ApiHost, ...]:
    is_performed = first.distro in PERFORMED_DISTROS
    etcd_only = [member.host for member in survey.view.members if is_etcd_only(member.facts, is_performed=is_performed)]
    inspections = {host: found for host, found in survey.inspections.items() if host not in etcd_only}
    return list_api_hosts(inspections, is_performed=is_performed)


def _require_ready_hosts(survey: ClusterSurvey, inputs: RestoreInputs, source: RestoreSource) -> None:
    target_args = survey.view.options.target_args
    for host, inspection in survey.inspections.items():
        if inspection.claim not in (None, inputs.restore_id):
            abandon = ("stressor", "etcd", "restore", *target_args, "--abandon", "--confirm")
            command = shlex.join((*abandon, survey.view.options.cluster))
            raise RestoreRefused(
                "other-restore",
                f"{host} is claimed by the unfinished restore {inspection.claim}",
                next_step="continue it on the machine that started it. If that is impossible",
                command=command,
            )
    problems = list(_list_control_plane_problems(survey, inputs))
    first = inputs.members[0]
    if first.distro not in PERFORMED_DISTROS:
        problems += host_checks.list_reset_problems(first, survey.inspections[first.host], source)
    for member in inputs.members:
        problems += host_checks.list_member_problems(member, survey.inspections[member.host], source, inputs.copy_dir)
    if problems:
        raise RestoreRefused("host-not-ready", *problems, next_step="correct this")


def _list_control_plane_problems(survey: ClusterSurvey, inputs: RestoreInputs) -> Iterator[str]:
    if inputs.members[0].distro not in PERFORMED_DISTROS:
        return
    for host, inspection in survey.inspections.items():
        if inspection.missing_programs:
            yield f"{host} lacks {', '.join(inspection.missing_programs)}. Install them"
        if inspection.duplicate_manifests:
            files = ", ".join(inspection.duplicate_manifests)
            yield f"{host}: the kubelet also starts pods from {files}. Move them out of that directory"
    api_names = [api_host.host for api_host in inputs.api_hosts]
    running = [member.host for member in survey.view.members if member.facts.apiserver is not None]
    # An API server that kept running would serve its old cache beside the restored data.
    for host in dict.fromkeys((*survey.view.options.control_plane_hosts, *running)):
        if host in survey.inspections and host not in api_names:
            yield f"{host} has neither a manifest nor a unit for kube-apiserver. Put it back if it was moved"
    # A controller manager that kept running could create pods for a restored Job (I3).
    for host, inspection in survey.inspections.items():
        if host in api_names and inspection.unmanaged_controllers:
            controllers = ", ".join(inspection.unmanaged_controllers)
            yield (
                f"{host} mixes static pods and units, so the restore cannot stop {controllers}. "
                "Stop them yourself. Start them after the restore, then run it with --verify"
            )
    if not api_names:
        yield f"no API server was found. Use an inventory that lists {HostGroup.CONTROL_PLANE}"
    for api_host in inputs.api_hosts:
        if not api_host.kubectl:
            yield f"{api_host.host} needs kubectl, and /etc/kubernetes/admin.conf or /root/.kube/config"


def _find_member_versions(survey: ClusterSurvey, inputs: RestoreInputs, stored_version: str) -> dict[str, str]:
    """Return the version that each member will start, if it is known."""
    versions = {}
    for member in inputs.members:
        if version := host_checks.find_etcd_version(survey.inspections[member.host], stored_version):
            versions[member.host] = f"{format_version(version)}.0"
    return versions


def _require_readable_version(source: RestoreSource, versions: Mapping[str, str]) -> None:
    """An older member would crash only after the API servers were stopped and the data was swapped."""
    assert source.database is not None
    stored, origin = source.database.version, "is from"
    own_version = versions.get(source.location.host, "")
    if source.is_member and not source.is_database_only and is_older(stored, own_version):
        # The member's own etcd reads its WAL as a cluster of one, and raises the data to its version.
        stored, origin = own_version, "would be copied by"
    older = {host: version for host, version in versions.items() if is_older(version, stored)}
    if not older:
        return
    needed = describe_version(stored)
    members = ", ".join(f"{host} has {describe_version(version)}" for host, version in older.items())
    reason = f"{source.location} {origin} {needed}, whose data an older etcd cannot read: {members}"
    next_step = f"install {needed} on {', '.join(older)}, or choose another source"
    raise RestoreRefused("source-too-new", reason, next_step=next_step)


def _describe_loss(source: RestoreSource, sources: Sequence[RestoreSource], choice: RestoreChoice) -> Iterator[str]:
    revision = source.revision or 0
    if source.is_member:
        yield (
            f"writes that {source.location.host} had not committed may be lost, although the other members "
            f"acknowledged them. It has revision {revision} or later"
        )
    else:
        yield f"all writes after revision {revision} of the snapshot are lost"
    others = [other for other in sources if other.location != source.location and not other.lacks_cluster_data]
    newest = max(others, key=lambda other: other.revision or 0, default=source)
    if (newest.revision or 0) > revision:
        yield f"{newest.location} is newer than this source: it has revision {newest.revision}"
    if unread := [str(other.location) for other in others if other.revision is None]:
        yield f"these may be newer than this source, because their revision is unknown: {format_name_list(unread)}"
    if source.is_database_only:
        yield _describe_missing_checksum(choice)
    yield from refusals.describe_quota_alarm(source)
    if choice.majority_reason:
        yield f"a majority may still have its data, and the restore is accepted: {choice.majority_reason}"
    if choice.origin_reason:
        yield f"the snapshot's origin is accepted: {choice.origin_reason}"


def _describe_unlisted_data(survey: ClusterSurvey, source: RestoreSource) -> Iterator[str]:
    """etcd serves from deleted files for a while. That data is in no source, and ends with the process."""
    listed_hosts = [other.location.host for other in survey.sources if other.is_member]
    snapshot_command = shlex.join(("stressor", "etcd", "snapshot", *survey.view.options.target_args))
    for member in survey.view.members:
        data = member.facts.data
        if member.host not in listed_hosts and not data.is_lost and (data.revision or 0) > (source.revision or 0):
            yield (
                f"{member.host} has the newer revision {data.revision}, but no database file to restore from. "
                f"Stopping it may lose that data. Save it first: {snapshot_command}"
            )


def _describe_missing_checksum(choice: RestoreChoice) -> str:
    return f"writes that are only in the WAL are lost, and the missing checksum is accepted: {choice.checksum_reason}"


def _describe_risks(view: ClusterView, inputs: RestoreInputs) -> Iterator[str]:
    if hosts := view.diagnosis.data.set_aside_hosts:
        yield f"the data that is now on {', '.join(hosts)} is set aside: it stays on disk, and is not restored"
    if len(inputs.members) < 3 and (inputs.lost or inputs.hostless_members):
        yield f"with {len(inputs.members)} of its members, the new cluster tolerates no failure until you add more"
    for member in view.members:
        if member.facts.has_login_error:
            yield f"the login to {member.host} failed in a way that suggests a running machine. Check that it is off"
