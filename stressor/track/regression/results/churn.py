"""Handle series that come and go, such as those of replaced pods or of a query that returns only rates above 0."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from shlex import quote

from stressor.base.stats.changepoint import MIN_DATA_POINTS, MetricEvaluation
from stressor.track.regression.model import MetricSeries, RunHistory, describe_infinite_values, list_own_runs
from stressor.track.regression.results.model import LoadedHistory
from stressor.track.regression.results.turns import is_taking_turns, list_measured_runs
from stressor.track.tables.model import ReadOptions, quote_value

MAX_REPLACEMENT_RUNS = 2
"""A label's new value replaces another if it starts within this many runs of the other's end."""


def find_short_series(history: RunHistory, requested: Collection[str]) -> dict[str, int]:
    """Return the number of runs of each series that has no baseline, and does not prevent a pass."""
    measured_runs = {name: list_measured_runs(metric) for name, metric in history.metrics.items()}
    evaluated = {name for name, runs in measured_runs.items() if len(runs) >= MIN_DATA_POINTS}
    if not evaluated:
        return {}
    evaluated_metrics = {history.metrics[name].family for name in evaluated}
    evaluated_runs = {run for name in evaluated for run in measured_runs[name]}
    # Other metrics cannot vouch for one that the operator asked for, or that no run could measure (I12).
    required = (set(requested) - evaluated_metrics) | _find_empty_metrics(history)
    short = {}
    for name, metric in history.metrics.items():
        if name in evaluated or name in required or metric.family in required:
            continue
        # A run of which nothing is evaluated must not pass: its regression may be why it became a separate series.
        if list_own_runs(history, metric)[-1] in evaluated_runs and not describe_infinite_values(history, metric):
            short[name] = len(measured_runs[name])
    return short


def explain_missing_values(
    loaded: LoadedHistory, evaluations: Mapping[str, MetricEvaluation], options: ReadOptions
) -> dict[str, MetricEvaluation]:
    """Name the cause and the option for each series that is always empty, or that another has replaced."""
    history, explained = loaded.history, dict(evaluations)
    empty_metrics, replaced_labels = _find_empty_metrics(history), find_replaced_labels(loaded, options)
    columns = {column for file in loaded.files if file.is_wide for column in file.columns}
    for name, evaluation in evaluations.items():
        metric = history.metrics[name]
        family, reason = metric.family, evaluation.unknown
        newest_value = metric.values[list_own_runs(history, metric)[-1]]
        if family in empty_metrics and family in columns:
            reason = f"column {quote_value(family)} is always empty. If it is no metric, pass --label {quote(family)}"
        elif family in empty_metrics:
            reason = f"no run has a value for {quote_value(family)}. Remove it, or select the others with --metric"
        elif family in replaced_labels and newest_value is None:
            reason += f". If a newer series replaces it, pass {format_option('--label', replaced_labels[family])}"
        elif family in replaced_labels and len(list_measured_runs(metric)) < MIN_DATA_POINTS:
            reason += f". To join series that take turns, pass {format_option('--label', replaced_labels[family])}"
        explained[name] = replace(evaluation, unknown=reason)
    return explained


def find_replaced_labels(loaded: LoadedHistory, options: ReadOptions) -> dict[str, list[str]]:
    """Return, by metric, the labels that split it although new values replace their old ones, or take turns."""
    # Without `pod`, a label that changes with it, such as a container's `id`, would split the metric in its place.
    labels = set(loaded.summary.series_labels).union(*(file.declared_labels for file in loaded.files))
    candidates = sorted(label for label in labels if label not in options.series and not options.is_label(label))
    families: dict[str, list[MetricSeries]] = {}
    for metric in loaded.history.metrics.values():
        if metric.labels:
            families.setdefault(metric.family, []).append(metric)
    replaced = {}
    for family, series in families.items():
        family_labels = [label for label in candidates if _has_replaced_value(series, label)]
        if any(label in loaded.summary.series_labels for label in family_labels):
            replaced[family] = family_labels
    return replaced


def format_option(option: str, labels: Iterable[str]) -> str:
    return " ".join(f"{option} {quote(label)}" for label in labels)


def _has_replaced_value(series: Sequence[MetricSeries], label: str) -> bool:
    runs_by_value: dict[str, set[int]] = {}
    for metric in series:
        if runs := list_measured_runs(metric):
            runs_by_value.setdefault(metric.labels[runs[0]].get(label, ""), set()).update(runs)
    if is_taking_turns(runs_by_value):
        return True
    # Only this metric's runs count, because those of other tests may lie between them.
    all_runs = sorted(set[int]().union(*runs_by_value.values()))
    positions = {run: position for position, run in enumerate(all_runs)}
    spans = {(positions[min(runs)], positions[max(runs)]) for runs in runs_by_value.values()}
    for old_start, old_end in spans:
        for new_start, new_end in spans:
            if new_start > old_start and new_end > old_end and abs(new_start - old_end) <= MAX_REPLACEMENT_RUNS:
                return True
    return False


def _find_empty_metrics(history: RunHistory) -> set[str]:
    series = history.metrics.values()
    measured = {metric.family for metric in series if metric.infinite or list_measured_runs(metric)}
    return {metric.family for metric in series} - measured
