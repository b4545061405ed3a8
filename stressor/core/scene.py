"""The recovery planner's view of a cluster: which members serve, may be killed, may be started or are unreachable.

An unknown fact never counts as any of these. It is queried again, not assumed.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from stressor.core import symptoms as s
from stressor.core.diagnosis import SERVING
from stressor.core.given_up import GivenUp
from stressor.core.killable import PROGRAMS, Target, allowed, known, place_of, target, unit_of
from stressor.core.ladder import Options, Rung
from stressor.core.member import (
    CauseKind,
    Diagnosis,
    Executable,
    MemberFacts,
    MemberFinding,
    MemberState,
)

WAITING = frozenset({MemberState.NO_LEADER, MemberState.STARTING, MemberState.PARTITIONED})
"""States in which a member serves again once enough peers do. It is never killed."""
IDLE = frozenset({"inactive", "failed"})
"""ActiveState values of a unit that systemd does not restart (systemctl(1))."""


def has_quorum(facts: Iterable[MemberFacts]) -> bool:
    """Return whether any member served a linearizable read, which requires a quorum.

    /health makes such a read too, and needs no certificate on a separate port.
    """
    return any(s.linearizable_answers(own) or (own.health is not None and own.health.ok is True) for own in facts)


def quorum(facts: Sequence[MemberFacts]) -> bool | None:
    """Return whether the cluster has a quorum. None if no member served, but those not queried could form one."""
    if has_quorum(facts):
        return True
    voters = max(len(facts), sum(not one.is_learner for one in s.listed(facts) or ()))
    lost = sum(_serves_nobody(own) for own in facts)
    return None if 2 * (voters - lost) > voters else False


def _serves_nobody(own: MemberFacts) -> bool:
    """Return whether the member is absent, reports a failure, or timed out for long enough to be evidence."""
    error = s.refusal(own)
    gave_up = error is not None and error.took_s > s.SLOW_ANSWER_S
    said = s.has_leader(own) is False or (own.health is not None and own.health.ok is False)
    return s.absent(own) is True or said or gave_up or s.linearizable_silences(own) > 0


@dataclass(frozen=True, slots=True)
class Member:
    """One host's facts and diagnosis."""

    own: MemberFacts
    finding: MemberFinding

    @property
    def host(self) -> str:
        return self.own.host

    @property
    def away(self) -> bool:
        """Whether nothing could be queried on the host."""
        own = self.own
        asked = own.listeners is not None or own.processes is not None
        return not asked and not own.counters and not own.status and own.health is None

    @property
    def target(self) -> Target | None:
        """The process that may be killed, if any."""
        found = target(self.own)
        return found if isinstance(found, Target) and allowed(self.own, self.finding) else None

    @property
    def etcd(self) -> Executable | None:
        """The etcd process, identified by its executable. That is enough to revive it, but not to kill it."""
        return known(self.own.process, *PROGRAMS)

    @property
    def down(self) -> bool:
        """Whether no etcd runs and the unit that starts it is known."""
        startable = place_of(self.own) is not None and unit_of(self.own) is not None
        return (
            self.finding.state is MemberState.DOWN
            and startable
            and self.own.data_dir is not None
            and s.runs(self.own) is False
        )

    @property
    def idle(self) -> bool:
        """Whether the unit is stopped and systemd will not restart it."""
        return self.own.unit_state in IDLE

    @property
    def orphaned(self) -> bool:
        """Whether etcd runs while its managing unit is stopped, so that nothing reads its log pipe."""
        place = place_of(self.own)
        contained = place is not None and place.contained and unit_of(self.own) is not None
        return contained and self.idle and s.runs(self.own) is True

    @property
    def claims_to_lead(self) -> bool:
        """Whether the member reports itself as leader, possibly of an old term."""
        last = self.own.counters[-1].is_leader if self.own.counters else None
        return last is True or any(one.leader == one.member_id for one in self.own.status[-1:])


@dataclass(frozen=True, slots=True)
class Scene:
    """The members, the diagnosis and the operator's options."""

    members: tuple[Member, ...]
    diagnosis: Diagnosis
    options: Options
    without: GivenUp
    """The hosts and members named by `--without`."""

    @property
    def holds(self) -> bool:
        return has_quorum(one.own for one in self.members)

    @property
    def voters(self) -> int:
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
    def needed(self) -> int:
        return self.voters // 2 + 1

    @property
    def given_up(self) -> int:
        """The number of voters that the operator excluded."""
        return self.without.count - len(self.without.hosts & self.non_voters)

    def present(self) -> Iterator[Member]:
        """Yield the members that the operator did not exclude."""
        return (one for one in self.members if one.host not in self.without.hosts)

    def present_voters(self) -> Iterator[Member]:
        return (member for member in self.present() if member.host not in self.non_voters)

    def get_blocker_kinds(self, member: Member) -> frozenset[CauseKind]:
        """The kinds of cause that would outlast a restart of this member."""
        return frozenset(cause.kind for cause in self.diagnosis.get_restart_blockers(member.host))

    def serving(self) -> int:
        return sum(one.finding.state in SERVING for one in self.present_voters())

    def answering(self) -> int:
        """Count voters that served a linearizable read. One that is only slow or skewed may not be in the quorum."""
        return sum(s.linearizable_answers(one.own) for one in self.present_voters())

    def broken(self) -> tuple[Member, ...]:
        """Members that are wedged or down, and that a restart can help."""
        return tuple(
            member
            for member in self.present()
            if (member.target is not None or member.down) and self.diagnosis.can_restart_help(member.host)
        )

    def startable(self) -> tuple[Member, ...]:
        """Return the broken members that R4 can restart: not those whose storage probe failed."""
        whole = self.tried(Rung.RESTART_ALL)
        return tuple(one for one in self.broken() if whole or not self.tried(Rung.RESTART_ALL, one.host))

    def attainable(self) -> int:
        """Count the voters that could serve after all possible restarts."""
        waiting = sum(member.finding.state in WAITING for member in self.present_voters())
        startable = sum(member.host not in self.non_voters for member in self.startable())
        return self.serving() + waiting + startable

    def lost_for_good(self) -> int:
        """Count voters that waiting cannot bring back: wedged, with a stopped unit, blocked by a known cause, or
        excluded."""
        stuck = sum(
            member.target is not None
            or (member.down and member.idle)
            or (member.finding.state not in SERVING | WAITING and not self.diagnosis.can_restart_help(member.host))
            for member in self.present_voters()
        )
        return stuck + self.given_up

    def tried(self, rung: Rung, host: str = "") -> bool:
        return (rung, host) in self.options.tried
