"""What a run does to etcd's leadership: it is moved between steps, and given back afterwards.

Only while no load is on, and never after a stop: an abort leaves it where it is, and says so. A
change of leader that was ordered is no breach; any other one still is.
"""

from dataclasses import dataclass, replace

from stressor.core.events import LeaderMoved
from stressor.model import Sample

CHANGES = "etcd_leader_changes_count"
ORDER_S = 10.0
"""An order that is older is void: what it was decided on may be true no longer."""
ANSWER_S = 30.0
"""Asking all members over new connections, moving (5 s at most, as etcdctl allows), and looking
whether it was done. Longer without a word, and whoever carries it out is lost."""
SETTLE_S = 8.0
"""Watched without load under the leader of a step before it starts. Writes that a follower sends on
while the leader changes are lost, and whoever waits for one hears of it after 7 s (etcd's
config.go, ReqTimeout: 5 s and two election time-outs). Its signals are renewed by then, too."""
MOST_S = ANSWER_S + SETTLE_S
"""What it takes before a step, at worst."""


@dataclass(frozen=True, slots=True)
class Lead:
    """Who leads, as far as this run has to do with it.

    `first` led before the run moved anything, and `now` does by the last answer; None: not known.
    `wanted` is the host that is to lead; empty: nothing was ever ordered. `back`: because it did
    before. `pending`: there is no answer yet. `since_s`: when `wanted` was seen to lead; None: it
    was not. `excused` are the members whose next change of leader is the one that was ordered.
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
        """Who is to have it back; empty: nobody, or it was tried."""
        return "" if self.back or self.first is None or self.first == self.now else self.first

    @property
    def whole(self) -> bool:
        """Whether etcd is known to be led as it was before the run."""
        known = self.first is not None and self.first == self.now and not self.pending
        return known or not self.wanted

    def ordered(self, to: str, members: tuple[str, ...], *, back: bool = False) -> "Lead":
        """After the order to have `to` lead, which each of the `members` will notice once. Whoever
        got it back may have lost it since: then it is somebody else's."""
        first = None if self.back and self.whole else self.first
        known = (first, self.now, to, back)
        return Lead(*known, pending=True, excused=frozenset(members))

    def answered(self, event: LeaderMoved) -> "Lead":
        """After the answer. Where nothing was moved, no change is excused."""
        known = (self.first or event.was, event.now, self.wanted, self.back)
        if event.problem:
            return Lead(*known)
        excused = self.excused if event.was != event.to else frozenset[str]()
        return Lead(*known, since_s=event.at_s, excused=excused)

    def unanswered(self) -> "Lead":
        """After an order of which nothing was heard in time."""
        return Lead(self.first, None, self.wanted, self.back)

    def settled(self) -> "Lead":
        """From here on every change of leader counts."""
        return replace(self, excused=frozenset())

    def told(self) -> str:
        """How the run leaves it, in words; empty where it had nothing to do with it."""
        before = f", and was by {self.first} before this run" if self.first else ""
        if not self.wanted:
            return ""
        if self.whole:
            return f"etcd is led by {self.now}, as before"
        if self.pending:
            return f"etcd may be led by {self.wanted} by now{before}"
        if self.now is None:
            return f"nobody knows who leads etcd{f'; {self.first} did before' if self.first else ''}"
        return f"etcd is led by {self.now} by now{before}"


def excuse(lead: Lead, sample: Sample) -> tuple[Lead, Sample]:
    """The sample without the one change of leader that was ordered, where it shows that."""
    ours = sample.signal == CHANGES and sample.source in lead.excused
    if not ours or sample.value is None or sample.value < 1.0:
        return lead, sample
    excused = lead.excused - {sample.source}
    return replace(lead, excused=excused), replace(sample, value=sample.value - 1.0)


def not_ordered(lead: Lead, members: tuple[str, ...], event: LeaderMoved) -> tuple[Sample, ...]:
    """The changes that were taken for the ordered one while `event` was awaited, by which nothing
    was moved: who led before it still does, or nobody knows who, and etcd was not even asked."""
    if event.was != event.now:
        return ()
    spent = (member for member in members if member not in lead.excused)
    return tuple(Sample(event.at_s, CHANGES, member, 1.0) for member in spent)
