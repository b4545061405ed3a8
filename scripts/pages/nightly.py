"""Generate docs/nightly-evidence.md from docs/evidence/nightly.json.

The data holds `runs` (all run IDs), `series` (values by metric) and `nights` (what each valid run reported).
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from scripts.pages.results import format_provenance
from stressor.core.tonight import ACK_TOLERANCE_RUNS
from stressor.report.lines import format_compact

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

Figures = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Told:
    """A regression, with the positions of the runs that first show, suspect and confirm it."""

    metric: str
    first: int
    before: float
    after: float
    suspected: int | None = None
    confirmed: int | None = None


def changes(figures: Figures) -> list[Told]:
    """Return each reported regression once, even if its change point moved."""
    at = {run: position for position, run in enumerate(figures["runs"])}
    found: list[Told] = []
    for night in figures["nights"]:
        position = at[night["run"]]
        for one in night["told"]:
            new = Told(one["metric"], at[one["first"]], one["before"], one["after"])
            known = next((old for old in found if _same(old, new)), new)
            latest = replace(known, before=new.before, after=new.after)
            if one["standing"] != "suspect":
                first = position if known.confirmed is None else known.confirmed
                latest = replace(latest, confirmed=first)
            elif known.suspected is None:
                latest = replace(latest, suspected=position)
            found = [latest if old is known else old for old in found]
            found += [latest] if known is new else []
    return found


def _same(old: Told, new: Told) -> bool:
    return old.metric == new.metric and abs(old.first - new.first) <= ACK_TOLERANCE_RUNS


def slow_from(figures: Figures) -> int:
    """Return the position of the first run with slow kubelets, or the run count if there is none."""
    runs = list(figures["runs"])
    slow = (runs.index(night["run"]) for night in figures["nights"] if night["cores"])
    return next(slow, len(runs))


def slower(figures: Figures) -> list[Told]:
    start = slow_from(figures)
    return [one for one in changes(figures) if THROUGH_KUBELET.fullmatch(one.metric) and one.first >= start - 1]


def beside(figures: Figures) -> list[Told]:
    """Changes of other metrics that began with the slow kubelets, which may have made them, too."""
    start, own = slow_from(figures), slower(figures)
    return [one for one in changes(figures) if one not in own and abs(one.first - start) <= 1]


def wrong(figures: Figures) -> list[Told]:
    explained = [*slower(figures), *beside(figures)]
    return [one for one in changes(figures) if one not in explained]


def render(document: Mapping[str, Any]) -> str:
    """The page for an evidence document."""
    figures = document["figures"]
    slow = [f"{night['cores']:g}" for night in figures["nights"] if night["cores"]]
    false = wrong(figures)
    head = HEAD.format(
        provenance=format_provenance("nightly", document),
        quiet=len(figures["nights"]) - len(slow),
        slow=len(slow),
        cores=" or ".join(dict.fromkeys(slow)) or "any part",
        slower=sum(one.confirmed is not None for one in slower(figures)),
        others=sum(THROUGH_KUBELET.fullmatch(name) is None for name in figures["series"]),
        suspected=sum(one.suspected is not None for one in false),
        confirmed=sum(one.confirmed is not None for one in false),
    )
    return "\n".join([head, *_body(figures, false)]) + "\n"


def _body(figures: Figures, false: Sequence[Told]) -> Iterator[str]:
    start = slow_from(figures)
    yield from ("## What slow kubelets changed", "")
    yield from _table(slower(figures), start)
    others = beside(figures)
    if others:
        yield from ("", "Others began to differ in the same night. They are not counted:", "")
        yield from _table(others, start)
    yield from ("", "## False alarms", "")
    yield from (_false(one, figures["series"]) for one in false)
    if not false:
        yield "Nothing."
    yield from ("", "## Every night", "")
    yield from _nights(figures["nights"])


def _table(found: Sequence[Told], start: int) -> Iterator[str]:
    """Nights are counted from the first one with slow kubelets."""
    yield "| Metric | Before | After | Suspected in their night | Confirmed in their night |"
    yield "|---|---|---|---|---|"
    for one in found:
        when = ("–" if at is None else str(at - start + 1) for at in (one.suspected, one.confirmed))
        yield f"| {one.metric} | {format_compact(one.before)} | {format_compact(one.after)} | {' | '.join(when)} |"


def _false(one: Told, series: Mapping[str, Sequence[float | None]]) -> str:
    levels = f"{format_compact(one.before)} -> {format_compact(one.after)} from run {one.first + 1} on"
    if one.confirmed is None:
        return f"- suspected: {one.metric}, {levels}"
    why = WHY.get(one.metric, "not explained yet")
    values = " ".join(map(format_compact, series.get(one.metric, ())))
    return f"- **confirmed**: {one.metric}, {levels}. Why: {why}. All runs: {values}"


def _nights(nights: Sequence[Figures]) -> Iterator[str]:
    columns = ("Run", "Cores of a kubelet", "Exit code", "Took", "Valid measurements", "Suspected")
    yield f"| {' | '.join(columns)} | Confirmed |"
    yield "|---|---|---|---|---|---|---|"
    for one in nights:
        suspected = sum(told["standing"] == "suspect" for told in one["told"])
        cores = f"{one['cores']:g}" if one["cores"] else "any"
        cells = (one["run"], cores, one["exit_code"], f"{one['took_s']:.0f} s", one["figures"])
        yield f"| {' | '.join(map(str, cells))} | {suspected} | {len(one['told']) - suspected} |"
