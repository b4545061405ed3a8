"""The course of a soak: when it held load, and what happened meanwhile. Times are Unix times."""

from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise

from stressor import wire

MAX_START_SPREAD_S = 45.0
"""The controller waits this long for the load to appear on every node."""


class EventKind(StrEnum):
    EVICTION = "eviction"
    OOM_KILL = "oom_kill"
    NODE_CONDITION = "node_condition"
    LEADER_CHANGE = "leader_change"
    RESTART = "restart"
    API_UNREADY = "api_unready"
    SILENCE = "silence"


@wire.names()
@dataclass(frozen=True, slots=True)
class TimelineEvent:
    """Something that happened during a soak. With `is_context`, it does not count in the verdict."""

    at_unix_s: float
    kind: EventKind
    host: str
    text: str
    is_context: bool


@wire.names()
@dataclass(frozen=True, slots=True)
class SoakSegment:
    """An unbroken stretch of measured load, which reports call a part. `end_text` says why it ended."""

    run: str
    from_unix_s: float
    to_unix_s: float
    end_text: str

    @property
    def length_s(self) -> float:
        return self.to_unix_s - self.from_unix_s


@wire.names(renamed={"segments": "parts"}, optional=["is_resumable"])
@dataclass(frozen=True, slots=True)
class SoakSummary:
    """The segments of this run and of the runs that it resumes, in time order.

    `is_resumable`: the soak was started with --for, and its last run did not complete it.
    """

    required_s: float
    segments: tuple[SoakSegment, ...]
    is_resumable: bool = False

    @property
    def loaded_s(self) -> float:
        return sum(segment.length_s for segment in self.segments)

    @property
    def longest_s(self) -> float:
        return max((segment.length_s for segment in self.segments), default=0.0)

    @property
    def gaps_s(self) -> tuple[float, ...]:
        """The lengths of the gaps. A segment that held no load does not divide a gap."""
        loaded = [segment for segment in self.segments if segment.length_s]
        return tuple(max(0.0, later.from_unix_s - earlier.to_unix_s) for earlier, later in pairwise(loaded))

    @property
    def has_required_time(self) -> bool:
        # A resumed run makes up for the seconds that the run before it lost. A further step of one run does not.
        further_steps = len(self.segments) - len({segment.run for segment in self.segments})
        return is_hold_complete(self.loaded_s, self.required_s, 1 + further_steps)


def is_hold_complete(held_s: float, required_s: float, steps: int = 1) -> bool:
    """A measured hold is shorter than `hold`: it starts with the last node's load and ends with the first's."""
    allowance_s = min(MAX_START_SPREAD_S * steps, required_s / 4)
    return held_s >= required_s - allowance_s
