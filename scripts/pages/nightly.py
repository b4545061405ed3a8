"""Generate docs/nightly-evidence.md from docs/evidence/nightly.json.

The data holds `runs` (all run IDs), `series` (values by metric) and `nights` (what each valid run reported).
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from scripts.pages.results import format_provenance
from stressor.common.text import format_compact
from stressor.regression.detect import ACK_TOLERANCE_RUNS

THROUGH_KUBELET = re.compile(r"density/(?:(?:kubelet|sandbox|container)_\w+|node_pods_per_s)")
"""Metrics that a slower kubelet makes worse."""
WHY: Mapping[str, str] = {}
"""Hand-written explanations of confirmed false alarms, by metric."""

HEAD = """\
# Nightly: the evidence

{provenance}
This page is generated; do not edit. A second call at the same commit resumes.

`stressor nightly phases/smoke.yaml` ran {quiet} times in a row on the [lab](lab.md) with nothing
changed, and then {slow} times with kubelets that had {cores} of a core each. Nights were minutes
apart, on one machine that carries three nodes, so any other work on it shows.

- **{slower} metrics of the kubelet's own work were confirmed to have become worse.**
- Of the {others} others, which nothing had changed, **{suspected} were suspected for a night, and
  {confirmed} confirmed**.
"""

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
    """Changes of other metrics that began with the slow kubelets, which may have made them, too."""
    start, kubelet_changes = find_first_slow_run(data), list_kubelet_regressions(data)
    return [
        change for change in list_regressions(data) if change not in kubelet_changes and abs(change.first - start) <= 1
    ]


def list_false_alarms(data: NightlyData) -> list[ReportedRegression]:
    explained = [*list_kubelet_regressions(data), *list_coincident_regressions(data)]
    return [change for change in list_regressions(data) if change not in explained]


def render(document: Mapping[str, Any]) -> str:
    """The page for an evidence document."""
    data = document["figures"]
    slow = [f"{night['cores']:g}" for night in data["nights"] if night["cores"]]
    false_alarms = list_false_alarms(data)
    head = HEAD.format(
        provenance=format_provenance("nightly", document),
        quiet=len(data["nights"]) - len(slow),
        slow=len(slow),
        cores=" or ".join(dict.fromkeys(slow)) or "any part",
        slower=sum(change.confirmed is not None for change in list_kubelet_regressions(data)),
        others=sum(THROUGH_KUBELET.fullmatch(name) is None for name in data["series"]),
        suspected=sum(change.suspected is not None for change in false_alarms),
        confirmed=sum(change.confirmed is not None for change in false_alarms),
    )
    return "\n".join([head, *_render_body(data, false_alarms)]) + "\n"


def _render_body(data: NightlyData, false_alarms: Sequence[ReportedRegression]) -> Iterator[str]:
    start = find_first_slow_run(data)
    yield from ("## What slow kubelets changed", "")
    yield from _render_regressions(list_kubelet_regressions(data), start)
    others = list_coincident_regressions(data)
    if others:
        yield from ("", "Others began to differ in the same night. They are not counted:", "")
        yield from _render_regressions(others, start)
    yield from ("", "## False alarms", "")
    yield from (_format_false_alarm(change, data["series"]) for change in false_alarms)
    if not false_alarms:
        yield "Nothing."
    yield from ("", "## Every night", "")
    yield from _render_runs(data["nights"])


def _render_regressions(regressions: Sequence[ReportedRegression], start: int) -> Iterator[str]:
    """Nights are counted from the first one with slow kubelets."""
    yield "| Metric | Before | After | Suspected in their night | Confirmed in their night |"
    yield "|---|---|---|---|---|"
    for change in regressions:
        when = (
            "–" if position is None else str(position - start + 1) for position in (change.suspected, change.confirmed)
        )
        yield f"| {change.metric} | {format_compact(change.before)} | {format_compact(change.after)} | {' | '.join(when)} |"


def _format_false_alarm(change: ReportedRegression, series: Mapping[str, Sequence[float | None]]) -> str:
    levels = f"{format_compact(change.before)} -> {format_compact(change.after)} from run {change.first + 1} on"
    if change.confirmed is None:
        return f"- suspected: {change.metric}, {levels}"
    explanation = WHY.get(change.metric, "not explained yet")
    values = " ".join(map(format_compact, series.get(change.metric, ())))
    return f"- **confirmed**: {change.metric}, {levels}. Why: {explanation}. All runs: {values}"


def _render_runs(nights: Sequence[NightlyData]) -> Iterator[str]:
    columns = ("Run", "Cores of a kubelet", "Exit code", "Took", "Valid measurements", "Suspected")
    yield f"| {' | '.join(columns)} | Confirmed |"
    yield "|---|---|---|---|---|---|---|"
    for entry in nights:
        suspected = sum(reported["standing"] == "suspect" for reported in entry["told"])
        cores = f"{entry['cores']:g}" if entry["cores"] else "any"
        cells = (entry["run"], cores, entry["exit_code"], f"{entry['took_s']:.0f} s", entry["figures"])
        yield f"| {' | '.join(map(str, cells))} | {suspected} | {len(entry['told']) - suspected} |"
