"""Tell counters from gauges, and replace each counter with its rate. A counter's own value mostly shows the uptime.

No format records a metric's type. A query or a legend can drop a counter's name, and some gauges are named like
counters. So this module also lists the guesses that the caller must check by reading the input the other way.
"""

import math
from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from itertools import pairwise
from statistics import quantiles

from stressor.track.regression.results.model import ResultFile, ResultFormat, SeriesKey, format_series_name
from stressor.track.tables.model import ReadOptions, Record

RATE_UNIT = "increase per second"
_COUNTER_SUFFIXES = ("_total", "_count", "_sum", "_bucket")
MIN_RISES, MIN_RISES_PER_FALL = 10, 3
"""A counter rises at least this often. Noise falls as often as it rises."""
MIN_RISES_PER_RESET = 1.5
"""A series that falls more often may still be a counter, if its falls are resets or its rate is steady."""
MAX_STEADY_RATIO = 2
"""The quartiles of a steady rate differ by at most this factor. For the rises of noise, the factor is about 3.6."""
USUAL_RATE_QUANTILE = 0.75
"""Busy days count as usual, and a jump that takes a few samples does not."""
MAX_RESET_RATIO = 2
"""After a reset, a counter has at most this many times its usual increase."""
MIN_JUMP_RATIO, MIN_JUMP_SHARE = 4, 0.05
"""A jump is this many times the usual increase, and this share of the value before it."""

_Samples = dict[float, float]
"""The finite values from one target by Unix time, in order."""
_Targets = list[list[int]]
"""The positions of a series' records, for each target. A series can have several, such as the pods of a Deployment."""


class _Step(Enum):
    """The change from one sample to the next."""

    USUAL = "usual"
    JUMP = "jump"
    RESET = "reset"
    DIP = "dip"
    """A fall that is no reset. A gauge has these, and so has a sum of counters of which one was reset."""


@dataclass(slots=True)
class CounterChoice:
    """Names of metrics or series. `counters` are read as rates; `possible_gauges` are those among them that may be
    gauges. `possible_counters` keep their values, but may be counters."""

    counters: list[str] = field(default_factory=list)
    possible_gauges: list[str] = field(default_factory=list)
    possible_counters: list[str] = field(default_factory=list)


def convert_counters(
    records: Sequence[Record], keys: Sequence[SeriesKey], files: Sequence[ResultFile], options: ReadOptions
) -> tuple[list[Record], CounterChoice]:
    """Return the records with rates in place of counters. They are in time order, and `keys` has each one's series."""
    converted, choice = list(records), CounterChoice()
    counter_names = _list_counter_names(files)
    declared_labels = {label for file in files for label in file.declared_labels}
    for metric, series in _group_targets(records, keys, declared_labels).items():
        samples: dict[str, list[_Samples]] = {}
        for name, targets in series.items():
            samples[name] = [_read_samples(records, positions, metric) for positions in targets]
        counters = _choose_counters(metric, samples, metric in counter_names, options, choice)
        for name in counters:
            for positions, target_samples in zip(series[name], samples[name], strict=True):
                _replace_with_rates(converted, positions, metric, _compute_certain_rates(target_samples))
        choice.counters += [metric] if len(counters) == len(series) else counters
    return converted, choice


def _list_counter_names(files: Sequence[ResultFile]) -> set[str]:
    """Only Prometheus has a convention for the names of counters. A table's `pod_count` is usually a gauge."""
    names: set[str] = set()
    for file in files:
        if file.format is ResultFormat.PROMETHEUS:
            names.update(metric for metric in file.columns if metric.endswith(_COUNTER_SUFFIXES))
    return names


def _group_targets(
    records: Sequence[Record], keys: Sequence[SeriesKey], declared_labels: Collection[str]
) -> dict[str, dict[str, _Targets]]:
    """Return the targets of each series, by metric and then by series."""
    targets: dict[tuple[SeriesKey, Hashable, int], list[int]] = {}
    simultaneous: dict[Hashable, dict[Hashable, int]] = {}
    for position, (record, key) in enumerate(zip(records, keys, strict=True)):
        if position and record.at_s != records[position - 1].at_s:
            simultaneous.clear()
        labels = frozenset(item for item in record.labels.items() if item[0] in declared_labels)
        identity = (record.subject, labels)
        # Different values at one time are from different targets. Equal ones are from files that overlap.
        ranks = simultaneous.setdefault((key, identity), {})
        rank = ranks.setdefault(tuple(record.values.values()), len(ranks))
        targets.setdefault((key, identity, rank), []).append(position)
    metrics: dict[str, dict[str, _Targets]] = {}
    for (key, _, _), positions in targets.items():
        for metric in dict.fromkeys(metric for position in positions for metric in records[position].values):
            series = metrics.setdefault(metric, {})
            series.setdefault(format_series_name(metric, key), []).append(positions)
    return metrics


def _read_samples(records: Sequence[Record], positions: Sequence[int], metric: str) -> _Samples:
    samples = {}
    for position in positions:
        value = records[position].values.get(metric)
        if value is not None and math.isfinite(value):
            samples[records[position].at_s] = value
    return samples


def _choose_counters(
    metric: str, series: dict[str, list[_Samples]], has_counter_name: bool, options: ReadOptions, choice: CounterChoice
) -> list[str]:
    """Return the metric's series that are read as rates, and add the uncertain guesses to `choice`."""
    all_targets = (samples for targets in series.values() for samples in targets)
    is_counter = has_counter_name and _is_mostly_rising(all_targets, MIN_RISES_PER_FALL)
    counters = []
    for name, targets in series.items():
        # An option for a series outranks one for its metric.
        option_name = name if name in (*options.counters, *options.gauges) else metric
        if option_name in options.gauges:
            continue
        if option_name in options.counters:
            counters.append(name)
        elif is_counter:
            counters.append(name)
            if metric not in choice.possible_gauges and any(map(_is_possible_gauge, targets)):
                choice.possible_gauges.append(metric)
        elif _is_possible_counter(targets):
            # The shape alone never decides. A memory leak and the age of a backup look the same, and have steady rates.
            choice.possible_counters.append(name)
    return counters


def _is_mostly_rising(targets: Iterable[_Samples], min_rises_per_fall: float) -> bool:
    rises = falls = 0
    for samples in targets:
        for earlier, later in pairwise(samples.values()):
            rises += later > earlier
            falls += later < earlier
    return rises >= max(MIN_RISES, min_rises_per_fall * falls)


def _is_possible_counter(targets: Sequence[_Samples]) -> bool:
    if _is_mostly_rising(targets, MIN_RISES_PER_FALL):
        return True
    if not _is_mostly_rising(targets, MIN_RISES_PER_RESET):
        return False
    steps: Counter[_Step] = Counter()
    rates: list[float] = []
    for samples in targets:
        steps.update(_classify_steps(samples))
        rates += _compute_rates(samples).values()
    lower_quartile, _, upper_quartile = quantiles(rates)
    is_steady = lower_quartile > 0 and upper_quartile <= MAX_STEADY_RATIO * lower_quartile
    return is_steady or steps[_Step.RESET] > steps[_Step.DIP]


def _is_possible_gauge(samples: _Samples) -> bool:
    """Return whether the level changes in a way that the rate hides: a jump is one outlier there, and a dip is dropped.

    Steady growth does not count, or no counter could ever pass.
    """
    steps = _classify_steps(samples)
    for step, next_step in pairwise(steps):
        # A gauge may be 0 while its process starts, but then jumps back.
        if step is _Step.RESET and next_step is not _Step.JUMP:
            return False
    # One sample confirms nothing in either reading, so the newest step does not count yet.
    return _Step.JUMP in steps[:-1] or _Step.DIP in steps[:-1]


def _classify_steps(samples: _Samples) -> list[_Step]:
    usual_rate = _find_usual_rate(samples)
    steps = []
    for (earlier_s, earlier), (later_s, later) in pairwise(samples.items()):
        usual_increase = usual_rate * (later_s - earlier_s)
        if later < earlier:
            is_reset = later <= min(MAX_RESET_RATIO * usual_increase, earlier / 2)
            steps.append(_Step.RESET if is_reset else _Step.DIP)
        elif later - earlier > max(MIN_JUMP_RATIO * usual_increase, MIN_JUMP_SHARE * earlier):
            steps.append(_Step.JUMP)
        else:
            steps.append(_Step.USUAL)
    return steps


def _compute_rates(samples: _Samples) -> _Samples:
    """The first sample has no rate. Nor has one after a reset, because the increase before the reset is lost."""
    rates = {}
    for (earlier_s, earlier), (later_s, later) in pairwise(samples.items()):
        if later >= earlier:
            rates[later_s] = (later - earlier) / (later_s - earlier_s)
    return rates


def _find_usual_rate(samples: _Samples) -> float:
    rates = sorted(_compute_rates(samples).values())
    return rates[int(USUAL_RATE_QUANTILE * (len(rates) - 1))] if rates else 0.0


def _compute_certain_rates(samples: _Samples) -> _Samples:
    """Leave out the rate after a reset if the counter is still so low that it may have been reset again.

    A second reset need not lower the value. Its false rate near zero would be noise that hides a regression.
    """
    rates, usual_rate = _compute_rates(samples), _find_usual_rate(samples)
    is_after_reset = False
    for (earlier_s, earlier), (later_s, later) in pairwise(samples.items()):
        if is_after_reset and later < usual_rate * (later_s - earlier_s):
            rates.pop(later_s, None)
        is_after_reset = later < earlier
    return rates


def _replace_with_rates(records: list[Record], positions: Sequence[int], metric: str, rates: _Samples) -> None:
    for position in positions:
        record = records[position]
        value = record.values.get(metric)
        # An infinite value must stay visible, because it prevents a pass.
        if value is not None and math.isfinite(value):
            records[position] = replace(record, values={**record.values, metric: rates.get(record.at_s)})
