"""Decide which stored runs measured a phase in the same way as the latest one.

A change on stressor's side must not look like a regression, so it starts a new series. A change in the cluster never
does, whatever its version. That includes etcdctl, which comes with the cluster's etcd. The exception is a filled
node's maxPods, which sets the size of the load.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from stressor.common.units import format_number
from stressor.history.model import RunConditions, StoredRun
from stressor.history.search_answers import find_series_break
from stressor.workloads.registry import WORKLOADS_BY_KIND


@dataclass(frozen=True, slots=True)
class ComparableRuns:
    """The positions of the comparable runs. `difference` says how the newest of the others differs, if any."""

    positions: frozenset[int]
    difference: str


def select_comparable_runs(runs: Sequence[StoredRun], phase: str, tools: Sequence[str]) -> ComparableRuns:
    """Compare the runs, oldest first, with the last one. `tools` are the load image's tools that the phase uses.

    One run under other conditions, such as a night with another image, does not end the series around it.
    """
    latest, positions, difference = runs[-1], set[int](), ""
    versions = _resolve_tool_versions(runs, tools)
    first, upgrade = _find_changed_load(runs, phase)
    for position, run in enumerate(runs):
        reason = upgrade if position < first else _compare_instruments(run, latest, uses_tools=bool(tools))
        reason = reason or find_series_break(run, latest, phase) or find_fill_difference(run, latest, phase)
        if not reason and versions[position] != versions[-1]:
            reason = f"{versions[position]} was replaced by {versions[-1]}"
        if not reason:
            positions.add(position)
        elif run.conditions is None or phase in run.conditions.loads:
            difference = reason
    return ComparableRuns(frozenset(positions), difference)


def select_last_comparable_runs(
    runs: Sequence[StoredRun], measured: Collection[int], position: int, phase: str, tools: Sequence[str]
) -> tuple[int, frozenset[int]]:
    """Return the last run that was compared with the run at `position`, and all runs that it was compared with.

    `measured` are the positions of the runs that measured the phase. The last run may be a later one, because a
    ceiling can drift out of its tolerance over several runs.
    """
    later_runs = sorted((later for later in measured if later > position), reverse=True)
    for later in later_runs:
        # The pair is much cheaper to compare than the whole history.
        if 0 in select_comparable_runs((runs[position], runs[later]), phase, tools).positions:
            positions = select_comparable_runs(runs[: later + 1], phase, tools).positions
            if position in positions:
                return later, positions
            break
    return position, select_comparable_runs(runs[: position + 1], phase, tools).positions


def select_like_runs(earlier: Sequence[StoredRun], run: StoredRun, phase: str) -> list[StoredRun]:
    """Return those of `earlier`, which is oldest first, that are in the same series as `run`."""
    kind = next((stored.kind for stored in run.phases if stored.phase == phase), "")
    tools = WORKLOADS_BY_KIND[kind].tools if kind in WORKLOADS_BY_KIND else ()
    positions = select_comparable_runs((*earlier, run), phase, tools).positions
    return [other for position, other in enumerate(earlier) if position in positions]


def find_fill_difference(run: StoredRun, latest: StoredRun, phase: str) -> str:
    """Return why two fills of a node are not comparable, or "". The cost of a start grows with the node's pods."""
    old, new = (item.conditions.fills.get(phase) if item.conditions else None for item in (run, latest))
    if old is None or new is None:
        return ""
    if old.max_pods != new.max_pods:
        return f"the node's maxPods changed from {format_number(old.max_pods)} to {format_number(new.max_pods)}"
    if old.starts_per_s != new.starts_per_s:
        old_rate, new_rate = format_number(old.starts_per_s), format_number(new.starts_per_s)
        return f"the fill's limit changed from {old_rate} to {new_rate} starts a second"
    return ""


def _compare_instruments(run: StoredRun, latest: StoredRun, *, uses_tools: bool) -> str:
    """Return the difference, or "". The first release had no probe, and stored only a digest of its whole plan."""
    old_rate, new_rate = (item.conditions.probe_rate_per_s if item.conditions else 0.0 for item in (run, latest))
    if old_rate != new_rate:
        return f"the latency probe's load changed from {old_rate:g} to {new_rate:g} requests/s per API server"
    if (run.conditions is None) == (latest.conditions is None):
        return ""
    if run.plan != latest.plan:
        return "another release of stressor ran another plan"
    return "another release of stressor did not record the versions of the load tools" if uses_tools else ""


def _find_changed_load(runs: Sequence[StoredRun], phase: str) -> tuple[int, str]:
    """Return the first run after the last upgrade of stressor that changed the phase's load, and a description.

    Without an upgrade a changed load stays in its series, where it is listed as a possible cause: a level that is
    relative to the node also changes with the cluster.
    """
    loads = [
        (position, run.version, run.conditions.loads[phase])
        for position, run in enumerate(runs)
        if run.conditions and phase in run.conditions.loads
    ]
    for (_, old_version, old_load), (position, version, load) in zip(loads[-2::-1], loads[:0:-1], strict=True):
        if old_version != version and old_load != load:
            return position, f"its load changed with the upgrade of stressor from {old_version} to {version}"
    return 0, ""


def _resolve_tool_versions(runs: Sequence[StoredRun], tools: Sequence[str]) -> list[str]:
    """Describe each run's tools. A run that could not read them is assumed to have those last read for its image."""

    def describe_tools(conditions: RunConditions) -> str:
        is_known = conditions.tools.keys() >= set(tools)
        return ", ".join(f"{tool} {conditions.tools[tool]}" for tool in tools) if is_known else ""

    recorded = [run.conditions for run in runs]
    by_image = {item.image: text for item in reversed(recorded) if item and (text := describe_tools(item))}
    versions = []
    for conditions in recorded:
        if conditions and (text := describe_tools(conditions)):
            by_image[conditions.image] = text
        versions.append(by_image.get(conditions.image, f"image {conditions.image}") if conditions and tools else "")
    return versions
