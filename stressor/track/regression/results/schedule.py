"""Find the runs that should have measured a series, where not every run measures every series.

Two branches may be tested at different hours. Each is then evaluated up to its own newest run, unless that is overdue.
"""

from collections.abc import Hashable, Mapping, Sequence
from itertools import pairwise

from stressor.track.tables.runs import RunRows

OVERDUE_SHARE = 0.9
"""A series is overdue after this share of its longest usual interval. Start times vary a little."""
USUAL_INTERVAL_QUANTILE = 0.9
"""Weekends count as usual intervals, and a rare outage does not."""
PARTNER_RUNS, MIN_SHARED_RUNS = 5, 4
"""Two series are measured together if they shared this many of the last runs."""


def find_own_runs(runs: Sequence[RunRows], groups: Mapping[str, Hashable]) -> dict[Hashable, tuple[int, ...]]:
    """Return the positions of each group's runs. `groups` has the group of each series.

    A group that the newest run should have measured gets that run too, so that its series are reported as unknown.
    """
    positions: dict[Hashable, list[int]] = {group: [] for group in groups.values()}
    for index, run in enumerate(runs):
        for group in {groups[name] for name in run.measurements}:
            positions[group].append(index)
    newest = len(runs) - 1
    partner_runs = {frozenset(own[-1 - PARTNER_RUNS : -1]) for own in positions.values() if own[-1] == newest}
    own_runs = {}
    for group, own in positions.items():
        is_missing = own[-1] != newest and (
            _is_overdue([runs[index].at_s for index in own], runs[newest].at_s)
            or any(len(partner.intersection(own)) >= MIN_SHARED_RUNS for partner in partner_runs)
        )
        own_runs[group] = (*own, newest) if is_missing else tuple(own)
    return own_runs


def _is_overdue(times_s: Sequence[float], newest_s: float) -> bool:
    intervals_s = sorted(later - earlier for earlier, later in pairwise(times_s))
    if not intervals_s:
        return True
    usual_s = intervals_s[int(USUAL_INTERVAL_QUANTILE * (len(intervals_s) - 1))]
    return newest_s - times_s[-1] >= OVERDUE_SHARE * usual_s
