"""Exact sign-flip tests of paired measurements. The pair is the unit, because samples within it are correlated.

Under the null hypothesis, each pair's log ratio is equally likely with either sign. All 2^n sign choices are counted,
so no distribution is assumed, and p is never below 2/2^n.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from stressor.core.neighbours import split_into_batches

CONFIDENCE = 0.95
ALPHA = 1 - CONFIDENCE
_MAX_UNITS = 12
"""4096 sign choices take milliseconds and resolve p to 0.0005. More pairs are batched, which is still exact."""
_TIE_TOLERANCE = 1e-12
"""Sums that differ by less than this share of the largest log ratio are equal up to rounding."""


@dataclass(frozen=True, slots=True)
class PairedRatio:
    """The geometric mean of `pairs` ratios, with an interval from `low` to `high`.

    `confidence` is the interval's actual level: 0.95 or slightly more, or less with too few pairs. `p` is two-sided,
    and at most 0.05 exactly when a 95 % interval excludes 1. `p_higher` is one-sided, for a ratio above 1.
    """

    ratio: float
    low: float
    high: float
    confidence: float
    p: float
    p_higher: float
    pairs: int


def compare_pairs(pairs: Sequence[tuple[float, float]]) -> PairedRatio | None:
    """Estimate the ratio of the first to the second of each positive pair; None without pairs.

    The interval comes from the means of all subsets (Hartigan, Using subsample values as typical values, JASA 64,
    1969).
    """
    if not pairs:
        return None
    logs = [math.log(first / second) for first, second in pairs]
    means = _list_subset_means(logs)
    choices = len(means) + 1
    cut = max(1, math.floor(ALPHA / 2 * choices + _TIE_TOLERANCE))
    tie = _TIE_TOLERANCE * max(map(abs, logs))
    p_higher = (1 + sum(mean <= tie for mean in means)) / choices
    p_lower = (1 + sum(mean >= -tie for mean in means)) / choices
    return PairedRatio(
        ratio=math.exp(math.fsum(logs) / len(logs)),
        low=math.exp(means[cut - 1]),
        high=math.exp(means[-cut]),
        confidence=1 - 2 * cut / choices,
        p=min(1.0, 2 * min(p_higher, p_lower)),
        p_higher=p_higher,
        pairs=len(pairs),
    )


def compute_sign_flip_p_value(differences: Sequence[float], tie: float) -> float:
    """Return the two-sided p of paired differences. Sums within `tie` of each other count as equal."""
    sums = [0.0]
    for unit in split_into_batches(differences, _MAX_UNITS):
        size = math.fsum(unit)
        sums = [total + signed for total in sums for signed in (size, -size)]
    observed = abs(math.fsum(differences)) - tie
    return sum(abs(total) >= observed for total in sums) / len(sums)


def get_min_p_value(pairs: int) -> float:
    """Return the smallest two-sided p that this many pairs can give: 0.25 for three, 0.031 for six."""
    return min(1.0, 2 * 0.5 ** min(pairs, _MAX_UNITS))


def count_pairs_needed(alpha: float = ALPHA) -> int:
    """Return the fewest pairs that can reach `alpha`: six for 0.05."""
    return math.ceil(math.log2(2 / alpha))


def _list_subset_means(logs: Sequence[float]) -> list[float]:
    """Return the means of all non-empty subsets, ascending."""
    totals = [(0.0, 0)]
    for unit in split_into_batches(logs, _MAX_UNITS):
        totals += [(total + math.fsum(unit), count + len(unit)) for total, count in totals]
    return sorted(total / count for total, count in totals[1:])
