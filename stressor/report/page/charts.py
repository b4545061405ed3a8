"""Chart geometry for the HTML report: signal timelines, ramps and pod startup stages.

Lines use a grid of buckets by VALUE_STEPS. Everything else is in per cent of the plot from its top left, so that text
keeps its size on any screen.
"""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from stressor.common.text import format_signal_value
from stressor.model import Comparison, Gate, Plan
from stressor.report.page.timeline import Bucket, Timeline, TimelineMark
from stressor.signals.registry import SIGNALS

VALUE_STEPS = 400
"""Resolution of the value axis; finer than its pixels."""
MAX_TRACES = 10
"""Per chart: the number of distinguishable colours."""
MAX_LIMIT_RATIO = 20.0
"""A limit this many times the highest value is not drawn, because it would flatten the lines."""


@dataclass(frozen=True, slots=True)
class Trace:
    """One source's line. `path` is an SVG path; empty if there is no value."""

    source: str
    colour: int
    path: str
    span: str


@dataclass(frozen=True, slots=True)
class SignalChart:
    """One signal, from 0 to `top`.

    `hidden` counts sources that are healthier than all drawn ones. `rank` is 0 if a gate fired, 1 if the signal has a
    gate, else 2. `gates` maps each gate to its phases; empty means all.
    """

    signal: str
    meaning: str
    top: float
    traces: tuple[Trace, ...]
    hidden: int
    gates: Mapping[Gate, tuple[str, ...]]
    marks: tuple[TimelineMark, ...]
    rank: int

    @property
    def is_flat(self) -> bool:
        """Whether all readings are equal, so that the chart can be short."""
        spans = {trace.span for trace in self.traces}
        return self.rank > 0 and len(spans) == 1 and " to " not in spans.pop()


def build_signal_charts(timeline: Timeline, fired: frozenset[str]) -> list[SignalChart]:
    """Build a chart for each sampled signal, those with a fired gate first."""
    charts = (_build_chart(timeline, signal, signal in fired) for signal in timeline.series)
    return sorted(charts, key=lambda chart: (chart.rank, chart.signal))


def round_up_axis(highest: float) -> float:
    """Round up to a number whose half is also round; 1 if there is nothing to show."""
    if not 1e-12 < highest < 1e300:
        return 1.0
    unit = 10.0 ** math.floor(math.log10(highest))
    return next(unit * step for step in (1, 1.5, 2, 3, 4, 6, 8, 10, 15) if unit * step >= highest)


def _build_chart(timeline: Timeline, signal: str, fired: bool) -> SignalChart:
    sources = timeline.series[signal]
    gates = _find_gate_phases(timeline.plan, signal)
    low_is_bad = any(gate.comparison is Comparison.BELOW for gate in gates)
    drawn = sorted(sorted(sources, key=lambda name: _score_health(sources[name], low_is_bad))[:MAX_TRACES])
    highest = max((bucket.high for name in drawn for bucket in sources[name].values()), default=0.0)
    top = round_up_axis(max([highest, *(gate.limit for gate in gates if gate.limit < MAX_LIMIT_RATIO * highest)]))
    # Keep each host's colour across charts if there are enough colours.
    hosts = sorted({name for by_source in timeline.series.values() for name in by_source})
    order = hosts if len(hosts) <= MAX_TRACES else drawn
    return SignalChart(
        signal=signal,
        meaning=next((spec.meaning for spec in SIGNALS if spec.name == signal), ""),
        top=top,
        traces=tuple(
            Trace(name, order.index(name), _build_svg_path(sources[name], top), _format_range(signal, sources[name]))
            for name in drawn
        ),
        hidden=len(sources) - len(drawn),
        gates=gates,
        marks=tuple(mark for mark in timeline.marks if mark.signal in ("", signal)),
        rank=0 if fired else 1 if gates else 2,
    )


def _find_gate_phases(plan: Plan, signal: str) -> dict[Gate, tuple[str, ...]]:
    phases: dict[Gate, dict[str, None]] = {}
    for step in plan.steps:
        for gate in (gate for gate in step.gates if gate.signal == signal):
            phases.setdefault(gate, {})[step.phase] = None
    all_phases = {step.phase for step in plan.steps}
    return {gate: () if set(names) == all_phases else tuple(names) for gate, names in phases.items()}


def _score_health(buckets: Mapping[int, Bucket], low_is_bad: bool) -> float:
    return min((b.low if low_is_bad else -b.high for b in buckets.values()), default=-math.inf)


def _format_range(signal: str, buckets: Mapping[int, Bucket]) -> str:
    if not buckets:
        return "no value"
    ends = (min(b.low for b in buckets.values()), max(b.high for b in buckets.values()))
    return " to ".join(dict.fromkeys(format_signal_value(signal, end) for end in ends))


def _build_svg_path(buckets: Mapping[int, Bucket], top: float) -> str:
    return "".join(_iter_strokes(buckets, top)).replace(" -", "-")


def _iter_strokes(buckets: Mapping[int, Bucket], top: float) -> Iterator[str]:
    """Yield relative moves, to the nearer end of each bucket first, which keeps the path short."""
    x = y = 0
    for count, (number, bucket) in enumerate(sorted(buckets.items())):
        ends = (round(VALUE_STEPS * (1 - min(1.0, max(0.0, v / top)))) for v in (bucket.low, bucket.high))
        near, far = ends
        if abs(far - y) < abs(near - y):
            near, far = far, near
        starts_segment = bucket.after_gap or not count
        yield f"{'m' if starts_segment else 'l'}{number - x} {near - y}"
        # A zero-length stroke draws a dot, so a reading between two gaps is visible.
        yield f"v{far - near}" if far != near or starts_segment else ""
        x, y = number, far
