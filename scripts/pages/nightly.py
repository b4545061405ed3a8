"""Evaluate the `nightly` experiment and describe its result for docs/benchmarks.md.

The data holds `runs` (all run IDs), `series` (values by metric) and `nights` (what each valid run reported).
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from scripts.pages.summary import Case, Evaluation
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


def evaluate_nightly(data: NightlyData) -> Evaluation:
    """Give the nights on which throttling was confirmed, and any false alarms."""
    start = find_first_slow_run(data)
    confirmed = [change for change in list_kubelet_regressions(data) if change.confirmed is not None]
    texts = ["not confirmed"]
    if confirmed:
        first = min(confirmed, key=lambda change: change.confirmed)
        levels = f"{format_compact(first.before)} to {format_compact(first.after)}"
        texts = [f"`{first.metric}` {levels}, confirmed on night {first.confirmed - start + 1}"]
    false_alarms = list_false_alarms(data)
    other_count = sum(THROUGH_KUBELET.fullmatch(name) is None for name in data["series"])
    texts.append(f"{len(false_alarms)} false alarms in {other_count} other metrics")
    texts += map(_format_false_alarm, false_alarms)
    false_count = sum(change.confirmed is not None for change in false_alarms)
    return "; ".join(texts), bool(confirmed) and false_count <= 1


def _format_false_alarm(change: ReportedRegression) -> str:
    levels = f"{format_compact(change.before)} -> {format_compact(change.after)} from run {change.first + 1}"
    if change.confirmed is None:
        return f"suspected: {change.metric}, {levels}"
    return f"confirmed: {change.metric}, {levels}. Cause: {WHY.get(change.metric, 'unknown')}"


CASES = (Case("nightly", "Throttled kubelets", "change-detection", "confirmed, 1 false alarm", evaluate_nightly),)
