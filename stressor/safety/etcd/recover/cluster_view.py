"""The recovery planner's view of a cluster: which members serve, may be killed, may be started or are unreachable.

An unknown fact never counts as any of these. It is queried again, not assumed.
"""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.diagnosis import SERVING_STATES
from stressor.safety.etcd.diagnose.membership import match_members
from stressor.safety.etcd.model.diagnosis import CauseKind, Diagnosis, MemberFinding, MemberState
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.member_ids import format_member_id, parse_member_id
from stressor.safety.etcd.model.readings import ProcessInfo
from stressor.safety.etcd.recover.kill_target import (
    ETCD_PROGRAMS,
    KillTarget,
    get_distro_layout,
    get_valid_unit,
    is_kill_allowed,
    match_program,
    verify_kill_target,
)
from stressor.safety.etcd.recover.model import ManualCommand, RecoveryLevel, RecoveryOptions


@dataclass(frozen=True, slots=True)
class ExcludedMembers:
    """The result of `--without`: inventory hosts, ids of members whose host is unknown, and an error per
    invalid name."""

    hosts: frozenset[str] = frozenset()
    member_ids: frozenset[str] = frozenset()
    errors: tuple[str, ...] = ()

    @property
    def count(self) -> int:
        return len(self.hosts) + len(self.member_ids)


def resolve_exclusions(facts: Sequence[MemberFacts], names: Iterable[str]) -> ExcludedMembers:
    """Resolve the host names, member names and hex or decimal ids of `--without`. Each member counts once.

    An ambiguous name is an error, because excluding the wrong member could cost the quorum.
    """
    rows = {row.member_id: row for member in facts for row in member.members or ()}
    ids_by_host = _map_hosts_to_ids(facts)
    hosts, hostless_ids, errors = set[str](), set[str](), list[str]()
    for name in sorted(names):
        ids = {row.member_id for row in rows.values() if row.name and row.name == name}
        # A host may be called "b" or "22". Its name is not read as an id.
        if not ids and all(member.host != name for member in facts):
            ids = rows.keys() & parse_member_id(name)
        matched_hosts = {member.host for member in facts if member.host == name} | {
            host for host, ident in ids_by_host.items() if ident in ids
        }
        unmatched_ids = ids - set(ids_by_host.values())
        # A member whose host is unknown may be on any host whose member is unknown.
        unidentified_hosts = (
            [member.host for member in facts if member.host not in ids_by_host] if unmatched_ids else []
        )
        if len(ids) > 1:
            choices = " or ".join(sorted(f"0x{format_member_id(member_id)}" for member_id in ids))
            errors.append(f"--without {name} matches {len(ids)} members: write {choices}")
        elif len(matched_hosts) == 1 and not (unmatched_ids and matched_hosts <= set(ids_by_host)):
            hosts |= matched_hosts
        elif not matched_hosts and unmatched_ids and not unidentified_hosts:
            hostless_ids |= unmatched_ids
        elif not matched_hosts and not unmatched_ids:
            errors.append(f"--without {name}: no host and no member has that name or id")
        else:
            candidates = ", ".join(sorted({*matched_hosts, *unidentified_hosts}))
            errors.append(f"--without {name} may mean {candidates}: name the host, or the member's id")
    return ExcludedMembers(frozenset(hosts), frozenset(hostless_ids), tuple(errors))


def _map_hosts_to_ids(facts: Sequence[MemberFacts]) -> dict[str, str]:
    """Return each host's member id. If one unresponsive host and one member are left over, they match."""
    ids = {host: entry.member_id for host, entry in match_members(facts).items()}
    ids |= {member.host: member.status[-1].member_id for member in facts if member.status}
    hosts = [member.host for member in facts if member.host not in ids]
    entries = [entry for entry in symptoms.get_member_list(facts) or () if entry.member_id not in ids.values()]
    if len(hosts) == 1 and len(entries) == 1:
        ids[hosts[0]] = entries[0].member_id
    return ids


WAITING_STATES = frozenset({MemberState.NO_LEADER, MemberState.STARTING, MemberState.PARTITIONED})
"""States in which a member serves again once enough peers do. It is never killed."""
STOPPED_UNIT_STATES = frozenset({"inactive", "failed"})
"""ActiveState values of a unit that systemd does not restart (systemctl(1))."""


def has_quorum(facts: Iterable[MemberFacts]) -> bool:
    """Return whether any member served a linearizable read, which requires a quorum.

    /health makes such a read too, and needs no certificate on a separate port.
    """
    return any(
        symptoms.has_linearizable_read(member) or (member.health is not None and member.health.ok is True)
        for member in facts
    )


def evaluate_quorum(facts: Sequence[MemberFacts]) -> bool | None:
    """Return whether the cluster has a quorum. None if no member served, but those not queried could form one."""
    if has_quorum(facts):
        return True
    voters = max(len(facts), sum(not entry.is_learner for entry in symptoms.get_member_list(facts) or ()))
    lost = sum(_is_known_not_serving(member) for member in facts)
    return None if 2 * (voters - lost) > voters else False


def _is_known_not_serving(facts: MemberFacts) -> bool:
    """Return whether the member is absent, reports a failure, or timed out for long enough to be evidence."""
    error = symptoms.get_read_error(facts)
    failed_slowly = error is not None and error.took_s > symptoms.SLOW_READ_S
    reports_failure = symptoms.has_leader(facts) is False or (facts.health is not None and facts.health.ok is False)
    return (
        symptoms.is_absent(facts) is True or reports_failure or failed_slowly or symptoms.count_read_timeouts(facts) > 0
    )


@dataclass(frozen=True, slots=True)
class MemberView:
    """One host's facts and diagnosis."""

    facts: MemberFacts
    finding: MemberFinding

    @property
    def host(self) -> str:
        return self.facts.host

    @property
    def is_static_pod(self) -> bool:
        """Whether the kubelet is known to start this etcd."""
        return (layout := get_distro_layout(self.facts)) is not None and layout.is_static_pod

    @property
    def has_embedded_runtime(self) -> bool:
        """Whether the container runtime is known to exit with the unit, as on RKE2 and k3s."""
        return (layout := get_distro_layout(self.facts)) is not None and layout.has_embedded_runtime

    @property
    def is_unreachable(self) -> bool:
        """Whether nothing could be queried on the host."""
        facts = self.facts
        has_scan = facts.listeners is not None or facts.processes is not None
        return not has_scan and not facts.counters and not facts.status and facts.health is None

    @property
    def is_unread(self) -> bool:
        """Whether the host accepted the login, and looks lost only because its answers are incomplete."""
        if self.finding.state is MemberState.WEDGED_DISK:
            return False  # The hung disk is proven, and explains the missing answers.
        is_incomplete = self.facts.is_scan_missing or self.facts.is_installation_unread
        return is_incomplete and (self.is_unreachable or self.facts.distro is None)

    @property
    def kill_target(self) -> KillTarget | None:
        """The process that may be killed, if any."""
        verified = verify_kill_target(self.facts)
        return verified if isinstance(verified, KillTarget) and is_kill_allowed(self.facts, self.finding) else None

    @property
    def etcd(self) -> ProcessInfo | None:
        """The etcd process, identified by its executable. That is enough to revive it, but not to kill it."""
        return match_program(self.facts.process, *ETCD_PROGRAMS)

    @property
    def is_down(self) -> bool:
        """Whether no etcd runs and the unit that starts it is known."""
        startable = get_distro_layout(self.facts) is not None and get_valid_unit(self.facts) is not None
        return (
            self.finding.state is MemberState.DOWN
            and startable
            and self.facts.data_dir is not None
            and symptoms.is_running(self.facts) is False
        )

    @property
    def is_unit_stopped(self) -> bool:
        """Whether the unit is stopped and systemd will not restart it."""
        return self.facts.unit_state in STOPPED_UNIT_STATES

    @property
    def is_orphaned(self) -> bool:
        """Whether etcd runs while its managing unit is stopped, so that nothing reads its log pipe."""
        contained = self.is_static_pod and get_valid_unit(self.facts) is not None
        return contained and self.is_unit_stopped and symptoms.is_running(self.facts) is True

    @property
    def claims_to_lead(self) -> bool:
        """Whether the member reports itself as leader, possibly of an old term."""
        last = self.facts.counters[-1].is_leader if self.facts.counters else None
        return last is True or any(status.leader == status.member_id for status in self.facts.status[-1:])


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The members, the diagnosis and the operator's options."""

    members: tuple[MemberView, ...]
    diagnosis: Diagnosis
    options: RecoveryOptions
    excluded: ExcludedMembers
    """The hosts and members named by `--without`."""

    @property
    def has_quorum(self) -> bool:
        return has_quorum(member.facts for member in self.members)

    @property
    def voter_count(self) -> int:
        """The voter count from the member list or from the hosts, whichever is larger, so that the quorum is never too
        low."""
        return max(self.diagnosis.voters or 0, len(self.members) - len(self.non_voters))

    @property
    def non_voters(self) -> frozenset[str]:
        """Hosts that run a learner or a removed member. They count for no quorum."""
        kinds = (CauseKind.LEARNER, CauseKind.MEMBER_REMOVED)
        causes = (cause for cause in self.diagnosis.cause_details if cause.kind in kinds)
        return frozenset(host for cause in causes for host in cause.hosts)

    @property
    def quorum_size(self) -> int:
        return self.voter_count // 2 + 1

    @property
    def excluded_voter_count(self) -> int:
        """The number of voters that the operator excluded."""
        return self.excluded.count - len(self.excluded.hosts & self.non_voters)

    def list_included(self) -> Iterator[MemberView]:
        """Yield the members that the operator did not exclude."""
        return (member for member in self.members if member.host not in self.excluded.hosts)

    def list_included_voters(self) -> Iterator[MemberView]:
        return (member for member in self.list_included() if member.host not in self.non_voters)

    def get_blocker_kinds(self, member: MemberView) -> frozenset[CauseKind]:
        """The kinds of cause that would outlast a restart of this member."""
        return frozenset(cause.kind for cause in self.diagnosis.get_restart_blockers(member.host))

    def count_serving(self) -> int:
        return sum(member.finding.state in SERVING_STATES for member in self.list_included_voters())

    def count_responding(self) -> int:
        """Count voters that served a linearizable read. One that is only slow or skewed may not be in the quorum."""
        return sum(symptoms.has_linearizable_read(member.facts) for member in self.list_included_voters())

    def list_broken(self) -> tuple[MemberView, ...]:
        """Members that are wedged or down, and whose restart is safe and can help."""
        broken = []
        for member in self.list_included():
            may_restart = member.facts.is_restart_safe and self.diagnosis.can_restart_help(member.host)
            if member.facts.data.is_lost:
                # A member that starts without data may form a new cluster.
                continue
            if may_restart and (member.kill_target is not None or member.is_down):
                broken.append(member)
        return tuple(broken)

    def list_restartable(self) -> tuple[MemberView, ...]:
        """Return the broken members that R4 can restart: not those whose storage probe failed."""
        was_fully_attempted = self.was_attempted(RecoveryLevel.RESTART_ALL)
        return tuple(
            member
            for member in self.list_broken()
            if was_fully_attempted or not self.was_attempted(RecoveryLevel.RESTART_ALL, member.host)
        )

    def count_attainable(self) -> int:
        """Count the voters that could serve after all possible restarts."""
        waiting = sum(member.finding.state in WAITING_STATES for member in self.list_included_voters())
        startable = sum(member.host not in self.non_voters for member in self.list_restartable())
        return self.count_serving() + waiting + startable

    def count_lost(self) -> int:
        """Count voters that waiting cannot bring back: wedged, with a stopped unit, blocked by a known cause, or
        excluded."""
        stuck = sum(
            member.kill_target is not None
            or (member.is_down and member.is_unit_stopped)
            or (
                member.finding.state not in SERVING_STATES | WAITING_STATES
                and not self.diagnosis.can_restart_help(member.host)
            )
            for member in self.list_included_voters()
        )
        return stuck + self.excluded_voter_count

    def was_attempted(self, level: RecoveryLevel, host: str = "") -> bool:
        return (level, host) in self.options.attempted


def describe_unread_host(member: MemberView) -> str:
    problem = member.facts.problem or "its answers are incomplete"
    return f"{member.host} accepts the login, but could not be read in time: {problem}"


PROVE_COMMAND = "stressor recover --prove"


def list_unproven_members(view: ClusterView) -> tuple[MemberView, ...]:
    """Return the members that appear wedged without proof. They are not killed: they may be waiting for their peers.

    Three timeouts prove a wedge only while peers progress, which needs a quorum. A longer observation may still show a
    growing accept queue or a hung disk.
    """
    return tuple(member for member in view.list_included() if member.finding.state is MemberState.WEDGED_UNPROVEN)


def explain_missing_proof(view: ClusterView) -> tuple[str, ...]:
    """Explain how to get proof of a wedge, or why there is none."""
    names = ", ".join(member.host for member in list_unproven_members(view))
    if not names:
        return ()
    if not view.options.prove:
        argv = ("stressor", "recover", *view.options.target_args, "--prove")
        return (f"{names}: not proven to be wedged. Observe for longer: {shlex.join(argv)}",)
    if view.has_quorum:
        return (f"{names}: not proven to be wedged, even with --prove",)
    reason = "timeouts prove nothing without a quorum"
    return (f"{names}: no kernel evidence of a wedge, and {reason}. Decide manually whether to restart",)


def describe_safe_start_step(view: ClusterView, member: MemberView) -> str:
    """Return what the operator does about a member whose restart is not safe."""
    for cause in view.diagnosis.get_restart_blockers(member.host):
        if cause.kind is CauseKind.FORCE_NEW_CLUSTER:
            return cause.next_step
    command = _format_start_config_command(member)
    return (
        f"on {member.host}, run `{command}` as root, and look for {_RESET_FLAGS} there and "
        "in the files that it names. Without them, a manual restart keeps the other members. Then: stressor diagnose"
    )


_RESET_FLAGS = "force-new-cluster, ETCD_FORCE_NEW_CLUSTER or cluster-reset"


def _format_start_config_command(member: MemberView) -> str:
    """Return the command that shows how this member is started."""
    if member.is_static_pod and not member.has_embedded_runtime:
        return "cat /etc/kubernetes/manifests/*"
    command = shlex.join(("systemctl", "show", "-p", "ExecStart,Environment,EnvironmentFiles", _get_unit(member)))
    if member.has_embedded_runtime:
        command += "; grep -rs . /etc/rancher/*/config.yaml*"
    return command


def _get_unit(member: MemberView) -> str:
    return member.facts.unit or "etcd.service"


def build_manual_restart_steps(view: ClusterView) -> tuple[ManualCommand, ...]:
    """Return manual commands to check, and then restart, the members about which the operator must decide.

    These are the unproven ones once `--prove` was used, and the broken ones whose start configuration is unread.
    """
    unproven = list_unproven_members(view) if view.options.prove else ()
    checks, restarts = list[ManualCommand](), list[ManualCommand]()
    for member in view.list_included():
        if member in unproven:
            checks.append(ManualCommand(f"{member.host}: check why etcd does not respond", format_log_command(member)))
        if member.facts.reset_flags:
            continue
        is_broken = member.is_down or member.kill_target is not None
        may_need_restart = member in unproven or (is_broken and view.diagnosis.can_restart_help(member.host))
        if member.facts.is_start_config_unread and may_need_restart:
            where = f"{member.host}: look for {_RESET_FLAGS} in this output and in the files that it names"
            checks.append(ManualCommand(where, _format_start_config_command(member)))
            restarts += _build_restart_commands(member, f"{member.host}, only if it has none of these flags")
        elif member in unproven:
            restarts += _build_restart_commands(member, member.host)
    return (*checks, *restarts)


def format_log_command(member: MemberView) -> str:
    """Return the command that shows the tail of this member's log on its host."""
    if member.is_static_pod:
        return "tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log"
    return shlex.join(("journalctl", "-n", "50", "-u", _get_unit(member)))


def _build_restart_commands(member: MemberView, where: str) -> Iterator[ManualCommand]:
    """Yield manual restart commands. A containerized etcd is killed, and the kubelet restarts it."""
    if member.is_down:
        yield ManualCommand(where, shlex.join(("systemctl", "start", "--no-block", _get_unit(member))))
        return
    verified = verify_kill_target(member.facts)
    if isinstance(verified, str):
        return
    where += ", if it is wedged; all such hosts within 2 s"
    if member.is_static_pod:
        yield ManualCommand(f"{where}; its data is kept", shlex.join(("kill", str(verified.etcd.pid))))
    if member.is_unit_stopped or not member.is_static_pod:
        action = "start" if member.is_static_pod else "restart"
        yield ManualCommand(where, shlex.join(("systemctl", action, "--no-block", verified.unit)))
