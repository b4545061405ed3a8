"""Server-side latency by verb and scope, summed over all resources and servers.

The journal has one fact per interval between two scrapes. Scrapes are not aligned with steps, so if no interval lies
fully within a window, those that mostly do are used.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from stressor.core import histogram
from stressor.core.evidence import PhaseEvidence, Window
from stressor.core.findings import Figure

TOPIC = "api_verbs"
SOURCE = "the API servers' own histograms"
LEAST_COUNT = 6
"""With fewer, the true median lies outside all observations in over 5 % of cases (2 · 0.5^n)."""


@dataclass(frozen=True, slots=True)
class _Counted:
    """The requests that one server completed between two scrapes."""

    time: Window
    verbs: Mapping[str, histogram.Window]

    def share(self, spans: Sequence[Window]) -> float:
        """Return the share of this interval that lies within `spans`."""
        own = self.time
        inside = (min(own.to_s, one.to_s) - max(own.from_s, one.from_s) for one in spans)
        return sum(max(0.0, time_s) for time_s in inside) / own.length_s


def record(server: str, from_s: float, to_s: float, verbs: Mapping[str, histogram.Window]) -> Mapping[str, object]:
    """Build the fact for one interval. All verbs share their bucket bounds; each last count is for +Inf."""
    edges_s = [edge_s for edge_s, _ in next(iter(verbs.values())).buckets[:-1]]
    told = {
        name: {"counts": [count for _, count in one.buckets], "sum_s": round(one.sum_s, 6)}
        for name, one in verbs.items()
    }
    return {"server": server, "from_s": from_s, "to_s": to_s, "edges_s": edges_s, "verbs": told}


def figures(phase: PhaseEvidence, spans: Sequence[Window], *, under: str = "", of: str = "") -> Iterator[Figure]:
    """Yield p50 and p99, with their bucket bounds, for each verb and scope that has enough requests."""
    mostly = [one for one in _counted(phase) if one.share(spans) > 0.5]
    within = [one for one in mostly if one.share(spans) >= 1.0]
    verbs = defaultdict[str, list[histogram.Window]](list)
    for one in within or mostly:
        for name, window in one.verbs.items():
            verbs[name].append(window)
    for name, windows in sorted(verbs.items()):
        whole = histogram.together(windows)
        if whole is not None and whole.count >= LEAST_COUNT:
            yield from _both(f"{under}apiserver_{name}", histogram.summary(whole), SOURCE + of)


def _both(name: str, found: histogram.Summary, source: str) -> Iterator[Figure]:
    """With too few requests for a p99, use the maximum."""
    for part, one in (("p50_s", found.p50), ("p99_s", found.p99 or found.largest)):
        most_s = None if math.isinf(one.most_s) else one.most_s
        yield Figure(f"{name}_{part}", one.value_s, source, found.count, None, one.above_s, most_s)


def _counted(phase: PhaseEvidence) -> Iterator[_Counted]:
    """Yield the intervals in the journal, skipping malformed ones."""
    for fact in (fact for step in phase.steps for fact in step.facts if fact.topic == TOPIC):
        try:
            found = _read(fact.data)
        except (AttributeError, LookupError, OverflowError, TypeError, ValueError):
            continue
        if found.time.length_s > 0:
            yield found


def _read(data: Mapping[str, Any]) -> _Counted:
    edges_s = (*map(float, data["edges_s"]), math.inf)
    verbs = {name: _window(edges_s, one) for name, one in data["verbs"].items()}
    return _Counted(Window(float(data["from_s"]), float(data["to_s"])), verbs)


def _window(edges_s: Sequence[float], data: Mapping[str, Any]) -> histogram.Window:
    counts = [int(count) for count in data["counts"]]
    buckets = tuple(zip(edges_s, counts, strict=True))
    return histogram.Window(buckets, counts[-1], float(data["sum_s"]))
