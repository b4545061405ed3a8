"""Records that the history stores and returns, including measurements queried from Prometheus."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from stressor.access.prometheus.query import QueryResult
from stressor.base import wire
from stressor.base.common.ci import CiJob
from stressor.base.common.request_results import RequestType
from stressor.base.common.results import Measurement
from stressor.base.common.search_results import SearchLimit
from stressor.base.model.outcomes import OperatorStop, Verdict
from stressor.base.model.plans import Objective
from stressor.base.stats.changepoint import WorseDirection
from stressor.measure.profiling.shares import ProfileShares
from stressor.measure.workloads.base.metric import find_unit
from stressor.safety.cluster.config_snapshot import ConfigSnapshot

NOT_MEASURED = "not measured"
ALLOCATIONS_SUFFIX = " allocations"
"""It follows the component's name in a StoredProfile whose samples are allocations."""


@wire.names()
@dataclass(frozen=True, slots=True)
class ComponentVersion:
    """The version of a component (kubelet, kernel, os) on a node."""

    node: str
    component: str
    version: str


@wire.names(renamed={"measurement": "figure", "source_pattern": "place"})
@dataclass(frozen=True, slots=True)
class StoredMeasurement:
    """A stored measurement. `source_pattern` is its source with `*` for each host name.

    The worst host differs between runs, but the series is the same.
    """

    measurement: Measurement
    source_pattern: str


@wire.names()
@dataclass(frozen=True, slots=True)
class StoredProfile:
    """The functions' shares of a component's CPU profile, or the `reason` why its functions cannot be checked.

    `component` is empty if the reason applies to the whole phase. Without a reason, `shares` is None only where
    `HistoryStore.read_suite` has left them in the database.
    """

    component: str
    shares: ProfileShares | None = None
    reason: str = ""


@wire.names(renamed={"invalid_reason": "doubt", "measurements": "figures"}, optional=["profiles"])
@dataclass(frozen=True, slots=True)
class StoredPhase:
    """A stored phase. A non-empty `invalid_reason` invalidates all its measurements.

    `profiles` is empty only if the plan asked for no profile of the phase.
    """

    phase: str
    kind: str
    verdict: Verdict
    measured: str
    invalid_reason: str
    measurements: tuple[StoredMeasurement, ...] = ()
    profiles: tuple[StoredProfile, ...] = ()


class SearchMethod(StrEnum):
    """How a capacity search chose its levels. Release 0.2 used BISECTION. In a FILL, the node sets the pace."""

    BISECTION = "bisection"
    SATURATION = "saturation"
    FILL = "fill"


@wire.names()
@dataclass(frozen=True, slots=True)
class AnswerRange:
    """The loads between which a capacity search saw the cluster's limit."""

    low: float
    high: float


@wire.names(optional=["method", "probe_rate_per_s", "answer_range", "p50_s", "p99_s"])
@dataclass(frozen=True, slots=True)
class SearchConditions:
    """How a capacity search measured. `params` are those of its load that no level changes.

    `method` is None if no trial ran. The later fields have no value under BISECTION. `probe_rate_per_s` is 0 if the
    probe had the run's rate. `p50_s` and `p99_s` are the probe's latencies while the answer was confirmed.
    """

    kind: str
    params: Mapping[str, str]
    nodes: tuple[str, ...]
    unit: str
    ceiling: float
    objective: Objective
    judged: RequestType
    ended_by: SearchLimit | None
    is_disturbed: bool
    method: SearchMethod | None = SearchMethod.BISECTION
    probe_rate_per_s: float = 0.0
    answer_range: AnswerRange | None = None
    p50_s: float | None = None
    p99_s: float | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class FillConditions:
    """The filled node's maxPods, and the most pods that the fill started in a second. None if the plan has no value."""

    max_pods: int | None
    starts_per_s: float | None


@wire.names(optional=["searches", "nodes", "fills"])
@dataclass(frozen=True, slots=True)
class RunConditions:
    """What stressor itself contributed to a run's measurements.

    `tools` has the known versions of the image's tools, and `loads` a digest of each phase's load. `searches`,
    `fills` and the loaded `nodes` (sorted) are by phase. Earlier releases did not record the nodes.
    """

    probe_rate_per_s: float
    image: str
    tools: Mapping[str, str]
    loads: Mapping[str, str]
    searches: Mapping[str, SearchConditions] = field(default_factory=dict)
    nodes: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    fills: Mapping[str, FillConditions] = field(default_factory=dict)


@wire.names(
    renamed={"evaluator_version": "judged_by", "config_snapshot": "setup"},
    optional=["workers_only", "conditions", "operator_stop", "joined_runs", "has_recorded_code"],
)
@dataclass(frozen=True, slots=True)
class StoredRun:
    """A stored run. `exit_code` is None if it did not finish.

    `plan` is the plan's digest, `version` the stressor that ran, and `evaluator_version` the stressor that evaluated
    the journal. Unknown values are empty. With `workers_only`, the cluster's etcd was not watched.
    `conditions` is None if the first release stored the run. A follow-up also has the phases of the `joined_runs`.
    `has_recorded_code` is False in an import whose journal recorded no final exit code, so that it was computed.
    """

    run: str
    cluster: str
    suite: str
    started_unix_s: float
    verdict: Verdict
    exit_code: int | None
    plan: str = ""
    version: str = ""
    evaluator_version: str = ""
    job: CiJob = CiJob()  # noqa: RUF009 (frozen)
    versions: tuple[ComponentVersion, ...] = ()
    phases: tuple[StoredPhase, ...] = ()
    config_snapshot: ConfigSnapshot = ()
    workers_only: bool = False
    conditions: RunConditions | None = None
    operator_stop: OperatorStop | None = None
    joined_runs: tuple[str, ...] = ()
    has_recorded_code: bool = field(default=True, compare=False)


@wire.names()
@dataclass(frozen=True, slots=True, order=True)
class HistoryMetric:
    """One measurement across the runs of a suite on a cluster.

    `source` has `*` for any host, or names the host if a run has a value for each of several hosts.
    """

    cluster: str
    suite: str
    phase: str
    name: str
    source: str

    def __str__(self) -> str:
        return f"{self.phase}/{self.name} ({self.source})"

    @property
    def unit(self) -> str:
        """The unit; empty for a ratio or a count."""
        return find_unit(self.name).symbol


@wire.names(renamed={"invalid_reason": "doubt"})
@dataclass(frozen=True, slots=True)
class HistoryPoint:
    """One run's value of a metric; None if not measured. `plan` is the plan's digest."""

    run: str
    started_unix_s: float
    value: float | None
    low: float | None
    high: float | None
    n: int | None
    expected: int | None
    invalid_reason: str
    plan: str

    @property
    def valid_value(self) -> float | None:
        """The value, or None if it is invalid."""
        return None if self.invalid_reason else self.value


# Measurements queried from Prometheus.

PROMETHEUS_SOURCE = "Prometheus"
PROMETHEUS_PREFIXES: Mapping[WorseDirection, str] = frozendict(
    {WorseDirection.HIGHER: "prom_highest_", WorseDirection.LOWER: "prom_lowest_", WorseDirection.EITHER: "prom_mean_"}
)
"""The prefix says which series counts, and so which direction is worse. The unit cannot: fewer cores are better for a
kubelet and worse for the load."""


@wire.names(renamed={"measurement": "figure", "query": "asked"})
@dataclass(frozen=True, slots=True)
class PhaseQueryResult:
    """The result of one query over one phase. `problem` says why it has no value."""

    phase: str
    measurement: Measurement
    query: str = ""
    problem: str = ""


def summarize_query(result: QueryResult, worse: WorseDirection) -> PhaseQueryResult:
    """Return the time average of the worst series, or of all series if neither direction is worse.

    Labels are dropped, because node and pod names change between runs.
    """
    means = [series.mean for series in result.stats]
    value = None if result.problems or not means else _aggregate_means(means, worse)
    measurement = Measurement(
        PROMETHEUS_PREFIXES[worse] + result.name, value, PROMETHEUS_SOURCE, result.n, result.expected
    )
    return PhaseQueryResult(result.span, measurement, result.query, "; ".join(result.problems))


def _aggregate_means(means: Sequence[float], worse: WorseDirection) -> float:
    if worse is WorseDirection.EITHER:
        return math.fsum(mean / len(means) for mean in means)
    return max(means) if worse is WorseDirection.HIGHER else min(means)


def add_query_results(run: StoredRun, results: Sequence[PhaseQueryResult]) -> StoredRun:
    """Add the measurements to the run. They are valid if their phase is."""
    return replace(run, phases=tuple(_add_phase_queries(phase, results) for phase in run.phases))


def _add_phase_queries(phase: StoredPhase, results: Sequence[PhaseQueryResult]) -> StoredPhase:
    by_name = {result.measurement.name: result.measurement for result in results if result.phase == phase.phase}
    added = (StoredMeasurement(measurement, PROMETHEUS_SOURCE) for measurement in by_name.values())
    return replace(phase, measurements=(*phase.measurements, *added))


def get_query_problems(results: Sequence[PhaseQueryResult]) -> dict[str, str]:
    """Map each metric without a value to the reason."""
    lacking = (result for result in results if result.measurement.value is None)
    return {f"{result.phase}/{result.measurement.name}": result.problem for result in lacking}
