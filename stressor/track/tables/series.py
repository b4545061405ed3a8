"""Find the labels that tell series apart, such as `branch` or `node`.

Such a label has values that exist side by side. One that changes once, such as a version, or in every row, such as a
commit, only describes a run. Where the rows do not show which it is, the caller must try both readings.

A column whose values only take turns, such as `am` and `pm`, needs a reason to split: a split renames the metric, and
leaves each series fewer runs.
"""

import math
from collections import Counter
from collections.abc import Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import pairwise
from statistics import median
from typing import NamedTuple

from stressor.base.stats.changepoint import MIN_DATA_POINTS
from stressor.track.tables.columns import OUTCOME_WORDS, is_identifier, list_words
from stressor.track.tables.model import Record, normalize_name
from stressor.track.tables.times import DAY_S

MIN_ALTERNATIONS = 3
"""A value must return this often before a name or a level decides. A rollback returns once."""
MIN_LEVEL_RATIO = 4
"""Series are at different levels if they are this many times as far apart as their own successive values."""
MIN_OFFSET_RATIO = 3
"""The same for single runs, if MIN_ALTERNATIONS of them in a row are that far from the others."""
MIN_NEWEST_OFFSETS = 2
"""At the end of the history, this many runs beyond MIN_LEVEL_RATIO are enough, because they confirm a regression."""
MIN_LEVEL_VALUES = 6
"""A metric with fewer distinct values, such as a count of restarts, follows a label by chance."""
MAX_LEVEL_METRICS, MAX_LEVEL_RECORDS = 50, 200
"""Levels are compared for the first metrics and the newest records, to bound the time for a wide table."""
MAX_PARAMETER_VALUES = 50
"""A numeric column with more values is a measurement."""

_PLACEMENT_NAMES = frozenset("node nodename instance cluster".split())
"""These may also say where a run happened to be scheduled."""
_SERIES_NAMES = _PLACEMENT_NAMES | frozenset(
    "branch gitbranch test testname scenario workload benchmark suite series name metric metricname".split()
)
_SAMPLE_NAMES = frozenset(
    "sample iteration iter attempt trial repeat repetition rep seed index row n° minute hour day weekday".split()
)
_PARAMETER_WORDS = frozenset(
    "nodes pods replicas workers threads clients users connections concurrency qps size scale batch iterations".split()
)

_SlotCounts = Mapping[tuple[Hashable, Hashable], Mapping[Hashable, int]]
"""How often a column has each value, by group and slot."""


class Evidence(Enum):
    """What the rows say about a label."""

    NONE = "none"
    ALTERNATES = "alternates"
    """Its values return, as those of a CI runner do, but nothing else suggests several series."""
    LEVELS = "levels"
    """Its values return, and the measurements follow them."""
    CERTAIN = "certain"


class _Steps(NamedTuple):
    """The differences between successive values of a metric. `across` has those where a label changes, by the group and
    the label's new value. `within` has the sizes of those between two runs with the same value."""

    across: dict[Hashable, list[float]]
    within: list[float]


@dataclass(frozen=True, slots=True)
class SeriesChoice:
    """`labels` split the records; `guessed` are those among them that may not. `possible` do not, but may."""

    labels: tuple[str, ...]
    guessed: tuple[str, ...]
    possible: tuple[str, ...]


def choose_series_labels(
    records: Sequence[Record],
    slots: Sequence[Hashable],
    *,
    required: Collection[str] = (),
    excluded: Collection[str] = (),
    declared: Collection[str] = (),
    table_columns: Collection[str] = (),
) -> SeriesChoice:
    """Choose the labels that split records of one subject, which are in time order.

    `slots` has the run that each record would be in without any split. `declared` labels identify series according to
    the format. `table_columns` are the labels that are columns of a table, unlike a directory or a tool's metadata. A
    metric is chosen too if it is a parameter, such as the number of nodes.
    """
    finder = _SeriesFinder(records, slots, declared, table_columns)
    candidates = [name for name in finder.list_candidates() if name not in excluded and name not in required]
    chosen: dict[str, Evidence] = {}
    for name in candidates:
        evidence = finder.find_evidence(name, [*required, *chosen])
        if evidence in (Evidence.CERTAIN, Evidence.LEVELS):
            chosen[name] = evidence
    # `zone` is chosen before `node`, and then adds nothing to it.
    for name in reversed(list(chosen)):
        others = [other for other in (*required, *chosen) if other != name]
        if finder.find_evidence(name, others) not in (Evidence.CERTAIN, Evidence.LEVELS):
            del chosen[name]
    labels = sorted({*required, *chosen})
    possible = [name for name in candidates if finder.find_evidence(name, labels) is not Evidence.NONE]
    guessed = [name for name, evidence in chosen.items() if evidence is Evidence.LEVELS]
    return SeriesChoice(tuple(labels), tuple(guessed), tuple(possible))


class _SeriesFinder:
    """Examines one label at a time, within the groups that other labels form."""

    def __init__(
        self,
        records: Sequence[Record],
        slots: Sequence[Hashable],
        declared: Collection[str],
        table_columns: Collection[str],
    ) -> None:
        self._records, self._slots, self._declared = records, slots, declared
        self._table_columns = table_columns
        self._days = [record.at_s // DAY_S for record in records]
        self._columns: dict[str, Sequence[Hashable]] = {}
        for name in sorted({name for record in records for name in record.labels}):
            column = [record.labels.get(name, "") for record in records]
            if len(set(column)) > 1:
                self._columns[name] = column
        self._parameters = _find_possible_parameters(records)
        self._columns.update(self._parameters)
        self._level_metrics = _list_level_metrics(records[-MAX_LEVEL_RECORDS:])

    def list_candidates(self) -> list[str]:
        """Return the labels that vary, the likeliest first."""
        names = [name for name in self._columns if normalize_name(name) not in _SAMPLE_NAMES]
        return sorted(names, key=self._rank_candidate)

    def _rank_candidate(self, name: str) -> tuple[bool, int, bool, bool, bool]:
        return (
            name in self._parameters,
            len(set(self._columns[name])),
            name not in self._declared,
            not _is_series_name(name),
            is_identifier(name),
        )

    def find_evidence(self, name: str, others: Collection[str]) -> Evidence:
        """Return whether `name` tells series apart that the labels `others` do not."""
        if name in others:
            return Evidence.NONE
        other_columns = [self._columns[other] for other in others if other in self._columns]
        groups = list(zip(*other_columns, strict=True)) or [()] * len(self._records)
        column = self._columns[name]
        runs = _count_by_slot(groups, self._slots, column)
        shared_runs = sum(len(counts) > 1 for counts in runs.values())
        returns = count_returns(groups, column)
        if not shared_runs and not returns:
            return Evidence.NONE
        is_single_run = len(set(self._slots)) == 1
        series_count = len(set(zip(groups, column, strict=True)))
        # The name of a pod differs within a run, but no other run has it.
        is_lasting = sum(map(len, runs.values())) >= 1.5 * series_count
        is_repeated_daily = _is_repeated(_count_by_slot(groups, self._days, column))
        # An outcome follows the values: to split by it would put a regression into a series of its own.
        if name in self._parameters or normalize_name(name) in OUTCOME_WORDS:
            if _is_repeated(runs) or (is_repeated_daily and self._has_reason_to_split(name, groups)):
                return Evidence.CERTAIN
            is_plausible = (
                name not in self._parameters
                or _is_parameter_name(name)
                or _is_cyclic(column)
                or self._has_levels(name, groups)
            )
            return Evidence.ALTERNATES if returns >= MIN_ALTERNATIONS and is_plausible else Evidence.NONE
        if shared_runs and not is_single_run and _is_succession(runs):
            return Evidence.ALTERNATES
        if is_single_run or (is_lasting and (shared_runs > 1 or name in self._declared)):
            return Evidence.CERTAIN
        if is_lasting and is_repeated_daily and self._has_reason_to_split(name, groups):
            return Evidence.CERTAIN
        if is_lasting and returns >= MIN_ALTERNATIONS:
            is_scheduled = _is_cyclic(column) and len(runs) >= MIN_DATA_POINTS * series_count
            if (is_scheduled and _is_subject_name(name)) or self._has_different_tests(name, groups, runs):
                return Evidence.CERTAIN
            if self._has_levels(name, groups):
                return Evidence.LEVELS
        return Evidence.ALTERNATES if returns else Evidence.NONE

    def _has_reason_to_split(self, name: str, groups: Sequence[Hashable]) -> bool:
        """Return whether a label that has the same values every day is more than a schedule, such as `am` and `pm`."""
        if name not in self._table_columns or _is_subject_name(name) or _is_parameter_name(name):
            return True
        return self._has_value_apart(name, groups) or self._has_lost_value(name, groups)

    def _has_different_tests(self, name: str, groups: Sequence[Hashable], runs: _SlotCounts) -> bool:
        """Return whether a label such as `branch` or `test` tells series apart, although they follow no schedule."""
        if not _is_series_name(name) or normalize_name(name) in _PLACEMENT_NAMES or _count_recurring_values(runs) < 2:
            return False
        return name not in self._table_columns or self._has_value_apart(name, groups)

    def _has_lost_value(self, name: str, groups: Sequence[Hashable]) -> bool:
        """Return whether the last days lack a value, such as one node of twelve. Only a split reports it as unknown.

        If a single value remains, the schedule has probably changed to one run a day.
        """
        daily_counts: dict[Hashable, list[int]] = {}
        for (group, _), values in _count_by_slot(groups, self._days, self._columns[name]).items():
            daily_counts.setdefault(group, []).append(len(values))
        # The newest day may not be over yet, so the day before must lack a value too.
        return any(1 < max(counts[-2:]) < median(counts) for counts in daily_counts.values())

    def _has_value_apart(self, name: str, groups: Sequence[Hashable]) -> bool:
        """Return whether the runs with one of the label's values stand apart from the others, at any time.

        This also finds a regression in one series. The caller's other reading cannot while a series has too few runs.
        """
        metrics = dict.fromkeys(metric for record in self._records for metric in record.values if metric != name)
        for metric in metrics:
            steps = self._list_steps(metric, name, groups, slice(None))
            # The largest step may be the regression itself, and is no measure of the noise.
            usual_steps = sorted(steps.within)[:-1]
            values = [value for record in self._records if (value := record.values.get(metric)) is not None]
            if not usual_steps or is_small_count(values):
                continue
            noise = sum(usual_steps) / len(usual_steps)
            if any(_has_lasting_offset(value_steps, noise) for value_steps in steps.across.values()):
                return True
        return False

    def _has_levels(self, name: str, groups: Sequence[Hashable]) -> bool:
        metrics = (metric for metric in self._level_metrics if metric != name)
        return any(self._is_metric_following(metric, name, groups) for metric in metrics)

    def _is_metric_following(self, metric: str, name: str, groups: Sequence[Hashable]) -> bool:
        """Compare the steps where the label changes with those between successive values of the same label."""
        steps = self._list_steps(metric, name, groups, slice(-MAX_LEVEL_RECORDS, None))
        across = [abs(step) for value_steps in steps.across.values() for step in value_steps]
        if min(len(across), len(steps.within)) < 2 * MIN_ALTERNATIONS:
            return False
        return median(across) > MIN_LEVEL_RATIO * sum(steps.within) / len(steps.within)

    def _list_steps(self, metric: str, name: str, groups: Sequence[Hashable], window: slice) -> _Steps:
        previous: dict[Hashable, tuple[Hashable, float]] = {}
        previous_by_label: dict[Hashable, float] = {}
        steps = _Steps({}, [])
        rows = zip(self._records[window], groups[window], self._columns[name][window], strict=True)
        for record, group, label in rows:
            value = record.values.get(metric)
            if value is None or not math.isfinite(value):
                continue
            if group in previous and previous[group][0] != label:
                steps.across.setdefault((group, label), []).append(value - previous[group][1])
            if (group, label) in previous_by_label:
                steps.within.append(abs(value - previous_by_label[group, label]))
            previous[group] = (label, value)
            previous_by_label[group, label] = value
        return steps


def is_small_count(values: Collection[float]) -> bool:
    """Return whether a metric has only a few neighbouring whole numbers, which follow a label by chance."""
    return all(value % 1 == 0 for value in values) and max(values) - min(values) < MIN_LEVEL_VALUES


def _has_lasting_offset(steps: Sequence[float], noise: float) -> bool:
    """Return whether several steps in a row are large and have one direction. A change of all series is one step."""
    newest_steps = steps[-MIN_NEWEST_OFFSETS:]
    for direction in (1, -1):
        if sum(direction * step > MIN_LEVEL_RATIO * noise for step in newest_steps) == MIN_NEWEST_OFFSETS:
            return True
        in_a_row = 0
        for step in steps:
            in_a_row = in_a_row + 1 if direction * step > MIN_OFFSET_RATIO * noise else 0
            if in_a_row >= MIN_ALTERNATIONS:
                return True
    return False


def _is_parameter_name(name: str) -> bool:
    return not _PARAMETER_WORDS.isdisjoint(list_words(name))


def _is_series_name(name: str) -> bool:
    """Return whether a label's name says that its values are different things to measure."""
    return normalize_name(name.rpartition(".")[2]) in _SERIES_NAMES


def _is_subject_name(name: str) -> bool:
    """Return whether a label's name alone is a reason to split. A bare `name` may be the run's, such as `manual`."""
    return _is_series_name(name) and normalize_name(name) != "name"


def _find_possible_parameters(records: Sequence[Record]) -> dict[str, Sequence[Hashable]]:
    """Return the metrics of a wide table that have few values. The last metric left is always a measurement."""
    if records[0].subject or len(records[0].values) < 2:
        return {}
    parameters: dict[str, Sequence[Hashable]] = {}
    for name in records[0].values:
        column = [record.values.get(name) for record in records]
        values = set(column)
        if None not in values and 1 < len(values) <= min(MAX_PARAMETER_VALUES, len(records) / MIN_ALTERNATIONS):
            parameters[name] = column
    if len(parameters) == len(records[0].values):
        parameters.popitem()
    return parameters


def _list_level_metrics(records: Sequence[Record]) -> list[str]:
    values: dict[str, set[float | None]] = {}
    for record in records:
        for metric, value in record.values.items():
            values.setdefault(metric, set()).add(value)
    return [metric for metric, distinct in values.items() if len(distinct) >= MIN_LEVEL_VALUES][:MAX_LEVEL_METRICS]


def _is_cyclic(column: Sequence[Hashable]) -> bool:
    """Return whether a value is mostly followed by the same other value, as in a loop over parameters."""
    usual_successors: dict[Hashable, int] = {}
    for (earlier, later), count in Counter(pairwise(column)).items():
        if earlier != later:
            usual_successors[earlier] = max(count, usual_successors.get(earlier, 0))
    return sum(usual_successors.values()) >= 2 / 3 * len(column)


def _count_by_slot(
    groups: Sequence[Hashable], slots: Sequence[Hashable], column: Sequence[Hashable]
) -> dict[tuple[Hashable, Hashable], dict[Hashable, int]]:
    """Count each value of a column by group and slot."""
    counts: dict[tuple[Hashable, Hashable], dict[Hashable, int]] = {}
    for (group, slot, value), count in Counter(zip(groups, slots, column, strict=True)).items():
        counts.setdefault((group, slot), {})[value] = count
    return counts


def count_returns(groups: Sequence[Hashable], column: Sequence[Hashable]) -> int:
    """Count how often a value comes back after another one."""
    previous: dict[Hashable, Hashable] = {}
    seen: set[Hashable] = set()
    returns = 0
    for group, value in zip(groups, column, strict=True):
        if (group, value) in seen and previous[group] != value:
            returns += 1
        previous[group] = value
        seen.add((group, value))
    return returns


def _count_recurring_values(counts: _SlotCounts) -> int:
    """Count the values that several slots have. A branch that was tested once or twice is no series."""
    slots_per_value: Counter[Hashable] = Counter()
    for slot_counts in counts.values():
        slots_per_value.update(slot_counts.keys())
    return sum(slots >= MIN_ALTERNATIONS for slots in slots_per_value.values())


def _is_succession(counts: _SlotCounts) -> bool:
    """Return whether values share a slot only where one replaces the other, as pods do in a rolling update."""
    by_group: dict[Hashable, list[set[Hashable]]] = {}
    for (group, _), slot_counts in counts.items():
        by_group.setdefault(group, []).append(set(slot_counts))
    for slots in by_group.values():
        # Several values at either end exist side by side, and one at both ends was never replaced.
        first, last = slots[0], slots[-1]
        if len(first) > 1 or len(last) > 1 or (first == last and any(slot != first for slot in slots)):
            return False
        replaced: set[Hashable] = set()
        for earlier, later in pairwise(slots):
            replaced |= earlier - later
            if len(earlier & later) > 1 or not replaced.isdisjoint(later):
                return False
    return True


def _is_repeated(counts: _SlotCounts) -> bool:
    """Return whether three in four slots have the same several values as the one before, as a test matrix has."""
    by_group: dict[Hashable, list[Mapping[Hashable, int]]] = {}
    for (group, _), slot_counts in counts.items():
        by_group.setdefault(group, []).append(slot_counts)
    pairs = [pair for slots in by_group.values() for pair in pairwise(slots)]
    repeated = sum(len(later) > 1 and earlier == later for earlier, later in pairs)
    return repeated >= max(MIN_ALTERNATIONS, 0.75 * len(pairs))
