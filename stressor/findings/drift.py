"""Detect trends under a steady load: latency drift, rising pressure and memory leaks.

The last third of the time is compared with the first. Adjacent readings are correlated, so they are reduced to group
medians, and the groups of the two thirds are paired. One bad minute is then one pair of many.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

from stressor.core.evidence import Series, Window
from stressor.core.knee import SLO_RATIO
from stressor.core.neighbours import grouped
from stressor.core.signflip import ALPHA, Ratio, compare, pairs_needed
from stressor.core.validity import silence
from stressor.model import Verdict

MOST_PAIRS = 12
"""The most that the sign-flip test handles."""
LEAST_GROUP = 3
"""A median of three tolerates one outlier."""


@dataclass(frozen=True, slots=True)
class Drift:
    """The medians of one signal in the first and last third, of at least `n` readings each. If `ratio` is None,
    `reason` says why."""

    source: str
    first: float | None = None
    last: float | None = None
    n: int = 0
    ratio: Ratio | None = None
    why: str = ""

    @property
    def verdict(self) -> Verdict:
        """FAIL: significantly higher by the knee's factor. PASS: the whole interval is below that. Otherwise
        UNKNOWN."""
        if self.ratio is None:
            return Verdict.UNKNOWN
        if self.ratio.ratio >= SLO_RATIO and self.crept:
            return Verdict.FAIL
        return Verdict.PASS if self.ratio.high < SLO_RATIO else Verdict.UNKNOWN

    @property
    def crept(self) -> bool:
        """Whether it is significantly higher at the end, by any amount."""
        return self.ratio is not None and self.ratio.ratio > 1 and self.ratio.p <= ALPHA


def thirds(held: Window) -> tuple[Window, Window]:
    """Return the first and the last third of a window."""
    third_s = held.length_s / 3
    return Window(held.from_s, held.from_s + third_s), Window(held.to_s - third_s, held.to_s)


def drift(series: Series, held: Window, *, silent: float | None = None) -> Drift:
    """Compare the thirds. A failed reading counts as `missing_value`: None if there was nothing to measure, or infinity
    for a timeout."""
    spans = thirds(held)
    why = "; ".join(filter(None, (silence(series, span) for span in spans)))
    first, last = (_values(series, span, silent) for span in spans)
    pairs = min(len(first), len(last)) // LEAST_GROUP
    if not why and pairs < pairs_needed():
        least = LEAST_GROUP * pairs_needed()
        why = f"only {min(len(first), len(last))} readings in a third of the time (minimum {least})"
    if why:
        return Drift(series.source, why=why)
    groups = [_medians(values, min(pairs, MOST_PAIRS)) for values in (last, first)]
    if math.inf in (*groups[0], *groups[1]):
        return Drift(series.source, why="most requests timed out for part of the time")
    ratio = compare(tuple(zip(*groups, strict=True)))
    n = min(len(first), len(last))
    return Drift(series.source, median(first), median(last), n, ratio)


def _values(series: Series, window: Window, silent: float | None) -> list[float]:
    found = (silent if value is None else value for _, value in series.within(window))
    return [value for value in found if value]


def _medians(values: Sequence[float], groups: int) -> list[float]:
    return [median(group) for group in grouped(values, groups)]
