"""Detect the roles of the columns in a history of runs: time, run, metrics and labels.

The long form has one row per run and metric. The wide form has one row per run and one column per
metric.
"""

import math
import re
from dataclasses import dataclass
from itertools import pairwise

from stressor.track.tables.columns import has_mostly_numbers, is_identifier, is_metric_column
from stressor.track.tables.model import (
    Cell,
    DecimalMark,
    MissingColumnError,
    ReadOptions,
    Table,
    TableError,
    quote_value,
)
from stressor.track.tables.numbers import list_readings

TIME_NAMES = ("time", "timestamp", "datetime", "date", "start_time", "started_at")
METRIC_NAMES = ("metric", "metric_name")

_PANDAS_INDEX = re.compile(r"Unnamed: \d+(\.\d+)?|level_\d+")
_CLOCK_ONLY = re.compile(r"\d\d?:\d\d.*")


@dataclass(frozen=True, slots=True)
class TableLayout:
    """Column names by role; None where the table has no such column. The long form has `metric`,
    and its column of values first in `values`. `time` has two columns if date and clock are apart."""

    time: tuple[str, ...]
    metric: str | None
    values: tuple[str, ...]
    run: str | None
    build_url: str | None
    worse: str | None
    precision: str | None
    labels: tuple[str, ...]


def list_header_names(options: ReadOptions) -> tuple[tuple[str, ...], ...]:
    """Return the columns by which the header of a history is recognized, each with its alternative names."""
    return ((options.time,) if options.time else TIME_NAMES, METRIC_NAMES, ("value",))


def detect_layout(table: Table, options: ReadOptions) -> TableLayout:
    """Assign a role to each column that the options leave open. Raises TableError."""
    metric, value = _find_long_form(table, options)
    time = _find_time(table, options, is_wide=metric is None)
    run = _find_run(table, options, is_wide=metric is None)
    build_url, worse, precision = map(table.find_column, ("build_url", "worse", "precision"))
    used = {*time, metric, value, run, build_url, worse, precision, *_find_row_index(table)}
    others = [name for name in table.columns if name and name not in used]
    candidates = [name for name in others if not options.is_label(name) and name not in options.series]
    if value:
        values = [value, *(name for name in candidates if name in options.values)]
    else:
        values = _find_wide_metrics(table, candidates, options)
    if not values:
        raise TableError(
            table.header_line,
            "no column has measurements. Add the columns `metric` and `value`, or one column of numbers per metric",
        )
    for name in values:
        table.require_unique(name)
    used.update(values)
    label_columns = tuple(name for name in others if name not in used)
    return TableLayout(time, metric, tuple(values), run, build_url, worse, precision, label_columns)


def get_time_cells(table: Table, layout: TableLayout) -> list[Cell]:
    """Return the time of each row, with date and clock joined."""
    if len(layout.time) == 1:
        return table.get_cells(layout.time[0])
    return [Cell(row.line, " ".join(str(row.cells.get(name, "")) for name in layout.time)) for row in table.rows]


def _find_wide_metrics(table: Table, candidates: list[str], options: ReadOptions) -> list[str]:
    metrics = []
    for name in candidates:
        is_chosen = name in options.metrics or name in options.values
        if is_chosen or (name in table.metrics if table.metrics else is_metric_column(table, name)):
            metrics.append(name)
    if metrics:
        return metrics
    # Nothing else was measured, so a size that has only one or two values is not a setting.
    for name in candidates:
        if not is_identifier(name) and has_mostly_numbers([cell.value for cell in table.get_cells(name)]):
            metrics.append(name)
    return metrics


def _find_long_form(table: Table, options: ReadOptions) -> tuple[str | None, str | None]:
    if table.metrics:
        return None, None
    value = table.find_column("value")
    metric = table.find_column(*METRIC_NAMES, *(["name"] if value else []))
    if metric and not value and not options.values:
        message = f"there is a column {quote_value(metric)} but no column `value`"
        raise TableError(table.header_line, f"{message}. Pass --value for each column of measurements")
    return (metric, value) if metric and value else (None, None)


def _find_run(table: Table, options: ReadOptions, is_wide: bool) -> str | None:
    if options.run:
        return table.find_column(options.run)
    run = table.find_column("run", "uuid", "run_id") if is_wide else table.find_column("run")
    return None if run is None or options.is_label(run) or run in options.series else run


def _find_time(table: Table, options: ReadOptions, is_wide: bool) -> tuple[str, ...]:
    time = table.find_column(options.time) if options.time else table.find_column(*TIME_NAMES)
    if time is None:
        message = f"there is no column {quote_value(options.time or 'time')}"
        raise MissingColumnError(table.header_line, f"{message}. Pass --time with the column that has each run's start")
    if options.time:
        return (time,)
    first = str(table.rows[0].cells.get(time))
    is_clock = _CLOCK_ONLY.fullmatch(first)
    # In the wide form, `time` beside `date` can be a measured duration.
    is_duration = is_wide and re.fullmatch(r"\d{1,7}([.,]\d+)?( ?[a-zµ]+[\d.a-z]*)?", first)
    other = table.find_column(*TIME_NAMES[1:]) if is_clock or is_duration else None
    if other is None or other == time:
        return (time,)
    return (other, time) if is_clock else (other,)


def _find_row_index(table: Table) -> list[str]:
    """Return the unnamed columns that have row numbers, as pandas and R write them."""
    indexes = []
    for name in table.columns:
        if name in table.unnamed or _PANDAS_INDEX.fullmatch(name):
            readings = [list_readings(cell.value) for cell in table.get_cells(name)]
            numbers = [reading.get(DecimalMark.POINT, math.nan) for reading in readings]
            is_counting = all(later - earlier == 1 for earlier, later in pairwise(numbers))
            if all(map(float.is_integer, numbers)) and (is_counting or name == table.columns[0]):
                indexes.append(name)
    return indexes
