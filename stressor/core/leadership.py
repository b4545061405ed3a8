"""Track etcd leader transfers between steps, and the restoration of the original leader.

Transfers happen only without load and never after a stop: an abort leaves the leader as it is and reports that. A
requested leader change is not a breach; any other still is.
"""

from dataclasses import dataclass, replace

from stressor.core.events import LeaderMoved
from stressor.model import Sample

CHANGES = "etcd_leader_changes_count"
ORDER_S = 10.0
"""An older transfer request is dropped, because the state that it was based on may have changed."""
ANSWER_S = 30.0
"""Covers querying all members over new connections, the transfer (at most 5 s, as in etcdctl) and verification."""
SETTLE_S = 8.0
"""Idle time under the new leader before a step starts. Writes forwarded during a leader change are lost and time out
after 7 s (ReqTimeout in etcd's config.go: 5 s plus two election timeouts). Signals are also fresh by then."""
MOST_S = ANSWER_S + SETTLE_S
"""Worst-case delay before a step."""


@dataclass(frozen=True, slots=True)
class Lead:
    """The run's view of etcd leadership.

    `original` led before the first transfer and `current` leads now; None means unknown. `target` is the requested
    leader, or empty if there was no transfer. `pending` means that there is no result yet. `since_s` is when `target`
    was confirmed. `expecting_change` holds the members that have yet to report the requested change.
    """

    first: str | None = None
    now: str | None = None
    wanted: str = ""
    back: bool = False
    pending: bool = False
    since_s: float | None = None
    excused: frozenset[str] = frozenset()

    @property
    def owed(self) -> str:
        """The host to return leadership to. Empty if there is none or it was already attempted."""
        return "" if self.back or self.first is None or self.first == self.now else self.first

    @property
    def whole(self) -> bool:
        """Whether etcd is known to have the same leader as before the run."""
        known = self.first is not None and self.first == self.now and not self.pending
        return known or not self.wanted

    def ordered(self, to: str, members: tuple[str, ...], *, back: bool = False) -> "Lead":
        """Expect one leader change on each member. After a restore the original leader is determined again, because it
        may have changed since."""
        first = None if self.back and self.whole else self.first
        known = (first, self.now, to, back)
        return Lead(*known, pending=True, excused=frozenset(members))

    def answered(self, event: LeaderMoved) -> "Lead":
        """Apply a transfer's result. If leadership did not move, no change is expected."""
        known = (self.first or event.was, event.now, self.wanted, self.back)
        if event.problem:
            return Lead(*known)
        excused = self.excused if event.was != event.to else frozenset[str]()
        return Lead(*known, since_s=event.at_s, excused=excused)

    def unanswered(self) -> "Lead":
        return Lead(self.first, None, self.wanted, self.back)

    def settled(self) -> "Lead":
        """Count every leader change from now on."""
        return replace(self, excused=frozenset())

    def told(self) -> str:
        """Describe where the run leaves leadership. Empty if it requested no transfer."""
        before = f" ({self.first} was leader before this run)" if self.first else ""
        if not self.wanted:
            return ""
        if self.whole:
            return f"etcd leader is {self.now}, as before"
        if self.pending:
            return f"etcd leader may now be {self.wanted}{before}"
        if self.now is None:
            return f"etcd leader unknown{before}"
        return f"etcd leader is now {self.now}{before}"


def excuse(lead: Lead, sample: Sample) -> tuple[Lead, Sample]:
    """Subtract the requested leader change from the sample, if it contains it."""
    ours = sample.signal == CHANGES and sample.source in lead.excused
    if not ours or sample.value is None or sample.value < 1.0:
        return lead, sample
    excused = lead.excused - {sample.source}
    return replace(lead, excused=excused), replace(sample, value=sample.value - 1.0)


def not_ordered(lead: Lead, members: tuple[str, ...], event: LeaderMoved) -> tuple[Sample, ...]:
    """Return the changes that were discounted while waiting for a transfer that, as `event` shows, moved nothing."""
    if event.was != event.now:
        return ()
    spent = (member for member in members if member not in lead.excused)
    return tuple(Sample(event.at_s, CHANGES, member, 1.0) for member in spent)
