"""A cluster as a recovery sees it: who serves, who may be ended, who may be started, who is away.

Unknown is never taken for any of these: what is missing is asked again, not assumed.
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
"""They serve again as soon as enough peers do; nobody ends them."""
IDLE = frozenset({"inactive", "failed"})
"""ActiveState of a unit that does not come back by itself (systemctl(1))."""


def has_quorum(facts: Iterable[MemberFacts]) -> bool:
    """Did any member answer a linearizable read? None can without a quorum. /health makes such a
    read, too, and needs no certificate where it has a port of its own."""
    return any(s.linearizable_answers(own) or (own.health is not None and own.health.ok is True) for own in facts)


def quorum(facts: Sequence[MemberFacts]) -> bool | None:
    """Does the cluster serve? None: nobody said so, and those that could not be asked may be enough
    for a quorum of their own."""
    if has_quorum(facts):
        return True
    voters = max(len(facts), sum(not one.is_learner for one in s.listed(facts) or ()))
    lost = sum(_serves_nobody(own) for own in facts)
    return None if 2 * (voters - lost) > voters else False


def _serves_nobody(own: MemberFacts) -> bool:
    """By its own word, or by a silence that is long enough to mean something."""
    error = s.refusal(own)
    gave_up = error is not None and error.took_s > s.SLOW_ANSWER_S
    said = s.has_leader(own) is False or (own.health is not None and own.health.ok is False)
    return s.absent(own) is True or said or gave_up or s.linearizable_silences(own) > 0


@dataclass(frozen=True, slots=True)
class Member:
    """One host's facts with what was found."""

    own: MemberFacts
    finding: MemberFinding

    @property
    def host(self) -> str:
        return self.own.host

    @property
    def away(self) -> bool:
        """Nothing at all could be asked there."""
        own = self.own
        asked = own.listeners is not None or own.processes is not None
        return not asked and not own.counters and not own.status and own.health is None

    @property
    def target(self) -> Target | None:
        """What may be ended here, where anything may."""
        found = target(self.own)
        return found if isinstance(found, Target) and allowed(self.own, self.finding) else None

    @property
    def etcd(self) -> Executable | None:
        """Its process, by what it runs: enough to help it, not to end it."""
        return known(self.own.process, *PROGRAMS)

    @property
    def down(self) -> bool:
        """No etcd runs, and it is known who starts it."""
        startable = place_of(self.own) is not None and unit_of(self.own) is not None
        return (
            self.finding.state is MemberState.DOWN
            and startable
            and self.own.data_dir is not None
            and s.runs(self.own) is False
        )

    @property
    def idle(self) -> bool:
        """Its unit has stopped; systemd does not start it again by itself."""
        return self.own.unit_state in IDLE

    @property
    def orphaned(self) -> bool:
        """Its etcd lives, and the unit that should look after it has stopped: nobody reads its log
        pipe any more."""
        place = place_of(self.own)
        contained = place is not None and place.contained and unit_of(self.own) is not None
        return contained and self.idle and s.runs(self.own) is True

    @property
    def claims_to_lead(self) -> bool:
        """By its own word, which may be of an old term."""
        last = self.own.counters[-1].is_leader if self.own.counters else None
        return last is True or any(one.leader == one.member_id for one in self.own.status[-1:])


@dataclass(frozen=True, slots=True)
class Scene:
    """All of it."""

    members: tuple[Member, ...]
    diagnosis: Diagnosis
    options: Options
    without: GivenUp
    """Whom the operator goes without."""

    @property
    def holds(self) -> bool:
        return has_quorum(one.own for one in self.members)

    @property
    def voters(self) -> int:
        """By the member list or by the hosts, whichever are more: a quorum is never counted from
        too few."""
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
        """How many voters the operator goes without."""
        return self.without.count - len(self.without.hosts & self.non_voters)

    def present(self) -> Iterator[Member]:
        """Those that the operator does not go without."""
        return (one for one in self.members if one.host not in self.without.hosts)

    def present_voters(self) -> Iterator[Member]:
        return (member for member in self.present() if member.host not in self.non_voters)

    def get_blocker_kinds(self, member: Member) -> frozenset[CauseKind]:
        """The kinds of cause that would outlast a restart of this member."""
        return frozenset(cause.kind for cause in self.diagnosis.get_restart_blockers(member.host))

    def serving(self) -> int:
        return sum(one.finding.state in SERVING for one in self.present_voters())

    def answering(self) -> int:
        """Voters that have served a linearizable read: the quorum is known to hold with them. One
        that is merely slow, or whose clock is wrong, may have no part in it."""
        return sum(s.linearizable_answers(one.own) for one in self.present_voters())

    def broken(self) -> tuple[Member, ...]:
        """Members that are wedged or down, and that a restart can help."""
        return tuple(
            member
            for member in self.present()
            if (member.target is not None or member.down) and self.diagnosis.can_restart_help(member.host)
        )

    def startable(self) -> tuple[Member, ...]:
        """Those of them that R4 can be for: not where the storage gave no answer to it."""
        whole = self.tried(Rung.RESTART_ALL)
        return tuple(one for one in self.broken() if whole or not self.tried(Rung.RESTART_ALL, one.host))

    def attainable(self) -> int:
        """How many members there can be once all that can be started was."""
        waiting = sum(member.finding.state in WAITING for member in self.present_voters())
        startable = sum(member.host not in self.non_voters for member in self.startable())
        return self.serving() + waiting + startable

    def lost_for_good(self) -> int:
        """Voters that waiting does not bring back: wedged, with a stopped unit, kept from starting
        by a known cause, or given up by the operator."""
        stuck = sum(
            member.target is not None
            or (member.down and member.idle)
            or (member.finding.state not in SERVING | WAITING and not self.diagnosis.can_restart_help(member.host))
            for member in self.present_voters()
        )
        return stuck + self.given_up

    def tried(self, rung: Rung, host: str = "") -> bool:
        return (rung, host) in self.options.tried
