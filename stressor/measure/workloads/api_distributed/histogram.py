"""The latency histogram that all generator pods share, so that their counts can be added."""

import math
from collections.abc import Mapping
from itertools import pairwise

BOUNDS_US = (0, *(round(200 * 1.1**power) for power in range(110)))
"""Lower bounds, 10% apart, from 0.2 ms to beyond the request timeout. The last bucket has no upper bound."""


def format_bucket_bounds() -> str:
    """Format the bounds for vegeta's -buckets."""
    return f"[{','.join(f'{bound}us' for bound in BOUNDS_US)}]"


def find_quantile_bounds_s(counts: Mapping[int, float], quantile: float) -> tuple[float, float] | None:
    """Return the bucket with that quantile, or None if it is unknown. `counts` is keyed by lower bound."""
    remaining = math.ceil(quantile * sum(counts.values()))
    for low_us, high_us in pairwise(BOUNDS_US) if remaining else ():
        remaining -= round(counts.get(low_us, 0))
        if remaining <= 0:
            return low_us / 1e6, high_us / 1e6
    return None


def estimate_quantile_s(counts: Mapping[int, float], quantile: float, failed: float = 0) -> float:
    """Return the upper bound of the bucket with that quantile. `counts` must not be empty.

    The histogram includes `failed` requests. They may have failed at once, so each counts as one more slow request.
    """
    total = sum(counts.values())
    rank = min(total, math.ceil(quantile * total) + failed)
    seen = 0.0
    for low_us, high_us in pairwise(BOUNDS_US):
        seen += counts.get(low_us, 0)
        if seen >= rank:
            return high_us / 1e6
    return BOUNDS_US[-1] / 1e6
