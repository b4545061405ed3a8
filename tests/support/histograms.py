"""Test histograms with etcd's buckets, from observations in seconds."""

import math

from stressor.base.stats.histogram import Histogram, HistogramWindow, subtract_histograms

EDGES_S = (*(0.001 * 2**n for n in range(14)), math.inf)


def build_histogram(*durations_s: float, start_s: float | None = 7.0) -> Histogram:
    """Return the scrape of a process that has observed these durations."""
    buckets = tuple((edge, sum(d <= edge for d in durations_s)) for edge in EDGES_S)
    return Histogram("x_seconds", buckets, sum(durations_s), len(durations_s), start_s)


def build_window(*durations_s: float) -> HistogramWindow:
    result = subtract_histograms(build_histogram(), build_histogram(*durations_s))
    assert isinstance(result, HistogramWindow)
    return result
