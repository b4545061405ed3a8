"""Compare two runs: their measurements, component versions and cluster configuration."""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from math import isfinite

from stressor import wire
from stressor.cluster.config_snapshot import NO_CONFIG_CHANGES, ConfigDiff, diff_snapshots
from stressor.common.results import Measurement
from stressor.common.search_results import SearchLimit
from stressor.history.model import NOT_MEASURED, SearchConditions, StoredMeasurement, StoredPhase, StoredRun
from stressor.history.search_answers import (
    REPEAT_SPREAD,
    describe_ceiling_latency,
    find_search_difference,
    get_search_conditions,
    is_lower_bound,
    is_search_answer,
    list_caveats,
)
from stressor.report.capacity import format_amount
from stressor.report.search.text import NODE_UNITS

MeasurementKey = tuple[str, str, str]
"""Phase, name and source."""


class DifferenceStatus(StrEnum):
    """UNPROVEN: the values differ, but one has no known interval. UNKNOWN: a value is missing or invalid."""

    NONE = "none"
    PROVEN = "proven"
    UNPROVEN = "unproven"
    UNKNOWN = "unknown"


@wire.names(renamed={"measurement": "figure", "invalid_reason": "doubt"})
@dataclass(frozen=True, slots=True)
class ComparedValue:
    """A measurement in one of the two runs; None if that run lacks it."""

    measurement: Measurement | None
    invalid_reason: str

    @property
    def value(self) -> float | None:
        """The measured value, even if it is invalid."""
        return None if self.measurement is None else self.measurement.value


@wire.names(renamed={"status": "change"}, optional=["note"])
@dataclass(frozen=True, slots=True)
class MeasurementDifference:
    """One measurement in both runs. In `source`, `*` stands for any host.

    `note` has the two answers of a capacity search, and what their difference means.
    """

    phase: str
    name: str
    source: str
    before: ComparedValue
    after: ComparedValue
    status: DifferenceStatus
    note: str = ""

    @property
    def ratio(self) -> float | None:
        """The relative change from the first value, or None if it is undefined."""
        old, new = self.before.value, self.after.value
        if old is None or new is None or self.status is DifferenceStatus.UNKNOWN or old == 0:
            return None
        ratio = (new - old) / abs(old)
        return ratio if isfinite(ratio) else None


@wire.names()
@dataclass(frozen=True, slots=True)
class VersionChange:
    """A component whose version changed, and the affected nodes (none for stressor itself)."""

    component: str
    before: str
    after: str
    nodes: tuple[str, ...]


def find_version_changes(before: StoredRun, after: StoredRun) -> tuple[VersionChange, ...]:
    """Return the version changes of the components that both runs recorded, also those that came with new nodes."""
    new = {(entry.node, entry.component): entry.version for entry in after.versions}
    changes: dict[tuple[str, str, str], list[str]] = {}
    if before.version and after.version and before.version != after.version:
        changes["stressor", before.version, after.version] = []
    for entry in before.versions:
        new_version = new.get((entry.node, entry.component), entry.version)
        if new_version != entry.version:
            changes.setdefault((entry.component, entry.version, new_version), []).append(entry.node)
    in_place = [VersionChange(*change, tuple(nodes)) for change, nodes in changes.items()]
    return (*in_place, *_find_new_node_versions(before, after))


def compare_runs(before: StoredRun, after: StoredRun) -> tuple[MeasurementDifference, ...]:
    """Compare every measurement that either run has, in run order."""
    by_host = _find_per_host_keys(before) | _find_per_host_keys(after)
    old, new = _index_measurements(before, by_host), _index_measurements(after, by_host)
    pairs = {
        key: (old.get(key) or _explain_missing(before, key), new.get(key) or _explain_missing(after, key))
        for key in (*old, *new)
    }
    differences = []
    for key, pair in pairs.items():
        difference = MeasurementDifference(*key, *pair, _classify_difference(*pair))
        if is_search_answer(difference.source):
            difference = _compare_search_answers(difference, before, after)
        differences.append(difference)
    return tuple(differences)


def _compare_search_answers(
    difference: MeasurementDifference, before: StoredRun, after: StoredRun
) -> MeasurementDifference:
    old, new = difference.before.measurement, difference.after.measurement
    old_search, new_search = (get_search_conditions(run, difference.phase) for run in (before, after))
    answers = f"{_format_answer(difference.before, old_search)} -> {_format_answer(difference.after, new_search)}"
    if difference.status is DifferenceStatus.UNKNOWN or not (old and new and old_search and new_search):
        return replace(difference, status=DifferenceStatus.UNKNOWN, note=f"{answers}: not compared")
    if reason := find_search_difference(old_search, new_search):
        result = "no limit found in either" if is_lower_bound(old) and is_lower_bound(new) else "not compared"
        return replace(difference, status=DifferenceStatus.UNKNOWN, note=f"{answers}: {result}; {reason}")
    status, result = _classify_search_answers(old, new)
    old_range, new_range = old_search.answer_range, new_search.answer_range
    if status is DifferenceStatus.PROVEN and old_range and new_range and old_range.has_overlap(new_range):
        # A lower bound leaves open how far above its range the limit lies.
        status = DifferenceStatus.UNKNOWN if is_lower_bound(old) or is_lower_bound(new) else DifferenceStatus.NONE
        result = "no change is shown: the ranges overlap"
    if latency := describe_ceiling_latency(old_search, new_search):
        status, result = DifferenceStatus.NONE, f"{result}; {latency}"
    caveats = list_caveats(old_search, new_search)
    if caveats and status is DifferenceStatus.PROVEN:
        status = DifferenceStatus.UNPROVEN
    return replace(difference, status=status, note="; ".join((f"{answers}: {result}", *caveats)))


def _format_answer(side: ComparedValue, search: SearchConditions | None) -> str:
    if side.measurement is None or side.value is None or side.invalid_reason:
        return "no answer"
    amount = format_amount(side.value, search.unit if search else "")
    if search is not None and search.answer_range is not None:
        if search.ended_by is SearchLimit.CEILING and search.unit in NODE_UNITS:
            filled = search.ceiling if search.unit == "cores" else side.value
            return f"filled to {format_amount(filled, search.unit)}"
        if not is_lower_bound(side.measurement):
            unit = search.unit if search.unit == "bytes" else ""
            low, high = format_amount(search.answer_range.low, unit), format_amount(search.answer_range.high, unit)
            return f"{amount} (range {low} to {high})"
    return f"at least {amount}" if is_lower_bound(side.measurement) else amount


def _classify_search_answers(old: Measurement, new: Measurement) -> tuple[DifferenceStatus, str]:
    """A lower bound proves a change only if it lies well above the limit that the other search found."""
    if not old.value or new.value is None:
        return DifferenceStatus.UNKNOWN, "not compared"
    change = (new.value - old.value) / old.value
    is_large = abs(change) > REPEAT_SPREAD
    if is_lower_bound(old) and is_lower_bound(new):
        return DifferenceStatus.UNKNOWN if is_large else DifferenceStatus.NONE, "no limit found in either"
    size = f"{abs(change):.0%} {'lower' if change < 0 else 'higher'}"
    spread = f"only a change of over {REPEAT_SPREAD:.0%} counts"
    if is_lower_bound(old) or is_lower_bound(new):
        higher = old if change < 0 else new
        if is_large and is_lower_bound(higher):
            return DifferenceStatus.PROVEN, f"at least {size}; {spread}"
        return DifferenceStatus.UNKNOWN, f"only {'B' if is_lower_bound(old) else 'A'} found a limit; no change is shown"
    if is_large:
        return DifferenceStatus.PROVEN, f"{size}; {spread}"
    return DifferenceStatus.NONE, f"no change is shown: {size}, and {spread}" if change else "the same answer"


def _iter_measurements(run: StoredRun) -> Iterator[tuple[StoredPhase, StoredMeasurement]]:
    return ((phase, stored) for phase in run.phases for stored in phase.measurements)


def _find_per_host_keys(run: StoredRun) -> frozenset[MeasurementKey]:
    """Return the measurements that exist once for each of several hosts."""
    counts = Counter(
        (phase.phase, stored.measurement.name, stored.source_pattern) for phase, stored in _iter_measurements(run)
    )
    return frozenset(key for key, count in counts.items() if count > 1)


def _index_measurements(run: StoredRun, by_host: frozenset[MeasurementKey]) -> Mapping[MeasurementKey, ComparedValue]:
    values = {}
    for phase, stored in _iter_measurements(run):
        key = (phase.phase, stored.measurement.name, stored.source_pattern)
        index_key = (*key[:2], stored.measurement.source) if key in by_host else key
        missing = NOT_MEASURED if stored.measurement.value is None else ""
        values[index_key] = ComparedValue(stored.measurement, phase.invalid_reason or missing)
    return values


def _explain_missing(run: StoredRun, key: MeasurementKey) -> ComparedValue:
    reasons = (phase.invalid_reason for phase in run.phases if phase.phase == key[0])
    return ComparedValue(None, next(reasons, "no such phase") or NOT_MEASURED)


def _classify_difference(before: ComparedValue, after: ComparedValue) -> DifferenceStatus:
    """Treat overlapping intervals as no difference.

    This is conservative: it misses some differences that a test would find, and has fewer false positives (Schenker and
    Gentleman, The American Statistician 55, 2001).
    """
    old, new = before.measurement, after.measurement
    if old is None or new is None or before.invalid_reason or after.invalid_reason:
        return DifferenceStatus.UNKNOWN
    if old.value == new.value:
        return DifferenceStatus.NONE
    first, second = _get_interval(old), _get_interval(new)
    if first[0] <= second[1] and second[0] <= first[1]:
        return DifferenceStatus.NONE
    return DifferenceStatus.PROVEN if _has_interval(old) and _has_interval(new) else DifferenceStatus.UNPROVEN


def _has_interval(measurement: Measurement) -> bool:
    return measurement.low is not None and measurement.high is not None


def _get_interval(measurement: Measurement) -> tuple[float, float]:
    """Without a known interval, return the value itself."""
    value = measurement.value
    assert value is not None
    if measurement.low is None or measurement.high is None:
        return value, value
    return min(measurement.low, value), max(measurement.high, value)


@wire.names(
    renamed={
        "version_changes": "upgrades",
        "plan_changed": "plan",
        "versions_unknown": "unknown",
        "config_changes": "setup",
    }
)
@dataclass(frozen=True, slots=True)
class RunDiff:
    """What changed between the last good run and the first bad one.

    `version_changes` covers the nodes and stressor. `revision` holds both CI jobs' git revisions, and is empty if they
    are equal or unknown.
    """

    version_changes: tuple[VersionChange, ...]
    revision: tuple[str, ...]
    plan_changed: bool
    versions_unknown: bool
    config_changes: ConfigDiff = NO_CONFIG_CHANGES


def diff_runs(good: StoredRun, bad: StoredRun) -> RunDiff:
    """Ignore what differs in every run, such as IDs, times and build URLs."""
    revisions = (good.job.revision, bad.job.revision)
    return RunDiff(
        find_version_changes(good, bad),
        revisions if all(revisions) and len(set(revisions)) == 2 else (),
        bool(good.plan and bad.plan) and good.plan != bad.plan,
        not (good.versions and bad.versions),
        diff_snapshots(good.config_snapshot, bad.config_snapshot),
    )


def _find_new_node_versions(good: StoredRun, bad: StoredRun) -> Iterator[VersionChange]:
    """Yield versions that arrived with new nodes: many clusters are upgraded by replacing nodes."""
    if not good.versions:
        return
    old_nodes = {entry.node for entry in good.versions}
    old: dict[str, set[str]] = {}
    for entry in good.versions:
        old.setdefault(entry.component, set()).add(entry.version)
    new: dict[tuple[str, str], list[str]] = {}
    for entry in bad.versions:
        if entry.node not in old_nodes and entry.version not in old.get(entry.component, {entry.version}):
            new.setdefault((entry.component, entry.version), []).append(entry.node)
    for (component, version), nodes in new.items():
        yield VersionChange(component, " and ".join(sorted(old[component])), version, tuple(nodes))
