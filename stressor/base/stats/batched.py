"""Compare the median latency of two periods whose lengths were fixed in advance.

Each period is cut into batches of adjacent windows, and the batches' medians are paired for a sign-flip interval. It is
valid for one look only. It allows for requests that are slow together for as long as a batch lasts.
"""

import math
from collections.abc import Sequence

from stressor.base.model.signals import ProbeWindow
from stressor.base.stats.inference import compare_pairs, split_into_batches
from stressor.base.stats.latency import GROWTH, RankedLatencies
from stressor.base.stats.sequential import LatencyComparison, compare_latency, decide_interval

BATCHES = 8
"""Six are the fewest for a 95 % interval. More would be shorter, and so less independent of each other."""
_MAX_UNMERGED_S = 1.5
"""The probe's own windows last a second."""


def compare_fixed_periods(first: Sequence[ProbeWindow], last: Sequence[ProbeWindow]) -> LatencyComparison:
    """Return the latency of `last` over that of `first`.

    If a batch has no median, because it has no requests or most of them failed, the requests are compared instead.
    """
    pairs = tuple(zip(_list_batch_medians_s(last), _list_batch_medians_s(first), strict=False))
    has_medians = len(pairs) == BATCHES and all(math.isfinite(value_s) for pair in pairs for value_s in pair)
    paired = compare_pairs(pairs) if has_medians else None
    if paired is None:
        return compare_latency(first, last)
    low, high = paired.low / GROWTH, paired.high * GROWTH  # the width of a histogram bucket
    return LatencyComparison(paired.ratio, low, high, decide_interval(low, high))


def _list_batch_medians_s(windows: Sequence[ProbeWindow]) -> list[float]:
    return [RankedLatencies(batch).median_s for batch in _split_by_time(windows)]


def _split_by_time(windows: Sequence[ProbeWindow]) -> Sequence[Sequence[ProbeWindow]]:
    """Windows from a summary differ in length. Split by number, one minute with misses could fill most batches."""
    lengths_s = [window.to_s - window.from_s for window in windows]
    if max(lengths_s, default=0.0) <= _MAX_UNMERGED_S or min(lengths_s) <= 0:
        return split_into_batches(windows, BATCHES)
    batches: list[list[ProbeWindow]] = [[] for _ in range(BATCHES)]
    batch_s, elapsed_s = sum(lengths_s) / BATCHES, 0.0
    for window, length_s in zip(windows, lengths_s, strict=True):
        middle_s = elapsed_s + length_s / 2
        batches[min(int(middle_s / batch_s), BATCHES - 1)].append(window)
        elapsed_s += length_s
    return batches
