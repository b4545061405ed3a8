"""Measurements queried from Prometheus."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from types import MappingProxyType

from stressor import wire
from stressor.common.results import Measurement
from stressor.core.past import StoredMeasurement, StoredPhase, StoredRun
from stressor.prometheus.query import QueryResult
from stressor.stats.changepoint import WorseDirection

PROMETHEUS_SOURCE = "Prometheus"
PROMETHEUS_PREFIXES: Mapping[WorseDirection, str] = MappingProxyType(
    {WorseDirection.HIGHER: "prom_highest_", WorseDirection.LOWER: "prom_lowest_", WorseDirection.EITHER: "prom_mean_"}
)
"""The prefix says which series counts, and so which direction is worse. The unit cannot: fewer cores are better for a
kubelet and worse for the load."""


@wire.names("phase figure asked problem")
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
