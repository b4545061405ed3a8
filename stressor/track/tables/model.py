"""A parsed table, the options for reading it, and the records that it becomes."""

import re
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import lru_cache
from typing import NamedTuple

MAX_ROWS = 2_000_000
"""A row takes up to 1 KiB of memory, however short it is in the file."""
MAX_QUOTED_LENGTH = 40


class DecimalMark(StrEnum):
    POINT = "point"
    COMMA = "comma"


class Aggregate(StrEnum):
    """How the samples of a run become one value."""

    MEAN = "mean"
    MIN = "min"
    MAX = "max"


class TableProblem(NamedTuple):
    """An error in a table. Lines count from 1; 0 stands for the whole file."""

    line: int
    message: str


class TableError(Exception):
    """An error that makes the rest of the table unreadable."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.problem = TableProblem(line, message)


class MissingColumnError(TableError):
    """The text lacks a required column, so it may not be meant as such a table at all."""


class Cell(NamedTuple):
    """A value and its line. The value is text, or any JSON value."""

    line: int
    value: object


class Row(NamedTuple):
    """The cells of a row by column name. A JSON row may lack columns."""

    line: int
    cells: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class Table:
    """`problems` has the rows that could not be read. `delimiter` is empty for JSON.
    `repeated` has the names that occur more than once in the header, and `unnamed` the names that
    were made up for columns without one. `metrics` has the columns that the file itself declares
    as metrics, and `nested` those from objects within a JSON row. `skipped_lines` are titles, comments,
    units and totals."""

    columns: tuple[str, ...]
    rows: tuple[Row, ...]
    problems: tuple[TableProblem, ...] = ()
    header_line: int = 1
    delimiter: str = ""
    repeated: frozenset[str] = frozenset()
    unnamed: frozenset[str] = frozenset()
    metrics: frozenset[str] = frozenset()
    nested: frozenset[str] = frozenset()
    skipped_lines: tuple[int, ...] = ()

    def find_column(self, *names: str) -> str | None:
        """Return the column for the first of `names` that the table has, in any spelling.
        Raises TableError if the header has that column twice."""
        for name in names:
            key = normalize_name(name)
            matches = [column for column in self.columns if normalize_name(column) == key]
            if matches:
                column = name if name in matches else matches[0]
                self.require_unique(column)
                return column
        return None

    def require_unique(self, column: str) -> None:
        """Raise TableError if the header has the column twice."""
        if column in self.repeated:
            message = f"the header has the column {quote_value(column)} twice. Rename or remove one"
            raise TableError(self.header_line, message)

    def get_cells(self, column: str) -> list[Cell]:
        """Return one cell per row; its value is None where a row lacks the column."""
        return [Cell(row.line, row.cells.get(column)) for row in self.rows]


@dataclass(frozen=True, slots=True)
class ReadOptions:
    """The user's answers to what a file leaves open.

    `time`, `run`, `metrics`, `values`, `labels` and `series` are names of columns. `metrics` also selects what is
    evaluated. `run_gap_s` is the longest pause between two samples of a run. `counters` and `gauges` are names of
    metrics or series.
    """

    time_format: str | None = None
    decimal: DecimalMark | None = None
    metrics: tuple[str, ...] = ()
    labels: tuple[str, ...] = ()
    series: tuple[str, ...] = ()
    values: tuple[str, ...] = ()
    time: str | None = None
    run: str | None = None
    run_gap_s: float | None = None
    aggregate: Aggregate | None = None
    counters: tuple[str, ...] = ()
    gauges: tuple[str, ...] = ()

    def is_label(self, column: str) -> bool:
        """Return whether --label names the column, or the JSON object that it is in."""
        return any(column == name or column.startswith(f"{name}.") for name in self.labels)


@dataclass(slots=True)
class Record:
    """The values of one row or document, by metric. None: not measured.

    Records with the same `subject` measure the same metrics, and are split into series by the same labels. Records
    with different `source`s, such as two tests, need not be in the same runs. `run` is the run's name; `run_id` is set
    only if it is known to be unique. `samples` is the number of samples that each value already stands for.
    """

    at_s: float
    values: Mapping[str, float | None]
    labels: Mapping[str, str]
    subject: str = ""
    source: str = ""
    run: str = ""
    run_id: str = ""
    build_url: str = ""
    line: int = 0
    samples: int = 1


def check_row_count(count: int) -> None:
    """Raise TableError if a table has too many rows."""
    if count > MAX_ROWS:
        raise TableError(0, f"has more rows than the limit of {MAX_ROWS:,}. Remove old rows")


def normalize_text(text: str) -> str:
    """Compose accents, which macOS stores as separate characters, so that equal names match."""
    return unicodedata.normalize("NFC", text)


@lru_cache(maxsize=1024)
def normalize_name(name: str) -> str:
    """Return the same key for `build_url`, `buildUrl` and `Build URL`."""
    return re.sub(r"[\s_@#-]+", "", name).casefold()


def count_required(names: Iterable[str], required: Sequence[Sequence[str]]) -> int:
    """Count the required columns among `names`. Each is given with its alternative names."""
    keys = set(map(normalize_name, names))
    return sum(any(normalize_name(name) in keys for name in aliases) for aliases in required)


def quote_value(value: object) -> str:
    """Format a value from the file for a message: short, escaped and on one line."""
    text = ascii(str(value))[1:-1] if isinstance(value, str | int | float) else type(value).__name__
    return f"`{text[:MAX_QUOTED_LENGTH]}{'...' * (len(text) > MAX_QUOTED_LENGTH)}`"
