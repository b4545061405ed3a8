"""Read a CSV or JSON table of measurements."""

from stressor.base.common.text import format_name_list
from stressor.base.errors import ConfigError
from stressor.base.stats.changepoint import WorseDirection
from stressor.track.regression.results.model import (
    MAX_ERRORS,
    ResultFile,
    ResultFormat,
    UnknownFormatError,
    format_problems,
)
from stressor.track.tables.columns import split_pairs
from stressor.track.tables.model import MissingColumnError, ReadOptions, Table, TableError, TableProblem, quote_value
from stressor.track.tables.records import TableRecords, find_unit_label, read_records


def read_table(name: str, table: Table, options: ReadOptions) -> ResultFile:
    """Raises ConfigError with each error and its line."""
    problems = list(table.problems)
    if not table.rows:
        if problems:
            raise ConfigError(format_problems(name, problems))
        raise UnknownFormatError(format_problems(name, [TableProblem(0, "has no measurements. Add at least one row")]))
    table = split_pairs(table)
    try:
        content = read_records(table, options, problems)
    except TableError as error:
        error_type = UnknownFormatError if isinstance(error, MissingColumnError) else ConfigError
        raise error_type(format_problems(name, [*problems, error.problem])) from error
    if problems:
        raise ConfigError(format_problems(name, problems))
    layout = content.layout
    return ResultFile(
        name,
        ResultFormat.TABLE,
        content.records,
        time_field=" and ".join(layout.time),
        run_field=layout.run or "",
        has_dates=content.has_dates,
        is_wide=layout.metric is None,
        columns=table.columns,
        unclassified_labels=layout.labels,
        units=content.units,
        unit_labels=_find_unit_labels(content),
        precisions=content.precisions,
        directions=content.directions,
        ignored=_describe_skipped_lines(table),
        warnings=(*content.number_warnings[:MAX_ERRORS], *_suggest_worse_column(table, content)),
        is_decimal_mark_unclear=bool(content.number_warnings),
    )


def _find_unit_labels(content: TableRecords) -> dict[str, str]:
    layout = content.layout
    is_only_value = layout.metric is not None or len(layout.values) == 1
    unit_labels = {}
    for metric in {record.subject for record in content.records} if layout.metric else layout.values:
        label = find_unit_label("value" if layout.metric else metric, layout.labels, is_only_value)
        # A unit in the cell has been applied already.
        if label and metric not in content.units:
            unit_labels[metric] = label
    return unit_labels


def _describe_skipped_lines(table: Table) -> list[str]:
    if not table.skipped_lines:
        return []
    return [f"titles, comments, units or totals on line {format_name_list(map(str, table.skipped_lines))}"]


def _suggest_worse_column(table: Table, content: TableRecords) -> list[str]:
    return [
        f"column {quote_value(name)} is read as a label. If it says which way is worse, name it `worse`"
        for name in content.layout.labels
        if content.layout.worse is None
        and all(str(cell.value).lower() in tuple(WorseDirection) for cell in table.get_cells(name))
    ]
