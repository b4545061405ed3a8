"""Mark failed and slow requests on a time axis. The marks stay small however many periods there are."""

import math
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from itertools import groupby

from stressor.base.common.request_results import MissPeriod
from stressor.base.objective.misses import OUTAGE_S

COLUMNS = 500
"""A mark fills whole columns, so one missed request is still about two pixels wide on a chart of 24 hours."""


class MissKind(StrEnum):
    """The kinds of marks, in drawing order. Each has its own height as well as its own colour."""

    OUTAGE = "outage"
    SLOW = "slow"
    FAILED = "failed"


_LABELS = {
    MissKind.OUTAGE: f"period with an outage of {OUTAGE_S:g} s or more",
    MissKind.SLOW: "slow or timed-out API requests",
    MissKind.FAILED: "failed API requests",
}


@dataclass(frozen=True, slots=True)
class MissMarks:
    """The marks of one kind. `spans` are (first column, number of columns)."""

    kind: MissKind
    spans: tuple[tuple[int, int], ...]

    @property
    def label(self) -> str:
        return _LABELS[self.kind]

    @property
    def path(self) -> str:
        """An SVG path on a grid of COLUMNS by 1."""
        return "".join(f"M{first} 0h{width}v1H{first}z" for first, width in self.spans)


def build_miss_marks(periods: Iterable[MissPeriod], from_unix_s: float, length_s: float) -> tuple[MissMarks, ...]:
    """Mark the periods on an axis that starts at `from_unix_s`. Those outside the axis are left out."""
    columns = {kind: [False] * COLUMNS for kind in MissKind}
    for period in periods:
        for kind, mark_from_unix_s, mark_to_unix_s in _list_marks(period):
            start = (mark_from_unix_s - from_unix_s) / length_s
            end = (mark_to_unix_s - from_unix_s) / length_s
            if not (start < 1 and end > 0):
                continue
            first = math.floor(COLUMNS * max(0.0, start))
            width = max(1, math.ceil(COLUMNS * min(1.0, end)) - first)
            columns[kind][first : first + width] = [True] * width
    return tuple(MissMarks(kind, _find_spans(marked)) for kind, marked in columns.items() if any(marked))


def _list_marks(period: MissPeriod) -> list[tuple[MissKind, float, float]]:
    """Return each mark's kind, start and end."""
    kind = MissKind.FAILED if period.failed else MissKind.SLOW
    marks = [(kind, period.from_unix_s, period.to_unix_s)]
    if period.outage_s >= OUTAGE_S:
        marks.append((MissKind.OUTAGE, period.outage_from_unix_s, period.outage_to_unix_s))
    return marks


def _find_spans(columns: list[bool]) -> tuple[tuple[int, int], ...]:
    spans = []
    first = 0
    for is_marked, neighbours in groupby(columns):
        width = len(list(neighbours))
        if is_marked:
            spans.append((first, width))
        first += width
    return tuple(spans)
