"""The timeline of a soak, as `soak.html.j2` draws it: load, windows, events, and each API server's latency and misses.

All rows share one axis in UTC, which covers every part of a resumed soak and the gaps between them.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from stressor.base.common.request_results import LatencyPoint, MissPeriod, RequestSummary, ServerRequests
from stressor.base.common.results import PhaseResult
from stressor.base.common.soak_results import SoakSegment, TimelineEvent
from stressor.base.common.text import format_timestamp
from stressor.measure.report.formats.html.misses import MissMarks, build_miss_marks
from stressor.measure.report.formats.html.plots import Axis, choose_time_step

GRID_WIDTH, GRID_HEIGHT = 2000, 200
"""Resolution of the latency lines; finer than their pixels."""
EVENT_COLUMNS = 100
"""Events in the same column share one mark."""
MAX_LISTED_EVENTS = 30
MAX_POINT_GAP_S = 1.0
"""Latency points that are further apart have unmeasured time between them."""
_DAY_S = 86400


@dataclass(frozen=True, slots=True)
class UtcAxis:
    """An axis of seconds since `from_unix_s`, with ticks at round times of day."""

    from_unix_s: float
    seconds: Axis

    @property
    def to_unix_s(self) -> float:
        return self.from_unix_s + self.seconds.end

    def locate(self, unix_s: float) -> str:
        return self.seconds.locate(unix_s - self.from_unix_s)


@dataclass(frozen=True, slots=True)
class LatencyAxis:
    """A logarithmic axis, because a healthy latency is often a hundredth of the objective."""

    low_s: float
    high_s: float

    def locate(self, value_s: float) -> float:
        """Return the distance from the top, from 0 to 1."""
        clamped_s = min(self.high_s, max(self.low_s, value_s))
        return math.log(self.high_s / clamped_s) / math.log(self.high_s / self.low_s)

    @property
    def ticks_s(self) -> list[float]:
        """The powers of ten on the axis."""
        lowest, highest = math.ceil(math.log10(self.low_s)), math.floor(math.log10(self.high_s))
        return [10.0**power for power in range(lowest, highest + 1)]


@dataclass(frozen=True, slots=True)
class LatencyLine:
    """Two SVG paths: the points that are joined, and a dot for each point that has no joined neighbour."""

    strokes: str
    dots: str


@dataclass(frozen=True, slots=True)
class ServerRow:
    """One API server. `totals` is None if it was not measured under load."""

    name: str
    totals: ServerRequests | None
    p50: LatencyLine
    p99: LatencyLine
    misses: tuple[MissMarks, ...]


@dataclass(frozen=True, slots=True)
class SoakTimeline:
    """`segments` are those that held load. `event_groups` has the events of each mark.

    `listed_events` are those for the table.
    """

    time: UtcAxis
    latency: LatencyAxis | None
    segments: tuple[SoakSegment, ...]
    servers: tuple[ServerRow, ...]
    event_groups: tuple[tuple[TimelineEvent, ...], ...]
    listed_events: tuple[TimelineEvent, ...]


def build_soak_timeline(phase: PhaseResult) -> SoakTimeline | None:
    """Return None unless the phase is a soak that held load."""
    segments = list_loaded_segments(phase)
    if not segments:
        return None
    time = _build_utc_axis(phase, segments)
    latency, servers = None, []
    if phase.requests is not None:
        latency = _build_latency_axis(phase.requests)
        names = {totals.server for totals in phase.requests.servers}
        names.update(period.server for period in phase.requests.periods)
        servers = [_build_server_row(name, phase.requests, time, latency) for name in sorted(names)]
    # Events that count in the verdict come first, so that no amount of context can hide one.
    events = sorted(phase.events, key=lambda event: (event.is_context, event.at_unix_s))
    listed = sorted(events[:MAX_LISTED_EVENTS], key=lambda event: event.at_unix_s)
    return SoakTimeline(time, latency, segments, tuple(servers), _group_events(events, time), tuple(listed))


def list_loaded_segments(phase: PhaseResult) -> tuple[SoakSegment, ...]:
    """Leave out parts without measured load. One whose record is damaged has no time either."""
    if phase.soak is None:
        return ()
    return tuple(segment for segment in phase.soak.segments if segment.length_s > 0)


def format_utc(unix_s: float) -> str:
    """Format as `2026-03-01 14:31:10`."""
    return format_timestamp(unix_s).replace("T", " ").removesuffix("Z")


def _build_utc_axis(phase: PhaseResult, segments: Sequence[SoakSegment]) -> UtcAxis:
    """Include misses and events before and after the load."""
    times_s = [event.at_unix_s for event in phase.events]
    for segment in segments:
        times_s += (segment.from_unix_s, segment.to_unix_s)
    for period in phase.requests.periods if phase.requests else ():
        times_s += (period.from_unix_s, period.to_unix_s)
    from_unix_s = min(times_s)
    length_s = max(1.0, max(times_s) - from_unix_s)
    step_s = choose_time_step(length_s)
    ticks = []
    for number in range(math.ceil(from_unix_s / step_s), math.floor((from_unix_s + length_s) / step_s) + 1):
        ticks.append((number * step_s - from_unix_s, _format_tick(number * step_s, step_s)))
    return UtcAxis(from_unix_s, Axis(length_s, tuple(ticks)))


def _format_tick(unix_s: int, step_s: int) -> str:
    """Midnight is labelled with the day that begins."""
    day, _, time_of_day = format_utc(unix_s).partition(" ")
    if unix_s % _DAY_S == 0:
        return day
    return time_of_day if step_s < 60 else time_of_day.removesuffix(":00")


def _build_latency_axis(requests: RequestSummary) -> LatencyAxis:
    """All servers share the axis, so that their rows can be compared."""
    values_s = [0.01, requests.objective.within_s]
    for point in requests.latency:
        values_s += (point.p50_s or 0.0, point.p99_s or 0.0)
    positive_s = [value_s for value_s in values_s if value_s > 0]
    return LatencyAxis(min(positive_s) / 2, max(positive_s) * 1.5)


def _build_server_row(name: str, requests: RequestSummary, time: UtcAxis, latency: LatencyAxis) -> ServerRow:
    points = sorted((point for point in requests.latency if point.server == name), key=lambda point: point.from_unix_s)
    periods = [period for period in requests.periods if period.server == name]
    stretches = _split_at_gaps(points, [period for period in periods if period.request_type is requests.judged])
    return ServerRow(
        name=name,
        totals=next((totals for totals in requests.servers if totals.server == name), None),
        p50=_build_line(stretches, lambda point: point.p50_s, time, latency),
        p99=_build_line(stretches, lambda point: point.p99_s, time, latency),
        misses=build_miss_marks(periods, time.from_unix_s, time.seconds.end),
    )


def _get_middle_unix_s(point: LatencyPoint) -> float:
    return (point.from_unix_s + point.to_unix_s) / 2


def _split_at_gaps(points: Sequence[LatencyPoint], periods: Sequence[MissPeriod]) -> list[list[LatencyPoint]]:
    """Split at misses and at unmeasured time: a line across either would show a latency that no client had (I4)."""
    stretches = [list(points[:1])]
    for previous, point in pairwise(points):
        is_apart = point.from_unix_s - previous.to_unix_s > MAX_POINT_GAP_S
        from_unix_s, to_unix_s = _get_middle_unix_s(previous), _get_middle_unix_s(point)
        has_miss = any(period.from_unix_s < to_unix_s and period.to_unix_s > from_unix_s for period in periods)
        if is_apart or has_miss:
            stretches.append([])
        stretches[-1].append(point)
    return stretches


def _build_line(
    stretches: Sequence[Sequence[LatencyPoint]],
    get_value_s: Callable[[LatencyPoint], float | None],
    time: UtcAxis,
    latency: LatencyAxis,
) -> LatencyLine:
    pieces: list[list[str]] = []
    for points in stretches:
        pieces.append([])
        for point in points:
            value_s = get_value_s(point)
            if value_s is None:
                pieces.append([])
                continue
            x = GRID_WIDTH * (_get_middle_unix_s(point) - time.from_unix_s) / time.seconds.end
            y = GRID_HEIGHT * latency.locate(value_s)
            pieces[-1].append(f"{x:.0f},{y:.0f}")
    strokes = "".join(f"M{' '.join(piece)}" for piece in pieces if len(piece) > 1)
    dots = "".join(f"M{piece[0]}h0" for piece in pieces if len(piece) == 1)
    return LatencyLine(strokes, dots)


def _group_events(events: Sequence[TimelineEvent], time: UtcAxis) -> tuple[tuple[TimelineEvent, ...], ...]:
    columns = defaultdict[int, list[TimelineEvent]](list)
    for event in events:
        columns[int(EVENT_COLUMNS * (event.at_unix_s - time.from_unix_s) / time.seconds.end)].append(event)
    return tuple(tuple(group) for group in columns.values())
