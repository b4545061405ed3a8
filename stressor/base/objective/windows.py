"""Count each server's requests in a stretch of time, and judge a soak's five-minute windows."""

import math
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from operator import attrgetter

from stressor.base.common.request_results import MissPeriod, RequestType, ServerRequests
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeWindow
from stressor.base.objective.misses import OUTAGE_S, ROUNDING_S, count_misses, get_request_type
from stressor.base.stats.latency import GROWTH, SMALLEST_S

WINDOW_S = 300.0
"""Kubernetes' own API latency objective is also taken over five minutes."""
SHORT_WINDOW_ALLOWANCE_S = 15.0
"""A measured hold is a little shorter than `hold`, because the nodes do not start together. That costs no window."""
MAX_PAUSE_S = 2.0 + ROUNDING_S
"""After a longer time without a request to a server, the probe counts as silent."""
Span = tuple[float, float]
DRAIN_S = 15.0
"""How long misses may outlast a trial: its load takes seconds to end, and the API then works off its queue."""
_PROBE_WINDOW_S = 1.0
"""A period starts with the probe's window, which may have begun just before the load."""


def split_hold(from_s: float, to_s: float) -> list[Span]:
    """Return the start and end of each window. A remainder joins the last one."""
    count = max(1, int((to_s - from_s + SHORT_WINDOW_ALLOWANCE_S) / WINDOW_S))
    starts_s = [from_s + index * WINDOW_S for index in range(count)]
    return list(pairwise([*starts_s, to_s]))


def select_started_in(windows: Sequence[ProbeWindow], span: Span) -> Sequence[ProbeWindow]:
    """Return the probe windows that start in the span, so that each belongs to exactly one of adjacent spans."""
    first = bisect_left(windows, span[0], key=attrgetter("from_s"))
    end = bisect_left(windows, span[1], key=attrgetter("from_s"))
    return windows[first:end]


def merge_counts(windows: Iterable[ProbeWindow]) -> dict[int, int]:
    """Return the number of successful requests in each latency bucket."""
    counts = defaultdict[int, int](int)
    for window in windows:
        for bucket, count in window.counts:
            counts[bucket] += count
    return counts


def count_requests(
    server: str,
    windows: Sequence[ProbeWindow],
    spans: Sequence[Span],
    judged: RequestType,
    objective: Objective,
    gaps: Sequence[Span] = (),
) -> ServerRequests:
    """Count the `judged` requests in the spans. `windows` are those of this server, in time order.

    The probe owes no requests for the `gaps`, in which the server's host was out of reach.
    """
    selected: list[ProbeWindow] = []
    silent_s = length_s = 0.0
    for span in spans:
        in_span = select_started_in(windows, span)
        selected += (window for window in in_span if get_request_type(window) is judged)
        silent_s += sum(pause_s for pause_s in list_pauses_s(in_span, span, gaps) if pause_s > MAX_PAUSE_S)
        length_s += _measure_outside_gaps_s(span, gaps)
    sent = failed = slow = skipped = 0
    for window in selected:
        count = count_misses(window, objective)
        sent += count.sent
        failed += count.failed
        slow += count.slow
        skipped += window.skipped
    # A silent probe could hide an outage, so the requests that it owed are unknown (I4).
    rate_per_s = (sent + skipped) / max(1.0, length_s - silent_s)
    unknown = skipped + math.ceil(round(silent_s * rate_per_s, 3))
    counts = merge_counts(selected)
    p50_s, p99_s = _find_percentile_s(counts, sent, 0.5), _find_percentile_s(counts, sent, 0.99)
    return ServerRequests(server, sent, failed, slow, unknown, p50_s, p99_s)


def list_pauses_s(windows: Iterable[ProbeWindow], span: Span, gaps: Sequence[Span] = ()) -> list[float]:
    """Return the time before each window, and after the last, that neither a window nor a gap covers."""
    pauses_s, covered_until_s = [], span[0]
    for window in windows:
        pauses_s.append(_measure_outside_gaps_s((covered_until_s, window.from_s), gaps))
        covered_until_s = max(covered_until_s, window.to_s)
    pauses_s.append(_measure_outside_gaps_s((covered_until_s, span[1]), gaps))
    return pauses_s


def _measure_outside_gaps_s(span: Span, gaps: Sequence[Span]) -> float:
    length_s = span[1] - span[0]
    for gap in gaps:
        length_s -= measure_overlap_s(span, gap)
    return length_s


def measure_overlap_s(first: Span, second: Span) -> float:
    return max(0.0, min(first[1], second[1]) - max(first[0], second[0]))


def _find_percentile_s(counts: Mapping[int, int], sent: int, share: float) -> float | None:
    """Requests without a successful answer rank last."""
    remaining = math.ceil(round(share * sent, 6))
    for bucket in sorted(counts):
        remaining -= counts[bucket]
        if remaining <= 0:
            return round(SMALLEST_S * GROWTH**bucket, 6)
    return None


def pool_requests(servers: Sequence[ServerRequests]) -> ServerRequests:
    return ServerRequests(
        server="the API servers",
        sent=sum(requests.sent for requests in servers),
        failed=sum(requests.failed for requests in servers),
        slow=sum(requests.slow for requests in servers),
        unknown=sum(requests.unknown for requests in servers),
        p50_s=None,
        p99_s=None,
    )


def evaluate_server(requests: ServerRequests, objective: Objective, allowance_factor: float = 1.0) -> Verdict:
    """PASS or FAIL only if that holds whatever became of the unknown requests (I11)."""
    allowed = round((1 - objective.share) * (requests.sent + requests.unknown) * allowance_factor, 6)
    if requests.missed > allowed:
        return Verdict.FAIL
    if not requests.sent or requests.missed + requests.unknown > allowed:
        return Verdict.UNKNOWN
    return Verdict.PASS


def is_caused_by_search(period: MissPeriod, load_spans: Iterable[Span]) -> bool:
    """Return whether the period lies within one trial's load. An outage is never expected (I12)."""
    if period.outage_s >= OUTAGE_S:
        return False
    for from_s, to_s in load_spans:
        if from_s - _PROBE_WINDOW_S <= period.from_unix_s and period.to_unix_s <= to_s + DRAIN_S:
            return True
    return False
