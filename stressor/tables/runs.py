"""Group the rows of a history into runs, even if each row has a different time."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from statistics import median

MAX_GAP_S = 3600.0
"""The largest gap between two rows of a run that has no unique name."""
MAX_GAP_SHARE = 0.25
"""The same, as a share of the usual time between two values of a metric."""


@dataclass(slots=True)
class MetricCell:
    """One value of one metric, with the labels of its row. None: not measured."""

    line: int
    value: float | None
    labels: Mapping[str, str]


@dataclass(slots=True)
class RunRows:
    """The measurements of a run by metric. `line` is its first row; `last_s` its latest time."""

    line: int
    at_s: float
    last_s: float
    name: str = ""
    build_url: str = ""
    measurements: dict[str, MetricCell] = field(default_factory=dict)


def merge_runs(parts: Iterable[RunRows]) -> list[RunRows]:
    """Join the parts, one per distinct time, that belong to one run; return the runs in order.

    Parts of a run never measure the same metric. They have the same name, and are close in time
    unless that name is unique to one run.
    """
    ordered = sorted(parts, key=lambda part: part.at_s)
    max_gap_s = _compute_max_gap(ordered)
    reused = _find_reused_names(ordered)
    latest: dict[str, RunRows] = {}
    runs: list[RunRows] = []
    for part in ordered:
        run = latest.get(part.name)
        is_unique = bool(part.name) and part.name not in reused
        if run and (is_unique or _is_continuation(run, part, max_gap_s)):
            run.measurements.update(part.measurements)
            run.last_s, run.build_url = part.last_s, run.build_url or part.build_url
        else:
            latest[part.name] = part
            runs.append(part)
    return runs


def _is_continuation(run: RunRows, part: RunRows, max_gap_s: float) -> bool:
    return (
        part.at_s - run.last_s <= max_gap_s
        and run.build_url == part.build_url
        and run.measurements.keys().isdisjoint(part.measurements)
    )


def _find_reused_names(parts: Sequence[RunRows]) -> set[str]:
    measured: dict[str, set[str]] = {}
    reused: set[str] = set()
    for part in parts:
        metrics = measured.setdefault(part.name, set())
        if not metrics.isdisjoint(part.measurements):
            reused.add(part.name)
        metrics.update(part.measurements)
    return reused


def _compute_max_gap(parts: Sequence[RunRows]) -> float:
    times: dict[str, list[float]] = {}
    for part in parts:
        for metric in part.measurements:
            times.setdefault(metric, []).append(part.at_s)
    intervals = [later - earlier for series in times.values() for earlier, later in pairwise(series)]
    return min(MAX_GAP_S, MAX_GAP_SHARE * median(intervals)) if intervals else 0.0
