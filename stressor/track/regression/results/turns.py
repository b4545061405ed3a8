"""Recognise series that take turns, such as the three busiest nodes of a `topk` query.

Each has few and scattered runs, so a regression of all of them shows only in the joined series.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from itertools import pairwise
from statistics import median

from stressor.track.regression.model import MetricSeries
from stressor.track.tables.series import MIN_ALTERNATIONS


def is_taking_turns(runs_by_series: Mapping[str, Collection[int]]) -> bool:
    """Return whether series repeatedly come back in a run that another one has left."""
    seen: set[str] = set()
    turns = 0
    for earlier, later in pairwise(_list_members(runs_by_series)):
        seen |= earlier
        if earlier - later and (later - earlier) & seen:
            turns += 1
    return turns >= MIN_ALTERNATIONS


def excuse_absent_series(metrics: Mapping[str, MetricSeries]) -> dict[str, MetricSeries]:
    """Evaluate a series that takes turns only up to its newest value, if others have filled its place since."""
    families: dict[str, dict[str, list[int]]] = {}
    for name, metric in metrics.items():
        families.setdefault(metric.family, {})[name] = list_measured_runs(metric)
    excused = dict(metrics)
    for runs_by_series in families.values():
        if not is_taking_turns(runs_by_series) or not _has_fixed_count(runs_by_series):
            continue
        family_runs = sorted(set[int]().union(*runs_by_series.values()))
        for name, runs in runs_by_series.items():
            metric = metrics[name]
            # A series that every earlier run measured takes no turns.
            has_turns = bool(runs) and runs != family_runs[: len(runs)]
            is_family_overdue = metric.own_runs[-1] > family_runs[-1]
            if has_turns and not is_family_overdue and not metric.infinite:
                excused[name] = replace(metric, own_runs=tuple(runs))
    return excused


def _has_fixed_count(runs_by_series: Mapping[str, Collection[int]]) -> bool:
    """Return whether the newest run, like most, has the largest number of series, and that is more than one.

    Otherwise a series may be absent because its exporter or its scheduled test has failed, which must not pass (I4).
    """
    counts = [len(members) for members in _list_members(runs_by_series)]
    return 1 < max(counts) == median(counts) == counts[-1]


def list_measured_runs(metric: MetricSeries) -> list[int]:
    return [index for index, value in enumerate(metric.values) if value is not None]


def _list_members(runs_by_series: Mapping[str, Collection[int]]) -> list[set[str]]:
    """Return the series of each run that has any, in order."""
    members: dict[int, set[str]] = {}
    for name, runs in runs_by_series.items():
        for run in runs:
            members.setdefault(run, set()).add(name)
    return [members[run] for run in sorted(members)]
