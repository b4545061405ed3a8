"""Statistical inference without scipy: Student's t, exact sign-flip tests, batching and seeded randomness."""

import hashlib
import math
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from operator import itemgetter


def compute_t_p_value(t: float, df: int) -> float:
    """Return the two-sided p of `t` for integer degrees of freedom.

    Abramowitz & Stegun, Handbook of Mathematical Functions, 26.7.3 (odd df) and 26.7.4 (even).
    """
    angle = math.atan(abs(t) / math.sqrt(df))
    odd = df % 2
    square = math.cos(angle) ** 2
    term, total = math.cos(angle) if odd else 1.0, 0.0
    for power in range(odd, df - 1, 2):
        more = total + term
        if more == total:
            # Terms decrease, so later ones cannot change the sum either.
            break
        total = more
        term *= square * (power + 1) / (power + 2)
    central = math.sin(angle) * total
    return 1 - (2 / math.pi * (angle + central) if odd else central)


def find_critical_t(confidence: float, df: int) -> float:
    """Find the two-sided critical t by bisection: 2.2 for a confidence of 0.95 and 11 degrees of freedom."""
    low, high = 0.0, 1.0
    while compute_t_p_value(high, df) > 1 - confidence:
        high *= 2
    for _ in range(60):
        middle = (low + high) / 2
        low, high = (middle, high) if compute_t_p_value(middle, df) > 1 - confidence else (low, middle)
    return high


# Consecutive measurements are correlated, so they are batched.


def split_into_batches[T](values: Sequence[T], max_batches: int) -> list[Sequence[T]]:
    """Split `values` in order into at most `max_batches` batches whose sizes differ by at most one."""
    groups = min(len(values), max_batches)
    edges = [len(values) * index // groups for index in range(groups + 1)] if groups else []
    return [values[begin:end] for begin, end in pairwise(edges)]


# Exact sign-flip tests of paired measurements. The pair is the unit, because samples within it are correlated.
#
# Under the null hypothesis, each pair's log ratio is equally likely with either sign. All 2^n sign choices are counted,
# so no distribution is assumed, and p is never below 2/2^n.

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


# Seeded randomness: the same seed reproduces the same order and interval (I9).


def draw_uniform(seed: int, count: int) -> tuple[float, ...]:
    """Return `count` uniform numbers in [0, 1).

    Each has 53 bits of SHAKE-256 over the seed (FIPS 202), so they are the same on every machine and Python version.
    """
    stream = hashlib.shake_256(str(seed).encode()).digest(8 * count)
    return tuple((bits >> 11) * 2.0**-53 for (bits,) in struct.iter_unpack("<Q", stream))


def draw_permutations[T](items: Sequence[T], count: int, seed: int) -> tuple[tuple[T, ...], ...]:
    """Return `count` uniformly random permutations of `items`."""
    keys = draw_uniform(seed, count * len(items))
    blocks = (keys[begin : begin + len(items)] for begin in range(0, len(keys), len(items)))
    return tuple(
        tuple(item for _, item in sorted(zip(block, items, strict=True), key=itemgetter(0))) for block in blocks
    )
