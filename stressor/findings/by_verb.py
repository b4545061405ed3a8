"""Server-side latency by verb and scope, summed over all resources and servers.

The journal has one fact per interval between two scrapes. Scrapes are not aligned with steps, so if no interval lies
fully within a window, those that mostly do are used.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from stressor.common.results import Measurement
from stressor.core.evidence import PhaseEvidence, TimeWindow
from stressor.stats import histogram

API_VERBS_TOPIC = "api_verbs"
VERB_LATENCY_SOURCE = "the API servers' own histograms"
MIN_VERB_REQUESTS = 6
"""With fewer, the true median lies outside all observations in over 5 % of cases (2 · 0.5^n)."""


@dataclass(frozen=True, slots=True)
class _ScrapeInterval:
    """The requests that one server completed between two scrapes."""

    time: TimeWindow
    verbs: Mapping[str, histogram.HistogramWindow]

    def compute_overlap(self, spans: Sequence[TimeWindow]) -> float:
        """Return the share of this interval that lies within `spans`."""
        interval = self.time
        overlaps_s = (min(interval.to_s, window.to_s) - max(interval.from_s, window.from_s) for window in spans)
        return sum(max(0.0, time_s) for time_s in overlaps_s) / interval.length_s


def build_verbs_fact(
    server: str, from_s: float, to_s: float, verbs: Mapping[str, histogram.HistogramWindow]
) -> Mapping[str, object]:
    """Build the fact for one interval. All verbs share their bucket bounds; each last count is for +Inf."""
    edges_s = [edge_s for edge_s, _ in next(iter(verbs.values())).buckets[:-1]]
    by_verb = {
        name: {"counts": [count for _, count in window.buckets], "sum_s": round(window.sum_s, 6)}
        for name, window in verbs.items()
    }
    return {"server": server, "from_s": from_s, "to_s": to_s, "edges_s": edges_s, "verbs": by_verb}


def measure_verb_latencies(
    phase: PhaseEvidence, spans: Sequence[TimeWindow], *, name_prefix: str = "", source_suffix: str = ""
) -> Iterator[Measurement]:
    """Yield p50 and p99, with their bucket bounds, for each verb and scope that has enough requests."""
    overlapping = [interval for interval in _read_intervals(phase) if interval.compute_overlap(spans) > 0.5]
    contained = [interval for interval in overlapping if interval.compute_overlap(spans) >= 1.0]
    verbs = defaultdict[str, list[histogram.HistogramWindow]](list)
    for interval in contained or overlapping:
        for name, window in interval.verbs.items():
            verbs[name].append(window)
    for name, windows in sorted(verbs.items()):
        total = histogram.merge_windows(windows)
        if total is not None and total.count >= MIN_VERB_REQUESTS:
            yield from _measure_percentiles(
                f"{name_prefix}apiserver_{name}", histogram.summarize_window(total), VERB_LATENCY_SOURCE + source_suffix
            )


def _measure_percentiles(name: str, summary: histogram.LatencySummary, source: str) -> Iterator[Measurement]:
    """With too few requests for a p99, use the maximum."""
    for suffix, estimate in (("p50_s", summary.p50), ("p99_s", summary.p99 or summary.largest)):
        upper_s = None if math.isinf(estimate.at_most_s) else estimate.at_most_s
        yield Measurement(f"{name}_{suffix}", estimate.value_s, source, summary.count, None, estimate.above_s, upper_s)


def _read_intervals(phase: PhaseEvidence) -> Iterator[_ScrapeInterval]:
    """Yield the intervals in the journal, skipping malformed ones."""
    for fact in (fact for step in phase.steps for fact in step.facts if fact.topic == API_VERBS_TOPIC):
        try:
            interval = _parse_interval(fact.data)
        except (AttributeError, LookupError, OverflowError, TypeError, ValueError):
            continue
        if interval.time.length_s > 0:
            yield interval


def _parse_interval(data: Mapping[str, Any]) -> _ScrapeInterval:
    edges_s = (*map(float, data["edges_s"]), math.inf)
    verbs = {name: _parse_histogram(edges_s, record) for name, record in data["verbs"].items()}
    return _ScrapeInterval(TimeWindow(float(data["from_s"]), float(data["to_s"])), verbs)


def _parse_histogram(edges_s: Sequence[float], data: Mapping[str, Any]) -> histogram.HistogramWindow:
    counts = [int(count) for count in data["counts"]]
    buckets = tuple(zip(edges_s, counts, strict=True))
    return histogram.HistogramWindow(buckets, counts[-1], float(data["sum_s"]))
