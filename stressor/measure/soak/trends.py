"""Detect rising pressure and memory leaks under a steady load."""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, groupby, pairwise
from statistics import linear_regression, median

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement
from stressor.base.common.soak_results import MemoryFloors, can_show_slow_leak
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import API_ENDPOINT_SOURCE
from stressor.base.stats.inference import (
    ALPHA,
    compute_sign_flip_p_value,
    split_into_batches,
)
from stressor.base.stats.knee import SLO_RATIO
from stressor.measure.soak.events_model import HOSTS_TOPIC
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    SignalSeries,
    StepEvidence,
    TimeWindow,
    describe_missing_readings,
    get_number,
)
from stressor.measure.workloads.base.drift import (
    LONGER_HOLD_ADVICE,
    MAX_PAIRS,
    MIN_GROUP_SIZE,
    compute_group_medians,
    get_outer_thirds,
)
from stressor.measure.workloads.base.metric import HIGHER, MEMORY, Metric
from stressor.measure.workloads.base.process_counters import Program

# Pressure is often zero, so differences are compared instead of ratios.

PRESSURE_RESOURCES: Mapping[str, str] = {
    "psi_cpu_some_ratio": "a CPU",
    "psi_io_some_ratio": "I/O",
    "psi_memory_some_ratio": "memory",
}
MIN_PRESSURE_RISE = 0.1
"""Our own choice: half of the memory pressure at which a safety gate warns."""
_CPU_PRESSURE_SIGNAL = "psi_cpu_some_ratio"
_TIE_TOLERANCE = 1e-12


@dataclass(frozen=True, slots=True)
class PressureRise:
    """A pressure on one host that rose by MIN_PRESSURE_RISE and by the knee's factor."""

    signal: str
    host: str
    first: float
    last: float
    is_significant: bool
    is_cpu_jump: bool
    """A pod that is throttled at its CPU limit counts as waiting, even on an idle node. So one new pod can cause it."""

    @property
    def is_failure(self) -> bool:
        return self.is_significant and not self.is_cpu_jump

    @property
    def subject(self) -> str:
        return f"waiting for {PRESSURE_RESOURCES[self.signal]} on {self.host}"

    def __str__(self) -> str:
        return (
            f"tasks on {self.host} waited for {PRESSURE_RESOURCES[self.signal]} {self.last:.0%} of the time "
            f"in the last third, and {self.first:.0%} in the first"
        )


def find_pressure_rises(phase: PhaseEvidence, held: TimeWindow) -> tuple[PressureRise, ...]:
    """Return the rises of all hosts that have enough readings."""
    candidates = (
        _detect_rise(entry, held) for entry in _iter_pressure_series(phase) if _has_enough_readings(entry, held)
    )
    return tuple(entry for entry in candidates if entry is not None)


def report_pressure_rises(pressure_rises: Sequence[PressureRise], *, long_enough: bool) -> Iterator[Finding]:
    """Other work causes pressure too, so a rise is a failure only in a long soak."""
    for rise in pressure_rises:
        if rise.is_cpu_jump:
            text = f"{rise}. It rose in one jump, as when a pod starts that is throttled at its CPU limit"
            advice = "look for a throttled pod on that host, and check its CPU limits"
            yield Finding(Verdict.PASS, text, advice, code=Code.CPU_PRESSURE_JUMP)
        elif long_enough and rise.is_failure:
            advice = "find the growing consumer on that host: `kubectl top pods -A`, `systemd-cgtop`"
            yield Finding(Verdict.FAIL, f"{rise}, under the same load", advice, code="pressure-rising")
        else:
            yield Finding(Verdict.PASS, str(rise), LONGER_HOLD_ADVICE, code=Code.PRESSURE_RISE_UNCONFIRMED)


def report_unknown_pressure(phase: PhaseEvidence, nodes: Sequence[str], held: TimeWindow) -> Iterator[Finding]:
    """Report the loaded nodes whose pressure could not be compared."""
    covered = {
        (series.signal, series.source) for series in _iter_pressure_series(phase) if _has_enough_readings(series, held)
    }
    uncovered = [node for node in nodes if any((signal, node) not in covered for signal in PRESSURE_RESOURCES)]
    if uncovered:
        text = f"the pressure trend is unknown on {', '.join(uncovered)}: too few readings"
        yield Finding(Verdict.UNKNOWN, text, "run `stressor psi status`", code="pressure-trend-unknown")


def _iter_pressure_series(phase: PhaseEvidence) -> Iterator[SignalSeries]:
    return (series for signal in PRESSURE_RESOURCES for series in phase.get_series(signal))


def _has_enough_readings(series: SignalSeries, held: TimeWindow) -> bool:
    return not any(describe_missing_readings(series, third) for third in get_outer_thirds(held))


def _detect_rise(series: SignalSeries, held: TimeWindow) -> PressureRise | None:
    early, late = (series.get_values(third) for third in get_outer_thirds(held))
    first, last = median(early), median(late)
    if last - first < MIN_PRESSURE_RISE or last < SLO_RATIO * first:
        return None
    pairs = min(MAX_PAIRS, min(len(early), len(late)) // MIN_GROUP_SIZE)
    groups = zip(split_into_batches(early, pairs), split_into_batches(late, pairs), strict=True)
    differences = [median(after) - median(before) for before, after in groups]
    is_significant = compute_sign_flip_p_value(differences, _TIE_TOLERANCE) <= ALPHA
    is_cpu_jump = series.signal == _CPU_PRESSURE_SIGNAL and _is_one_jump(series.get_values(held))
    return PressureRise(series.signal, series.source, first, last, is_significant, is_cpu_jump)


def _is_one_jump(values: Sequence[float]) -> bool:
    """Return whether one step explains the rise. It must last to the end, or a burst would excuse a steady rise."""
    levels = compute_group_medians(values, min(MAX_PAIRS, len(values)))
    jump = max(min(levels[index + 1 :]) - level for index, level in enumerate(levels[:-1]))
    other_rise = levels[-1] - levels[0] - jump
    return other_rise < MIN_PRESSURE_RISE <= jump


# Leaks in Kubernetes' own processes. Go's memory use rises and falls with garbage collection, so the floor is
# evaluated: the minimum in each interval of the time.

RESIDENT_BYTES_TOPIC = "resident_bytes"
LEAKS_NOT_CHECKED = "leaks not checked"
ETCD_PROGRAM, APISERVER_PROGRAM = "etcd", "apiserver"
NODE_PROGRAMS = {Program.KUBELET.value: "the kubelet", Program.RUNTIME.value: "the container runtime"}
_CONTROL_PLANE_PROGRAMS = {ETCD_PROGRAM: "the etcd", APISERVER_PROGRAM: "the API server"}
CONTROLLER_PROGRAMS = {
    Program.SCHEDULER.value: "the scheduler",
    Program.CONTROLLER_MANAGER.value: "the controller manager",
}
"""Read where they are processes of their own. In k3s, they are part of the API server's."""
_PROGRAM_TITLES: Mapping[str, str] = {**_CONTROL_PLANE_PROGRAMS, **CONTROLLER_PROGRAMS, **NODE_PROGRAMS}
RESIDENT_MEMORY = {
    program: Metric(f"{program}_resident_bytes", HIGHER, MEMORY, decides=program in _CONTROL_PLANE_PROGRAMS)
    for program in _PROGRAM_TITLES
}
LEAK_INTERVALS, MAX_LEAK_INTERVALS = 6, 24
"""A long soak has more intervals, because a leak that starts late raises only the last of six floors."""
MIN_LEAK_INTERVAL_S = 300.0
"""Memory grows until the API server compacts etcd, every five minutes (--etcd-compaction-interval). Each interval needs
one compaction."""
MIN_LEAK_HOLD_S = LEAK_INTERVALS * MIN_LEAK_INTERVAL_S
MAX_BRIEF_PEAK_SHARE = 1 / 8
"""Our own choice: an hour of a night. A peak that lasts longer may be part of a cycle."""
LEAK_BYTES, LEAK_SHARE = 128 * 2**20, 0.5
"""Our own choices. Steady growth is a leak if it exceeds either: these bytes, or this share of its start."""
MIN_LEAK_BYTES = 40 * 2**20
"""A healthy kubelet with churn still gained 4 MiB an hour after its warm-up. That is 32 MiB in a night, and half of
a small process. The rest is for the noise of its readings."""
WARM_UP_SHARE = 1 / 8
"""A fast warm-up must hide no leak, so the earlier rate of growth leaves out this first share of the time."""
MAX_WARM_UP_S = 1200.0
"""In that share or this time, a healthy process can double once while its caches fill. Growth counts from there."""
SETTLING_S = 3600.0
"""Our own choice: a new load may raise memory for this long. Events expire after an hour (--event-ttl)."""
MIN_JOINED_INTERVALS = 4
"""Of one hold. The slope after its settling needs at least two."""
FORECAST_S, MAX_FORECAST_SHARE = 3600.0, 3 / 8
"""Growth that is slowing counts at the rate that it would have this much later, or this share of a short hold later.
A cache takes hours to fill, however long the hold is. Chosen on simulated nights, with other seeds than the tests'."""
MIN_RISE_SHARE = 0.15
"""Growth is steady if each half of its time has this share of it. A jump or a warm-up is mostly in one half."""
SCATTER_FACTORS, SMALL_SHARE_SCATTER_FACTORS = (2, 3), (5, 15)
"""By how much the rise in each half must exceed the scatter to be undecided, and to be a leak. Growth below LEAK_SHARE
needs the second pair, because a large, healthy process wanders by more than LEAK_BYTES. They were
chosen on simulated nights, with other seeds than those of the tests."""
FAST_LEAK_RATIO, FAST_LEAK_BYTES, MIN_FAST_RISE_SHARE = 2.0, 2 * LEAK_BYTES, 0.1
"""Growth that never passes, however short the hold. Go lets the heap reach twice its live size before it collects
(GOGC=100), so new load explains less. A short hold fails only an API server: etcd keeps writes until a compaction."""
MIN_FAST_LEAK_HOLD_S = LEAK_INTERVALS * 15.0
"""An API server's memory is read about every 10 s, and each interval needs a reading."""
SETTLING_SHARE = 0.75
"""In a hold that is too short to settle, a healthy process can gain this share of its start as steadily as a leak."""
STEADY_RATIO, DIP_SHARE = 1.2, 0.1
"""Our own choices. A jump or a dip can hide a leak, so only floors that stay within this factor in the second half,
and never fall by this share, rule one out."""
REPORTED_GROWTH_RATIO = 1.1
"""Our own choice: growth by this factor is reported, although it passes."""


@dataclass(frozen=True, slots=True)
class MemoryTrend:
    """One program's memory on one host: the floors in bytes, from `n` records. Empty if an interval has no record.

    Measurements use the floors of the `sixths`, so that they compare with those of earlier runs. If `floors` adds up
    the growth of several holds, `joined_readings` has each hold's floors as they were read, without the settling.
    `doubling` has the floors before and after the process more than doubled in this hold, if it did.
    """

    program: str
    host: str
    floors: tuple[float, ...]
    sixths: tuple[float, ...]
    n: int
    hold_s: float
    joined_readings: tuple[tuple[float, ...], ...] = ()
    doubling: tuple[float, float] | None = None

    @property
    def readings(self) -> tuple[tuple[float, ...], ...]:
        return self.joined_readings or (self.floors,)

    @property
    def subject(self) -> str:
        return f"{_PROGRAM_TITLES[self.program]} on {self.host}"

    @property
    def ratio(self) -> float | None:
        """The last sixth's floor divided by the first's."""
        return self.sixths[-1] / self.sixths[0] if self.sixths else None

    @property
    def growth_bytes(self) -> float:
        """The last floor minus the lowest."""
        return self.floors[-1] - min(self.floors) if self.floors else 0.0

    @property
    def verdict(self) -> Verdict:
        """FAIL for a leak: steady growth above a bound, which has not slowed. UNKNOWN if that cannot be decided."""
        # A leak may start at any time, so every length is tried.
        verdicts = {self._judge_spans(span) for span in range(1, (len(self.floors) + 1) // 2)}
        if verdicts <= {Verdict.PASS}:
            return Verdict.PASS if self.doubling is None else Verdict.UNKNOWN
        return Verdict.FAIL if Verdict.FAIL in verdicts and not self.was_as_high_before else Verdict.UNKNOWN

    @property
    def is_steady(self) -> bool:
        late = self.floors[len(self.floors) // 2 :]
        if not late or max(late) - min(late) < MIN_LEAK_BYTES:
            return True
        largest_fall = max(1 - after / before for before, after in pairwise(late))
        return max(late) < STEADY_RATIO * min(late) and largest_fall < DIP_SHARE

    @property
    def visible_bytes_per_h(self) -> float:
        """The slowest steady growth through the whole hold that would not have passed."""
        first, scatter_bytes = self.floors[0], _compute_scatter_bytes(self.floors, 0, self.readings)
        # Each half of the time must show it.
        large_bytes = max(LEAK_SHARE * first, 2 * SCATTER_FACTORS[0] * scatter_bytes)
        small_bytes = 2 * SMALL_SHARE_SCATTER_FACTORS[0] * scatter_bytes
        hours = self.hold_s / 3600 * (len(self.floors) - 2) / len(self.floors)
        return max(self.compute_leak_bytes(first), min(large_bytes, small_bytes)) / hours

    def compute_leak_bytes(self, first_floor: float) -> float:
        """Return the growth that is a leak. The size that it is a share of includes what higher loads have cost."""
        load_cost_bytes = max(0.0, self.readings[-1][-1] - self.floors[-1])
        return max(MIN_LEAK_BYTES, min(LEAK_BYTES, LEAK_SHARE * (first_floor + load_cost_bytes)))

    def _judge_spans(self, span: int) -> Verdict:
        """Judge the last two spans of this many intervals."""
        middle = len(self.floors) - 1 - span
        start = middle - span
        floors = _remove_jump(_remove_jump(self.floors, start, middle), middle, middle + span)
        first_slope, last_slope = _compute_slope(floors[start : middle + 1]), _compute_slope(floors[middle:])
        warm = min(start, int(WARM_UP_SHARE * len(floors)))
        earlier_slope = _compute_slope(_remove_jump(self.floors, warm, middle)[warm : middle + 1])
        # A cache that is filling keeps slowing, and a leak does not. So only the rate that lasts is evidence of a leak.
        # The middles of the earlier time and of the last span are about half of the hold apart.
        slowing_per_s = max(0.0, earlier_slope - last_slope) / (self.hold_s / 2)
        lasting_slope = last_slope - slowing_per_s * min(FORECAST_S, MAX_FORECAST_SHARE * self.hold_s)
        growth_bytes, rise_bytes = span * (first_slope + last_slope), span * min(first_slope, lasting_slope)
        if growth_bytes < self.compute_leak_bytes(floors[start]) or rise_bytes < MIN_RISE_SHARE * growth_bytes:
            return Verdict.PASS
        share = span * (first_slope + lasting_slope) / floors[start]
        if share < SETTLING_SHARE and not can_show_slow_leak(self.hold_s):
            return Verdict.PASS
        undecided_factor, leak_factor = SMALL_SHARE_SCATTER_FACTORS if share < LEAK_SHARE else SCATTER_FACTORS
        factor = rise_bytes / _compute_scatter_bytes(floors, start, self.joined_readings or (floors,))
        if factor < undecided_factor:
            return Verdict.PASS
        return Verdict.UNKNOWN if factor < leak_factor else Verdict.FAIL

    @property
    def was_as_high_before(self) -> bool:
        """Whether it only returns to an earlier level, as in a cycle. A brief peak, as of a backup, does not count."""
        halfway = min(self.floors) + self.growth_bytes / 2
        last_low = max(index for index, floor in enumerate(self.floors) if floor <= halfway)
        peaks = [floor for floor in self.floors[:last_low] if floor > halfway]
        if len(peaks) <= MAX_BRIEF_PEAK_SHARE * len(self.floors):
            return False
        return self.floors[-1] - max(peaks) < MIN_RISE_SHARE * self.growth_bytes

    @property
    def has_grown(self) -> bool:
        """Whether the growth is worth a note. A small process grows by less than MIN_LEAK_BYTES while it warms up."""
        if not self.floors or self.growth_bytes < MIN_LEAK_BYTES:
            return False
        return self.floors[-1] >= REPORTED_GROWTH_RATIO * min(self.floors)

    @property
    def is_fast_leak(self) -> bool:
        """Whether an API server grew by more than a short soak can cause, and rose in the last two intervals."""
        if self.program != APISERVER_PROGRAM or not self.floors or self.was_as_high_before:
            return False
        first, middle, last = self.floors[-3:]
        is_rising = min(middle - first, last - middle) >= MIN_FAST_RISE_SHARE * self.growth_bytes
        return is_rising and self.growth_bytes >= _compute_fast_leak_bytes(min(self.floors))


def _compute_slope(floors: Sequence[float]) -> float:
    return linear_regression(range(len(floors)), floors).slope


def _remove_jump(floors: Sequence[float], first: int, last: int) -> Sequence[float]:
    """Cut the largest lasting step between two floors to the second largest. One jump must neither look like a leak,
    nor make the growth after it look slow."""
    steps = []
    for index in range(first + 1, last + 1):
        lasting_bytes = min(floors[index : last + 1]) - max(floors[first:index])
        steps.append((max(0.0, lasting_bytes), index))
    if len(steps) == 1:
        return floors
    (second_bytes, _), (largest_bytes, index) = sorted(steps)[-2:]
    return [*floors[:index], *(floor - largest_bytes + second_bytes for floor in floors[index:])]


def _find_doubling(records: Sequence[tuple[float, float]], hold_s: float) -> tuple[float, float] | None:
    """Intervals without a record are left out, so that a short hold or a gap hides nothing (I11)."""
    parts = groupby(records, lambda record: int(record[0] * MAX_LEAK_INTERVALS))
    floors = [min(size for _, size in part) for _, part in parts]
    if not floors:
        return None
    warm_up_s = min(WARM_UP_SHARE * hold_s, MAX_WARM_UP_S) if WARM_UP_SHARE * hold_s >= MIN_LEAK_INTERVAL_S else 0.0
    warm_floor = max(floors[: round(MAX_LEAK_INTERVALS * warm_up_s / hold_s) + 1])
    start = min(warm_floor, FAST_LEAK_RATIO * floors[0])
    return (start, max(floors)) if max(floors) - start >= _compute_fast_leak_bytes(start) else None


def _compute_scatter_bytes(floors: Sequence[float], start: int, readings: Sequence[Sequence[float]]) -> float:
    """Return the larger of two medians, which a brief peak does not raise: the change from one step to the next, and
    the distance from a straight line after `start`. Only the latter shows a process that wanders slowly."""
    changes = [abs(change) for hold in readings for change in _list_changes(_list_changes(hold))]
    slope = _compute_slope(floors[start:])
    offsets = [floor - slope * index for index, floor in enumerate(floors[start:])]
    center = median(offsets)
    distances = [abs(offset - center) for offset in offsets]
    # With random noise, the first median is nearly three times the second.
    return max(1.0, median(changes), 3 * median(distances))


def _compute_fast_leak_bytes(first_floor: float) -> float:
    return max(FAST_LEAK_BYTES, (FAST_LEAK_RATIO - 1) * first_floor)


def build_resident_bytes_fact(minimums: Mapping[tuple[str, str], float]) -> Mapping[str, object]:
    """Build the fact of minimum resident bytes by program and host."""
    sizes = defaultdict[str, dict[str, int]](dict)
    for (program, host), size in minimums.items():
        sizes[program][host] = int(size)
    return dict(sizes)


def measure_memory_trends(phase: PhaseEvidence, step: StepEvidence, held: TimeWindow) -> tuple[MemoryTrend, ...]:
    """Return the trend of each program that has records in the window, or that the run meant to read on a node."""
    by_process = defaultdict[tuple[str, str], list[tuple[float, float]]](list)
    # Runs up to release 0.3 read no node's programs.
    if step.get_first_fact(HOSTS_TOPIC).get("reads_node_programs") is True:
        by_process.update({(program, node): [] for program in NODE_PROGRAMS for node in step.nodes})
    for fact in step.facts:
        if fact.topic == RESIDENT_BYTES_TOPIC and held.from_s <= fact.at_s < held.to_s:
            elapsed_share = (fact.at_s - held.from_s) / held.length_s
            for key, size in _parse_resident_sizes(fact.data):
                by_process[key].append((elapsed_share, size))
    count = max(LEAK_INTERVALS, min(MAX_LEAK_INTERVALS, int(held.length_s / MIN_LEAK_INTERVAL_S)))
    trends = []
    for key, records in sorted(by_process.items()):
        sixths = _compute_floors(records, LEAK_INTERVALS)
        floors = _compute_floors(records, count) or sixths
        trends.append(
            MemoryTrend(
                *key, floors, sixths, len(records), held.length_s, doubling=_find_doubling(records, held.length_s)
            )
        )
    return tuple(trends)


def list_memory_floors(phase: PhaseEvidence, steps: Sequence[StepEvidence]) -> Iterator[MemoryFloors]:
    """Yield what later holds add their growth to."""
    for step in steps:
        if step.held is not None and can_show_slow_leak(step.held.length_s):
            for trend in measure_memory_trends(phase, step, step.held):
                yield MemoryFloors(trend.program, trend.host, trend.hold_s, trend.floors)


def add_earlier_growth(trend: MemoryTrend, earlier: Sequence[MemoryFloors]) -> MemoryTrend:
    """Extend a trend back over the soak's earlier holds. One hold alone shows too little of a slow leak.

    Only the changes within each hold count. Between two holds, the load may rise or the process may be restarted.
    """
    holds = [hold for hold in earlier if (hold.program, hold.host) == (trend.program, trend.host)]
    latest = MemoryFloors(trend.program, trend.host, trend.hold_s, trend.floors)
    holds = list(filter(_can_be_joined, (*holds, latest)))
    if len(holds) < 2 or not _can_be_joined(latest):
        return trend
    total_s = sum(hold.hold_s for hold in holds)
    first, *later = (_reduce_floors(hold, total_s) for hold in holds)
    changes, readings = _list_changes(first), [first]
    for hold, floors in zip(holds[1:], later, strict=True):
        # Faster growth while memory settles is the cost of the new load.
        settling = round(len(floors) * SETTLING_S / hold.hold_s)
        settled_slope = _compute_slope(floors[settling:])
        changes += [min(change, settled_slope) for change in _list_changes(floors[: settling + 1])]
        changes += _list_changes(floors[settling:])
        readings.append(floors[settling:])
    joined = tuple(accumulate(changes, initial=first[0]))
    # With an odd count, the longest span would start at the first floor, which was read before any warm-up.
    return replace(trend, floors=joined[len(joined) % 2 :], hold_s=total_s, joined_readings=tuple(readings))


def _can_be_joined(hold: MemoryFloors) -> bool:
    """A hold that is too short shows too little after its settling."""
    return len(hold.floors_bytes) >= LEAK_INTERVALS and can_show_slow_leak(hold.hold_s)


def _reduce_floors(hold: MemoryFloors, total_s: float) -> tuple[float, ...]:
    """Use intervals as long as those of one unbroken hold. Shorter ones miss more of the garbage collections."""
    count = len(hold.floors_bytes)
    wanted = max(MIN_JOINED_INTERVALS, round(MAX_LEAK_INTERVALS * hold.hold_s / total_s))
    records = [((index + 0.5) / count, size) for index, size in enumerate(hold.floors_bytes)]
    return _compute_floors(records, min(count, wanted))


def _list_changes(floors: Sequence[float]) -> list[float]:
    return [after - before for before, after in pairwise(floors)]


def report_memory_growth(trends: Sequence[MemoryTrend]) -> Iterator[Finding]:
    """Report the leaks and other growth in a step that lasted at least MIN_LEAK_HOLD_S."""
    # The short report shows only the first of the findings that share their advice.
    for trend in sorted(trends, key=lambda trend: -trend.growth_bytes):
        if trend.verdict is Verdict.FAIL:
            yield report_leak(trend, trend.compute_leak_bytes(min(trend.floors)))
        elif trend.doubling is not None:
            yield report_doubling(trend.subject, *trend.doubling)
        elif trend.verdict is Verdict.UNKNOWN:
            doubt = "it was as high before" if trend.was_as_high_before else "its readings vary too much"
            text = f"{describe_growth(trend)} and is still rising; that may be a leak, but {doubt}"
            yield Finding(Verdict.UNKNOWN, text, LONGER_HOLD_ADVICE, code=Code.MEMORY_GROWTH_UNDECIDED)
        elif trend.has_grown:
            yield Finding(Verdict.PASS, describe_growth(trend), LONGER_HOLD_ADVICE, code=Code.MEMORY_GROWTH_MINOR)


def report_unread_memory(trends: Sequence[MemoryTrend], *, needs_all_programs: bool) -> Iterator[Finding]:
    unknown = [trend.subject for trend in trends if not trend.floors]
    unread = _CONTROL_PLANE_PROGRAMS.keys() - {trend.program for trend in trends}
    if needs_all_programs:
        unknown += (f"{_PROGRAM_TITLES[program]} on any host" for program in sorted(unread))
    if unknown:
        text = f"could not check {', '.join(unknown)} for memory leaks: metrics are missing"
        advice = "run `stressor preflight` to check access to them"
        yield Finding(Verdict.UNKNOWN, text, advice, code=Code.MEMORY_TREND_UNKNOWN)


def describe_checked_programs(trends: Sequence[MemoryTrend]) -> str:
    """Name the programs that were read on all of their hosts, and claim nothing about the others (I12)."""
    checked = {trend.program for trend in trends} - {trend.program for trend in trends if not trend.floors}
    names = [title.removeprefix("the ") for program, title in _PROGRAM_TITLES.items() if program in checked]
    if not names:
        return LEAKS_NOT_CHECKED
    others = f"{', '.join(names[:-1])} or " if len(names) > 1 else ""
    mib_per_h = max(trend.visible_bytes_per_h for trend in trends if trend.program in checked) / 2**20
    return f"no leak of over {math.ceil(mib_per_h)} MiB an hour in {others}{names[-1]}"


def report_doubling(subject: str, before_bytes: float, after_bytes: float) -> Finding:
    sizes = f"from {before_bytes / 2**20:.0f} MiB to {after_bytes / 2**20:.0f} MiB"
    text = f"the memory of {subject} grew {sizes} under the same load; it doubled, which may be a leak"
    return Finding(Verdict.UNKNOWN, text, LONGER_HOLD_ADVICE, code=Code.MEMORY_GROWTH_UNDECIDED)


def report_leak(trend: MemoryTrend, limit_bytes: float) -> Finding:
    text = f"{describe_growth(trend, 'grew steadily')} (limit {limit_bytes / 2**20:.0f} MiB more)"
    advice = "take a heap profile, and look for a known leak in its release notes"
    if trend.program in _CONTROL_PLANE_PROGRAMS:
        advice = "find what accumulates (objects, watches, etcd's database), or take a heap profile"
    return Finding(Verdict.FAIL, text, advice, code=Code.MEMORY_LEAK)


def report_fast_leak(trend: MemoryTrend) -> Finding:
    return report_leak(trend, _compute_fast_leak_bytes(min(trend.floors)))


def measure_memory_growth(trends: Sequence[MemoryTrend]) -> Iterator[Measurement]:
    """Yield each program's last floor and its ratio to the first."""
    for trend in trends:
        last = trend.sixths[-1] if trend.sixths else None
        yield Measurement(RESIDENT_MEMORY[trend.program].name, last, trend.subject, trend.n)
        yield Measurement(f"{trend.program}_resident_growth_ratio", trend.ratio, trend.subject, trend.n)


def _parse_resident_sizes(data: Mapping[str, object]) -> Iterator[tuple[tuple[str, str], float]]:
    """The API endpoint is skipped: a load balancer may send each scrape to a different process."""
    for program in _PROGRAM_TITLES:
        hosts = data.get(program)
        if isinstance(hosts, Mapping):
            sizes = ((host, get_number(hosts, host) or 0.0) for host in hosts if host != API_ENDPOINT_SOURCE)
            yield from (((program, host), size) for host, size in sizes if size > 0)


def _compute_floors(records: Sequence[tuple[float, float]], count: int) -> tuple[float, ...]:
    parts = [[size for share, size in records if int(share * count) == part] for part in range(count)]
    return tuple(min(sizes) for sizes in parts) if all(parts) else ()


def describe_growth(trend: MemoryTrend, verb: str = "grew") -> str:
    first, last = (f"{size / 2**20:.0f} MiB" for size in (min(trend.floors), trend.readings[-1][-1]))
    if trend.joined_readings:
        growth = f"by {trend.growth_bytes / 2**20:.0f} MiB within {len(trend.readings)} periods of constant load"
        return f"the memory of {trend.subject} {verb} {growth}, to {last}"
    return f"the memory of {trend.subject} {verb} from {first} to {last} under the same load"
