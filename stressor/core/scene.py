"""The recovery planner's view of a cluster: which members serve, may be killed, may be started or are unreachable.

An unknown fact never counts as any of these. It is queried again, not assumed.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from stressor.core import symptoms as s
from stressor.core.diagnosis import SERVING_STATES
from stressor.core.given_up import ExcludedMembers
from stressor.core.killable import (
    ETCD_PROGRAMS,
    KillTarget,
    get_distro_layout,
    get_valid_unit,
    is_kill_allowed,
    match_program,
    verify_kill_target,
)
from stressor.core.ladder import RecoveryLevel, RecoveryOptions
from stressor.core.member import CauseKind, Diagnosis, MemberFacts, MemberFinding, MemberState, ProcessInfo

WAITING_STATES = frozenset({MemberState.NO_LEADER, MemberState.STARTING, MemberState.PARTITIONED})
"""States in which a member serves again once enough peers do. It is never killed."""
STOPPED_UNIT_STATES = frozenset({"inactive", "failed"})
"""ActiveState values of a unit that systemd does not restart (systemctl(1))."""


def has_quorum(facts: Iterable[MemberFacts]) -> bool:
    """Return whether any member served a linearizable read, which requires a quorum.

    /health makes such a read too, and needs no certificate on a separate port.
    """
    return any(
        s.has_linearizable_read(member) or (member.health is not None and member.health.ok is True) for member in facts
    )


def evaluate_quorum(facts: Sequence[MemberFacts]) -> bool | None:
    """Return whether the cluster has a quorum. None if no member served, but those not queried could form one."""
    if has_quorum(facts):
        return True
    voters = max(len(facts), sum(not entry.is_learner for entry in s.get_member_list(facts) or ()))
    lost = sum(_is_known_not_serving(member) for member in facts)
    return None if 2 * (voters - lost) > voters else False


def _is_known_not_serving(facts: MemberFacts) -> bool:
    """Return whether the member is absent, reports a failure, or timed out for long enough to be evidence."""
    error = s.get_read_error(facts)
    failed_slowly = error is not None and error.took_s > s.SLOW_READ_S
    reports_failure = s.has_leader(facts) is False or (facts.health is not None and facts.health.ok is False)
    return s.is_absent(facts) is True or reports_failure or failed_slowly or s.count_read_timeouts(facts) > 0


@dataclass(frozen=True, slots=True)
class MemberView:
    """One host's facts and diagnosis."""

    facts: MemberFacts
    finding: MemberFinding

    @property
    def host(self) -> str:
        return self.facts.host

    @property
    def is_unreachable(self) -> bool:
        """Whether nothing could be queried on the host."""
        facts = self.facts
        has_scan = facts.listeners is not None or facts.processes is not None
        return not has_scan and not facts.counters and not facts.status and facts.health is None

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
            and s.is_running(self.facts) is False
        )

    @property
    def is_unit_stopped(self) -> bool:
        """Whether the unit is stopped and systemd will not restart it."""
        return self.facts.unit_state in STOPPED_UNIT_STATES

    @property
    def is_orphaned(self) -> bool:
        """Whether etcd runs while its managing unit is stopped, so that nothing reads its log pipe."""
        layout = get_distro_layout(self.facts)
        contained = layout is not None and layout.is_static_pod and get_valid_unit(self.facts) is not None
        return contained and self.is_unit_stopped and s.is_running(self.facts) is True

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
        return sum(s.has_linearizable_read(member.facts) for member in self.list_included_voters())

    def list_broken(self) -> tuple[MemberView, ...]:
        """Members that are wedged or down, and that a restart can help."""
        return tuple(
            member
            for member in self.list_included()
            if (member.kill_target is not None or member.is_down) and self.diagnosis.can_restart_help(member.host)
        )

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
