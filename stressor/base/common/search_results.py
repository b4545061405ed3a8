"""The trials of a capacity search, and the summary of them that reports show."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.base.common.request_results import RequestType
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective, RampStopReason

IDLE_LEVEL = -1


class TrialPurpose(StrEnum):
    """Why a trial ran. A level may take several CONFIRM steps. IDLE_AFTER follows a search, or a level that missed.

    BISECT, REPRODUCE and OUTLAST_STALLS occur only in the journals of 0.2, and RECHECK in those up to 0.5.
    """

    IDLE_BEFORE = "idle_before"
    RISE = "rise"
    BISECT = "bisect"
    REPRODUCE = "reproduce"
    CONFIRM = "confirm"
    OUTLAST_STALLS = "outlast_stalls"
    RECHECK = "recheck"
    IDLE_AFTER = "idle_after"


class TrialOutcome(StrEnum):
    """MISSED: the objective, or a limit of the load. MARGIN: a safety margin was reached. INVALID: nothing is known."""

    GOOD = "good"
    MISSED = "missed"
    MARGIN = "margin"
    INVALID = "invalid"


@wire.names()
@dataclass(frozen=True, slots=True)
class Stall:
    """A brief pause of the API. It began `from_s` after the start of the run. Both are exact to about a second."""

    from_s: float
    length_s: float


@wire.names(
    optional=[
        "unknown",
        "total_sent",
        "total_missed",
        "p50_s",
        "is_saturated",
        "is_transient",
        "failed_service",
        "is_pace_suspected",
        "credit",
        "stalls",
    ]
)
@dataclass(frozen=True, slots=True)
class SearchTrial:
    """One step of a capacity search, or one check of the idle cluster, which has IDLE_LEVEL and no `step`.

    `level` indexes the ramp's levels, and `value` is that level's size. `detail` explains an outcome other than GOOD.
    The trial lasted from `from_s` to `to_s`, and had its full load for `held_s`.

    `sent` and `missed` count the probe's requests to `server`, which had the most misses or else the highest p99.
    `p99_s` is None if it falls on a request without an answer. `has_stall`: several requests missed at once.

    `achieved` is the size that the load reported. `shortfall` says why it stayed below its level, or is empty.
    `margin_signal` is the signal that reached a safety margin, if one did. `unknown` is the most requests to one
    server whose result the probe could not measure.

    `total_sent` and `total_missed` count the requests to all servers, and `p50_s` is the slowest server's median.
    Journals of 0.2 lack them. `is_saturated`: the shortfall is the cluster's, because the load was waiting for answers.
    `is_transient`: one stall or one slow fsync can explain why the trial was not good.
    `failed_service` names the health check that failed during it. `is_pace_suspected`: it failed in a fill at the
    node's own pace, so it says nothing about the pods that the node can hold.

    `credit` has the seconds that each API server earned. Journals up to 0.5 lack it and `stalls`.
    """

    purpose: TrialPurpose
    level: int
    value: float
    outcome: TrialOutcome
    detail: str = ""
    from_s: float = 0.0
    to_s: float = 0.0
    held_s: float = 0.0
    server: str = ""
    sent: int = 0
    missed: int = 0
    p99_s: float | None = None
    has_stall: bool = False
    achieved: float | None = None
    shortfall: str = ""
    step: int | None = None
    margin_signal: str = ""
    unknown: int = 0
    total_sent: int | None = None
    total_missed: int | None = None
    p50_s: float | None = None
    is_saturated: bool = False
    is_transient: bool = False
    failed_service: str = ""
    is_pace_suspected: bool = False
    credit: Mapping[str, float] | None = None
    stalls: tuple[Stall, ...] = ()

    @property
    def is_good(self) -> bool:
        return self.outcome is TrialOutcome.GOOD


def find_idle_check(trials: Iterable[SearchTrial]) -> SearchTrial | None:
    """Return the good check of the idle cluster before a search."""
    checks = [trial for trial in trials if trial.purpose is TrialPurpose.IDLE_BEFORE and trial.is_good]
    return checks[-1] if checks else None


class SearchLimit(StrEnum):
    """What kept a search from going higher. Except after OBJECTIVE, MARGIN and SATURATED, the cluster may carry more.

    SATURATED: the cluster served less than was offered, while the load waited for its answers.
    NOT_MEASURED: a higher level ran twice without a valid result from the latency probe or from the load.
    """

    OBJECTIVE = "objective"
    MARGIN = "margin"
    SATURATED = "saturated"
    CEILING = "ceiling"
    GENERATOR = "generator"
    NOT_MEASURED = "not_measured"


class ApiLimit(StrEnum):
    """What ended a search of the API rate. Only SERVER is a limit of the cluster's speed.

    ETCD_QUOTA: the free quota lowered the ceiling, or the search used up its share of it.
    """

    SERVER = "server"
    CEILING = "ceiling"
    GENERATOR = "generator"
    ETCD_QUOTA = "etcd_quota"


@wire.names()
@dataclass(frozen=True, slots=True)
class StartTimes:
    """Of a fill's `pods`, `timely_pods` were Ready within `limit_s`. `slowest_s` is None if one never was."""

    pods: int
    timely_pods: int
    limit_s: float
    median_s: float
    slowest_s: float | None


@wire.names(
    optional=[
        "total_sent",
        "total_missed",
        "reached_before",
        "reached_after",
        "probe_writes_per_s",
        "total_writes_per_s",
        "load_p99_s",
        "pod_starts",
        "api_limit",
        "etcd_fsync_s",
        "has_several_components",
        "start_times",
        "node",
        "like_nodes",
    ]
)
@dataclass(frozen=True, slots=True)
class SearchSummary:
    """How a capacity search reached its answer. `ended_by` is None if it has none.

    The answer was held for `confirmed_s`, in which `missed` of `sent` requests missed on the worst server.
    `is_disturbed`: the API stalled at or below that load. `unconfirmed` is the highest good level of a search without
    an answer. `component` names what the signals show as the limit, or is empty.

    `stop_reason` is None if the search did not reach its end. `last_load` is the size of the last step that started.

    `total_sent` and `total_missed` count the confirmation's requests to all servers. A rate has `reached_before` and
    `reached_after`: its throughput in a short trial before and, up to 0.5, after the confirmation. None is unmeasured.

    An API rate also has the writes a second during its confirmation: `probe_writes_per_s` of the probe, and
    `total_writes_per_s` of the load and the probe together. `load_p99_s` is that of the load's own writes.
    A rate of pod starts has `pod_starts`: how many pods started during its confirmation, and `start_times`.
    `node` is set if the answer is one node's. `like_nodes` others have its size and role; None is unknown.
    If `component` includes etcd's disk, `etcd_fsync_s` is the slowest member's typical mean fsync at the limit.
    """

    ended_by: SearchLimit | None
    judged: RequestType
    trials: tuple[SearchTrial, ...]
    confirmed_s: float = 0.0
    sent: int = 0
    missed: int = 0
    p99_s: float | None = None
    is_disturbed: bool = False
    unconfirmed: float | None = None
    component: str = ""
    objective: Objective = DEFAULT_OBJECTIVE
    stop_reason: RampStopReason | None = None
    last_load: float | None = None
    total_sent: int | None = None
    total_missed: int | None = None
    reached_before: float | None = None
    reached_after: float | None = None
    probe_writes_per_s: float | None = None
    total_writes_per_s: float | None = None
    load_p99_s: float | None = None
    pod_starts: int | None = None
    api_limit: ApiLimit | None = None
    etcd_fsync_s: float | None = None
    has_several_components: bool = False
    start_times: StartTimes | None = None
    node: str = ""
    like_nodes: int | None = None
