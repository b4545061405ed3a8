"""Detect the roles of the columns in a history of runs: time, run, metrics and labels.

The long form has one row per run and metric. The wide form has one row per run and one column per
metric.
"""

import math
import re
from collections.abc import Collection
from dataclasses import dataclass
from itertools import pairwise

from stressor.tables.model import Cell, Table, TableError, normalize_name, quote_value
from stressor.tables.numbers import DecimalMark, is_missing, is_numeric, list_readings

TIME_NAMES = ("time", "timestamp", "datetime", "date", "start_time", "started_at")
METRIC_NAMES = ("metric", "metric_name")
REQUIRED = (TIME_NAMES, METRIC_NAMES, ("value",))

_LABEL_NAMES = frozenset(
    "build buildnumber runnumber job jobnumber pipeline commit gitcommit pr pullrequest index row "
    "attempt iteration n° seed release tag kernel note notes comment comments".split()
) | {"", *map(normalize_name, TIME_NAMES[1:])}
_LABEL_SUFFIXES = frozenset("no nr version id uuid sha hash revision branch url timestamp".split())
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+|\d+")
_PANDAS_INDEX = re.compile(r"Unnamed: \d+(\.\d+)?|level_\d+")
_QUANTITY = re.compile(r"[<>~]?[+-]?\d[\d\s.,:]*[a-zA-Zµ/%°]{0,12}|(\d[\d.]*[hms]){2,3}")
"""Such as `12`, `512 MiB`, `0:20:01` and `1m20s`."""
_MIN_DISTINCT_QUANTITIES = 3
"""A setting, such as a size of `8Gi` and later `16Gi`, has fewer values than a measurement."""
_CLOCK_ONLY = re.compile(r"\d\d?:\d\d.*")


@dataclass(frozen=True, slots=True)
class TableLayout:
    """Column names by role; None where the table has no such column. The long form has `metric`,
    and its one column of values in `values`. `time` has two columns if date and clock are apart."""

    time: tuple[str, ...]
    metric: str | None
    values: tuple[str, ...]
    run: str | None
    build_url: str | None
    worse: str | None
    precision: str | None
    labels: tuple[str, ...]


def detect_layout(table: Table, metrics: Collection[str] = (), labels: Collection[str] = ()) -> TableLayout:
    """Assign a role to each column. `metrics` and `labels` name columns of the wide form whose role
    the user has chosen. Raises TableError."""
    for name in labels:
        if name not in table.columns:
            message = f"--label {quote_value(name)} matches no column"
            raise TableError(0, f"{message}. Use one of {', '.join(map(quote_value, table.columns))}")
    metric, value = _find_long_form(table)
    time = _find_time(table, is_wide=metric is None)
    run = table.find_column("run") if metric else table.find_column("run", "uuid", "run_id")
    build_url, worse, precision = map(table.find_column, ("build_url", "worse", "precision"))
    used = {*time, metric, value, run, build_url, worse, precision, *_find_row_index(table)}
    others = [name for name in table.columns if name and name not in used]
    values = [value] if value else [
        name
        for name in others
        if name not in labels and (name in metrics or _is_metric(table, name))
    ]  # fmt: skip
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


def list_unread_measurements(table: Table, layout: TableLayout) -> list[str]:
    """Return the labels of the wide form that look like measurements: numbers with units, numbers
    among mostly text, or nested JSON. A regression in them would go unnoticed."""
    if layout.metric or table.metrics:
        return []
    return [
        name
        for name in layout.labels
        if not _is_identifier(name)
        and len({str(cell.value) for cell in table.get_cells(name) if _has_quantity(cell.value)})
        >= _MIN_DISTINCT_QUANTITIES
    ]


def _has_quantity(value: object) -> bool:
    if isinstance(value, dict):
        return any(map(is_numeric, value.values()))
    return bool(_QUANTITY.fullmatch(str(value)))


def _find_long_form(table: Table) -> tuple[str | None, str | None]:
    if table.metrics:
        return None, None
    value = table.find_column("value")
    metric = table.find_column(*METRIC_NAMES, *(["name"] if value else []))
    if metric and not value:
        message = f"there is a column {quote_value(metric)} but no column `value`"
        raise TableError(table.header_line, f"{message}. Name the column of measurements `value`")
    return (metric, value) if metric else (None, None)


def _find_time(table: Table, is_wide: bool) -> tuple[str, ...]:
    time = table.find_column(*TIME_NAMES)
    if time is None:
        message = "there is no column `time`. Name the column with the start of each run `time`"
        raise TableError(table.header_line, message)
    first = str(table.rows[0].cells.get(time))
    is_clock = _CLOCK_ONLY.fullmatch(first)
    # In the wide form, `time` beside `date` can be a measured duration.
    is_duration = is_wide and re.fullmatch(r"\d{1,7}([.,]\d+)?", first)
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


def _is_metric(table: Table, name: str) -> bool:
    """An empty column is a metric that was not measured, and a few bad cells do not make a metric
    a label: both must be reported."""
    if table.metrics:
        return name in table.metrics
    if _is_identifier(name) or name in table.unnamed:
        return False
    values = [cell.value for cell in table.get_cells(name) if not is_missing(cell.value)]
    return 2 * sum(map(is_numeric, values)) >= len(values)


def _is_identifier(name: str) -> bool:
    last_word = "".join(_WORD.findall(name)[-1:]).lower()
    return last_word in _LABEL_SUFFIXES or normalize_name(name) in _LABEL_NAMES
