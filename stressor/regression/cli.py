"""`stressor changepoints`: find the run in which a metric regressed, from the history or from a file."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from stressor.common.options import output_option
from stressor.common.startup import announce_startup
from stressor.errors import ConfigError
from stressor.history.options import store_option
from stressor.regression.options import html_option, rule_options
from stressor.tables.model import normalize_text
from stressor.tables.numbers import DecimalMark
from stressor.tables.options import decimal_option
from stressor.tables.times import NAMED_FORMATS

if TYPE_CHECKING:
    from stressor.regression.service import EvaluatedHistory


def _check_time_format(_: click.Context, __: click.Parameter, value: str | None) -> str | None:
    if value is not None and value not in NAMED_FORMATS and "%" not in value:
        raise click.BadParameter(f"use {', '.join(NAMED_FORMATS)}, or a pattern such as %d%m%Y")
    return value


def _write_trends_page(path: Path, result: EvaluatedHistory) -> None:
    # Imported late: only this option needs the template engine.
    from stressor.regression.trends_page import render_trends_page

    try:
        path.write_text(render_trends_page(*result), encoding="utf-8")
    except OSError as error:
        raise ConfigError((f"--html {path}: cannot be written: {error.strerror}",)) from error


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
@html_option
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
    html: str | None,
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
    with announce_startup():
        from stressor.regression.file_source import ReadOptions
        from stressor.regression.overrides import RuleOverrides, load_acks
        from stressor.regression.render import get_history_exit_code, render_changepoints_json, render_changepoints_text
        from stressor.regression.service import ChangeQuery, evaluate_history_file, evaluate_stored_history

    names, labels = tuple(map(normalize_text, names)), tuple(map(normalize_text, labels))
    overrides = RuleOverrides.from_options(directions, precisions, max_p)
    acks = None if ack is None else load_acks(ack)
    if file is None and (time_format or decimal or labels):
        raise click.UsageError("--time-format, --decimal and --label need a FILE")
    if html and Path(html).resolve() in (Path(name).resolve() for name in (file, ack, store) if name):
        raise click.UsageError(f"--html would overwrite the input {html}")
    if file is not None and (cluster or suite or store):
        raise click.UsageError("--cluster, --suite and --store cannot be used with FILE")
    query = ChangeQuery(overrides, acks, names, since)
    if file is None:
        result = evaluate_stored_history(query, store, cluster, suite)
    else:
        options = ReadOptions(time_format, decimal, names, labels)
        result = evaluate_history_file(query, file, options)
    if html:
        _write_trends_page(Path(html), result)
    history, evaluations, first, context = result
    render = render_changepoints_json if output == "json" else render_changepoints_text
    click.echo(render(history, evaluations, first, context), nl=False)
    raise SystemExit(int(get_history_exit_code(evaluations, first)))
