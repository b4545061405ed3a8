"""The course of a soak: when it held load, and what happened meanwhile. Times are Unix times."""

from dataclasses import dataclass
from enum import StrEnum

from stressor import wire


class EventKind(StrEnum):
    EVICTION = "eviction"
    OOM_KILL = "oom_kill"
    NODE_CONDITION = "node_condition"
    LEADER_CHANGE = "leader_change"
    RESTART = "restart"
    API_UNREADY = "api_unready"


@wire.names("at_unix_s kind host text is_context")
@dataclass(frozen=True, slots=True)
class TimelineEvent:
    """Something that happened during a soak. With `is_context`, it does not count in the verdict."""

    at_unix_s: float
    kind: EventKind
    host: str
    text: str
    is_context: bool


@wire.names("run from_unix_s to_unix_s end_text")
@dataclass(frozen=True, slots=True)
class SoakSegment:
    """An unbroken stretch of measured load, which reports call a part. `end_text` says why it ended."""

    run: str
    from_unix_s: float
    to_unix_s: float
    end_text: str


@wire.names("required_s parts")
@dataclass(frozen=True, slots=True)
class SoakSummary:
    """The segments of this run and of the runs that it resumes, in time order."""

    required_s: float
    segments: tuple[SoakSegment, ...]
