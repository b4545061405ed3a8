"""Parse a run history from a CSV or JSON table (`stressor docs nightly`)."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TypeVar

from stressor.errors import ConfigError
from stressor.regression.model import HistoryRun, MetricSeries, RunHistory
from stressor.stats.changepoint import MAX_VALUE, DetectionRules, WorseDirection
from stressor.tables.layout import REQUIRED, TableLayout, detect_layout, get_time_cells, list_unread_measurements
from stressor.tables.model import Cell, Row, Table, TableError, TableProblem, quote_value
from stressor.tables.numbers import DecimalMark, is_missing, list_readings, parse_numbers
from stressor.tables.parse import parse_table
from stressor.tables.runs import MetricCell, RunRows, merge_runs
from stressor.tables.times import parse_times

MAX_ERRORS = 20
"""Errors that are listed; a wrong column causes one per row."""
MAX_VALUES = 20_000_000
"""Runs times metrics. A small file with a new run and metric in each row would exhaust memory."""
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ReadOptions:
    """The user's answers to what a file leaves open. `metrics` and `labels` are column names."""

    time_format: str | None = None
    decimal: DecimalMark | None = None
    metrics: tuple[str, ...] = ()
    labels: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class HistoryFile:
    """`has_dates` is false if the times are only counters, such as build numbers."""

    history: RunHistory
    label_columns: tuple[str, ...]
    warnings: tuple[str, ...]
    has_dates: bool


def parse_history(text: str, name: str, defaults: DetectionRules, options: ReadOptions = ReadOptions()) -> HistoryFile:
    """Parse the text of the file `name`. `defaults` apply to metrics without rules in the file.
    Raises ConfigError with each error and its line."""
    problems: list[TableProblem] = []
    try:
        table = parse_table(text, REQUIRED)
        problems += table.problems
        if table.rows:
            result = _build_history(table, defaults, options, problems)
            if not problems:
                return result
    except TableError as error:
        problems.append(error.problem)
    raise _build_error(name, problems or [TableProblem(0, "has no measurements. Add at least one row")])


def parse_time(text: str) -> float:
    """Return the Unix time of an option's value. Raises ValueError."""
    try:
        (at_s,) = parse_times([Cell(0, text)]).values
    except TableError as error:
        raise ValueError(f"time {quote_value(text)} is ambiguous. Write it like 2026-03-17") from error
    if at_s is None:
        raise ValueError(f"time {quote_value(text)} is not a date. Write it like 2026-03-17")
    return at_s


def parse_precision(value: object) -> float:
    """Return the smallest difference that counts. Raises ValueError."""
    readings = list_readings(value)
    if len(set(readings.values())) > 1 and "," in str(value):
        raise ValueError(f"precision {quote_value(value)} is ambiguous. Write it without a comma")
    return _check_precision(next(iter(readings.values()), None), value)


def parse_worse(value: object) -> WorseDirection:
    """Return the direction in which a metric gets worse. Raises ValueError."""
    if str(value).lower() not in tuple(WorseDirection):
        raise ValueError(f"worse {quote_value(value)} is not valid. Use one of {', '.join(WorseDirection)}")
    return WorseDirection(str(value).lower())


def _check_precision(number: float | None, written: object) -> float:
    if number is None or not 0 <= number < math.inf:
        raise ValueError(f"precision {quote_value(written)} is not valid. Use a number of 0 or more")
    return number


def _build_error(name: str, problems: Sequence[TableProblem]) -> ConfigError:
    ordered = sorted(dict.fromkeys(problems), key=lambda problem: problem.line)
    messages = [f"{name}{f':{line}' if line else ''}: {text}" for line, text in ordered]
    if len(messages) > MAX_ERRORS:
        messages[MAX_ERRORS:] = [f"{name}: and {len(messages) - MAX_ERRORS} more errors"]
    return ConfigError(tuple(messages))


def _build_history(
    table: Table, defaults: DetectionRules, options: ReadOptions, problems: list[TableProblem]
) -> HistoryFile:
    layout = detect_layout(table, options.metrics, options.labels)
    times = parse_times(get_time_cells(table, layout), options.time_format)
    problems += times.problems
    row_metrics = [_list_metrics(row, layout, problems) for row in table.rows]
    series: dict[str, list[Cell]] = {}
    for row, metrics in zip(table.rows, row_metrics, strict=True):
        for metric in metrics:
            value = row.cells.get(layout.values[0] if layout.metric else metric)
            series.setdefault(metric, []).append(Cell(row.line, value))
    # No metric has an empty name, so that key is free for the precisions.
    series[""] = table.get_cells(layout.precision) if layout.precision else []
    numbers = parse_numbers(series, table.delimiter, options.decimal)
    problems += numbers.problems
    series.clear()  # Frees one cell per value before the runs are built.
    values = {metric: iter(column) for metric, column in numbers.values.items()}
    builder = _HistoryBuilder(layout)
    for row, at_s, metrics in zip(table.rows, times.values, row_metrics, strict=True):
        measured = {metric: next(values[metric]) for metric in metrics}
        precision = next(values[""], None)
        try:
            if at_s is not None and measured:
                builder.add_row(row, at_s, measured, precision)
        except ValueError as error:
            problems.append(TableProblem(row.line, str(error)))
    warnings = (
        *numbers.warnings[:MAX_ERRORS],
        *_suggest_worse_column(table, layout),
        *(
            f"column {quote_value(name)} is read as a label, and is not evaluated. If it is a metric, "
            "write plain numbers without units; otherwise pass it as --label"
            for name in list_unread_measurements(table, layout)
            if name not in options.labels
        ),
    )
    return HistoryFile(builder.build(defaults), layout.labels, warnings, times.is_calendar)


def _list_metrics(row: Row, layout: TableLayout, problems: list[TableProblem]) -> tuple[str, ...]:
    """Return the metrics that a row has a cell for."""
    if layout.metric is None:
        return tuple(name for name in layout.values if name in row.cells) or layout.values
    metric, (column,) = row.cells.get(layout.metric), layout.values
    if not isinstance(metric, str) or not metric:
        problems.append(TableProblem(row.line, "the row has no metric name. Write it as text"))
    elif column not in row.cells:
        problems.append(TableProblem(row.line, "the row has no `value`. Write null if not measured"))
    else:
        return (metric,)
    return ()


def _suggest_worse_column(table: Table, layout: TableLayout) -> list[str]:
    return [
        f"column {quote_value(name)} is read as a label. If it says which way is worse, name it `worse`"
        for name in layout.labels
        if layout.worse is None
        and all(str(cell.value).lower() in tuple(WorseDirection) for cell in table.get_cells(name))
    ]


def _get_text(row: Row, column: str | None) -> str:
    value = row.cells.get(column) if column else None
    return "" if value is None else str(value)


@dataclass(slots=True)
class _HistoryBuilder:
    """Collects rows by time, and rules by metric."""

    layout: TableLayout
    parts: dict[float, RunRows] = field(default_factory=dict)
    metrics: dict[str, None] = field(default_factory=dict)
    precisions: dict[str, float] = field(default_factory=dict)
    directions: dict[str, WorseDirection] = field(default_factory=dict)
    last_labels: dict[str, str] = field(default_factory=dict)

    def add_row(self, row: Row, at_s: float, values: Mapping[str, float | None], precision: float | None) -> None:
        """Raises ValueError if the row is invalid or contradicts an earlier one."""
        layout = self.layout
        if precision is not None:
            written = _get_text(row, layout.precision)
            _set_rule(self.precisions, values, _check_precision(precision, written), "precision")
        if layout.worse and not is_missing(worse := _get_text(row, layout.worse)):
            _set_rule(self.directions, values, parse_worse(worse), "worse")
        name, build_url = _get_text(row, layout.run), _get_text(row, layout.build_url)
        part = self.parts.get(at_s)
        if part is None:
            part = self.parts[at_s] = RunRows(row.line, at_s, at_s, name, build_url)
        labels = {column: _get_text(row, column) for column in layout.labels}
        if labels == self.last_labels:
            labels = self.last_labels  # The rows of a run share one copy.
        self.last_labels = labels
        for metric in filter(part.measurements.__contains__, values):
            raise ValueError(_explain_duplicate(metric, part.measurements[metric], labels))
        if (name, build_url) != (part.name, part.build_url):
            raise ValueError(
                f"line {part.line} has the same time, but another `run` or `build_url`. Give each run its own time"
            )
        for metric, value in values.items():
            part.measurements[metric] = MetricCell(row.line, value, labels)
            self.metrics[metric] = None

    def build(self, defaults: DetectionRules) -> RunHistory:
        runs = merge_runs(self.parts.values())
        if len(runs) * len(self.metrics) > MAX_VALUES:
            size = f"{len(runs)} runs of {len(self.metrics)} metrics"
            raise TableError(0, f"has {size}; the limit is {MAX_VALUES:,} values. Split the file")
        return RunHistory(
            tuple(HistoryRun(run.at_s, run.name, run.build_url) for run in runs),
            {name: self._build_metric(name, runs, defaults) for name in self.metrics},
        )

    def _build_metric(self, name: str, runs: Sequence[RunRows], defaults: DetectionRules) -> MetricSeries:
        absent = MetricCell(0, None, {})
        measurements = [run.measurements.get(name, absent) for run in runs]
        values = [math.nan if item.value is None else item.value for item in measurements]
        return MetricSeries(
            values=tuple(value if abs(value) <= MAX_VALUE else None for value in values),
            rules=replace(
                defaults,
                precision=self.precisions.get(name, defaults.precision),
                worse=self.directions.get(name, defaults.worse),
            ),
            labels=tuple(item.labels for item in measurements) if self.layout.labels else (),
            infinite=tuple(index for index, value in enumerate(values) if abs(value) > MAX_VALUE),
        )


def _set_rule(rules: dict[str, T], metrics: Mapping[str, object], value: T, column: str) -> None:
    for metric in metrics:
        if rules.setdefault(metric, value) != value:
            raise ValueError(
                f"{column} of {quote_value(metric)} is {value} here and {rules[metric]} in an earlier "
                "row. Use one value per metric"
            )


def _explain_duplicate(metric: str, first: MetricCell, labels: Mapping[str, str]) -> str:
    message = f"{quote_value(metric)} already has a value for this time, on line {first.line}"
    for column, label in labels.items():
        if label != first.labels[column]:
            advice = f"Use one file per {quote_value(column)}, or make it part of the metric's name"
            return f"{message}, with another {quote_value(column)}. {advice}"
    return f"{message}. Remove one, or add the time of day or a column `metric`"
