"""The course of a soak: when it held load, and what happened meanwhile. Times are Unix times."""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise

from stressor.base import wire
from stressor.base.common.need import NeedHold
from stressor.base.common.request_results import RequestType, ServerRequests
from stressor.base.model.outcomes import Verdict

MAX_START_SPREAD_S = 45.0
"""The controller waits this long for the load to appear on every node."""
MIN_DELIVERED_RATIO = 0.9
"""Our own choice: the share of the planned requests, traffic, pods or CPU below which a load missed its level."""
MIN_SLOW_LEAK_HOLD_S = 7200.0
"""Memory may take an hour to settle at a new load. With less than another hour, healthy growth looks like a leak."""
LEAK_CHECK_HOLD_S = 6 * 3600.0
"""Our own choice: the hold that can rule a leak out. A cache may fill for five hours, and hide a leak until then."""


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
class LoadAmounts:
    """An amount is None if no such load was planned, or if it did not report what it held."""

    cpu_cores: float | None
    memory_bytes: float | None
    pods: float | None
    requests_per_s: float | None


@wire.names(optional=["need"])
@dataclass(frozen=True, slots=True)
class SoakLoad:
    """The load of one step. `planned` is for each node, except for the requests, which are for the cluster.

    `held` has the cluster's totals as the loads reported them. It is None if they were stopped before they could.
    `left_out` has the reason for each load that could not be planned, by its title. `need` is set if the step was
    the hold of a need.
    """

    node_count: int
    planned: LoadAmounts
    held: LoadAmounts | None
    left_out: Mapping[str, str]
    need: NeedHold | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class SoakStage:
    """One stage of a staged soak, such as "50%". `verdict` is None if it never started.

    `cause` says why it did not pass. `slowest_server` has the probe's `judged` requests to the API server with the
    highest p99. `fsync_s` is the slowest etcd member's median of its mean WAL fsyncs.
    """

    phase: str
    share: str
    verdict: Verdict | None = None
    cause: str = ""
    load: SoakLoad | None = None
    judged: RequestType | None = None
    slowest_server: ServerRequests | None = None
    fsync_s: float | None = None
    health_checks: int = 0
    failed_health_checks: int = 0


@wire.names(optional=["stage", "load"])
@dataclass(frozen=True, slots=True)
class SoakSegment:
    """An unbroken stretch of measured load, which reports call a part. `end_text` says why it ended.

    `stage` is the share of its stage, if the soak has stages.
    """

    run: str
    from_unix_s: float
    to_unix_s: float
    end_text: str
    stage: str = ""
    load: SoakLoad | None = None

    @property
    def length_s(self) -> float:
        return self.to_unix_s - self.from_unix_s


@wire.names(renamed={"segments": "parts"}, optional=["is_resumable", "stages"])
@dataclass(frozen=True, slots=True)
class SoakSummary:
    """The segments of this run and of the runs that it resumes, in time order.

    `is_resumable`: the soak was started with --for, and its last run did not complete it.
    `stages` are those of a staged soak, lowest first, including those that never started.
    """

    required_s: float
    segments: tuple[SoakSegment, ...]
    is_resumable: bool = False
    stages: tuple[SoakStage, ...] = ()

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


@wire.names()
@dataclass(frozen=True, slots=True)
class MemoryFloors:
    """One program's lowest memory in each equal interval of one hold."""

    program: str
    host: str
    hold_s: float
    floors_bytes: tuple[float, ...]


def can_rule_out_leak(held_s: float) -> bool:
    return is_hold_complete(held_s, LEAK_CHECK_HOLD_S)


def can_show_slow_leak(held_s: float) -> bool:
    return is_hold_complete(held_s, MIN_SLOW_LEAK_HOLD_S)


def is_hold_complete(held_s: float, required_s: float, steps: int = 1) -> bool:
    """A measured hold is shorter than `hold`: it starts with the last node's load and ends with the first's."""
    allowance_s = min(MAX_START_SPREAD_S * steps, required_s / 4)
    return held_s >= required_s - allowance_s


def describe_tolerated_silence(tolerate_silence_s: float, beat_timeout_s: float) -> str:
    return (
        f"silence is tolerated for {tolerate_silence_s:g} s; "
        f"load may outlive a lost connection by about {beat_timeout_s:g} s"
    )
