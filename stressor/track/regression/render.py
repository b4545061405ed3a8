"""Render each metric's changes as text and JSON. The table has those of Orion's columns that fit a terminal."""

import difflib
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from stressor.base import wire
from stressor.base.common.table import render_table
from stressor.base.common.text import (
    RULE,
    escape_unprintable,
    format_compact,
    format_count,
    format_item,
    format_name_list,
    format_row,
    format_timestamp,
    render_json_document,
)
from stressor.base.common.verdict import merge_verdicts
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.changepoint import (
    MIN_BASELINE_RUNS,
    MIN_DATA_POINTS,
    ChangePoint,
    ChangeStatus,
    MetricEvaluation,
    WorseDirection,
    is_open_regression,
)
from stressor.measure.profiling.shares import GrownFunction
from stressor.safety.cluster import config_snapshot
from stressor.track.history.render import format_version_change
from stressor.track.history.run_diff import RunDiff
from stressor.track.regression.ack_matching import Ack, AckMismatch, UnmatchedAck
from stressor.track.regression.detect import AcknowledgedRegression
from stressor.track.regression.model import MetricSeries, RunHistory, find_changed_labels, list_own_runs
from stressor.track.regression.results.model import InputSummary
from stressor.track.regression.results.render import describe_input, input_to_dict

TABLE_COLUMNS = ("ID", "timestamp", "value", "is_changepoint", "delta")
MIN_SHOWN_P = 1e-15
RUNS_SHOWN_AFTER_CHANGE = 2
MAX_NAMED_METRICS = 5
"""Per reason, in text output. JSON lists all."""
PLANS_DIFFER = "the plans differ, so the load may differ"
MAX_SHOWN_RATIO = 1000
"""Above this ratio the old level was nearly zero, so the absolute change is shown."""
EXIT_CODES = {Verdict.PASS: ExitCode.PASS, Verdict.UNKNOWN: ExitCode.INCONCLUSIVE, Verdict.FAIL: ExitCode.REGRESSION}
DIRECTION_LABELS = {
    WorseDirection.HIGHER: "higher is worse",
    WorseDirection.LOWER: "lower is worse",
    WorseDirection.EITHER: "any change is worse",
}

Evaluations = Mapping[str, MetricEvaluation]


@dataclass(frozen=True, slots=True)
class RegressionContext:
    """What is known about a history besides its values.

    `too_new` maps metrics that are not evaluated yet to their number of runs, and `learning` has their series. With
    acks, `all_changes` also has the changes that are no longer reported. `input` says how files were read. Only the
    stored history has the later fields. `causes` are by a change's first run, and `functions` by its metric too.
    """

    too_new: Mapping[str, int] = field(default_factory=dict)
    learning: Mapping[str, MetricSeries] = field(default_factory=dict)
    acknowledged: Sequence[AcknowledgedRegression] = ()
    expired: Sequence[AcknowledgedRegression] = ()
    unmatched_acks: Sequence[UnmatchedAck] = ()
    all_changes: Mapping[str, Sequence[ChangePoint]] = field(default_factory=dict)
    input: InputSummary | None = None
    cluster: str = ""
    suite: str = ""
    causes: Mapping[int, RunDiff] = field(default_factory=dict)
    functions: Mapping[tuple[str, int], Sequence[GrownFunction]] = field(default_factory=dict)


EMPTY_CONTEXT = RegressionContext()


class EvaluatedHistory(NamedTuple):
    """A history and its evaluations. Changes are reported from the run at `first_run` on."""

    history: RunHistory
    evaluations: Evaluations
    first_run: int
    context: RegressionContext


def get_history_verdict(evaluations: Evaluations, since: int) -> Verdict:
    """FAIL if a metric has an open regression from run `since` on; UNKNOWN if a latest value was not evaluated."""
    return merge_verdicts(evaluation.get_verdict(since) for evaluation in evaluations.values())


def get_history_exit_code(evaluations: Evaluations, since: int) -> ExitCode:
    return EXIT_CODES[get_history_verdict(evaluations, since)]


def render_changepoints_text(
    history: RunHistory, evaluations: Evaluations, since: int, context: RegressionContext = EMPTY_CONTEXT
) -> str:
    """Render each metric with a change from run `since` on, then the verdict."""
    lines = (
        *_render_body(history, evaluations, since, context),
        RULE,
        *_render_verdict(history, evaluations, since),
    )
    return "\n".join(lines) + "\n"


def _render_body(
    history: RunHistory, evaluations: Evaluations, since: int, context: RegressionContext
) -> Iterator[str]:
    """Render everything above the verdict."""
    if context.input:
        for label, text in describe_input(history, context.input):
            yield from format_row(label, text)
        yield ""
    changed = {name: _list_recent_changes(entry, since) for name, entry in evaluations.items()}
    for name, changes in changed.items():
        if changes:
            yield from _render_metric(history, name, changes, evaluations[name])
            yield ""
    yield from _render_unknown_metrics(evaluations)
    for name, evaluation in evaluations.items():
        if text := _describe_worse_outliers(history, name, evaluation):
            yield from format_row("OUTLIERS", text)
    yield from _render_too_new(context)
    for label, regressions, state in (
        ("ACKED", context.acknowledged, "until"),
        ("EXPIRED", context.expired, "was acknowledged until"),
    ):
        for regression in regressions:
            subject = f"{regression.metric} {format_change_since(history, regression.change)}"
            yield from format_row(label, f"{subject}; {state} {format_ack_terms(regression.ack)}")
    for entry in context.unmatched_acks:
        yield from format_row(
            "UNMATCHED", describe_unmatched_ack(entry, history.metrics, any(run.name for run in history.runs))
        )
    yield from _list_skipped_values(history, evaluations, since)
    yield from _render_unchanged(evaluations, changed, context)


def _render_unchanged(
    evaluations: Evaluations, changed: Mapping[str, Sequence[ChangePoint]], context: RegressionContext
) -> Iterator[str]:
    not_unchanged = {entry.metric for entry in context.acknowledged}
    not_unchanged |= {name for name, changes in changed.items() if changes or evaluations[name].unknown}
    not_unchanged |= {name for name, evaluation in evaluations.items() if evaluation.worse_outliers}
    if evaluations:
        yield from format_row("UNCHANGED", f"{len(evaluations.keys() - not_unchanged)} of {len(evaluations)} metrics")


def _render_too_new(context: RegressionContext) -> Iterator[str]:
    if context.too_new:
        names = format_name_list(context.too_new, MAX_NAMED_METRICS)
        reason = f"fewer than {MIN_DATA_POINTS} runs have measured them, so they are not evaluated: {names}"
        yield from format_row("TOO NEW", f"{len(context.too_new)} metrics: {reason}")


def _describe_worse_outliers(history: RunHistory, name: str, evaluation: MetricEvaluation) -> str:
    """List the recent runs that were far worse than their neighbours; "" if there are none."""
    outliers = []
    for index in evaluation.worse_outliers:
        run = history.runs[index]
        value = format_compact(history.metrics[name].values[index])
        outliers.append(f"{value} in {run.name or format_timestamp(run.at_s)}")
    return f"{name}: {', '.join(outliers)}" if outliers else ""


def describe_unmatched_ack(entry: UnmatchedAck, metrics: Iterable[str], has_run_names: bool = True) -> str:
    ack = entry.ack
    subject = f"the ack for {ack.metric} in run {ack.run} matches no"
    if entry.mismatch is AckMismatch.METRIC:
        similar = difflib.get_close_matches(ack.metric, metrics, n=1)
        advice = f"Did you mean {similar[0]}?" if similar else "Correct or remove it"
        return f"{subject} metric. {advice}"
    if entry.mismatch is AckMismatch.REGRESSION:
        return f"{subject} open regression. Correct its run, or remove it"
    if has_run_names:
        return f"{subject} run. Use the run that is shown as `first after`"
    return f"{subject} run. Add a column `run` to the file"


def _list_skipped_values(history: RunHistory, results: Evaluations, since: int) -> Iterator[str]:
    """Yield a line for each metric with measured values that were not evaluated."""
    for name, result in results.items():
        for positions, reason in (
            (history.metrics[name].infinite, "the value is infinite"),
            (result.short_baseline, f"a baseline needs {MIN_BASELINE_RUNS} runs at one level"),
        ):
            recent = [index for index in positions if index >= since]
            if recent:
                runs = format_count(len(recent), "run")
                start = format_timestamp(history.runs[recent[0]].at_s)
                yield from format_row("SKIPPED", f"{name}: {runs} from {start} on: {reason}")


def _render_unknown_metrics(evaluations: Evaluations) -> Iterator[str]:
    reasons = {name: evaluation.unknown for name, evaluation in evaluations.items() if evaluation.unknown}
    for reason, subjects in group_metrics_by_reason(reasons).items():
        for subject in subjects:
            yield from format_row("UNKNOWN", f"{subject}: {reason}")


def group_metrics_by_reason(reasons: Mapping[str, str]) -> dict[str, list[str]]:
    """Map each reason to the names of its metrics, or to their count if there are many."""
    groups: dict[str, list[str]] = {}
    for name, reason in reasons.items():
        groups.setdefault(reason, []).append(name)
    return {
        key: names if len(names) <= MAX_NAMED_METRICS else [f"{len(names)} metrics"] for key, names in groups.items()
    }


def format_change_since(history: RunHistory, change: ChangePoint) -> str:
    return f"{format_change_delta(change)} since {format_timestamp(history.runs[change.first_after].at_s)}"


def format_ack_terms(ack: Ack) -> str:
    """Return the ack's expiry date and reason."""
    return f"{_format_ack_expiry(ack)}: {ack.reason}"


def _format_ack_expiry(ack: Ack) -> str:
    return format_timestamp(ack.until_s)[:10]


def _list_recent_changes(evaluation: MetricEvaluation, since: int) -> list[ChangePoint]:
    return [change for change in evaluation.changes if change.first_after >= since]


def _render_metric(
    history: RunHistory,
    name: str,
    changes: Sequence[ChangePoint],
    evaluation: MetricEvaluation,
) -> Iterator[str]:
    metric = history.metrics[name]
    measured = sum(value is not None for value in metric.values)
    runs = f"measured by {measured} of {len(list_own_runs(history, metric))} runs"
    yield from format_row("METRIC", f"{name}: {DIRECTION_LABELS[metric.rules.worse]}, {runs}")
    marked_runs = list(_mark_change_runs(metric, changes))
    rows = [
        (str(index), format_timestamp(history.runs[index].at_s), format_compact(metric.values[index]), *cells)
        for index, *cells in marked_runs
    ]
    yield from render_table(TABLE_COLUMNS, rows)
    for change in changes:
        yield from _render_change_details(history, metric, change)
        labels = find_changed_labels(metric, change.last_before, change.first_after)
        for label, (old, new) in labels.items():
            yield from format_item(f"changed: {label} {old or '(empty)'} -> {new or '(empty)'}", 4)
    for index in evaluation.outliers:
        if any(index == marked_run[0] for marked_run in marked_runs):
            when = format_timestamp(history.runs[index].at_s)
            yield from format_item(f"run {index}, {when}: {format_compact(metric.values[index])} is an outlier")


def _mark_change_runs(metric: MetricSeries, changes: Sequence[ChangePoint]) -> Iterator[tuple[int, str, str]]:
    """Yield the index of each run around a change, with status and delta on the change's first run."""
    marks = {change.first_after: (format_change_status(change), format_change_delta(change)) for change in changes}
    for index in _select_runs_around(metric, changes):
        yield index, *marks.get(index, ("", ""))


def _select_runs_around(metric: MetricSeries, changes: Sequence[ChangePoint]) -> list[int]:
    """Return the runs with a value around each change."""
    measured = [index for index, value in enumerate(metric.values) if value is not None]
    indexes: set[int] = set()
    for change in changes:
        first = bisect_left(measured, change.first_after)
        indexes.update(measured[bisect_left(measured, change.last_before) : first + 1 + RUNS_SHOWN_AFTER_CHANGE])
    return sorted(indexes)


def _render_change_details(history: RunHistory, metric: MetricSeries, change: ChangePoint) -> Iterator[str]:
    last, first = history.runs[change.last_before], history.runs[change.first_after]
    between = f"between {format_timestamp(last.at_s)} and {format_timestamp(first.at_s)}"
    yield from format_item(f"{format_change_levels(change)} {between}, p {format_p_value(change.p)}")
    skipped = sum(change.last_before < index < change.first_after for index in list_own_runs(history, metric))
    if skipped:
        yield from format_item(f"runs between them without a valid value: {skipped}", 4)
    if change.resolved_by is not None:
        yield from format_item(f"resolved by {format_timestamp(history.runs[change.resolved_by].at_s)}", 4)
    for label, run in (("last before", last), ("first after", first)):
        if run.name or run.build_url:
            yield from format_item(f"{label}: {run.name}", 4)
        if run.build_url:
            # Do not wrap a link: it could not be opened.
            yield f"      {escape_unprintable(run.build_url)}"


def describe_causes(diff: RunDiff | None) -> Iterator[str]:
    """Yield a line for each recorded possible cause of a change, the versions first."""
    if diff is None:
        return
    yield from (f"changed: {format_version_change(change)}" for change in diff.version_changes)
    yield from (f"changed: {line}" for line in config_snapshot.format_config_changes(diff.config_changes))
    if diff.revision:
        yield f"changed: revision {' -> '.join(diff.revision)}"
    if diff.plan_changed:
        yield f"changed: {PLANS_DIFFER}"
    if diff.versions_unknown:
        yield "node versions are unknown for at least one of the runs"
    elif not (diff.version_changes or diff.config_changes.changed or diff.revision or diff.plan_changed):
        yield "no recorded version or setting changed between the runs"
    yield from config_snapshot.format_unrecorded_topics(diff.config_changes)


def format_p_value(p: float | None) -> str:
    """Values below MIN_SHOWN_P are rounding noise."""
    if p is None:
        return "?"
    return f"{p:.1g}" if p >= MIN_SHOWN_P else f"< {MIN_SHOWN_P:.0g}"


def format_change_status(change: ChangePoint) -> str:
    """Return the text for Orion's `is_changepoint` column."""
    if change.regression and change.status is ChangeStatus.CONFIRMED:
        return "regression"
    if change.regression:
        return str(change.status)
    return "better" if change.status is ChangeStatus.CONFIRMED else "better?"


def format_change_levels(change: ChangePoint) -> str:
    return f"{format_compact(change.before)} -> {format_compact(change.after)}"


def format_change_delta(change: ChangePoint) -> str:
    """Return a percentage of the old level, or the absolute change if that is meaningless."""
    if change.ratio is None or change.ratio > MAX_SHOWN_RATIO:
        difference = change.after - change.before
        return f"{'+' if difference >= 0 else ''}{format_compact(difference)}"
    return f"{100 * (change.ratio - 1):+.1f}%"


def _render_verdict(history: RunHistory, evaluations: Evaluations, since: int) -> Iterator[str]:
    code = get_history_exit_code(evaluations, since)
    yield from format_row("VERDICT", f"{get_history_verdict(evaluations, since).upper()}  exit code {int(code)}")
    recent = [
        (name, change) for name, evaluation in evaluations.items() for change in _list_recent_changes(evaluation, since)
    ]
    for name, change in recent:
        when = format_timestamp(history.runs[change.first_after].at_s)
        if is_open_regression(change):
            yield from format_item(f"{name} {format_change_delta(change)} since {when}")
        elif change.regression and change.status is ChangeStatus.SUSPECT:
            yield from format_item(f"{name} {format_change_delta(change)} in {when} only: run it again to confirm")


def render_changepoints_json(
    history: RunHistory, evaluations: Evaluations, since: int, context: RegressionContext = EMPTY_CONTEXT
) -> str:
    """Render the verdict and every metric with its changes."""
    code = get_history_exit_code(evaluations, since)
    return render_json_document(
        get_history_verdict(evaluations, since), code, None, changepoints_to_dict(history, evaluations, since, context)
    )


def changepoints_to_dict(
    history: RunHistory, evaluations: Evaluations, since: int, context: RegressionContext
) -> dict[str, Any]:
    """Return the JSON fields other than the verdict."""
    return {
        "cluster": context.cluster or None,
        "suite": context.suite or None,
        "too_new": dict(context.too_new),
        "known": [_acknowledged_to_dict(history, entry) for entry in context.acknowledged],
        "expired": [_acknowledged_to_dict(history, entry) for entry in context.expired],
        "unmatched_acks": [
            {"metric": entry.ack.metric, "run": entry.ack.run, "no_such": entry.mismatch}
            for entry in context.unmatched_acks
        ],
        "ignored_columns": list(context.input.labels) if context.input else [],
        **({"input": input_to_dict(context.input)} if context.input else {}),
        "metrics": [
            {
                "metric": name,
                **wire.to_dict(history.metrics[name].rules),
                "verdict": entry.get_verdict(since),
                "unknown": entry.unknown or None,
                "outliers": _list_runs(history, name, sorted({*entry.outliers, *entry.worse_outliers}), since),
                "infinite": _list_runs(history, name, history.metrics[name].infinite, since),
                "short_baseline": _list_runs(history, name, entry.short_baseline, since),
                **_changes_to_dict(history, context, name, _list_recent_changes(entry, since)),
            }
            for name, entry in evaluations.items()
        ],
    }


def _changes_to_dict(
    history: RunHistory, context: RegressionContext, name: str, changes: Sequence[ChangePoint]
) -> dict[str, list[dict[str, Any]]]:
    """Add the possible causes. An undecided regression stands apart, so that no reader takes it for a fix."""
    documents: dict[str, list[dict[str, Any]]] = {"changes": []}
    for change in changes:
        diff = context.causes.get(change.first_after)
        document = {**_change_to_dict(history, name, change), "causes": None if diff is None else wire.to_dict(diff)}
        if functions := context.functions.get((name, change.first_after)):
            document["functions"] = [wire.to_dict(grown) for grown in functions]
        documents.setdefault("undecided" if change.status is ChangeStatus.UNDECIDED else "changes", []).append(document)
    return documents


def _acknowledged_to_dict(history: RunHistory, regression: AcknowledgedRegression) -> dict[str, Any]:
    ack_fields = {"reason": regression.ack.reason, "expires": _format_ack_expiry(regression.ack)}
    return {
        "metric": regression.metric,
        **ack_fields,
        "change": _change_to_dict(history, regression.metric, regression.change),
    }


def _change_to_dict(history: RunHistory, name: str, change: ChangePoint) -> dict[str, Any]:
    runs = {
        key: None if index is None else _run_to_dict(history, name, index)
        for key, index in (
            ("last_before", change.last_before),
            ("first_after", change.first_after),
            ("resolved_by", change.resolved_by),
        )
    }
    labels = find_changed_labels(history.metrics[name], change.last_before, change.first_after)
    changed = {label: {"before": old, "after": new} for label, (old, new) in labels.items()}
    return {**wire.to_dict(change), **runs, "changed_labels": changed}


def _list_runs(history: RunHistory, name: str, positions: Sequence[int], since: int) -> list[dict[str, Any]]:
    return [_run_to_dict(history, name, index) for index in positions if index >= since]


def _run_to_dict(history: RunHistory, name: str, index: int) -> dict[str, Any]:
    run = history.runs[index]
    return {
        "id": index,
        "uuid": run.name or None,
        "timestamp": format_timestamp(run.at_s),
        "build_url": run.build_url or None,
        "value": history.metrics[name].values[index],
    }
