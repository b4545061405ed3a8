"""Evaluate the history that `stressor changepoints` selects, from the database or from a file."""

import re
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from stressor.common.parameters import parse_option_duration
from stressor.common.text import format_timestamp
from stressor.errors import ConfigError
from stressor.history.service import open_existing_store
from stressor.regression import sources
from stressor.regression.detect import Ack, evaluate_regressions
from stressor.regression.file_source import ReadOptions, parse_history, parse_time
from stressor.regression.model import RunHistory, evaluate_history, flag_infinite_values
from stressor.regression.overrides import RuleOverrides
from stressor.regression.render import RegressionContext
from stressor.stats.changepoint import MetricEvaluation
from stressor.tables.options import print_warning, read_table_text

_DURATION = re.compile(r"([\d.]+(d|h|m|s))+")


@dataclass(frozen=True, slots=True)
class ChangeQuery:
    """What to evaluate. `acks` is None without --ack, and `metrics` is empty for all."""

    overrides: RuleOverrides
    acks: Sequence[Ack] | None
    metrics: Sequence[str]
    since: str | None


class EvaluatedHistory(NamedTuple):
    """A history and its evaluations. Changes are reported from the run at `first_run` on."""

    history: RunHistory
    evaluations: Mapping[str, MetricEvaluation]
    first_run: int
    context: RegressionContext


def evaluate_stored_history(
    query: ChangeQuery, store: str | None, cluster: str | None, suite: str | None
) -> EvaluatedHistory:
    """Evaluate the suite of the latest matching run. Raises ConfigError or HistoryError."""
    with open_existing_store(store) as database:
        last = sources.find_latest_run(database, cluster, suite)
        named = (*query.metrics, *query.overrides.worse, *query.overrides.precision)
        stored = sources.read_suite_history(database, last, query.overrides.defaults, requested=named)
        result = _evaluate_query(query, stored.history, build_context(stored))
        causes = sources.find_causes(database, stored.stored_runs, result.evaluations)
    return result._replace(context=replace(result.context, causes=causes))


def build_context(stored: sources.SuiteHistory) -> RegressionContext:
    """Describe a stored history. The causes and acks are added after its evaluation."""
    last = stored.stored_runs[-1]
    return RegressionContext(
        last.cluster, last.suite, stored.too_new, learning=stored.learning, new_series=stored.new_series
    )


def evaluate_history_file(query: ChangeQuery, file: str, options: ReadOptions) -> EvaluatedHistory:
    """Evaluate a file and print its warnings. Raises ConfigError."""
    name = "stdin" if file == "-" else file
    loaded = parse_history(read_table_text(file), name, query.overrides.defaults, options)
    if not loaded.has_dates:
        problem = f"time {loaded.history.runs[0].at_s:.15g} is not a date"
        advice = "Write dates, or pass --time-format unix if it is seconds since 1970"
        if _DURATION.fullmatch(query.since or ""):
            raise ConfigError((f"{name}: {problem}, so --since cannot count days. {advice}",))
        print_warning(name, f"{problem}; it only orders the runs, and no ack expires. {advice}")
    for warning in loaded.warnings:
        print_warning(name, warning)
    return _evaluate_query(query, loaded.history, RegressionContext(label_columns=loaded.label_columns))


def _evaluate_query(query: ChangeQuery, history: RunHistory, context: RegressionContext) -> EvaluatedHistory:
    overrides, acks, names = query.overrides, query.acks, query.metrics
    available = (*history.metrics, *context.too_new)
    _require_metrics(available, (*overrides.worse, *overrides.precision, *names))
    if names:
        acks = acks and [ack for ack in acks if ack.metric in names or ack.metric not in available]
        history = replace(history, metrics={name: history.metrics[name] for name in names if name in history.metrics})
        too_new = {name: runs for name, runs in context.too_new.items() if name in names}
        context = replace(context, too_new=too_new, learning={name: context.learning[name] for name in too_new})
    history = overrides.apply_to(history)
    first_run = _find_first_run(history, query.since)
    if acks is None:
        return EvaluatedHistory(history, flag_infinite_values(history, evaluate_history(history)), first_run, context)
    status = evaluate_regressions(history, acks)
    evaluations = flag_infinite_values(history, status.evaluations)
    return EvaluatedHistory(history, evaluations, first_run, context.with_acks(status))


def _require_metrics(available: Sequence[str], names: Sequence[str]) -> None:
    """Raise ConfigError if a named metric does not exist."""
    errors = [f"no run has measured {name!a}" for name in names if name not in available]
    if errors:
        raise ConfigError((*errors, f"available metrics: {', '.join(map(ascii, available))}"))


def _find_first_run(history: RunHistory, since: str | None) -> int:
    """Return the index of the first run after --since. Raises ConfigError if there is none."""
    if since is None:
        return 0
    try:
        newest_s = history.runs[-1].at_s
        since_s = newest_s - parse_option_duration(since) if _DURATION.fullmatch(since) else parse_time(since)
        if since_s > newest_s:
            raise ValueError(f"no run matches; the latest started at {format_timestamp(newest_s)}")
    except ValueError as error:
        raise ConfigError((f"--since {since}: {error}",)) from error
    return bisect_left([run.at_s for run in history.runs], since_s)
