"""The history that regression detection evaluates, whatever its source."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from statistics import median

from stressor.history.model import AnswerRange
from stressor.profiling.shares import GrownFunction, ProfileShares
from stressor.stats.changepoint import (
    MIN_DATA_POINTS,
    DataPoint,
    DetectionRules,
    MetricEvaluation,
    detect_changes,
)
from stressor.workloads.registry import WORKLOADS_BY_KIND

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
class NodeRecords:
    """What a history knows about its loaded nodes. `sizes` maps a node to the first one that had the same hardware.
    The `removed` nodes are no longer in the cluster."""

    sizes: Mapping[str, str] = field(default_factory=dict)
    removed: frozenset[str] = frozenset()

    def list_sizes(self, nodes: Iterable[str]) -> tuple[str, ...]:
        """A node whose hardware is unknown is like no other."""
        return tuple(sorted(self.sizes.get(node, node) for node in nodes))


@dataclass(frozen=True, slots=True)
class FunctionFindings:
    """What the CPU profiles show about one function: its `evaluation`, and the `previous` one, before the latest run.

    `grown` has all functions that grew with it, by the change's first run. `baseline` is that of its newest change.
    """

    name: str
    evaluation: MetricEvaluation
    previous: MetricEvaluation
    grown: Mapping[int, Sequence[GrownFunction]] = field(default_factory=dict)
    baseline: Sequence[ProfileShares] = ()


@dataclass(frozen=True, slots=True)
class MetricSeries:
    """One value per run of the history; None if missing or invalid.

    Only files set `labels` to `mixed_samples`. `labels` has each run's labels, and `infinite` the positions of infinite
    values, which are None in `values`. `family` is the metric's name without the labels of the series. `own_runs` has
    the positions of the runs that should have measured it; empty for all. `mixed_samples` has each run's samples in
    ascending order, if they may be different series. Only the history database sets `nodes`: each run's loaded nodes,
    which are empty if they were not recorded. It also sets `ended_at`, for a series that the latest run does not
    continue: the position of the first run that did not. `end_reason` says why, unless the series' host has left. An
    ended series whose name is in use again gets another name, and keeps its former one as its `family`.
    The answers of a capacity search have each run's range in `ranges`. `has_precision` is false for a file's series
    whose precision neither a column nor an option gives. `phase` and `measurement` are empty for a file's series.
    A function's series has its shares as values, but whole profiles decide its changes, which `function` has.
    If the values are corrected for the machine's speed, `slowdown` is that of the latest run.
    """

    values: tuple[float | None, ...]
    rules: DetectionRules
    labels: tuple[Mapping[str, str], ...] = ()
    infinite: tuple[int, ...] = ()
    family: str = ""
    own_runs: tuple[int, ...] = ()
    mixed_samples: tuple[tuple[float, ...], ...] = ()
    nodes: tuple[tuple[str, ...], ...] = ()
    ended_at: int | None = None
    end_reason: str = ""
    ranges: tuple[AnswerRange | None, ...] = ()
    has_precision: bool = True
    phase: str = ""
    measurement: str = ""
    node_records: NodeRecords = NodeRecords()
    function: FunctionFindings | None = None
    slowdown: float | None = None


@dataclass(frozen=True, slots=True)
class RunHistory:
    """Runs in time order, and metrics by name."""

    runs: tuple[HistoryRun, ...]
    metrics: Mapping[str, MetricSeries]


def compute_min_change(values: Sequence[float | None]) -> float:
    """Return the default precision of a series: MIN_CHANGE_RATIO of its level."""
    level = median([abs(value) for value in values if value is not None] or [0.0])
    return round_to_two_digits(MIN_CHANGE_RATIO * level)


def round_to_two_digits(value: float) -> float:
    """Each run moves the median slightly, and a changed rule invalidates the cache."""
    return float(f"{value:.2g}")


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
    return {name: evaluate_series(history, metric) for name, metric in history.metrics.items()}


def evaluate_series(history: RunHistory, metric: MetricSeries) -> MetricEvaluation:
    if metric.function is not None:
        return metric.function.evaluation
    evaluation = detect_changes(get_data_points(history, metric), metric.rules)
    return drop_overlapping_changes(evaluation, metric.ranges)


def drop_overlapping_changes(evaluation: MetricEvaluation, ranges: Sequence[AnswerRange | None]) -> MetricEvaluation:
    """Drop the changes of a search's answer after which its median range still overlaps the earlier ones.

    Every segment since the last real change counts as earlier, so that several small losses add up to one.
    """
    if not any(ranges) or not evaluation.changes:
        return evaluation
    starts = [change.first_after for change in evaluation.changes]
    earlier_ranges = [_compute_median_range(ranges[: starts[0]])]
    changes = []
    for change, end in zip(evaluation.changes, [*starts[1:], len(ranges)], strict=True):
        after = _compute_median_range(ranges[change.first_after : end])
        # An unknown range must not hide a regression (I11).
        if after is not None and all(before is not None and before.has_overlap(after) for before in earlier_ranges):
            earlier_ranges.append(after)
        else:
            changes.append(change)
            earlier_ranges = [after]
    return replace(evaluation, changes=tuple(changes))


def _compute_median_range(ranges: Sequence[AnswerRange | None]) -> AnswerRange | None:
    measured = [answer for answer in ranges if answer is not None]
    if not measured:
        return None
    return AnswerRange(median(answer.low for answer in measured), median(answer.high for answer in measured))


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


def is_spread_measurement(name: str, kind: str) -> bool:
    """Return whether the measurement's interval is the spread across hosts, not an uncertainty."""
    return kind in WORKLOADS_BY_KIND and name in WORKLOADS_BY_KIND[kind].spread_measurements
