import math
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from stressor.report.lines import WIDTH, escape_to_ascii

COLUMN_GAP = 2
"""Spaces between columns."""
BROKEN_WORD_PENALTY = 100
"""How many lines a table may grow by to avoid breaking a word."""


def get_table_width(output: str) -> float:
    """Return the maximum table width for this value of `-o`."""
    return math.inf if output == "wide" else WIDTH


def render_table(header: Sequence[str], rows: Sequence[Sequence[str]], width: float = WIDTH) -> Iterator[str]:
    """Render a table within `width`, wrapping cells that do not fit. Empty columns are omitted."""
    used_columns = [index for index in range(len(header)) if any(row[index].strip() for row in rows)]
    cells = [[escape_to_ascii(row[index]) for index in used_columns] for row in (header, *rows)]
    widths = _fit_column_widths(cells, width - COLUMN_GAP * (len(used_columns) - 1))
    for row in cells:
        yield from _render_table_row(row, widths)


def _fit_column_widths(cells: Sequence[Sequence[str]], max_width: float) -> list[int]:
    """Start with each column's longest cell, then narrow the column that adds the fewest lines (on ties, the
    widest)."""
    columns = [_Column(column) for column in zip(*cells, strict=True)]
    widths = [max(map(len, column.cells)) for column in columns]

    def estimate_cost(index: int) -> tuple[int, int]:
        candidate = [width - (other == index) for other, width in enumerate(widths)]
        rows = zip(*(column.measure_heights(w) for column, w in zip(columns, candidate, strict=True)), strict=True)
        return sum(map(max, rows)), -widths[index]

    while sum(widths) > max_width:
        widths[min((index for index, width in enumerate(widths) if width > 1), key=estimate_cost)] -= 1
    return widths


@dataclass(slots=True)
class _Column:
    """The cells of a column, with their heights cached per width."""

    cells: Sequence[str]
    _heights_by_width: dict[int, tuple[int, ...]] = field(default_factory=dict)

    def measure_heights(self, width: int) -> tuple[int, ...]:
        """Return the number of lines of each cell, plus a penalty if a word must be broken."""
        if width not in self._heights_by_width:
            self._heights_by_width[width] = tuple(
                len(_wrap_cell(cell, width)) + BROKEN_WORD_PENALTY * any(len(word) > width for word in cell.split())
                for cell in self.cells
            )
        return self._heights_by_width[width]


def _wrap_cell(cell: str, width: int) -> list[str]:
    return textwrap.wrap(cell, width, break_on_hyphens=False)


def _render_table_row(cells: Sequence[str], widths: Sequence[int]) -> Iterator[str]:
    wrapped = [_wrap_cell(cell, width) for cell, width in zip(cells, widths, strict=True)]
    for line in range(max(map(len, wrapped), default=0)):
        parts = (part[line] if line < len(part) else "" for part in wrapped)
        padded = (f"{part:<{width}}" for part, width in zip(parts, widths, strict=True))
        yield (" " * COLUMN_GAP).join(padded).rstrip()
