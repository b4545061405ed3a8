"""`stressor changepoints`: find the run in which a metric regressed, from the history or from a file."""

import re
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar

import click

from stressor.common.options import combine_options, output_option, parse_option_duration
from stressor.common.text import format_timestamp
from stressor.config.yaml_loader import read_yaml
from stressor.errors import ConfigError
from stressor.history.model import StoredRun
from stressor.history.service import open_existing_store, store_option
from stressor.regression import render as regression_render
from stressor.regression import sources
from stressor.regression.detect import Ack, evaluate_regressions, find_unmatched_acks
from stressor.regression.model import MetricSeries, RunHistory, evaluate_history, flag_infinite_values
from stressor.regression.sources import parse_acks
from stressor.stats.changepoint import MAX_P, DetectionRules, MetricEvaluation, WorseDirection
from stressor.tables.model import normalize_text
from stressor.tables.numbers import DecimalMark
from stressor.tables.options import decimal_option, print_warning, read_table_text
from stressor.tables.times import NAMED_FORMATS

T = TypeVar("T")
DAY_S = 86400.0


@dataclass(frozen=True, slots=True)
class RuleOverrides:
    """Detection rules from the command line: per metric, and `defaults` for metrics without other rules."""

    defaults: DetectionRules
    worse: Mapping[str, WorseDirection]
    precision: Mapping[str, float]

    @classmethod
    def from_options(cls, directions: Sequence[str], precisions: Sequence[str], max_p: float) -> "RuleOverrides":
        """Raises ConfigError for a malformed option."""
        worse, default_worse = _parse_rule_option("--worse", directions, sources.parse_worse)
        precision, default_precision = _parse_rule_option("--precision", precisions, sources.parse_precision)
        defaults = DetectionRules(default_precision or 0.0, default_worse or WorseDirection.EITHER, max_p)
        return cls(defaults, worse, precision)

    def apply_to(self, history: RunHistory) -> RunHistory:
        """Return the history with the per-metric overrides applied."""
        metrics = dict(history.metrics)
        for name in metrics.keys() & self.worse.keys():
            metrics[name] = _replace_rules(metrics[name], worse=self.worse[name])
        for name in metrics.keys() & self.precision.keys():
            metrics[name] = _replace_rules(metrics[name], precision=self.precision[name])
        return replace(history, metrics=metrics)


_RULE_OPTIONS = (
    click.option(
        "--worse",
        "directions",
        multiple=True,
        metavar="[METRIC=]higher|lower|either",
        help="Direction in which a metric gets worse. Without METRIC, sets the default.",
    ),
    click.option(
        "--precision",
        "precisions",
        multiple=True,
        metavar="[METRIC=]NUMBER",
        help="Smallest difference that counts as a change, in the metric's unit.",
    ),
    click.option(
        "--max-p",
        type=click.FloatRange(0, 1, min_open=True, max_open=True),
        default=MAX_P,
        show_default=True,
        help="Significance level. 0.001 finds small changes sooner, with more false positives.",
    ),
)


def rule_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that `RuleOverrides.from_options` reads."""
    return combine_options(*_RULE_OPTIONS)(command)


ack_option = click.option(
    "--ack", metavar="FILE", help="YAML file of acknowledged regressions, which do not fail the result."
)


def load_acks(ack: str | None) -> tuple[Ack, ...]:
    """Load the --ack file, if any. Raises ConfigError."""
    return () if ack is None else parse_acks(read_yaml(Path(ack)))


def _check_time_format(_: click.Context, __: click.Parameter, value: str | None) -> str | None:
    if value is not None and value not in NAMED_FORMATS and "%" not in value:
        raise click.BadParameter(f"use {', '.join(NAMED_FORMATS)}, or a pattern such as %d%m%Y")
    return value


@click.command("changepoints")
@click.argument(
    "file", required=False, help="CSV or JSON file of measurements; - for standard input. Default: the history."
)
@rule_options
@click.option("--metric", "names", multiple=True, metavar="METRIC", help="Evaluate only this metric. Repeatable.")
@click.option(
    "--since",
    metavar="TIME|DURATION",
    help="Report only changes since this time, or this long before the latest run (14d, 36h).",
)
@click.option(
    "--ack", metavar="FILE", help="YAML file of acknowledged regressions. With it, improvements are shown only once."
)
@click.option(
    "--time-format",
    metavar="FORMAT",
    callback=_check_time_format,
    help=f"For ambiguous times in FILE: {', '.join(NAMED_FORMATS)}, or a strptime pattern.",
)
@decimal_option
@click.option(
    "--label",
    "labels",
    multiple=True,
    metavar="COLUMN",
    help="Read this numeric column of FILE as a label, not as a metric.",
)
@click.option("--cluster", help="Use only stored runs on this cluster.")
@click.option("--suite", help="Use only stored runs of this suite.")
@store_option
@output_option
def changepoints_command(
    file: str | None,
    directions: tuple[str, ...],
    precisions: tuple[str, ...],
    max_p: float,
    names: tuple[str, ...],
    since: str | None,
    ack: str | None,
    time_format: str | None,
    decimal: DecimalMark | None,
    labels: tuple[str, ...],
    cluster: str | None,
    suite: str | None,
    store: str | None,
    output: str,
) -> None:
    """Find the runs in which a metric became worse or better.

    Without FILE, evaluates the suite of the latest run in the history (see `stressor history import`). FILE (- for
    stdin) is CSV or JSON with the columns time, metric and value, or time and one column per metric.
    See `stressor docs nightly`.

    Exit codes: 0 no confirmed regression, 8 confirmed regression, 6 some metrics could not be evaluated.

    \b
    Example:
      stressor changepoints --since 14d
    """
    names, labels = tuple(map(normalize_text, names)), tuple(map(normalize_text, labels))
    overrides = RuleOverrides.from_options(directions, precisions, max_p)
    acks = None if ack is None else load_acks(ack)
    context, stored_runs = regression_render.EMPTY_CONTEXT, tuple[StoredRun, ...]()
    if file is None:
        if time_format or decimal or labels:
            raise click.UsageError("--time-format, --decimal and --label need a FILE")
        with open_existing_store(store) as database:
            last = sources.find_latest_run(database, cluster, suite)
            suite_history = sources.read_suite_history(database, last, overrides.defaults)
        history, stored_runs = suite_history.history, suite_history.stored_runs
        context = regression_render.RegressionContext(last.cluster, last.suite, suite_history.too_new)
    elif cluster or suite or store:
        raise click.UsageError("--cluster, --suite and --store cannot be used with FILE")
    else:
        options = sources.ReadOptions(time_format, decimal, names, labels)
        needs_dates = since is not None and since.endswith("d")
        loaded = _load_history(file, overrides.defaults, options, needs_dates)
        history, context = loaded.history, regression_render.RegressionContext(label_columns=loaded.label_columns)
    _require_metrics((*history.metrics, *context.too_new), (*overrides.worse, *overrides.precision, *names))
    if names:
        excluded = {*history.metrics, *context.too_new} - set(names)
        acks = acks and tuple(entry for entry in acks if entry.metric not in excluded)
        history, context = _select_metrics(history, names), context.select_metrics(names)
    history = overrides.apply_to(history)
    first = _find_first_run(history, since)
    evaluations, context = _evaluate_history(history, acks, context)
    if stored_runs:
        with open_existing_store(store) as database:
            context = replace(context, causes=sources.find_causes(database, stored_runs, evaluations))
    render = (
        regression_render.render_changepoints_json if output == "json" else regression_render.render_changepoints_text
    )
    click.echo(render(history, evaluations, first, context), nl=False)
    raise SystemExit(int(regression_render.get_history_exit_code(evaluations, first)))


def _evaluate_history(
    history: RunHistory, acks: Sequence[Ack] | None, context: regression_render.RegressionContext
) -> tuple[Mapping[str, MetricEvaluation], regression_render.RegressionContext]:
    """Return each metric's evaluation, and the context with the status of the acks."""
    if acks is None:
        return flag_infinite_values(history, evaluate_history(history)), context
    status = evaluate_regressions(history, acks)
    context = replace(context, acknowledged=status.acknowledged, expired=status.expired)
    unmatched = find_unmatched_acks(history, acks, status.cache)
    return flag_infinite_values(history, status.evaluations), context.with_unmatched_acks(unmatched)


def _load_history(
    file: str, defaults: DetectionRules, options: sources.ReadOptions, needs_dates: bool
) -> sources.HistoryFile:
    """Read the file and print its warnings. Raises ConfigError."""
    name = "stdin" if file == "-" else file
    loaded = sources.parse_history(read_table_text(file), name, defaults, options)
    if not loaded.has_dates:
        problem = f"time {loaded.history.runs[0].at_s:.15g} is not a date"
        advice = "Write dates, or pass --time-format unix if it is seconds since 1970"
        if needs_dates:
            raise ConfigError((f"{name}: {problem}, so --since cannot count days. {advice}",))
        print_warning(name, f"{problem}; it only orders the runs, and no ack expires. {advice}")
    for warning in loaded.warnings:
        print_warning(name, warning)
    return loaded


def _replace_rules(metric: MetricSeries, **rules: Any) -> MetricSeries:
    return replace(metric, rules=replace(metric.rules, **rules))


def _parse_rule_option(
    option: str, arguments: Sequence[str], parse: Callable[[object], T]
) -> tuple[dict[str, T], T | None]:
    """Return the values given for named metrics, and the default."""
    named: dict[str, T] = {}
    default: T | None = None
    for argument in arguments:
        name, _, value = argument.rpartition("=")
        try:
            if name:
                named[normalize_text(name)] = parse(value)
            else:
                default = parse(value)
        except ValueError as error:
            raise ConfigError((f"{option} {argument}: {error}",)) from error
    return named, default


def _require_metrics(available: Sequence[str], names: Sequence[str]) -> None:
    """Raise ConfigError if a named metric does not exist."""
    errors = [f"no run has measured {name!a}" for name in names if name not in available]
    if errors:
        raise ConfigError((*errors, f"available metrics: {', '.join(map(ascii, available))}"))


def _select_metrics(history: RunHistory, names: Sequence[str]) -> RunHistory:
    chosen = {name: history.metrics[name] for name in names if name in history.metrics}
    return replace(history, metrics=chosen)


def _find_first_run(history: RunHistory, since: str | None) -> int:
    """Return the index of the first run after --since. Raises ConfigError if there is none."""
    if since is None:
        return 0
    is_duration = re.fullmatch(r"([\d.]+(d|h|m|s))+", since)
    try:
        newest_s = history.runs[-1].at_s
        since_s = newest_s - parse_option_duration(since) if is_duration else sources.parse_time(since)
        if since_s > newest_s:
            raise ValueError(f"no run matches; the latest started at {format_timestamp(newest_s)}")
    except ValueError as error:
        raise ConfigError((f"--since {since}: {error}",)) from error
    return bisect_left([run.at_s for run in history.runs], since_s)
