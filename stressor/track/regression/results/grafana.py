"""Read Grafana's CSV exports, which are tables with a few habits of their own.

Sources, in grafana/grafana: packages/grafana-data/src/utils/csv.ts, and public/app/core/utils/file_export.ts up to
version 6. The layouts are one series, "Series joined by time", "Series to rows" (`Time,Metric,Value`) and a table with
label columns, each raw or formatted, and for Excel or not. Up to version 6 they were "Series as columns" and "Series
as rows" (`Series;Time;Value`).
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.track.regression.results.model import ResultFile, ResultFormat
from stressor.track.regression.results.table import read_table
from stressor.track.tables.columns import has_mostly_numbers, is_identifier, is_scattered
from stressor.track.tables.formulas import unescape_formula
from stressor.track.tables.model import ReadOptions, Record, Row, Table
from stressor.track.tables.numbers import read_quantity

_HEADER = re.compile(r'(sep=.\n)?("Time"[,;\t]"|"?Series"?;"?Time"?;"?Value"?\n)')
_FILE_NAME = re.compile(r"(-data(-as-[a-z]+)?-\d{4}-.*|grafana_data_export.*)\.csv$", re.IGNORECASE)
_SERIES_AS_ROWS = ("Series", "Time", "Value")


def is_export(name: str, text: str) -> bool:
    """Return whether a CSV file has the name or the quoted header that Grafana gives it."""
    return bool(_HEADER.match(text) or _FILE_NAME.search(name))


def read_export(name: str, table: Table, options: ReadOptions) -> ResultFile:
    """Read one file. Raises ConfigError."""
    table = _unescape_cells(table)
    # Two series may have the same legend. The later one is named with its column's number, such as `p99 (3)`.
    table = replace(table, repeated=table.repeated & {"Time"})
    if table.columns == _SERIES_AS_ROWS and len({row.cells["Series"] for row in table.rows}) > 1:
        rows = tuple(Row(line, {**cells, "metric": cells["Series"]}) for line, cells in table.rows)
        table = replace(table, columns=("metric", "Time", "Value"), rows=rows)
    if table.find_column("value") is None:
        options = replace(options, values=(*options.values, *_list_plotted_columns(table)))
    file = read_table(name, table, options)
    # The series of a panel need not have their points at the same times.
    if file.is_wide:
        records = _separate_joined_series(file.records)
    else:
        records = [replace(record, source=record.subject) for record in file.records]
    return replace(file, format=ResultFormat.GRAFANA, records=records)


def _unescape_cells(table: Table) -> Table:
    """Old versions put an apostrophe before text that begins with a minus sign."""
    rows = []
    for line, cells in table.rows:
        rows.append(Row(line, {column: unescape_formula(str(cell)) for column, cell in cells.items()}))
    return replace(table, rows=tuple(rows))


def _list_plotted_columns(table: Table) -> Iterator[str]:
    """Yield the series that other tables would have as labels: a legend may be `kernel` or `GET /version`, and a
    rounded size may never change."""
    for column in table.columns[1:]:
        cells = [cell.value for cell in table.get_cells(column)]
        if has_mostly_numbers(cells):
            has_unit = any(" " in str(cell) and read_quantity(cell) for cell in cells)
            if has_unit or (is_identifier(column) and is_scattered(cells)):
                yield column


def _separate_joined_series(records: Sequence[Record]) -> list[Record]:
    """The join leaves a cell empty where only other series have a point. That is no missing measurement."""
    if not any(_has_gaps(record) for record in records):
        return list(records)
    separated = []
    for record in records:
        for metric, value in record.values.items():
            if value is not None or not _has_gaps(record):
                separated.append(replace(record, values={metric: value}, subject=metric, source=metric))
    # A series without any point must still be reported.
    measured = {record.subject for record in separated}
    for metric in records[-1].values:
        if metric not in measured:
            separated.append(replace(records[-1], values={metric: None}, subject=metric, source=metric))
    order = {metric: position for position, metric in enumerate(records[0].values)}
    return sorted(separated, key=lambda record: order.get(record.subject, 0))


def _has_gaps(record: Record) -> bool:
    return 0 < list(record.values.values()).count(None) < len(record.values)
