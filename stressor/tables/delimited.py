"""CSV with commas, semicolons or tabs, and the extra rows that spreadsheets put around it."""

import csv
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from stressor.tables.model import Problem, Row, Table, TableError, check_row_count, count_required

DELIMITERS = {",": "commas", ";": "semicolons", "\t": "tabs"}
MAX_TITLE_LINES = 100
MAX_COLUMNS = 20_000
"""A spreadsheet has at most 16,384."""
_SUMMARY = re.compile(r"(grand )?totals?:?|sum:?|average:?|mean:?", re.IGNORECASE)


class _Header(NamedTuple):
    start: int
    delimiter: str


def parse_delimited(text: str, required: Sequence[Sequence[str]]) -> Table:
    """Parse the rows below the header. Raises TableError if there is no header."""
    check_row_count(text.count("\n"))
    lines = [f"{line}\n" for line in text.split("\n")]
    start, delimiter = _find_header(lines, required)
    problems: list[Problem] = []
    records = _read_records(lines, start, delimiter, problems)
    header_line, header = next(records, (0, []))
    if not header:
        raise TableError(*problems[0]) if problems else TableError(0, "the header is empty")
    if len(header) > MAX_COLUMNS:
        message = f"the header has {len(header)} columns; the limit is {MAX_COLUMNS}. Split it"
        raise TableError(header_line, message)
    names = _name_columns(header)
    width = max(index for index, name in enumerate(header, 1) if name)
    rows: list[Row] = []
    for line, cells in records:
        if cells == header or (not rows and _is_units_row(cells)):
            continue
        if len(cells) == len(header) or (len(cells) >= width and not any(cells[width:])):
            rows.append(Row(line, dict(zip(names, cells, strict=False))))
        elif not cells[0].startswith("#"):
            problems.append(Problem(line, _explain_width(len(cells), len(header), delimiter)))
    if rows and _is_summary(rows[-1], rows[:-1], required):
        rows.pop()
    unnamed = {name for name, original in zip(names, header, strict=True) if not original}
    empty = unnamed - {name for row in rows for name, cell in row.cells.items() if cell}
    return Table(
        columns=tuple(name for name in names if name not in empty),
        rows=tuple(rows),
        problems=tuple(problems),
        header_line=header_line,
        delimiter=delimiter,
        repeated=_find_repeated(header),
        unnamed=frozenset(unnamed - empty),
    )


def _find_header(lines: Sequence[str], required: Sequence[Sequence[str]]) -> _Header:
    """Choose the line with the most required columns. Among equals choose the widest, because a
    title row such as `Date,2026-03-01` may contain a column name."""
    scores: dict[_Header, tuple[int, bool, int]] = {}
    for index, line in enumerate(lines[: MAX_TITLE_LINES + 1]):
        for delimiter in DELIMITERS:
            names = _split_line(line, delimiter)
            if names:
                count = count_required(names, required)
                has_no_data = not any(re.fullmatch(r"\d[\d\s:./,TZ+-]*", name) for name in names)
                scores[_Header(index, delimiter)] = (count, has_no_data, len(names))
    if not scores:
        raise TableError(0, "the file is empty. Export the table again")
    best = max(scores, key=scores.__getitem__)
    if not scores[best][0]:
        names_text = ", ".join(f"`{aliases[0]}`" for aliases in required)
        raise TableError(
            0,
            f"no header found: no line names any of the columns {names_text}. Add a header, with "
            "commas, semicolons or tabs between the columns",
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
    lines: Sequence[str], start: int, delimiter: str, problems: list[Problem]
) -> Iterator[tuple[int, list[str]]]:
    """Yield the non-empty records from line index `start` on, with their line numbers."""
    reader = csv.reader(lines[start:], delimiter=delimiter, strict=True, skipinitialspace=True)
    line = start + 1
    try:
        for record in reader:
            cells = [cell.strip() for cell in record]
            if any(cells):
                yield line, cells
            line = start + reader.line_num + 1
    except csv.Error as error:
        problems.append(Problem(line, f"cannot be read as CSV: {error}. Check the quotes"))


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
    return f"{message}. Write one cell per column, separated by {DELIMITERS[delimiter]}"


def _is_units_row(cells: Sequence[str]) -> bool:
    """A row of data has a digit in its time or period, unless that is missing too."""
    has_gaps_or_brackets = not all(cells) or all(cell[0] in "([" for cell in cells)
    return has_gaps_or_brackets and not re.search(r"\d", "".join(cells))


def _is_summary(row: Row, others: Sequence[Row], required: Sequence[Sequence[str]]) -> bool:
    """Whether the last row is a spreadsheet's totals row. A host or a metric may be named `total`,
    so the word must be new, and be the only cell that is not a number."""
    words = [str(cell) for cell in row.cells.values() if re.search(r"[^\d\s.,eE+-]", str(cell))]
    if len(words) != 1 or not _SUMMARY.fullmatch(words[0]):
        return False
    column, first = next(iter(row.cells.items()))
    is_new = all(other.cells.get(column) != first for other in others)
    return first == words[0] and is_new and not _has_all(row, required)


def _has_all(row: Row, required: Sequence[Sequence[str]]) -> bool:
    filled = [name for name, cell in row.cells.items() if cell]
    return count_required(filled, required) == len(required)
