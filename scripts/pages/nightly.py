"""Evaluate the `nightly` experiment and render its results for docs/benchmarks.md.

The data holds `runs` (all run IDs), `series` (values by metric) and `nights` (what each valid run reported).
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from stressor.common.text import format_compact
from stressor.regression.detect import ACK_TOLERANCE_RUNS

THROUGH_KUBELET = re.compile(r"density/(?:(?:startup_)?(?:kubelet|sandbox|container|total|mean)_\w+|node_pods_per_s)")
"""Metrics that a slower kubelet makes worse."""
WHY: Mapping[str, str] = {}
"""Explanations of confirmed false alarms, by metric."""

NightlyData = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class ReportedRegression:
    """A regression, with the positions of the runs that first show, suspect and confirm it."""

    metric: str
    first: int
    before: float
    after: float
    suspected: int | None = None
    confirmed: int | None = None


def list_regressions(data: NightlyData) -> list[ReportedRegression]:
    """Return each reported regression once, even if its change point moved."""
    position_of = {run: position for position, run in enumerate(data["runs"])}
    regressions: list[ReportedRegression] = []
    for night in data["nights"]:
        position = position_of[night["run"]]
        for entry in night["told"]:
            new = ReportedRegression(entry["metric"], position_of[entry["first"]], entry["before"], entry["after"])
            existing = next((old for old in regressions if _is_same_regression(old, new)), new)
            latest = replace(existing, before=new.before, after=new.after)
            if entry["standing"] != "suspect":
                first = position if existing.confirmed is None else existing.confirmed
                latest = replace(latest, confirmed=first)
            elif existing.suspected is None:
                latest = replace(latest, suspected=position)
            regressions = [latest if old is existing else old for old in regressions]
            regressions += [latest] if existing is new else []
    return regressions


def _is_same_regression(old: ReportedRegression, new: ReportedRegression) -> bool:
    return old.metric == new.metric and abs(old.first - new.first) <= ACK_TOLERANCE_RUNS


def find_first_slow_run(data: NightlyData) -> int:
    """Return the position of the first run with slow kubelets, or the run count if there is none."""
    runs = list(data["runs"])
    slow = (runs.index(night["run"]) for night in data["nights"] if night["cores"])
    return next(slow, len(runs))


def list_kubelet_regressions(data: NightlyData) -> list[ReportedRegression]:
    start = find_first_slow_run(data)
    return [
        change
        for change in list_regressions(data)
        if THROUGH_KUBELET.fullmatch(change.metric) and change.first >= start - 1
    ]


def list_coincident_regressions(data: NightlyData) -> list[ReportedRegression]:
    """Return regressions of other metrics that began when the kubelets were throttled."""
    start, kubelet_changes = find_first_slow_run(data), list_kubelet_regressions(data)
    return [
        change for change in list_regressions(data) if change not in kubelet_changes and abs(change.first - start) <= 1
    ]


def list_false_alarms(data: NightlyData) -> list[ReportedRegression]:
    explained = [*list_kubelet_regressions(data), *list_coincident_regressions(data)]
    return [change for change in list_regressions(data) if change not in explained]


def render(data: NightlyData) -> Iterator[str]:
    """Yield a summary, the regressions that throttling caused, and any false alarms."""
    cores = [f"{night['cores']:g}" for night in data["nights"] if night["cores"]]
    false_alarms = list_false_alarms(data)
    other_count = sum(THROUGH_KUBELET.fullmatch(name) is None for name in data["series"])
    yield f"`stressor nightly` ran {len(data['nights']) - len(cores)} times on an unchanged lab, and then {len(cores)}"
    yield f"times with each kubelet limited to {' or '.join(dict.fromkeys(cores)) or '-'} cores."
    yield f"False alarms among the {other_count} unaffected metrics: {len(false_alarms)}."
    yield ""
    yield "| Metric | Before | After | Suspected on night | Confirmed on night |"
    yield "|---|---|---|---|---|"
    start = find_first_slow_run(data)
    for change in (*list_kubelet_regressions(data), *list_coincident_regressions(data)):
        nights = ("–" if run is None else str(run - start + 1) for run in (change.suspected, change.confirmed))
        cells = (change.metric, format_compact(change.before), format_compact(change.after), *nights)
        yield f"| {' | '.join(cells)} |"
    if false_alarms:
        yield from ("", "False alarms:", "")
    yield from map(_format_false_alarm, false_alarms)


def _format_false_alarm(change: ReportedRegression) -> str:
    levels = f"{format_compact(change.before)} -> {format_compact(change.after)} from run {change.first + 1}"
    if change.confirmed is None:
        return f"- suspected: {change.metric}, {levels}"
    return f"- **confirmed**: {change.metric}, {levels}. Cause: {WHY.get(change.metric, 'unknown')}"
