"""Parse CSV with commas, semicolons or tabs, skipping the extra rows that spreadsheets put around it."""

import csv
import re
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from stressor.track.tables.model import (
    MissingColumnError,
    Row,
    Table,
    TableError,
    TableProblem,
    check_row_count,
    count_required,
)

DELIMITERS = {",": "commas", ";": "semicolons", "\t": "tabs"}
MAX_TITLE_LINES = 100
_MIN_TABLE_ROWS = 2
MAX_COLUMNS = 20_000
"""A spreadsheet has at most 16,384."""
_SUMMARY = re.compile(
    r"((grand )?totals?|sum|average|avg|mean|median|min(imum)?|max(imum)?|count|std(ev)?"
    r"|summe|gesamt|(gesamt)?ergebnis|mittelwert|somme|moyenne|total général) ?:?",
    re.IGNORECASE,
)
_SEPARATOR_HINT = re.compile(r'"?sep=([^\w"\n])"?\s*', re.IGNORECASE)


class _Header(NamedTuple):
    start: int
    delimiter: str


def parse_delimited(text: str, required: Sequence[Sequence[str]]) -> Table:
    """Parse the rows below the header. Raises TableError if there is no header."""
    check_row_count(text.count("\n"))
    lines = [f"{line}\n" for line in text.split("\n")]
    start, delimiter = _find_header(lines, required)
    problems: list[TableProblem] = []
    records = _read_records(lines, start, delimiter, problems)
    header_line, header = next(records, (0, []))
    if not header:
        raise TableError(*problems[0]) if problems else TableError(0, "the header is empty")
    if len(header) > MAX_COLUMNS:
        message = f"the header has {len(header)} columns; the limit is {MAX_COLUMNS}. Split it"
        raise TableError(header_line, message)
    names = _name_columns(header)
    width = max(index for index, name in enumerate(header, 1) if name)
    # In other columns, a leading `#` is data: the run `#12`, or the metric `# of pods`.
    is_key_first = count_required(header[:1], required[:1]) > 0
    rows: list[Row] = []
    skipped = _list_title_lines(lines[:start], delimiter, required)
    for line, cells in records:
        is_comment = is_key_first and lines[line - 1].lstrip().startswith("#")
        if is_comment or cells == header or (not rows and _is_units_row(cells)):
            skipped.append(line)
        elif delimiter == "," and len(cells) == len(header) and _is_number_split(cells, width):
            problems.append(TableProblem(line, _explain_split(width)))
        elif len(cells) == len(header) or (len(cells) >= width and not any(cells[width:])):
            rows.append(Row(line, dict(zip(names, cells, strict=False))))
        elif cells[0].startswith("#"):
            skipped.append(line)
        else:
            problems.append(TableProblem(line, _explain_width(len(cells), len(header), delimiter)))
    while rows and _is_summary(rows[-1], rows[:-1], required):
        skipped.append(rows.pop().line)
    unnamed = {name for name, original in zip(names, header, strict=True) if not original}
    empty = {name for name in unnamed if not any(row.cells.get(name) for row in rows)}
    return Table(
        columns=tuple(name for name in names if name not in empty),
        rows=tuple(rows),
        problems=tuple(problems),
        header_line=header_line,
        delimiter=delimiter,
        repeated=_find_repeated(header),
        unnamed=frozenset(unnamed - empty),
        skipped_lines=tuple(sorted(skipped)),
    )


def _list_title_lines(lines: Sequence[str], delimiter: str, required: Sequence[Sequence[str]]) -> list[int]:
    """Return the numbers of the lines above the header. Raises TableError if they are a table themselves, as when a
    column was added later: to skip them would drop the baseline."""
    split_lines = [_split_line(line, delimiter) for line in lines]
    for index, names in enumerate(split_lines):
        following = split_lines[index + 1 : index + 1 + _MIN_TABLE_ROWS]
        data_rows = [cells for cells in following if len(cells) == len(names) and _has_number_or_time(cells)]
        is_header = count_required(names, required[:1]) and not _has_number_or_time(names)
        if is_header and len(names) > 1 and len(data_rows) == _MIN_TABLE_ROWS:
            message = f"this header differs from the one on line {index + 1}. Give all rows the same columns"
            raise TableError(len(lines) + 1, message)
    return [number for number, line in enumerate(lines, 1) if line.strip() and not _SEPARATOR_HINT.fullmatch(line)]


def _has_number_or_time(cells: Sequence[str]) -> bool:
    return any(re.fullmatch(r"\d[\d\s:./,TZ+-]*", cell) for cell in cells)


def _find_header(lines: Sequence[str], required: Sequence[Sequence[str]]) -> _Header:
    """Choose the line with the most required columns. Among equals choose the widest, because a
    title row such as `Date,2026-03-01` may contain a column name."""
    scores: dict[_Header, tuple[int, bool, int]] = {}
    hint = _SEPARATOR_HINT.fullmatch(lines[0])
    for index, line in enumerate(lines[: MAX_TITLE_LINES + 1]):
        for delimiter in (*DELIMITERS, *(hint.groups() if hint else ())):
            names = _split_line(line, delimiter)
            if names:
                count = count_required(names, required)
                has_no_data = not _has_number_or_time(names)
                scores[_Header(index, delimiter)] = (count, has_no_data, len(names))
    if not scores:
        raise TableError(0, "the file is empty. Export the table again")
    best = max(scores, key=scores.__getitem__)
    if not scores[best][0]:
        names_text = ", ".join(f"`{aliases[0]}`" for aliases in required)
        raise MissingColumnError(
            0,
            f"no header found: no line names any of the columns {names_text}. Add or rename the "
            "header, with commas, semicolons or tabs between the columns",
        )
    return best


def _split_line(line: str, delimiter: str) -> list[str]:
    try:
        cells = next(csv.reader([line], delimiter=delimiter, skipinitialspace=True))
    except csv.Error:
        # With the wrong delimiter, a long line is one cell above the csv module's size limit.
        cells = [line]
    return [cell.strip() for cell in cells if cell.strip()]


def _read_records(
    lines: Sequence[str], start: int, delimiter: str, problems: list[TableProblem]
) -> Iterator[tuple[int, list[str]]]:
    """Yield the non-empty records from line index `start` on, with their line numbers."""
    reader = csv.reader(lines[start:], delimiter=delimiter, strict=True, skipinitialspace=True)
    line = start + 1
    try:
        for record in reader:
            # Times and names repeat in most rows; one copy of each saves much memory.
            cells = list(map(sys.intern, map(str.strip, record)))
            if any(cells):
                yield line, cells
            line = start + reader.line_num + 1
    except csv.Error as error:
        problems.append(TableProblem(line, f"cannot be read as CSV: {error}. Check the quotes"))


def _name_columns(header: Sequence[str]) -> list[str]:
    """Give each column a unique name."""
    names: dict[str, None] = {}
    for position, name in enumerate(header, 1):
        unique = name or f"column {position}"
        while unique in names:
            unique += f" ({position})"
        names[unique] = None
    return list(names)


def _find_repeated(header: Sequence[str]) -> frozenset[str]:
    counts = Counter(name.casefold() for name in header)
    return frozenset(name for name in header if name and counts[name.casefold()] > 1)


def _explain_width(cells: int, columns: int, delimiter: str) -> str:
    message = f"the row has {cells} cells, but the header has {columns}"
    if cells > columns and delimiter == ",":
        return f"{message}. Put quotes around values that contain a comma"
    separator = DELIMITERS.get(delimiter, f"`{delimiter}`")
    return f"{message}. Write one cell per column, separated by {separator}"


def _is_number_split(cells: Sequence[str], width: int) -> bool:
    """Return whether an unquoted `1,600` may have pushed a cell beyond the last named column. A header
    with a trailing comma has room for that cell, so the number of cells does not show it."""
    return any(cells[width:]) and any(
        re.fullmatch(r"[+-]?\d+,\d+(\.\d+)?", f"{left},{right}") for left, right in pairwise(cells)
    )


def _explain_split(width: int) -> str:
    return (
        f"the row has a value after column {width}, the last one with a name. Put quotes around "
        "numbers that contain a comma, or name the column"
    )


def _is_units_row(cells: Sequence[str]) -> bool:
    """A row of data has a digit in its time or period, unless that is missing too."""
    has_gaps_or_brackets = not all(cells) or all(cell[0] in "([" for cell in cells)
    return has_gaps_or_brackets and not re.search(r"\d", "".join(cells))


def _is_summary(row: Row, others: Sequence[Row], required: Sequence[Sequence[str]]) -> bool:
    """Return whether the last row is a spreadsheet's totals row. A host, run or metric may be named
    `total`, so the word must be new, be the only cell that is not a number, and stand in the place
    of the time or host (the first of `required`) unless that is empty."""
    labels = [str(cell) for cell in row.cells.values() if re.search(r"[^\d\s.,eE+-]", str(cell))]
    if len(labels) != 1 or not _SUMMARY.fullmatch(labels[0]):
        return False
    column = next(name for name, cell in row.cells.items() if cell == labels[0])
    is_new = all(other.cells.get(column) != labels[0] for other in others)
    filled = [name for name, cell in row.cells.items() if cell and name != column]
    has_key = count_required(filled, required[:1]) > 0
    return is_new and not has_key and not _has_all(row, required)


def _has_all(row: Row, required: Sequence[Sequence[str]]) -> bool:
    filled = [name for name, cell in row.cells.items() if cell]
    return count_required(filled, required) == len(required)
