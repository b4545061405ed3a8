"""Plan a restore from what was found on the hosts. Each function raises RestoreRefused."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor.etcd.model import Alarm, MemberFacts
from stressor.etcd.recover.cluster_view import ClusterView
from stressor.etcd.recover.restore_steps.model import REVISION_BUMP, ApiHost, HostGroup, RestoreInputs, RestoreMember
from stressor.etcd.recover.restore_steps.planner import build_restore_inputs
from stressor.etcd.recover.restore_steps.services import KUBELET_UNIT
from stressor.etcd.restore import host_checks, refusals
from stressor.etcd.restore.host_checks import PERFORMED_DISTROS, parse_minor_version
from stressor.etcd.restore.model import HostInspection, RestoreChoice, RestorePlan, RestoreRefused, RestoreSource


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


def sort_sources(sources: Sequence[RestoreSource]) -> tuple[RestoreSource, ...]:
    """Return the newest first, and the unreadable last.

    Revisions decide if all are known, because a copy or a restart makes a file look younger than its data.
    """
    readable = [source for source in sources if not source.problem]
    readable.sort(key=lambda source: source.age_s)
    if all(source.revision is not None for source in readable):
        readable.sort(key=lambda source: (source.revision, source.is_member), reverse=True)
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
    reason = "no reachable member has usable data, and no snapshot was found"
    raise RestoreRefused("no-source", reason, next_step="name a snapshot with --snapshot FILE or --snapshot HOST:FILE")


def find_member_source(sources: Sequence[RestoreSource], host: str) -> RestoreSource:
    for source in sources:
        if source.is_member and source.location.host == host:
            return source
    reason = f"{host} is not a reachable voter with usable data"
    raise RestoreRefused("source-unusable", reason, next_step="choose another source")


def plan_restore(survey: ClusterSurvey, source: RestoreSource, choice: RestoreChoice) -> RestorePlan:
    """Return the plan that restores `source` onto the hosts that remain."""
    view, target_args = survey.view, survey.view.options.target_args
    refusals.require_known_distributions(view)
    refusals.require_usable_source(source, survey.cluster_uid)
    assert source.database is not None
    inputs = build_restore_inputs(view, choice.from_member, source.database.members)
    _require_usable_members(survey, inputs)
    refusals.require_known_origin(source, survey.cluster_uid, (*inputs.members, *inputs.dropped), choice)

    etcd_hosts = [member.host for member in view.members]
    absent_names = [member.host for member in inputs.lost]
    absent_names += [host for host in survey.failures if host not in etcd_hosts]
    absent_names += inputs.hostless_members
    _require_known_names(choice, [*etcd_hosts, *absent_names, *survey.inspections, *survey.workers])
    refusals.require_silence(
        [member.facts for member in view.members], (*survey.inspections, *survey.answering_hosts), choice
    )
    refusals.require_powered_off(absent_names, choice, target_args)

    api_hosts = _list_api_hosts(survey, inputs.members[0])
    nodes = list_kubelet_hosts(api_hosts, survey.inspections)
    nodes += [host for host in survey.workers if host not in choice.powered_off]
    members = []
    for member in inputs.members:
        members.append(replace(member, tools=host_checks.choose_tools(survey.inspections[member.host])))
    # RKE2 and k3s are reset on the first server. It should be the one that already has the snapshot.
    members.sort(key=lambda member: member.host != source.location.host)
    inputs = replace(
        inputs, members=tuple(members), snapshot=choice.snapshot, api_hosts=api_hosts, node_hosts=tuple(nodes)
    )
    # Clients may have seen the revisions of an earlier restore. A watch on a future revision would miss events.
    known_revisions = [survey.restored_revision, *(other.revision or 0 for other in survey.sources)]
    inputs = _fit_to_source(inputs, source, max(known_revisions) + REVISION_BUMP)
    _require_ready_hosts(survey, inputs, source)

    version = host_checks.find_etcd_version(survey.inspections[members[0].host])
    etcd_version = "" if version is None else f"{version[0]}.{version[1]}.0"
    _require_readable_version(source, etcd_version)
    warnings = (*_describe_loss(source, survey.sources, choice), *_describe_risks(view, inputs))
    return RestorePlan(choice, inputs, source.database.revision, source.digest, etcd_version, warnings)


def switch_to_snapshot(
    plan: RestorePlan, source: RestoreSource, choice: RestoreChoice, cluster_uid: str | None
) -> RestorePlan:
    """Return the plan with another source, for a restore whose first one failed after the hosts were stopped."""
    refusals.require_usable_source(source, cluster_uid)
    assert source.database is not None
    refusals.require_known_origin(source, cluster_uid, (*plan.inputs.members, *plan.inputs.dropped), choice)
    _require_readable_version(source, plan.etcd_version)
    inputs = replace(plan.inputs, has_survivor=False, snapshot=choice.snapshot)
    return replace(
        plan,
        choice=choice,
        inputs=_fit_to_source(inputs, source, plan.first_revision),
        revision=source.database.revision,
        digest=source.digest,
        warnings=tuple(_describe_loss(source, (), choice)),
    )


def _fit_to_source(inputs: RestoreInputs, source: RestoreSource, first_revision: int) -> RestoreInputs:
    """Return the inputs with which the restored cluster starts at `first_revision` or later, without an alarm."""
    assert source.database is not None
    bump = max(REVISION_BUMP, first_revision - source.database.revision)
    return replace(inputs, revision_bump=bump, has_quota_alarm=Alarm.NOSPACE in source.database.alarms)


def _require_usable_members(survey: ClusterSurvey, inputs: RestoreInputs) -> None:
    for member in (*inputs.members, *inputs.dropped):
        if member.host not in survey.inspections:
            reason = f"{member.host} could not be inspected: {survey.failures[member.host]}"
            raise RestoreRefused("inspection-failed", reason, next_step="check the host, and run this command again")
    kinds = {member.distro in PERFORMED_DISTROS for member in inputs.members}
    if len(kinds) != 1:
        distros = ", ".join(f"{member.host}: {member.distro}" for member in inputs.members) or "no host is usable"
        next_step = shlex.join(("stressor", "diagnose", *survey.view.options.target_args))
        raise RestoreRefused("no-procedure", f"no procedure fits these hosts ({distros})", next_step=next_step)


def _require_known_names(choice: RestoreChoice, names: Sequence[str]) -> None:
    if unknown := [name for name in choice.powered_off if name not in names]:
        reason = f"--powered-off {unknown[0]}: no host and no member has that name"
        raise RestoreRefused("unknown-host", reason, next_step="correct the name")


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
                next_step=f"continue it on the machine that started it. If that is impossible: {command}",
            )
    problems = list(_list_control_plane_problems(survey, inputs))
    first = inputs.members[0]
    if first.distro not in PERFORMED_DISTROS:
        problems += host_checks.list_reset_problems(first, survey.inspections[first.host], source)
    for member in inputs.members:
        problems += host_checks.list_member_problems(member, survey.inspections[member.host], source)
    if problems:
        raise RestoreRefused("host-not-ready", *problems, next_step="correct this, and run this command again")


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
    if not api_names:
        yield f"no API server was found. Use an inventory that lists {HostGroup.CONTROL_PLANE}"
    for api_host in inputs.api_hosts:
        if not api_host.kubectl:
            yield f"{api_host.host} needs kubectl, and /etc/kubernetes/admin.conf or /root/.kube/config"


def _require_readable_version(source: RestoreSource, etcd_version: str) -> None:
    assert source.database is not None
    stored, installed = parse_minor_version(source.database.version), parse_minor_version(etcd_version)
    if stored is not None and installed is not None and stored > installed:
        reason = f"{source.location} is from etcd {stored[0]}.{stored[1]}, which etcd {etcd_version[:-2]} cannot read"
        raise RestoreRefused("source-too-new", reason, next_step="choose another source, or upgrade etcd")


def _describe_loss(source: RestoreSource, sources: Sequence[RestoreSource], choice: RestoreChoice) -> Iterator[str]:
    revision = source.revision or 0
    if source.is_member:
        yield (
            f"writes that {source.location.host} had not committed may be lost, although the other members "
            f"acknowledged them. It has revision {revision} or later"
        )
    else:
        yield f"all writes after revision {revision} of the snapshot are lost"
    newer = [other for other in sources if (other.revision or 0) > revision]
    if newer:
        yield f"{newer[0].location} is newer than this source: it has revision {newer[0].revision}"
    yield from refusals.describe_quota_alarm(source)
    if choice.origin_reason:
        yield f"the snapshot's origin is accepted: {choice.origin_reason}"


def _describe_risks(view: ClusterView, inputs: RestoreInputs) -> Iterator[str]:
    if len(inputs.members) < 3 and (inputs.lost or inputs.hostless_members):
        yield f"with {len(inputs.members)} of its members, the new cluster tolerates no failure until you add more"
    for member in view.members:
        if member.facts.has_login_error:
            yield f"the login to {member.host} failed in a way that suggests a running machine. Check that it is off"
