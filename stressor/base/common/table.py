"""Plain-text tables, laid out by rich. Emergency commands must not import this module (I6).

A table is printable text without colour, whatever the terminal and the environment. Cells are never read as markup.
"""

import io
import math
import textwrap
from collections.abc import Sequence
from functools import cache

from rich.cells import cell_len
from rich.console import Console
from rich.table import Column, Table
from rich.text import Text

from stressor.base.common.text import WIDTH, escape_unprintable

COLUMN_GAP = 2
"""Spaces between columns."""
BROKEN_WORD_PENALTY = 100
"""How many lines a table may grow by to avoid breaking a word."""


def get_table_width(output: str) -> float:
    """Return the maximum table width for this value of `-o`."""
    return math.inf if output == "wide" else WIDTH


def render_table(header: Sequence[str], rows: Sequence[Sequence[str]], width: float = WIDTH) -> list[str]:
    """Render a table within `width`, wrapping cells that do not fit. Empty columns and rows are omitted."""
    used_columns = [index for index in range(len(header)) if any(row[index].strip() for row in rows)]
    cells = [[escape_unprintable(row[index]) for index in used_columns] for row in (header, *rows)]
    widths = _fit_column_widths(cells, width - COLUMN_GAP * (len(used_columns) - 1))
    if not widths:
        return []
    table = Table.grid(*(Column(width=size, overflow="fold") for size in widths), padding=(0, COLUMN_GAP, 0, 0))
    for row in cells:
        table.add_row(*map(Text, row))
    console = Console(file=io.StringIO(), width=sum(widths) + COLUMN_GAP * len(widths), height=len(cells))
    lines = ("".join(segment.text for segment in line).rstrip() for line in console.render_lines(table, pad=False))
    return [line for line in lines if line]


def _fit_column_widths(cells: Sequence[Sequence[str]], max_width: float) -> list[int]:
    """Start with each column's longest cell, then narrow the column that adds the fewest lines (on ties, the widest).

    rich itself would always narrow the widest column, and so break metric and host names.
    """
    columns = list(zip(*cells, strict=True))
    widths = [max(map(cell_len, column)) for column in columns]

    @cache
    def measure_heights(index: int, width: int) -> list[int]:
        return [
            len(textwrap.wrap(cell, width, break_on_hyphens=False))
            + BROKEN_WORD_PENALTY * any(len(word) > width for word in cell.split())
            for cell in columns[index]
        ]

    def estimate_cost(narrowed: int) -> tuple[int, int]:
        heights = (measure_heights(index, width - (index == narrowed)) for index, width in enumerate(widths))
        return sum(map(max, zip(*heights, strict=True))), -widths[narrowed]

    while sum(widths) > max_width:
        widths[min((index for index, width in enumerate(widths) if width > 1), key=estimate_cost)] -= 1
    return widths
