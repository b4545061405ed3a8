"""Tell the misses that a capacity search causes on purpose from those that are an incident."""

from collections.abc import Iterable

from stressor.base.common.request_results import MissPeriod
from stressor.base.objective.misses import OUTAGE_S
from stressor.base.objective.windows import Span

DRAIN_S = 15.0
"""How long misses may outlast a trial: its load takes seconds to end, and the API then works off its queue."""
_PROBE_WINDOW_S = 1.0
"""A period starts with the probe's window, which may have begun just before the load."""


def is_caused_by_search(period: MissPeriod, load_spans: Iterable[Span]) -> bool:
    """Return whether the period lies within one trial's load. An outage is never expected (I12)."""
    if period.outage_s >= OUTAGE_S:
        return False
    for from_s, to_s in load_spans:
        if from_s - _PROBE_WINDOW_S <= period.from_unix_s and period.to_unix_s <= to_s + DRAIN_S:
            return True
    return False
