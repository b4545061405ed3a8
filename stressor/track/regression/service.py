"""Evaluate the history that `stressor changepoints` selects, from the database or from result files."""

import re
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

from stressor.base.common.parameters import parse_option_duration
from stressor.base.common.text import format_timestamp
from stressor.base.errors import ConfigError
from stressor.base.model.outcomes import Verdict
from stressor.track.history.service import open_existing_store
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.detect import evaluate_regressions
from stressor.track.regression.model import (
    RunHistory,
    describe_infinite_values,
    evaluate_history,
    flag_infinite_values,
    select_metrics,
)
from stressor.track.regression.overrides import RuleOverrides
from stressor.track.regression.render import EvaluatedHistory, RegressionContext, get_history_verdict
from stressor.track.regression.results import ambiguity, churn
from stressor.track.regression.results.collector import collect_results
from stressor.track.regression.results.history import build_history, reread_results
from stressor.track.regression.results.model import LoadedHistory, ResultSet
from stressor.track.regression.results.problems import list_recent_problems
from stressor.track.regression.stored import find_latest_run, judge_history
from stressor.track.regression.verdict import HistoryVerdict
from stressor.track.tables.model import ReadOptions
from stressor.track.tables.options import print_warning
from stressor.track.tables.times import parse_time

_DURATION = re.compile(r"([\d.]+(d|h|m|s))+")
MAX_SHOWN_REASONS = 5


@dataclass(frozen=True, slots=True)
class ChangeQuery:
    """What to evaluate. `acks` is None without --ack, and `metrics` is empty for all."""

    overrides: RuleOverrides
    acks: Sequence[Ack] | None
    metrics: Sequence[str]
    since: str | None


def evaluate_stored_history(
    query: ChangeQuery, store: str | None, cluster: str | None, suite: str | None
) -> HistoryVerdict:
    """Judge the suite of the latest matching run. Raises ConfigError or HistoryError."""
    rules, acks = query.overrides, query.acks or ()
    with open_existing_store(store) as database:
        last = find_latest_run(database, cluster, suite)
        verdict = judge_history(database, last, rules, acks, query.metrics, is_whole=query.acks is None)
        if not verdict.series.keys() >= {*rules.worse, *rules.precision, *query.metrics}:
            stored = [
                item for item in database.list_metrics() if (item.cluster, item.suite) == (last.cluster, last.suite)
            ]
            names = [*verdict.series, *(f"{metric.phase}/{metric.name}" for metric in stored)]
            _require_metrics(list(dict.fromkeys(names)), (*rules.worse, *rules.precision, *query.metrics))
    first_run = _find_first_run([run.started_unix_s for run in verdict.runs], query.since)
    return replace(
        verdict,
        regressions=[regression for regression in verdict.regressions if regression.first_after >= first_run],
        changes={
            name: [change for change in changes if change.first_after >= first_run]
            for name, changes in verdict.changes.items()
        },
        # The ack of another metric may well match a regression that was not looked for.
        unmatched_acks=() if query.metrics else verdict.unmatched_acks,
    )


def evaluate_result_files(query: ChangeQuery, path: str, options: ReadOptions) -> EvaluatedHistory:
    """Evaluate a file or directory, and print its warnings. Raises ConfigError."""
    results = collect_results(path, options)
    loaded = build_history(results, query.overrides.defaults, options)
    _require_metrics(_list_metric_names(loaded.history), (*options.counters, *options.gauges))
    _print_warnings(results.name, loaded, query)
    result = _evaluate_query(query, loaded.history, RegressionContext(input=loaded.summary))
    result = _set_aside_short_series(result, query.metrics)
    result = result._replace(evaluations=churn.explain_missing_values(loaded, result.evaluations, options))
    reasons = [
        *list_recent_problems(result.history, loaded.summary.problems),
        *ambiguity.list_unread_columns(loaded, options),
        *ambiguity.list_placeholder_values(result.history, loaded.files, options),
        *ambiguity.list_merged_runs(loaded, result.evaluations, options),
    ]
    other_results = _compare_other_readings(query, results, loaded, options, result)
    for reason in (*reasons, *other_results)[:MAX_SHOWN_REASONS]:
        print_warning(results.name, reason)
    # After a failure, another reading can only question that failure. It makes no other metric unknown.
    if get_history_verdict(result.evaluations, result.first_run) is not Verdict.FAIL:
        reasons += other_results
    if not reasons:
        return result
    # These concern the whole input, so no metric may pass. A regression still fails.
    more = f" (and {len(reasons) - 1} more)" if len(reasons) > 1 else ""
    evaluations = dict(result.evaluations)
    for name, evaluation in result.evaluations.items():
        # Outliers may only be a symptom of how the input was read.
        if not evaluation.unknown or evaluation.worse_outliers:
            evaluations[name] = replace(evaluation, unknown=reasons[0] + more)
    return result._replace(evaluations=evaluations)


def _set_aside_short_series(result: EvaluatedHistory, requested: Sequence[str]) -> EvaluatedHistory:
    """Turn the series without a baseline into a note, so that the others get a verdict."""
    too_new = churn.find_short_series(result.history, requested)
    learning = {name: result.history.metrics[name] for name in too_new}
    evaluations = {name: evaluation for name, evaluation in result.evaluations.items() if name not in too_new}
    return result._replace(evaluations=evaluations, context=replace(result.context, too_new=too_new, learning=learning))


def _compare_other_readings(
    query: ChangeQuery, results: ResultSet, loaded: LoadedHistory, options: ReadOptions, result: EvaluatedHistory
) -> list[str]:
    """Return a reason for each other reading of the files that has another result."""
    history, evaluations, first_run, context = result
    # A series that has recent infinite values cannot pass as it is, and has them in every reading.
    if any(describe_infinite_values(history, metric) for metric in history.metrics.values()):
        return []
    families = [metric.family for metric in history.metrics.values()] if query.metrics else []

    # The readings of all possible counters have the same options.
    @lru_cache(maxsize=1)
    def load_history(other_options: ReadOptions) -> RunHistory:
        other = build_history(reread_results(results, other_options), query.overrides.defaults, other_options)
        return query.overrides.apply_to(select_metrics(other.history, families))

    changes = context.all_changes or {name: evaluation.changes for name, evaluation in evaluations.items()}
    regressions = ambiguity.list_regressions(history, changes)
    since_s = history.runs[first_run].at_s if first_run else 0.0
    has_failed = get_history_verdict(evaluations, first_run) is Verdict.FAIL
    reasons = []
    for reading in ambiguity.list_other_readings(loaded, options):
        is_selected = bool(select_metrics(history, reading.metrics).metrics)
        if not is_selected:
            continue
        if reason := ambiguity.compare_reading(reading, load_history, regressions, since_s, has_failed):
            reasons.append(reason)
    if not reasons and not has_failed:
        reasons += ambiguity.list_unlabelled_series(history, options, regressions, since_s)
    return reasons


def _print_warnings(name: str, loaded: LoadedHistory, query: ChangeQuery) -> None:
    """Raises ConfigError if --since needs dates that the files lack."""
    if not all(file.has_dates for file in loaded.files):
        problem = f"time {loaded.history.runs[0].at_s:.15g} is not a date"
        advice = "Write dates, or pass --time-format unix if it is seconds since 1970"
        if _DURATION.fullmatch(query.since or ""):
            raise ConfigError((f"{name}: {problem}, so --since cannot count days. {advice}",))
        print_warning(name, f"{problem}; it only orders the runs, and no ack expires. {advice}")
    for file in loaded.files:
        for warning in file.warnings:
            print_warning(file.name, warning)


def _evaluate_query(query: ChangeQuery, history: RunHistory, context: RegressionContext) -> EvaluatedHistory:
    overrides, acks, names = query.overrides, query.acks, query.metrics
    available = _list_metric_names(history)
    _require_metrics(available, (*overrides.worse, *overrides.precision, *names))
    if names:
        history = select_metrics(history, names)
        selected = {*names, *_list_metric_names(history)}
        acks = acks and [ack for ack in acks if ack.metric in selected or ack.metric not in available]
    history = overrides.apply_to(history)
    first_run = _find_first_run([run.at_s for run in history.runs], query.since)
    if acks is None:
        return EvaluatedHistory(history, flag_infinite_values(history, evaluate_history(history)), first_run, context)
    status = evaluate_regressions(history, acks)
    context = replace(
        context,
        acknowledged=status.acknowledged,
        expired=status.expired,
        unmatched_acks=status.unmatched_acks,
        all_changes=status.all_changes,
    )
    return EvaluatedHistory(history, flag_infinite_values(history, status.evaluations), first_run, context)


def _list_metric_names(history: RunHistory) -> list[str]:
    """Return the names that an option may use: those of the series, and those of their metrics."""
    families = (metric.family for metric in history.metrics.values() if metric.family)
    return list(dict.fromkeys((*history.metrics, *families)))


def _require_metrics(available: Sequence[str], names: Sequence[str]) -> None:
    """Raise ConfigError if a named metric does not exist."""
    errors = [f"no run has measured {name!a}" for name in names if name not in available]
    if errors:
        raise ConfigError((*errors, f"available metrics: {', '.join(map(ascii, available))}"))


def _find_first_run(starts_s: Sequence[float], since: str | None) -> int:
    """Return the index of the first run after --since. Raises ConfigError if there is none."""
    if since is None:
        return 0
    try:
        newest_s = starts_s[-1]
        since_s = newest_s - parse_option_duration(since) if _DURATION.fullmatch(since) else parse_time(since)
        if since_s > newest_s:
            raise ValueError(f"no run matches; the latest started at {format_timestamp(newest_s)}")
    except ValueError as error:
        raise ConfigError((f"--since {since}: {error}",)) from error
    return bisect_left(starts_s, since_s)
