"""Decide whether the difference between two runs' values exceeds what two runs of a healthy cluster differ by."""

import math
import re
import statistics
from collections.abc import Sequence
from functools import cache

from stressor.common.results import Measurement
from stressor.history.deciding import get_min_change_ratio
from stressor.history.search_answers import is_latency_higher
from stressor.stats.changepoint import MIN_DATA_POINTS
from stressor.stats.inference import find_critical_t

ASSUMED_RATIO = 1.3
"""Without a history, the larger value must be this many times the smaller one."""
MIN_RATIO = 1.1
"""With a history, as in `nightly`: a very steady metric also drifts."""
_CONFIDENCE = 0.995
"""Two-sided. Ten metrics then call 2.5 % of healthy pairs worse."""
_MIN_RATIO_CHANGE = 0.01
"""A measurement that is itself a ratio, such as lost packets, is often near zero."""
_OUTLIER_DISTANCES = 6.0
"""In median distances from the median: four standard deviations."""
_MIN_SAMPLES_ABOVE = 10
"""A quantile with fewer samples above it moves with a single pod or request."""
_QUANTILE = re.compile(r".*_p(\d\d)_s")
_API_MEDIAN = re.compile(r"(.+: )?(probe|client|apiserver)_\w+_p50_s")
_RESOURCE_TOTAL = re.compile(r".*_cpu_per_\w+_s|.*_bytes|prom_.*_cores")


def has_baseline(earlier: Sequence[float]) -> bool:
    return len(earlier) >= MIN_DATA_POINTS


def is_resource_total(name: str) -> bool:
    """Return whether a measurement is CPU time or memory. One release's totals differ as much as a regression does."""
    return _RESOURCE_TOTAL.fullmatch(name) is not None


def is_sparse_quantile(measurement: Measurement | None) -> bool:
    """Return whether a quantile rests on so few samples that their sampling error may exceed its interval."""
    if measurement is None or measurement.n is None:
        return False
    match = _QUANTILE.fullmatch(measurement.name)
    return match is not None and measurement.n * (100 - int(match[1])) < 100 * _MIN_SAMPLES_ABOVE


def is_beyond_variation(name: str, kind: str, before: float, after: float, earlier: Sequence[float]) -> bool:
    """`earlier` are the values of like runs up to the one of `before`. If they are too few, a variation is assumed."""
    if not _exceeds_ratio(before, after, 1 + get_min_change_ratio(name, kind)):
        return False
    if has_baseline(earlier):
        return _exceeds_ratio(before, after, MIN_RATIO) and _is_unusual(before, after, earlier)
    if _API_MEDIAN.fullmatch(name):
        # It is a few milliseconds, and varies more than the time of a pod's start.
        return is_latency_higher(min(before, after), max(before, after))
    if name.endswith("_ratio") and abs(after - before) < _MIN_RATIO_CHANGE:
        return False
    return _exceeds_ratio(before, after, ASSUMED_RATIO)


def _exceeds_ratio(before: float, after: float, ratio: float) -> bool:
    return abs(after - before) > (ratio - 1) * min(abs(before), abs(after))


def _is_unusual(before: float, after: float, earlier: Sequence[float]) -> bool:
    """Return whether `after` lies outside the prediction interval of the earlier values, on its side of `before`."""
    usual = _drop_outliers(earlier)
    level = statistics.fmean(usual)
    margin = _find_critical_t(len(usual) - 1) * statistics.stdev(usual)
    if abs(before - level) > margin:
        # The history is at another level than the first run, so it gives only the variation.
        return abs(after - before) > margin * math.sqrt(2)
    distance = after - level if after > before else level - after
    return distance > margin * math.sqrt(1 + 1 / len(usual))


def _drop_outliers(values: Sequence[float]) -> Sequence[float]:
    """An earlier regression or disturbance must not count as usual: it would hide the next one."""
    middle = statistics.median(values)
    limit = _OUTLIER_DISTANCES * statistics.median(abs(value - middle) for value in values)
    # A count that is mostly the same has no scale for outliers.
    return [value for value in values if abs(value - middle) <= limit] if limit else values


@cache
def _find_critical_t(degrees_of_freedom: int) -> float:
    return find_critical_t(_CONFIDENCE, degrees_of_freedom)
