"""`stressor changepoints`: find the run in which a metric regressed, from the history or from a file."""

import re
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar

import click

from stressor.cli import nights_file, nights_store
from stressor.cli.options import together
from stressor.cli.output import output_option
from stressor.cli.stores import opened, store_option
from stressor.cli.table_file import decimal_option, print_warning, read_table_text
from stressor.config.acks import parse_acks
from stressor.config.yamlfile import read_yaml
from stressor.core.changepoint import MAX_P, Judgement, Rules, Worse
from stressor.core.nights import History, Metric, flag_infinite_values, judged
from stressor.core.past import PastRun
from stressor.core.tonight import Ack, find_unmatched_acks, tonight
from stressor.errors import ConfigError
from stressor.report import changepoints as report
from stressor.report.lines import moment
from stressor.tables.model import normalize_text
from stressor.tables.numbers import DecimalMark
from stressor.tables.times import NAMED_FORMATS

T = TypeVar("T")
DAY_S = 86400.0


@dataclass(frozen=True, slots=True)
class Ruling:
    """Detection rules from the command line: per metric, and `defaults` for metrics without other rules."""

    defaults: Rules
    worse: Mapping[str, Worse]
    precision: Mapping[str, float]

    @classmethod
    def of(cls, directions: Sequence[str], precisions: Sequence[str], max_p: float) -> "Ruling":
        """Raises ConfigError for a malformed option."""
        worse, every_worse = _rules("--worse", directions, nights_file.parse_worse)
        precision, every_precision = _rules("--precision", precisions, nights_file.parse_precision)
        defaults = Rules(every_precision or 0.0, every_worse or Worse.EITHER, max_p)
        return cls(defaults, worse, precision)

    def over(self, history: History) -> History:
        """Return the history with the per-metric overrides applied."""
        metrics = dict(history.metrics)
        for name in metrics.keys() & self.worse.keys():
            metrics[name] = _ruled(metrics[name], worse=self.worse[name])
        for name in metrics.keys() & self.precision.keys():
            metrics[name] = _ruled(metrics[name], precision=self.precision[name])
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
    return together(*_RULE_OPTIONS)(command)


ack_option = click.option(
    "--ack", metavar="FILE", help="YAML file of acknowledged regressions, which do not fail the result."
)


def accepted(ack: str | None) -> tuple[Ack, ...]:
    """Load the --ack file, if any. Raises ConfigError."""
    return () if ack is None else parse_acks(read_yaml(Path(ack)))


def _check_time_format(_: click.Context, __: click.Parameter, value: str | None) -> str | None:
    if value is not None and value not in NAMED_FORMATS and "%" not in value:
        raise click.BadParameter(f"use {', '.join(NAMED_FORMATS)}, or a pattern such as %d%m%Y")
    return value


@click.command("changepoints")
@click.argument("file", required=False)
@rule_options
@click.option("--metric", "names", multiple=True, metavar="METRIC", help="Evaluate only this metric. Repeatable.")
@click.option("--since", metavar="TIME|Nd", help="Report only changes since this time, or in the last N days (14d).")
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
def changepoints(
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
    stdin) is CSV or JSON with the columns time, metric and value, or time and one column per metric (docs/tables.md).

    Exit codes: 0 no confirmed regression, 8 confirmed regression, 6 some metrics could not be evaluated.

    \b
    Example:
      stressor changepoints --since 14d
    """
    names, labels = tuple(map(normalize_text, names)), tuple(map(normalize_text, labels))
    rules = Ruling.of(directions, precisions, max_p)
    acks = None if ack is None else accepted(ack)
    context, past = report.NOTHING, tuple[PastRun, ...]()
    if file is None:
        if time_format or decimal or labels:
            raise click.UsageError("--time-format, --decimal and --label need a FILE")
        with opened(store) as kept:
            last = nights_store.newest(kept, cluster, suite)
            nights = nights_store.read(kept, last, rules.defaults)
        history, past = nights.history, nights.past
        context = report.Context(last.cluster, last.suite, nights.young)
    elif cluster or suite or store:
        raise click.UsageError("--cluster, --suite and --store cannot be used with FILE")
    else:
        options = nights_file.ReadOptions(time_format, decimal, names, labels)
        needs_dates = since is not None and since.endswith("d")
        loaded = _load_history(file, rules.defaults, options, needs_dates)
        history, context = loaded.history, report.Context(label_columns=loaded.label_columns)
    _require((*history.metrics, *context.young), (*rules.worse, *rules.precision, *names))
    if names:
        excluded = {*history.metrics, *context.young} - set(names)
        acks = acks and tuple(entry for entry in acks if entry.metric not in excluded)
        history, context = _only(history, names), context.only(names)
    history = rules.over(history)
    first = _first(history, since)
    found, context = _evaluate_history(history, acks, context)
    if past:
        with opened(store) as kept:
            context = replace(context, causes=nights_store.causes(kept, past, found))
    show = report.as_json if output == "json" else report.text
    click.echo(show(history, found, first, context), nl=False)
    raise SystemExit(int(report.exit_code(found, first)))


def _evaluate_history(
    history: History, acks: Sequence[Ack] | None, context: report.Context
) -> tuple[Mapping[str, Judgement], report.Context]:
    """Return each metric's evaluation, and the context with the status of the acks."""
    if acks is None:
        return flag_infinite_values(history, judged(history)), context
    status = tonight(history, acks)
    context = replace(context, known=status.known, expired=status.expired)
    unmatched = find_unmatched_acks(history, acks, status.kept)
    return flag_infinite_values(history, status.found), context.with_unmatched_acks(unmatched)


def _load_history(
    file: str, defaults: Rules, options: nights_file.ReadOptions, needs_dates: bool
) -> nights_file.HistoryFile:
    """Read the file and print its warnings. Raises ConfigError."""
    name = "stdin" if file == "-" else file
    loaded = nights_file.parse_history(read_table_text(file), name, defaults, options)
    if not loaded.has_dates:
        problem = f"time {loaded.history.runs[0].at_s:.15g} is not a date"
        advice = "Write dates, or pass --time-format unix if it is seconds since 1970"
        if needs_dates:
            raise ConfigError((f"{name}: {problem}, so --since cannot count days. {advice}",))
        print_warning(name, f"{problem}; it only orders the runs, and no ack expires. {advice}")
    for warning in loaded.warnings:
        print_warning(name, warning)
    return loaded


def _ruled(metric: Metric, **rules: Any) -> Metric:
    return replace(metric, rules=replace(metric.rules, **rules))


def _rules(option: str, words: Sequence[str], read: Callable[[object], T]) -> tuple[dict[str, T], T | None]:
    """Return the values given for named metrics, and the default."""
    named: dict[str, T] = {}
    every: T | None = None
    for word in words:
        name, _, value = word.rpartition("=")
        try:
            if name:
                named[normalize_text(name)] = read(value)
            else:
                every = read(value)
        except ValueError as error:
            raise ConfigError((f"{option} {word}: {error}",)) from error
    return named, every


def _require(known: Sequence[str], names: Sequence[str]) -> None:
    """Raise ConfigError if a named metric does not exist."""
    mistakes = [f"no run has measured {name!a}" for name in names if name not in known]
    if mistakes:
        raise ConfigError((*mistakes, f"available metrics: {', '.join(map(ascii, known))}"))


def _only(history: History, names: Sequence[str]) -> History:
    chosen = {name: history.metrics[name] for name in names if name in history.metrics}
    return replace(history, metrics=chosen)


def _first(history: History, since: str | None) -> int:
    """Return the index of the first run after --since. Raises ConfigError if there is none."""
    if since is None:
        return 0
    days = re.fullmatch(r"(\d{1,6})d", since)
    try:
        newest_s = history.runs[-1].at_s
        since_s = newest_s - int(days[1]) * DAY_S if days else nights_file.parse_time(since)
        if since_s > newest_s:
            raise ValueError(f"no run matches; the latest started at {moment(newest_s)}")
    except ValueError as error:
        raise ConfigError((f"--since {since}: {error}",)) from error
    return bisect_left([run.at_s for run in history.runs], since_s)
