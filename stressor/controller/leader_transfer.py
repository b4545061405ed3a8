"""Track etcd leader transfers between steps, and the restoration of the original leader.

Transfers happen only without load and never after a stop: an abort leaves the leader as it is and reports that. A
requested leader change is not a breach; any other still is.
"""

from dataclasses import dataclass, replace

from stressor.controller.events import LeaderMoved
from stressor.model import Sample

LEADER_CHANGES_SIGNAL = "etcd_leader_changes_count"
TRANSFER_EXPIRY_S = 10.0
"""An older transfer request is dropped, because the state that it was based on may have changed."""
TRANSFER_TIMEOUT_S = 30.0
"""Covers querying all members over new connections, the transfer (at most 5 s, as in etcdctl) and verification."""
LEADER_SETTLE_S = 8.0
"""Idle time under the new leader before a step starts. Writes forwarded during a leader change are lost and time out
after 7 s (ReqTimeout in etcd's config.go: 5 s plus two election timeouts). Signals are also fresh by then."""
MAX_TRANSFER_S = TRANSFER_TIMEOUT_S + LEADER_SETTLE_S
"""Worst-case delay before a step."""


@dataclass(frozen=True, slots=True)
class LeaderState:
    """The run's view of etcd leadership.

    `original` led before the first transfer and `current` leads now; None means unknown. `target` is the requested
    leader, or empty if there was no transfer. `pending` means that there is no result yet. `since_s` is when `target`
    was confirmed. `expecting_change` holds the members that have yet to report the requested change.
    """

    original: str | None = None
    current: str | None = None
    target: str = ""
    is_restoring: bool = False
    pending: bool = False
    since_s: float | None = None
    expecting_change: frozenset[str] = frozenset()

    @property
    def restore_target(self) -> str:
        """The host to return leadership to. Empty if there is none or it was already attempted."""
        return "" if self.is_restoring or self.original is None or self.original == self.current else self.original

    @property
    def is_original_leader(self) -> bool:
        """Whether etcd is known to have the same leader as before the run."""
        is_confirmed = self.original is not None and self.original == self.current and not self.pending
        return is_confirmed or not self.target

    def begin_transfer(self, to: str, members: tuple[str, ...], *, is_restoring: bool = False) -> "LeaderState":
        """Expect one leader change on each member. After a restore the original leader is determined again, because it
        may have changed since."""
        original = None if self.is_restoring and self.is_original_leader else self.original
        fields = (original, self.current, to, is_restoring)
        return LeaderState(*fields, pending=True, expecting_change=frozenset(members))

    def apply_result(self, event: LeaderMoved) -> "LeaderState":
        """Apply a transfer's result. If leadership did not move, no change is expected."""
        fields = (self.original or event.previous, event.current, self.target, self.is_restoring)
        if event.problem:
            return LeaderState(*fields)
        expecting_change = self.expecting_change if event.previous != event.to else frozenset[str]()
        return LeaderState(*fields, since_s=event.at_s, expecting_change=expecting_change)

    def apply_timeout(self) -> "LeaderState":
        return LeaderState(self.original, None, self.target, self.is_restoring)

    def finish_settling(self) -> "LeaderState":
        """Count every leader change from now on."""
        return replace(self, expecting_change=frozenset())

    def describe_status(self) -> str:
        """Describe where the run leaves leadership. Empty if it requested no transfer."""
        before = f" ({self.original} was leader before this run)" if self.original else ""
        if not self.target:
            return ""
        if self.is_original_leader:
            return f"etcd leader is {self.current}, as before"
        if self.pending:
            return f"etcd leader may now be {self.target}{before}"
        if self.current is None:
            return f"etcd leader unknown{before}"
        return f"etcd leader is now {self.current}{before}"


def discount_requested_change(leader_state: LeaderState, sample: Sample) -> tuple[LeaderState, Sample]:
    """Subtract the requested leader change from the sample, if it contains it."""
    is_expected = sample.signal == LEADER_CHANGES_SIGNAL and sample.source in leader_state.expecting_change
    if not is_expected or sample.value is None or sample.value < 1.0:
        return leader_state, sample
    expecting_change = leader_state.expecting_change - {sample.source}
    return replace(leader_state, expecting_change=expecting_change), replace(sample, value=sample.value - 1.0)


def list_unrequested_changes(
    leader_state: LeaderState, members: tuple[str, ...], event: LeaderMoved
) -> tuple[Sample, ...]:
    """Return the changes that were discounted while waiting for a transfer that, as `event` shows, moved nothing."""
    if event.previous != event.current:
        return ()
    discounted = (member for member in members if member not in leader_state.expecting_change)
    return tuple(Sample(event.at_s, LEADER_CHANGES_SIGNAL, member, 1.0) for member in discounted)
