"""Compare two runs: their measurements, component versions and cluster configuration."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from math import isfinite
from typing import NamedTuple

from stressor import wire
from stressor.cluster.config_snapshot import NO_CONFIG_CHANGES, ConfigDiff, diff_snapshots
from stressor.common.results import Measurement
from stressor.history import machine_speed
from stressor.history.conditions import find_fill_difference, select_like_runs
from stressor.history.deciding import infer_worse_direction, is_deciding
from stressor.history.model import (
    CAPACITY_PREFIX,
    NOT_MEASURED,
    SearchConditions,
    StoredMeasurement,
    StoredPhase,
    StoredRun,
)
from stressor.history.search_answers import (
    describe_ceiling_latency,
    find_search_difference,
    get_repeat_spread,
    get_search_conditions,
    is_latency_higher,
    is_lower_bound,
    is_search_answer,
    is_within_api_spread,
    list_caveats,
)
from stressor.history.variation import (
    MIN_RATIO,
    has_baseline,
    is_beyond_variation,
    is_resource_total,
    is_sparse_quantile,
)
from stressor.report.capacity import format_amount
from stressor.stats.changepoint import WorseDirection

MeasurementKey = tuple[str, str, str]
"""Phase, name and source."""


class DifferenceStatus(StrEnum):
    """UNPROVEN: the values differ, but that may be sampling error or variation. UNKNOWN: they cannot be compared."""

    NONE = "none"
    PROVEN = "proven"
    UNPROVEN = "unproven"
    UNKNOWN = "unknown"


class MeasurementRole(StrEnum):
    """Only a DECIDING measurement can be worse. NEEDS_HISTORY: it would decide if its variation were known."""

    DECIDING = "deciding"
    NEEDS_HISTORY = "needs_history"
    CONTEXT = "context"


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


@wire.names(renamed={"status": "change", "is_worse": "worse"}, optional=["note", "may_be_worse", "machine_slowdown"])
@dataclass(frozen=True, slots=True)
class MeasurementDifference:
    """One measurement in both runs. In `source`, `*` stands for any host.

    `note` has the two answers of a capacity search, and what their difference means. `baseline_runs` is the number
    of runs that gave the usual variation; 0 if it was assumed. A value `may_be_worse` if it would be worse, but
    rests on too few samples. `machine_slowdown` is the factor by which B's value was corrected before it was judged.
    """

    phase: str
    name: str
    source: str
    before: ComparedValue
    after: ComparedValue
    status: DifferenceStatus
    note: str = ""
    role: MeasurementRole = MeasurementRole.CONTEXT
    is_worse: bool = False
    baseline_runs: int = 0
    may_be_worse: bool = False
    machine_slowdown: float | None = None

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


def compare_runs(
    before: StoredRun, after: StoredRun, earlier: Sequence[StoredRun] = ()
) -> tuple[MeasurementDifference, ...]:
    """Compare every measurement that either run has, in run order. `earlier` runs give the usual variation."""
    by_host = _find_per_host_keys(before) | _find_per_host_keys(after)
    old, new = _index_measurements(before, by_host), _index_measurements(after, by_host)
    pairs = {
        key: (old.get(key) or _explain_missing(before, key), new.get(key) or _explain_missing(after, key))
        for key in (*old, *new)
    }
    kinds = {phase.phase: phase.kind for phase in (*before.phases, *after.phases)}
    baselines = _collect_baselines(earlier, before, by_host)
    slowdowns = {phase: machine_speed.compare_speeds(after, before, phase) for phase in kinds}
    measured = _collect_valid_names(old), _collect_valid_names(new)
    differences = []
    for key, pair in pairs.items():
        phase, name, source = key
        # A coarse measurement decides only if one of the runs lacks the steadier one.
        decides = any(is_deciding(kinds[phase], name, names.get(phase, ())) for names in measured)
        role = MeasurementRole.DECIDING if decides else MeasurementRole.CONTEXT
        difference = MeasurementDifference(*key, *pair, _classify_difference(*pair), role=role)
        if is_search_answer(source):
            difference = _compare_search_answers(difference, before, after)
        elif find_fill_difference(before, after, phase):
            difference = replace(difference, status=DifferenceStatus.UNKNOWN)
        elif name.startswith(CAPACITY_PREFIX):
            difference = replace(difference, is_worse=_is_lower_capacity(difference))
        else:
            baseline, slowdown = _correct_for_speed(name, kinds[phase], baselines.get(key, ()), slowdowns[phase])
            difference = _apply_variation(replace(difference, machine_slowdown=slowdown), kinds[phase], baseline)
        differences.append(difference)
    return tuple(differences)


def _collect_valid_names(values: Mapping[MeasurementKey, ComparedValue]) -> dict[str, set[str]]:
    """Return the names of each phase's valid measurements."""
    names: dict[str, set[str]] = {}
    for (phase, name, _), side in values.items():
        if not side.invalid_reason:
            names.setdefault(phase, set()).add(name)
    return names


def _is_lower_capacity(difference: MeasurementDifference) -> bool:
    """Return whether the second ramp failed below the level that the first carried: one level may be chance."""
    new, carried = difference.after.measurement, difference.before.value
    if difference.status is DifferenceStatus.UNKNOWN or new is None or new.high is None or carried is None:
        return False
    return new.high < carried


class _BaselineValue(NamedTuple):
    """An earlier run's value, and how many times slower its machine was than in run A."""

    value: float
    slowdown: float


def _collect_baselines(
    earlier: Sequence[StoredRun], before: StoredRun, by_host: frozenset[MeasurementKey]
) -> dict[MeasurementKey, list[_BaselineValue]]:
    """Return each measurement's valid values in `before` and the earlier runs of its series."""
    baselines: dict[MeasurementKey, list[_BaselineValue]] = {}
    for phase in before.phases:
        for run in (*select_like_runs(earlier, before, phase.phase), before):
            slowdown = machine_speed.compare_speeds(run, before, phase.phase)
            for key, side in _index_measurements(run, by_host).items():
                if key[0] == phase.phase and side.value is not None and not side.invalid_reason:
                    baselines.setdefault(key, []).append(_BaselineValue(side.value, slowdown))
    return baselines


def _correct_for_speed(
    name: str, kind: str, baseline: Sequence[_BaselineValue], slowdown: float
) -> tuple[list[float], float | None]:
    """Return the baseline and B's slowdown, or the measured values and None if no correction applies."""
    measured = [entry.value for entry in baseline]
    if not machine_speed.can_follow_speed(name, kind):
        return measured, None
    if not has_baseline(measured):
        # Nothing shows that the metric follows the machine's speed, so a faster machine makes nothing worse.
        return measured, slowdown if slowdown > 1 else None
    corrected = [machine_speed.correct_value(name, *entry) for entry in baseline]
    if not machine_speed.is_steadier(corrected, measured):
        return measured, None
    return corrected, None if slowdown == 1 else slowdown


def _apply_variation(difference: MeasurementDifference, kind: str, baseline: Sequence[float]) -> MeasurementDifference:
    """Claim a difference only beyond the usual variation, and decide whether it is for the worse."""
    old, new, name = difference.before.value, difference.after.value, difference.name
    if has_baseline(baseline):
        difference = replace(difference, baseline_runs=len(baseline))
    elif is_resource_total(name) and difference.role is MeasurementRole.DECIDING:
        difference = replace(difference, role=MeasurementRole.NEEDS_HISTORY)
    if old is None or new is None or difference.status in (DifferenceStatus.UNKNOWN, DifferenceStatus.NONE):
        return difference
    corrected = machine_speed.correct_value(name, new, difference.machine_slowdown or 1.0)
    # Both processes may have become cheaper, so the measured value must show the change too.
    is_measured = corrected == new or (new > MIN_RATIO * old if corrected > old else old > MIN_RATIO * new)
    if not is_measured or not is_beyond_variation(name, kind, old, corrected, baseline):
        status = DifferenceStatus.NONE if has_baseline(baseline) else DifferenceStatus.UNPROVEN
        return replace(difference, status=status)
    better = WorseDirection.LOWER if new > old else WorseDirection.HIGHER
    is_worse = difference.role is MeasurementRole.DECIDING and infer_worse_direction(name, kind) is not better
    if has_baseline(baseline):
        # The variation between runs includes their sampling error.
        return replace(difference, status=DifferenceStatus.PROVEN, is_worse=is_worse)
    if is_sparse_quantile(difference.before.measurement) or is_sparse_quantile(difference.after.measurement):
        return replace(difference, status=DifferenceStatus.UNPROVEN, may_be_worse=is_worse)
    return replace(difference, is_worse=is_worse)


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
    if status is DifferenceStatus.PROVEN and is_within_api_spread(old, new):
        caveats.append("the API rate of an unchanged cluster can differ as much, so repeat that search")
    if caveats and status is DifferenceStatus.PROVEN:
        status = DifferenceStatus.UNPROVEN
    is_lower = status is DifferenceStatus.PROVEN and (difference.ratio or 0.0) < 0
    is_slower = bool(latency) and not caveats and is_latency_higher(old_search.p50_s, new_search.p50_s)
    note = "; ".join((f"{answers}: {result}", *caveats))
    return replace(difference, status=status, note=note, is_worse=is_lower or is_slower)


def _format_answer(side: ComparedValue, search: SearchConditions | None) -> str:
    if side.measurement is None or side.value is None or side.invalid_reason:
        return "no answer"
    amount = format_amount(side.value, search.unit if search else "")
    if is_lower_bound(side.measurement):
        return f"at least {amount}"
    if search is None or search.answer_range is None or search.answer_range.low == search.answer_range.high:
        return amount
    unit = search.unit if search.unit == "bytes" else ""
    low, high = format_amount(search.answer_range.low, unit), format_amount(search.answer_range.high, unit)
    return f"{amount} (range {low} to {high})"


def _classify_search_answers(old: Measurement, new: Measurement) -> tuple[DifferenceStatus, str]:
    """A lower bound proves a change only if it lies well above the limit that the other search found."""
    if not old.value or new.value is None:
        return DifferenceStatus.UNKNOWN, "not compared"
    change = (new.value - old.value) / old.value
    repeat_spread = get_repeat_spread(new.name)
    is_large = abs(change) > repeat_spread
    if is_lower_bound(old) and is_lower_bound(new):
        return DifferenceStatus.UNKNOWN if is_large else DifferenceStatus.NONE, "no limit found in either"
    size = f"{abs(change):.0%} {'lower' if change < 0 else 'higher'}"
    spread = f"only a change of over {repeat_spread:.0%} counts"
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
