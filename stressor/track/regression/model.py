"""Runs and their metrics as series of values: what E-divisive evaluates, and what the charts show."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import median

from stressor.base.stats.changepoint import (
    MIN_DATA_POINTS,
    DataPoint,
    DetectionRules,
    MetricEvaluation,
    detect_changes,
)

MIN_CHANGE_RATIO = 0.1
"""By default, a change below this share of the level is ignored. With dozens of metrics, small drifts would otherwise
alert every week (docs/benchmarks.md)."""


@dataclass(frozen=True, slots=True)
class HistoryRun:
    """A run that started at the Unix time `at_s`. Its ID and build URL are empty if unknown."""

    at_s: float
    name: str = ""
    build_url: str = ""


@dataclass(frozen=True, slots=True)
class MetricSeries:
    """One value per run of the history; None if missing or invalid.

    `labels` has each run's labels, and `infinite` the positions of infinite values, which are None in `values`.
    `family` is the metric's name without the labels of the series. `own_runs` has the positions of the runs that should
    have measured it; empty for all. `mixed_samples` has each run's samples in ascending order, if they may be different
    series. `has_precision` is false for a file's series whose precision neither a column nor an option gives.
    """

    values: tuple[float | None, ...]
    rules: DetectionRules
    labels: tuple[Mapping[str, str], ...] = ()
    infinite: tuple[int, ...] = ()
    family: str = ""
    own_runs: tuple[int, ...] = ()
    mixed_samples: tuple[tuple[float, ...], ...] = ()
    has_precision: bool = True


@dataclass(frozen=True, slots=True)
class RunHistory:
    """Runs in time order, and metrics by name."""

    runs: tuple[HistoryRun, ...]
    metrics: Mapping[str, MetricSeries]


def compute_min_change(values: Sequence[float | None]) -> float:
    """Return the default precision of a series: MIN_CHANGE_RATIO of its level."""
    level = median([abs(value) for value in values if value is not None] or [0.0])
    return float(f"{MIN_CHANGE_RATIO * level:.2g}")


def apply_default_precision(metric: MetricSeries) -> MetricSeries:
    """Derive the precision from the series' values, unless it has one."""
    if metric.has_precision:
        return metric
    return replace(metric, rules=replace(metric.rules, precision=compute_min_change(metric.values)))


def select_metrics(history: RunHistory, names: Sequence[str]) -> RunHistory:
    """Keep the named series, and all series of a named metric. Without names, keep everything."""
    if not names:
        return history
    selected: dict[str, MetricSeries] = {}
    for wanted in names:
        selected |= {name: metric for name, metric in history.metrics.items() if wanted in (name, metric.family)}
    return replace(history, metrics=selected)


def evaluate_history(history: RunHistory) -> dict[str, MetricEvaluation]:
    """Detect the changes of every metric."""
    return {name: detect_changes(get_data_points(history, item), item.rules) for name, item in history.metrics.items()}


def flag_infinite_values(history: RunHistory, results: Mapping[str, MetricEvaluation]) -> dict[str, MetricEvaluation]:
    """Mark the metrics with recent infinite values as unknown."""
    flagged = dict(results)
    for name, metric in history.metrics.items():
        if reason := describe_infinite_values(history, metric):
            flagged[name] = replace(results[name], unknown=reason)
    return flagged


def describe_infinite_values(history: RunHistory, metric: MetricSeries) -> str:
    """Return a reason if the metric's newest value, or more than one recent value, is infinite.
    A quantile above a histogram's last bucket is infinite, and so is a timeout, so this may hide a regression."""
    infinite = set(metric.infinite)
    if not infinite:
        return ""
    measured = [index for index in range(len(history.runs)) if metric.values[index] is not None or index in infinite]
    window = measured[-MIN_DATA_POINTS:]
    recent = infinite.intersection(window)
    if len(recent) <= 1 and window[-1] not in recent:
        return ""
    return (
        f"infinite in {len(recent)} of the last {len(window)} runs, or a word such as `timeout`. Check the source, for "
        "example the histogram's highest bucket"
    )


def list_own_runs(history: RunHistory, metric: MetricSeries) -> Sequence[int]:
    """Return the positions of the runs that should have measured the metric."""
    return metric.own_runs or range(len(history.runs))


def find_changed_labels(metric: MetricSeries, before: int, after: int) -> dict[str, tuple[str, str]]:
    """Return the labels that differ between two runs, with both values."""
    if not metric.labels:
        return {}
    old, new = metric.labels[before], metric.labels[after]
    return {name: (old[name], new[name]) for name in old if name in new and old[name] != new[name]}


def get_data_points(history: RunHistory, metric: MetricSeries) -> list[DataPoint]:
    """Pair the metric's values with the start times of their runs, up to the newest of its own runs."""
    starts_s = [run.at_s for run in history.runs]
    points = list(map(DataPoint._make, zip(starts_s, metric.values, strict=True)))
    return points[: metric.own_runs[-1] + 1] if metric.own_runs else points
