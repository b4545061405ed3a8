"""`stressor changepoints`: find the run in which a metric regressed, from the history or from result files."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import click

from stressor.base.common.fs import write_report_file
from stressor.base.common.options import output_option
from stressor.base.common.parameters import CommandFunction, Duration, combine_options
from stressor.base.common.startup import announce_startup
from stressor.base.errors import ConfigError
from stressor.track.history.options import store_option
from stressor.track.regression.options import html_option, rule_options
from stressor.track.tables.model import Aggregate, DecimalMark, ReadOptions, normalize_text
from stressor.track.tables.options import decimal_option
from stressor.track.tables.times import NAMED_FORMATS
lazy from stressor.track.regression import metric_view, verdict_render
lazy from stressor.track.regression.acks import load_acks
lazy from stressor.track.regression.overrides import RuleOverrides
lazy from stressor.track.regression.render import (
    EXIT_CODES,
    EvaluatedHistory,
    get_history_exit_code,
    render_changepoints_json,
    render_changepoints_text,
)
lazy from stressor.track.regression.service import ChangeQuery, evaluate_result_files, evaluate_stored_history
lazy from stressor.track.regression.trends_page import render_trends_page


def _check_time_format(_: click.Context, __: click.Parameter, value: str | None) -> str | None:
    if value is not None and value not in NAMED_FORMATS and "%" not in value:
        raise click.BadParameter(f"use {', '.join(NAMED_FORMATS)}, or a pattern such as %d%m%Y")
    return value


def _write_trends_page(path: Path, result: EvaluatedHistory) -> None:
    try:
        write_report_file(path, render_trends_page(*result))
    except OSError as error:
        raise ConfigError((f"--html {path}: cannot be written: {error.strerror}",)) from error


def _column_option(flag: str, name: str, help_text: str) -> Callable[[CommandFunction], CommandFunction]:
    return click.option(flag, name, multiple=True, metavar="COLUMN", help=f"{help_text} Repeatable.")


_read_options = combine_options(
    click.option("--time", "time_column", metavar="COLUMN", help="The column of PATH that has the time."),
    click.option(
        "--time-format",
        metavar="FORMAT",
        callback=_check_time_format,
        help=f"For ambiguous times in PATH: {', '.join(NAMED_FORMATS)}, or a strptime pattern.",
    ),
    decimal_option,
    _column_option("--series", "series", "Evaluate each value of this column or label separately."),
    _column_option("--label", "labels", "Neither evaluate this column nor split series by it."),
    _column_option("--value", "values", "Read this column as measurements."),
    click.option(
        "--run-column", "run_column", metavar="COLUMN", help="Rows with the same value in this column are one run."
    ),
    click.option(
        "--run-gap",
        "run_gap_s",
        type=Duration(click.FloatRange(0)),
        help="Samples at most this far apart are one run. With 0, each time is a run.",
    ),
    click.option(
        "--aggregate",
        type=click.Choice([aggregate.value for aggregate in Aggregate]),
        help="How the samples of a run become one value.  [default: mean]",
    ),
    click.option(
        "--counter", "counters", multiple=True, metavar="METRIC", help="Evaluate this metric's rate. Repeatable."
    ),
    click.option(
        "--gauge", "gauges", multiple=True, metavar="METRIC", help="Evaluate this metric's own values. Repeatable."
    ),
)


@click.command("changepoints")
@click.argument(
    "file",
    metavar="[PATH]",
    required=False,
    help="File or directory of results; - for standard input. Default: the history.",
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
@_read_options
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
    time_column: str | None,
    time_format: str | None,
    decimal: DecimalMark | None,
    series: tuple[str, ...],
    labels: tuple[str, ...],
    values: tuple[str, ...],
    run_column: str | None,
    run_gap_s: float | None,
    aggregate: str | None,
    counters: tuple[str, ...],
    gauges: tuple[str, ...],
    cluster: str | None,
    suite: str | None,
    html: str | None,
    store: str | None,
    output: str,
) -> None:
    """Find the runs in which a metric became worse or better.

    PATH has CSV or JSON tables, or the results of kube-burner, ClusterLoader2, Prometheus or Grafana. See
    `stressor docs result-files`. Without PATH, evaluates the suite of the latest run in the history (see
    `stressor history import`).

    Exit codes: 0 no regression, 8 confirmed regression, 6 something cannot be told.

    \b
    Example:
      stressor changepoints --since 14d
    """
    names = tuple(map(normalize_text, names))
    options = ReadOptions(
        time_format=time_format,
        decimal=decimal,
        labels=tuple(map(normalize_text, labels)),
        series=tuple(map(normalize_text, series)),
        values=tuple(map(normalize_text, values)),
        time=time_column and normalize_text(time_column),
        run=run_column and normalize_text(run_column),
        run_gap_s=run_gap_s,
        aggregate=Aggregate(aggregate) if aggregate else None,
        counters=tuple(map(normalize_text, counters)),
        gauges=tuple(map(normalize_text, gauges)),
    )
    with announce_startup():
        overrides = RuleOverrides.from_options(directions, precisions, max_p)
        acks = None if ack is None else load_acks(ack)
        query = ChangeQuery(overrides, acks, names, since)
    if file is None and options != ReadOptions():
        raise click.UsageError("the options that say how to read a file, such as --label and --decimal, need a PATH")
    for column in options.series:
        if column in options.labels or column in options.values:
            raise click.UsageError(f"--series {column} contradicts --label or --value. Give each column one role")
    for metric in options.counters:
        if metric in options.gauges:
            raise click.UsageError(f"--counter {metric} contradicts --gauge. Give each metric one type")
    if html and Path(html).resolve() in (Path(name).resolve() for name in (file, ack, store) if name):
        raise click.UsageError(f"--html would overwrite the input {html}")
    if file is not None and (cluster or suite or store):
        raise click.UsageError("--cluster, --suite and --store cannot be used with PATH")
    if file is None:
        verdict = evaluate_stored_history(query, store, cluster, suite)
        result, code = metric_view.build_metric_view(verdict), EXIT_CODES[verdict.verdict]
        text = metric_view.render_verdict_json(verdict) if output == "json" else verdict_render.render_text(verdict)
    else:
        result = evaluate_result_files(query, file, replace(options, metrics=names))
        code = get_history_exit_code(result.evaluations, result.first_run)
        text = render_changepoints_json(*result) if output == "json" else render_changepoints_text(*result)
    if html:
        _write_trends_page(Path(html), result)
    click.echo(text, nl=False)
    raise SystemExit(int(code))
