"""Turn the rows of a history into records."""

import math
import re
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.base.stats.changepoint import WorseDirection
from stressor.track.tables.layout import TableLayout, detect_layout, get_time_cells
from stressor.track.tables.model import Cell, ReadOptions, Record, Row, Table, TableProblem, normalize_name, quote_value
from stressor.track.tables.numbers import is_missing, list_readings, parse_numbers
from stressor.track.tables.runs import MAX_PAUSE_S
from stressor.track.tables.times import parse_times
from stressor.track.tables.units import BYTES, SECONDS, find_common_unit, list_scales

_RUN_ID_NAMES = ("uuid", "runid", "runnumber", "buildid", "buildnumber", "build", "jobid", "pipelineid")
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)


@dataclass(slots=True)
class TableRecords:
    """The records of a table, and its rules and units by metric.

    `has_dates` is false if the times are only counters, such as build numbers. `number_warnings` name values that may
    have another decimal mark.
    """

    layout: TableLayout
    has_dates: bool
    units: dict[str, str]
    number_warnings: list[str]
    records: list[Record] = field(default_factory=list)
    precisions: dict[str, float] = field(default_factory=dict)
    directions: dict[str, WorseDirection] = field(default_factory=dict)


def read_records(table: Table, options: ReadOptions, problems: list[TableProblem]) -> TableRecords:
    """Read a table that has rows, and append the errors of single rows to `problems`. Raises TableError."""
    layout = detect_layout(table, options)
    times = parse_times(get_time_cells(table, layout), options.time_format)
    problems += times.problems
    if layout.run is None and times.is_calendar and not times.problems:
        layout = _adopt_run_id(table, layout, [at_s or 0.0 for at_s in times.values], options)
    row_metrics = [_list_metrics(row, layout, problems) for row in table.rows]
    series: dict[str, list[Cell]] = {}
    for row, metrics in zip(table.rows, row_metrics, strict=True):
        for metric in metrics:
            series.setdefault(metric, []).append(Cell(row.line, row.cells.get(metrics[metric])))
    # No metric has an empty name, so that key is free for the precisions.
    series[""] = table.get_cells(layout.precision) if layout.precision else []
    numbers = parse_numbers(series, table.delimiter, options.decimal)
    problems += numbers.problems
    series.clear()  # Frees one cell per value before the records are built.
    numbers.units.pop("", None)
    values = {metric: iter(column) for metric, column in numbers.values.items()}
    result = TableRecords(layout, times.is_calendar, numbers.units, numbers.warnings)
    for row, at_s, metrics in zip(table.rows, times.values, row_metrics, strict=True):
        measured = {metric: next(values[metric]) for metric in metrics}
        precision = next(values[""], None)
        try:
            if at_s is not None and measured:
                _add_rules(result, row, measured, precision)
                _add_record(result, row, at_s, measured)
        except ValueError as error:
            problems.append(TableProblem(row.line, str(error)))
    return result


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


def convert_labelled_units(
    records: Sequence[Record], unit_labels: Mapping[str, str]
) -> tuple[list[Record], dict[str, str]]:
    """Convert the metrics whose unit is in a label and changes; `unit_labels` has that label by metric.
    Return the records, and the unit of each converted metric. Raises ValueError if units cannot be compared."""
    units: dict[str, set[str]] = {}
    for record in records:
        for metric, value in record.values.items():
            if metric in unit_labels and value:
                units.setdefault(metric, set()).add(record.labels.get(unit_labels[metric], ""))
    targets: dict[str, str] = {}
    for metric, metric_units in units.items():
        if len(metric_units) == 1:
            continue
        target = find_common_unit(metric_units)
        if target is not None:
            targets[metric] = target
        # Otherwise, the label may name a systemd unit.
        elif any(SECONDS in list_scales(unit) or BYTES in list_scales(unit) for unit in metric_units):
            label, listed = unit_labels[metric], " and ".join(map(quote_value, sorted(metric_units)[:3]))
            raise ValueError(
                f"{quote_value(metric)} has the units {listed} in {quote_value(label)}, which cannot be compared. "
                f"Correct them, or pass --label {label}"
            )
    if not targets:
        return list(records), {}
    converted = []
    for record in records:
        values = dict(record.values)
        for metric, value in record.values.items():
            if metric in targets and value:
                scale = list_scales(record.labels.get(unit_labels[metric], ""))[targets[metric]]
                values[metric] = float(f"{value * scale:.15g}")
        converted.append(replace(record, values=values))
    return converted, targets


def find_unit_label(metric: str, labels: Sequence[str], is_only_value: bool) -> str | None:
    """Return the label with the unit of a metric: `latency_unit`, or `unit` if a row has no other value."""
    names = [f"{normalize_name(metric)}unit", *(("unit", "units") if is_only_value else ())]
    return next((label for label in labels if normalize_name(label) in names), None)


def _adopt_run_id(table: Table, layout: TableLayout, times: Sequence[float], options: ReadOptions) -> TableLayout:
    """Use a label such as `build_id` as the run if it groups samples that are close in time."""
    for label in layout.labels:
        if normalize_name(label) not in _RUN_ID_NAMES or options.is_label(label) or label in options.series:
            continue
        samples: dict[Hashable, set[float]] = {}
        for row, at_s in zip(table.rows, times, strict=True):
            samples.setdefault((_get_text(row, label), _get_text(row, layout.metric)), set()).add(at_s)
        spans_s = [max(sample_times) - min(sample_times) for sample_times in samples.values()]
        if 0 < max(spans_s) <= MAX_PAUSE_S:
            return replace(layout, run=label, labels=tuple(name for name in layout.labels if name != label))
    return layout


def _list_metrics(row: Row, layout: TableLayout, problems: list[TableProblem]) -> dict[str, str]:
    """Map the metrics that a row has a cell for to their columns."""
    if layout.metric is None:
        names = [name for name in layout.values if name in row.cells] or layout.values
        return {name: name for name in names}
    metric, (column, *extra_columns) = row.cells.get(layout.metric), layout.values
    if not isinstance(metric, str) or not metric:
        problems.append(TableProblem(row.line, "the row has no metric name. Write it as text"))
    elif column not in row.cells:
        problems.append(TableProblem(row.line, "the row has no `value`. Write null if not measured"))
    else:
        extra = {f"{metric}/{name}": name for name in extra_columns if not is_missing(row.cells.get(name))}
        return {metric: column, **extra}
    return {}


def _add_rules(result: TableRecords, row: Row, metrics: Mapping[str, object], precision: float | None) -> None:
    """Raises ValueError if a rule is invalid or contradicts an earlier row."""
    layout = result.layout
    if precision is not None:
        _set_rule(
            result.precisions, metrics, _check_precision(precision, _get_text(row, layout.precision)), "precision"
        )
    if layout.worse and not is_missing(worse := _get_text(row, layout.worse)):
        _set_rule(result.directions, metrics, parse_worse(worse), "worse")


def _add_record(result: TableRecords, row: Row, at_s: float, values: Mapping[str, float | None]) -> None:
    layout = result.layout
    labels: Mapping[str, str] = {column: _get_text(row, column) for column in layout.labels}
    if result.records and result.records[-1].labels == labels:
        labels = result.records[-1].labels  # The rows of a run share one copy.
    run = _get_text(row, layout.run)
    is_id = normalize_name(layout.run or "") in ("uuid", "runid") or _UUID.fullmatch(run)
    record = Record(
        at_s,
        values,
        labels,
        subject=_get_text(row, layout.metric),
        run=run,
        run_id=run if is_id else "",
        build_url=_get_text(row, layout.build_url),
        line=row.line,
    )
    result.records.append(record)


def _get_text(row: Row, column: str | None) -> str:
    value = row.cells.get(column) if column else None
    return "" if value is None else str(value)


def _check_precision(number: float | None, written: object) -> float:
    if number is None or not 0 <= number < math.inf:
        raise ValueError(f"precision {quote_value(written)} is not valid. Use a number of 0 or more")
    return number


def _set_rule[T](rules: dict[str, T], metrics: Mapping[str, object], value: T, column: str) -> None:
    for metric in metrics:
        if rules.setdefault(metric, value) != value:
            raise ValueError(
                f"{column} of {quote_value(metric)} is {value} here and {rules[metric]} in an earlier "
                "row. Use one value per metric"
            )
