"""`stressor changepoints`: which run made a metric worse, by the store of runs or by a file."""

import re
import sys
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
from stressor.config.acks import parse_acks
from stressor.config.yamlfile import read_yaml
from stressor.core.changepoint import MAX_P, Judgement, Rules, Worse
from stressor.core.nights import History, Metric, judged
from stressor.core.past import PastRun
from stressor.core.tonight import Ack, tonight
from stressor.errors import ConfigError
from stressor.report import changepoints as report
from stressor.report.lines import moment

T = TypeVar("T")
DAY_S = 86400.0


@dataclass(frozen=True, slots=True)
class Ruling:
    """What the command line says of metrics: by name, and `defaults` for those of which nothing
    else says it."""

    defaults: Rules
    worse: Mapping[str, Worse]
    precision: Mapping[str, float]

    @classmethod
    def of(cls, directions: Sequence[str], precisions: Sequence[str], max_p: float) -> "Ruling":
        """Raises ConfigError for words that cannot be read."""
        worse, every_worse = _rules("--worse", directions, nights_file.worse)
        precision, every_precision = _rules("--precision", precisions, nights_file.precision)
        defaults = Rules(every_precision or 0.0, every_worse or Worse.EITHER, max_p)
        return cls(defaults, worse, precision)

    def over(self, history: History) -> History:
        """The history with what was said of its metrics by name, over what they say themselves."""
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
        help="Which way a metric gets worse; without METRIC: those of which nothing else says it.",
    ),
    click.option(
        "--precision",
        "precisions",
        multiple=True,
        metavar="[METRIC=]NUMBER",
        help="The least difference that counts, in the metric's unit.",
    ),
    click.option(
        "--max-p",
        type=click.FloatRange(0, 1, min_open=True, max_open=True),
        default=MAX_P,
        show_default=True,
        help="How likely chance may be; 0.001 shows small changes sooner, and false ones.",
    ),
)


def rule_options(command: Callable[..., None]) -> Callable[..., None]:
    """The options that `Ruling.of` takes."""
    return together(*_RULE_OPTIONS)(command)


ack_option = click.option("--ack", metavar="FILE", help="Changes that are known, and do not count.")


def accepted(ack: str | None) -> tuple[Ack, ...]:
    """Those in the file that `ack_option` names. Raises ConfigError."""
    return () if ack is None else parse_acks(read_yaml(Path(ack)))


@click.command()
@click.argument("file", required=False)
@rule_options
@click.option("--metric", "names", multiple=True, metavar="METRIC", help="Only this one.")
@click.option(
    "--since", metavar="TIME|Nd", help="Only changes from then on; 14d: the last 14 days."
)
@click.option(
    "--ack", metavar="FILE", help="Changes that are known: not counted, and good news told once."
)
@click.option("--cluster", help="Of the store: only runs on this cluster.")
@click.option("--suite", help="Of the store: only runs of this suite.")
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
    cluster: str | None,
    suite: str | None,
    store: str | None,
    output: str,
) -> None:
    """Say which run made a metric worse, or better.

    Without FILE: of the runs that `stressor history import` keeps, those of the newest one's suite.
    FILE (-: stdin) is CSV with the columns time, metric, value, or JSON lines with such keys.
    Exit 0: no confirmed regression. 8: there is one. 6: none, and not all could be judged.
    """
    rules = Ruling.of(directions, precisions, max_p)
    acks = None if ack is None else accepted(ack)
    context, past = report.NOTHING, tuple[PastRun, ...]()
    if file is None:
        with opened(store) as kept:
            last = nights_store.newest(kept, cluster, suite)
            nights = nights_store.read(kept, last, rules.defaults)
        history, past = nights.history, nights.past
        context = report.Context(last.cluster, last.suite, nights.young)
    elif cluster or suite or store:
        raise click.UsageError("--cluster, --suite and --store are for the store, not for FILE")
    else:
        history = _read(file, rules.defaults)
    _require((*history.metrics, *context.young), (*rules.worse, *rules.precision, *names))
    if names:
        history, context = _only(history, names), context.only(names)
    history = rules.over(history)
    first = _first(history, since)
    found: Mapping[str, Judgement]
    if acks is None:
        found = judged(history)
    else:
        now = tonight(history, acks)
        found, context = now.found, replace(context, known=now.known, expired=now.expired)
    if past:
        with opened(store) as kept:
            context = replace(context, causes=nights_store.causes(kept, past, found))
    show = report.as_json if output == "json" else report.text
    click.echo(show(history, found, first, context), nl=False)
    raise SystemExit(int(report.exit_code(found, first)))


def _read(file: str, defaults: Rules) -> History:
    """The history in the file."""
    try:
        if file == "-":
            return nights_file.parse(sys.stdin, "stdin", defaults)
        with open(file, encoding="utf-8", newline="") as lines:
            return nights_file.parse(lines, file, defaults)
    except OSError as error:
        raise ConfigError((f"{file}: cannot be read: {error.strerror}",)) from error
    except UnicodeDecodeError as error:
        raise ConfigError((f"{file}: cannot be read: it is no text in UTF-8",)) from error


def _ruled(metric: Metric, **rules: Any) -> Metric:
    return replace(metric, rules=replace(metric.rules, **rules))


def _rules(
    option: str, words: Sequence[str], read: Callable[[object], T]
) -> tuple[dict[str, T], T | None]:
    """What an option says of named metrics, and of all others."""
    named: dict[str, T] = {}
    every: T | None = None
    for word in words:
        name, _, value = word.rpartition("=")
        try:
            if name:
                named[name] = read(value)
            else:
                every = read(value)
        except ValueError as error:
            raise ConfigError((f"{option} {word}: {error}",)) from error
    return named, every


def _require(known: Sequence[str], names: Sequence[str]) -> None:
    """Raises ConfigError where a metric is named that there is not."""
    mistakes = [f"no run has measured {name!a}" for name in names if name not in known]
    if mistakes:
        raise ConfigError((*mistakes, f"there are: {', '.join(map(ascii, known))}"))


def _only(history: History, names: Sequence[str]) -> History:
    chosen = {name: history.metrics[name] for name in names if name in history.metrics}
    return replace(history, metrics=chosen)


def _first(history: History, since: str | None) -> int:
    """The first run that counts. ConfigError: there is none, and nothing to pass."""
    if since is None:
        return 0
    days = re.fullmatch(r"(\d{1,6})d", since)
    try:
        newest_s = history.runs[-1].at_s
        since_s = newest_s - int(days[1]) * DAY_S if days else nights_file.instant(since)
        if since_s > newest_s:
            raise ValueError(f"the newest run began before, at {moment(newest_s)}")
    except ValueError as error:
        raise ConfigError((f"--since {since}: {error}",)) from error
    return bisect_left([run.at_s for run in history.runs], since_s)
