import math
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from stressor.report.lines import WIDTH, ascii_only

GAP = 2
"""Spaces between columns."""
BROKEN = 100
"""How many lines a table may grow by to avoid breaking a word."""


def width_of(output: str) -> float:
    """Return the maximum table width for this value of `-o`."""
    return math.inf if output == "wide" else WIDTH


def table(head: Sequence[str], rows: Sequence[Sequence[str]], width: float = WIDTH) -> Iterator[str]:
    """Render a table within `width`, wrapping cells that do not fit. Empty columns are omitted."""
    kept = [at for at in range(len(head)) if any(row[at].strip() for row in rows)]
    cells = [[ascii_only(row[at]) for at in kept] for row in (head, *rows)]
    widths = _widths(cells, width - GAP * (len(kept) - 1))
    for row in cells:
        yield from _row(row, widths)


def _widths(cells: Sequence[Sequence[str]], room: float) -> list[int]:
    """Start with each column's longest cell, then narrow the column that adds the fewest lines (on ties, the
    widest)."""
    columns = [_Column(column) for column in zip(*cells, strict=True)]
    widths = [max(map(len, column.cells)) for column in columns]

    def costs(at: int) -> tuple[int, int]:
        tried = [width - (other == at) for other, width in enumerate(widths)]
        rows = zip(*(one.heights(w) for one, w in zip(columns, tried, strict=True)), strict=True)
        return sum(map(max, rows)), -widths[at]

    while sum(widths) > room:
        widths[min((at for at, width in enumerate(widths) if width > 1), key=costs)] -= 1
    return widths


@dataclass(slots=True)
class _Column:
    """The cells of a column, with their heights cached per width."""

    cells: Sequence[str]
    _known: dict[int, tuple[int, ...]] = field(default_factory=dict)

    def heights(self, width: int) -> tuple[int, ...]:
        """Return the number of lines of each cell, plus a penalty if a word must be broken."""
        if width not in self._known:
            self._known[width] = tuple(
                len(_wrapped(cell, width)) + BROKEN * any(len(word) > width for word in cell.split())
                for cell in self.cells
            )
        return self._known[width]


def _wrapped(cell: str, width: int) -> list[str]:
    return textwrap.wrap(cell, width, break_on_hyphens=False)


def _row(cells: Sequence[str], widths: Sequence[int]) -> Iterator[str]:
    wrapped = [_wrapped(cell, width) for cell, width in zip(cells, widths, strict=True)]
    for line in range(max(map(len, wrapped), default=0)):
        parts = (part[line] if line < len(part) else "" for part in wrapped)
        padded = (f"{part:<{width}}" for part, width in zip(parts, widths, strict=True))
        yield (" " * GAP).join(padded).rstrip()
