"""The chart that answers each phase's question. The values are the phase's results; none is computed here."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise

from stressor.base.common.results import Capacity, CurveGap, CurvePoint, Measurement, PhaseResult
from stressor.base.common.series_names import parse_cores
from stressor.base.common.text import format_compact, format_elapsed, format_name_list, format_signal_value
from stressor.base.common.units import format_amount, format_duration, format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.knee import SLO_RATIO
from stressor.measure.registry import POD_STARTUP_KINDS, SOAK_KINDS
from stressor.measure.report.formats.html.misses import build_miss_marks
from stressor.measure.report.formats.html.plots import (
    Axis,
    Bar,
    BarChart,
    LineChart,
    Marker,
    Point,
    build_axis,
    build_time_axis,
)
from stressor.measure.report.formats.html.search import build_search_charts
from stressor.measure.report.formats.html.soak import list_loaded_segments
from stressor.measure.report.results.capacity import describe_capacity
from stressor.measure.workloads.base.readyz_figures import KNEE_CORES, READYZ_MEDIAN
from stressor.measure.workloads.base.spec import ETCD_FSYNC_P99_LIMIT_S

_CONTRAST = re.compile(r"(without_load_)?(\w+)_against_(\w+)_ratio")
_STARTUP_STAGE = re.compile(r"(startup_)?(total|scheduler|kubelet|sandbox|container)_(p50|p90|p99)_s")
_STAGES = {
    "total": "Total: created to running",
    "scheduler": "Scheduler: created to scheduled",
    "kubelet": "Kubelet: scheduled to running",
    "sandbox": "Kubelet, first part: sandbox and network",
    "container": "Kubelet, second part: container",
}
_THROUGHPUT = re.compile(r"(host|pod)_(\w+)_received_bps")
_FSYNC = re.compile(r"fsync_(p50|p95|p99|max)_s")
_PATHS = {"host": "node network (underlay)", "pod": "pod network (overlay)"}
_PRECISION_NOTE = "Thin lines are the timing's precision."
_INTERVAL_NOTE = "Thin lines are 95 % intervals."
_MAX_SPACING_RATIO = 1.5
"""Points of a drift curve that are further apart than usual by this factor have a missing point between them."""


def format_measurement(measurement: Measurement, value: float | None) -> str:
    """Format a value or interval bound. Ratios stay plain numbers, because most are multiples."""
    return format_signal_value(measurement.name, value) if measurement.name.endswith("_s") else format_compact(value)


def build_phase_charts(phase: PhaseResult) -> list[LineChart | BarChart]:
    """Return the charts for which the phase has values."""
    if phase.capacity is not None and phase.capacity.search is not None:
        return [*build_search_charts(phase.capacity, phase.capacity.search, has_passed=phase.verdict is Verdict.PASS)]
    builders = (_build_curve_chart, _build_placement_chart, _build_startup_chart, _build_network_chart)
    return [chart for build in (*builders, _build_fsync_chart) if (chart := build(phase)) is not None]


# Latency against load or time.


def _build_curve_chart(phase: PhaseResult) -> LineChart | None:
    if phase.kind in SOAK_KINDS:
        return _build_drift_chart(phase)
    if not phase.curve:
        phase = _read_readyz_ramp(phase)
    curve, capacity, gaps = phase.curve, phase.capacity, phase.curve_gaps
    loads = {point.load for point in curve} | {gap.load for gap in gaps}
    if not curve or len(loads) < 2:
        return None
    unit = capacity.unit if capacity else ""
    limit, band = _find_latency_limit(phase, curve), _build_knee_band(capacity)
    right = max(band.value if band else 0.0, *loads)
    scale = 1024.0 ** (max(0, int(right).bit_length() - 1) // 10) if unit == "bytes" else 1.0
    x = build_axis(right, (lambda load: format_amount(load, unit)) if unit == "bytes" else format_compact, scale)
    is_startup = phase.kind in POD_STARTUP_KINDS
    intervals = f" {_INTERVAL_NOTE}" if any(point.high_s is not None for point in curve) else ""
    return LineChart(
        title=f"{'Pod start-up time' if is_startup else 'API latency'} against load",
        caption=f"From creation to running. {_PRECISION_NOTE}" if is_startup else f"Median by API server.{intervals}",
        x_label=f"{'memory' if unit == 'bytes' else unit} {capacity.scope}" if capacity else "load",
        x=x,
        y=build_axis(_get_highest_s(curve, limit), format_duration),
        lines=_group_lines(curve, lambda load: format_amount(load, unit), gaps),
        limit=limit,
        band=band,
        crosses=_build_crosses(gaps, unit),
    )


def _build_crosses(gaps: Sequence[CurveGap], unit: str) -> tuple[Marker, ...]:
    """Return one mark for each load with a gap."""
    crosses = []
    for load in sorted({gap.load for gap in gaps}):
        missed = [gap for gap in gaps if gap.load == load and gap.missed]
        unknown = {gap.series for gap in gaps if gap.load == load and not gap.missed}
        problems = []
        if missed:
            servers = format_name_list(sorted({gap.series for gap in missed}))
            problems.append(f"{sum(gap.missed for gap in missed):,} failed or slow on {servers}")
        if unknown:
            problems.append(f"no result for {format_name_list(sorted(unknown))}")
        crosses.append(Marker(load, f"at {format_amount(load, unit)}: {'; '.join(problems)}"))
    return tuple(crosses)


def _build_drift_chart(phase: PhaseResult) -> LineChart | None:
    """Chart a soak's curve, whose `load` is the seconds since the first hold began."""
    times_s = sorted({point.load for point in phase.curve})
    if len(times_s) < 2:
        return None
    holds = list_loaded_segments(phase)
    # The axis runs to the end of the hold: an outage in the last minute leaves no point there.
    held_s = holds[-1].to_unix_s - holds[0].from_unix_s if holds else 0.0
    x = build_time_axis(max(times_s[-1], held_s))
    gaps = (*phase.curve_gaps, *_find_missing_points(phase.curve, times_s))
    return LineChart(
        title="Latency over the soak",
        caption="Median by API server. A line that keeps rising is drift.",
        x_label="time under load",
        x=x,
        y=build_axis(_get_highest_s(phase.curve, None), format_duration),
        lines=_group_lines(phase.curve, format_elapsed, gaps),
        misses=build_miss_marks(phase.requests.periods, holds[0].from_unix_s, x.end)
        if holds and phase.requests
        else (),
    )


def _find_missing_points(curve: Sequence[CurvePoint], times_s: Sequence[float]) -> Iterator[CurveGap]:
    """Yield the gaps that only the spacing shows: between two holds, and in a result stored without its gaps."""
    spacing_s = min(later - earlier for earlier, later in pairwise(times_s))
    for previous, point in pairwise(sorted(curve, key=lambda point: (point.series, point.load))):
        if point.series == previous.series and point.load - previous.load > _MAX_SPACING_RATIO * spacing_s:
            yield CurveGap(point.series, previous.load + spacing_s)


def _read_readyz_ramp(phase: PhaseResult) -> PhaseResult:
    """Without the latency probe, a CPU ramp has its curve and its knee only as measurements."""
    series = "slowest API server, /readyz"
    knee = next((item for item in phase.measurements if item.name == KNEE_CORES.name and item.value), None)
    bounds = (knee.low, knee.value) if knee else (None, None)
    points, gaps = [], []
    for measurement in phase.measurements:
        if (cores := parse_cores(measurement.name, READYZ_MEDIAN.name)) is None:
            continue
        if measurement.value is None:
            gaps.append(CurveGap(series, cores))
        else:
            points.append((cores, measurement.value))
    return replace(
        phase,
        curve=tuple(CurvePoint(series, *point) for point in sorted(points)),
        curve_gaps=tuple(gaps),
        capacity=phase.capacity or Capacity("CPU", "cores", "per node", *bounds),
    )


def _group_lines(
    curve: Sequence[CurvePoint], format_load: Callable[[float], str], gaps: Sequence[CurveGap]
) -> tuple[tuple[str, tuple[Point, ...]], ...]:
    lines: dict[str, list[Point]] = defaultdict(list)
    for point in sorted(curve, key=lambda point: (point.series, point.load)):
        text = f"{point.series} at {format_load(point.load)}: {format_duration(point.value_s)}"
        line = lines[point.series]
        gap_loads = [gap.load for gap in gaps if gap.series == point.series]
        after_gap = bool(line) and any(line[-1].x <= load <= point.load for load in gap_loads)
        line.append(Point(point.load, point.value_s, text, point.low_s, point.high_s, after_gap))
    return tuple((series, tuple(points)) for series, points in lines.items())


def _get_highest_s(curve: Sequence[CurvePoint], limit: Marker | None) -> float:
    """Intervals are left out: a wide one would flatten the lines."""
    return 1.05 * max(limit.value if limit else 0.0, *(point.value_s for point in curve))


def _find_latency_limit(phase: PhaseResult, curve: Sequence[CurvePoint]) -> Marker | None:
    """Each server's limit is a multiple of its own idle latency. Draw that of the server that slowed down most."""
    if phase.kind in POD_STARTUP_KINDS:
        p99_s = phase.startup_limit_s
        return None if p99_s is None else Marker(p99_s, f"limit for the p99: {p99_s:g} s")
    idle_s = {point.series: point.value_s for point in curve if point.load == 0 and point.value_s > 0}
    if not idle_s:
        return None
    worst = max((point for point in curve if point.series in idle_s), key=lambda p: p.value_s / idle_s[p.series])
    limit_s = SLO_RATIO * idle_s[worst.series]
    return Marker(limit_s, f"limit {format_duration(limit_s)}: {SLO_RATIO:g} times the idle latency of {worst.series}")


def _build_knee_band(capacity: Capacity | None) -> Marker | None:
    if capacity is None or capacity.exceeded is None:
        return None
    return Marker(capacity.exceeded, f"knee: {describe_capacity(capacity)}", capacity.carried or 0.0)


# Bars.


def _match_measurements(phase: PhaseResult, pattern: re.Pattern[str]) -> Iterator[tuple[re.Match[str], Measurement]]:
    return ((match, item) for item in phase.measurements if (match := pattern.fullmatch(item.name)))


def _build_bar(label: str, item: Measurement, format_value: Callable[[float], str], colour: int = 0) -> Bar:
    text = "unknown" if item.value is None else format_value(item.value)
    return Bar(label, item.value, text, colour, item.low, item.high)


def _build_bar_chart(
    title: str, caption: str, groups: dict[str, list[Bar]], limit: Marker | None = None
) -> BarChart | None:
    """Return None if no value is known."""
    ends = [max(bar.value, bar.high or 0.0) for bars in groups.values() for bar in bars if bar.value is not None]
    if not ends:
        return None
    axis = Axis(1.05 * max(limit.value if limit else 0.0, 0.0, *ends) or 1.0, ())
    return BarChart(title, caption, axis, tuple((name, tuple(bars)) for name, bars in groups.items()), limit)


def _format_times(ratio: float) -> str:
    return f"{format_number(ratio, 3)}x"


def _build_placement_chart(phase: PhaseResult) -> BarChart | None:
    groups: dict[str, list[Bar]] = defaultdict(list)
    for match, item in _match_measurements(phase, _CONTRAST):
        label = f"{match[2]} against {match[3]}".replace("_", " ")
        groups["Without load" if match[1] else "Under load"].append(_build_bar(label, item, _format_times))
    caption = f"API latency with the load in one place, as a multiple of that in the other. {_INTERVAL_NOTE}"
    return _build_bar_chart("Leader against follower", caption, groups, Marker(1.0, "no difference"))


def _build_startup_chart(phase: PhaseResult) -> BarChart | None:
    if phase.kind not in POD_STARTUP_KINDS:
        return None
    groups: dict[str, list[Bar]] = defaultdict(list)
    stages = list(_match_measurements(phase, _STARTUP_STAGE))
    watched = [(match, item) for match, item in stages if match[1]]
    has_watch = any(item.value is not None for match, item in watched if match[2] != "scheduler")
    for match, item in watched if has_watch else (stage for stage in stages if stage not in watched):
        groups[_STAGES[match[2]]].append(_build_bar(match[3], item, format_duration if has_watch else _format_stamps))
    source = "a watch of the pods" if has_watch else "timestamps of whole seconds"
    level = ", at the lowest level" if len({point.load for point in phase.curve}) > 1 else ""
    return _build_bar_chart("Pod start-up by stage", f"From {source}{level}. {_PRECISION_NOTE}", groups)


def _format_stamps(value_s: float) -> str:
    return format_duration(value_s) if value_s else "under 1 s"


def _format_bit_rate(bps: float) -> str:
    return f"{format_number(bps / 1e9, 3)} Gbit/s" if bps >= 1e9 else f"{format_number(bps / 1e6, 3)} Mbit/s"


def _build_network_chart(phase: PhaseResult) -> BarChart | None:
    groups: dict[str, list[Bar]] = defaultdict(list)
    for match, item in _match_measurements(phase, _THROUGHPUT):
        protocol, _, rest = match[2].partition("_")
        variant = f"{rest} stream{'' if rest == '1' else 's'}" if rest.isdigit() else rest.replace("_", " ")
        bar = _build_bar(_PATHS[match[1]], item, _format_bit_rate, int(match[1] == "pod"))
        groups[f"{protocol.upper()} {variant}"].append(bar)
    return _build_bar_chart("Overlay against underlay", "Throughput at the receiver.", groups)


def _build_fsync_chart(phase: PhaseResult) -> BarChart | None:
    groups: dict[str, list[Bar]] = defaultdict(list)
    for match, item in _match_measurements(phase, _FSYNC):
        groups[item.source].append(_build_bar(match[1], item, format_duration))
    limit = Marker(ETCD_FSYNC_P99_LIMIT_S, f"etcd's limit for the p99: {format_duration(ETCD_FSYNC_P99_LIMIT_S)}")
    return _build_bar_chart("fsync distribution", "Time to flush a small write.", groups, limit)
