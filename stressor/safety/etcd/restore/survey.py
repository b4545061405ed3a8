"""Diagnose and inspect a cluster before a restore. Read-only."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.ssh.base import Completed, Remote, Unreachable, UnreachableReason
from stressor.base.model.hosts import Host
from stressor.safety.etcd.diagnose.collector import LOGIN_S, connect_host, create_diagnoser
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.maintenance.snapshot import get_snapshot_dir
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.recover.model import RecoveryLevel, RecoveryOptions
from stressor.safety.etcd.recover.restore_steps.planner import is_lost
from stressor.safety.etcd.recover.service import RecoveryRequest
from stressor.safety.etcd.recover.steps import StepBuilder
from stressor.safety.etcd.recover.target import EtcdTarget
from stressor.safety.etcd.restore import refusals
from stressor.safety.etcd.restore.checkpoint import RestoreJournal
from stressor.safety.etcd.restore.connections import HostConnections, describe_failure, map_in_parallel
from stressor.safety.etcd.restore.executor import START_LIMIT_S
from stressor.safety.etcd.restore.inspection import build_inspection_command, parse_inspection
from stressor.safety.etcd.restore.model import HostInspection, RestoreChoice
from stressor.safety.etcd.restore.planner import ClusterSurvey, classify_sources
from stressor.safety.etcd.restore.sources import SourceFinder

INSPECTION_LIMIT_S = 60.0
_REJECTIONS = (UnreachableReason.AUTH, UnreachableReason.SUDO)


def collect_member_facts(hosts: Sequence[Host], prove: bool, cluster_uid: str | None = None) -> tuple[MemberFacts, ...]:
    return create_diagnoser(prove, cluster_uid).collect_facts(hosts)


@dataclass(frozen=True, slots=True)
class RestoreRequest:
    """The inputs of one `stressor etcd restore`. `state` is the state directory."""

    target: EtcdTarget
    options: RecoveryOptions
    choice: RestoreChoice
    state: Path
    connect: Callable[[Host, int], Remote] = connect_host
    collect_facts: Callable[[Sequence[Host], bool], tuple[MemberFacts, ...]] = collect_member_facts
    start_limit_s: float = START_LIMIT_S

    @property
    def lock_folder(self) -> Path:
        """A restore excludes a recovery and maintenance of the same cluster."""
        return RecoveryRequest(self.target.hosts, self.options, self.state, 0.0, 0.0).folder

    @property
    def journal(self) -> RestoreJournal:
        return RestoreJournal(self.state / "restore" / self.lock_folder.name)

    def open_connections(self) -> HostConnections:
        return HostConnections((*self.target.hosts, *self.target.other_hosts), self.connect)

    def create_source_finder(self, connections: HostConnections) -> SourceFinder:
        return SourceFinder(connections, get_snapshot_dir(self.state, self.target.cluster), self.target.cluster_uid)


def survey_cluster(request: RestoreRequest, connections: HostConnections) -> ClusterSurvey:
    """Return the hosts and sources of a cluster that only a restore can help. Raises RestoreRefused otherwise."""
    target = request.target
    facts = request.collect_facts(target.hosts, False)
    diagnosis = diagnose_cluster(facts, now_unix_s=time.time())
    view = refusals.require_lost_majority(facts, diagnosis, request.options, request.choice)
    abort = StepBuilder(request.options, RecoveryLevel.ABORT).abort_load()
    view = replace(view, options=replace(view.options, abort=abort.argv))

    usable = [member.facts for member in view.members if not is_lost(view, member)]
    api_only_hosts = [host.name for host in target.other_hosts if host.name in target.control_plane_hosts]
    inspections, failures = inspect_hosts(connections, usable, api_only_hosts, request.choice.copy_dir)
    member_hosts = [member.host for member in usable]
    problems = {member.host: member.problem for member in facts if member.has_login_error} | failures
    answering_hosts = list_answering_hosts(connections, list(problems))
    # Before a source is chosen: a host that is on but was not read may have the newest one.
    running_hosts = [*member_hosts, *(host for host in answering_hosts if host not in request.choice.powered_off)]
    unread = {host: problem for host, problem in problems.items() if host in running_hosts}
    refusals.require_complete_inspections(inspections, unread)
    # A member that cannot start may still have the newest database, so each one is read.
    sources = request.create_source_finder(connections).list_sources(member_hosts, inspections)
    workers = tuple(host.name for host in target.other_hosts if host.name not in api_only_hosts)
    return ClusterSurvey(
        view,
        target.cluster_uid,
        inspections,
        failures,
        workers,
        classify_sources(view, sources, target.cluster_uid),
        tuple(answering_hosts),
        request.journal.find_restored_revision(),
    )


def list_answering_hosts(connections: HostConnections, hosts: Sequence[str]) -> list[str]:
    """Return the hosts that are certainly on. A changed host key proves nothing: the address may be reused."""
    outcomes = map_in_parallel(lambda host: connections.run(host, ("true",), LOGIN_S), hosts)
    answering = []
    for host, outcome in zip(hosts, outcomes, strict=True):
        is_rejected = isinstance(outcome, Unreachable) and outcome.reason in _REJECTIONS
        if is_rejected or isinstance(outcome, Completed):
            answering.append(host)
    return answering


def inspect_hosts(
    connections: HostConnections, members: Sequence[MemberFacts], other_hosts: Sequence[str], copy_dir: str = ""
) -> tuple[dict[str, HostInspection], dict[str, str]]:
    """Return the inspections by host, and for each remaining host why it has none."""
    commands = {member.host: build_inspection_command(member.distro, member, copy_dir) for member in members}
    for host in other_hosts:
        commands[host] = build_inspection_command(members[0].distro if members else None)
    outcomes = map_in_parallel(lambda host: connections.run(host, commands[host], INSPECTION_LIMIT_S), list(commands))
    inspections, failures = {}, {}
    for host, outcome in zip(commands, outcomes, strict=True):
        text = outcome.stdout.decode("utf-8", "replace") if isinstance(outcome, Completed) else ""
        if (inspection := parse_inspection(text)) is not None:
            inspections[host] = inspection
        else:
            failures[host] = describe_failure(outcome)
    return inspections, failures
