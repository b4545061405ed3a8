"""Where a timeline's things are drawn. Lines are in buckets by STEPS; all else is in per cent of
the plot, from its top left, so that text keeps its size on any screen."""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from stressor.model import Comparison, Gate, Plan
from stressor.probes import SIGNALS
from stressor.report.page.timeline import Bucket, Mark, Timeline
from stressor.report.units import shown

STEPS = 400
"""Of the axis of values: more than its pixels."""
LINES = 10
"""Of one chart: colours that can be told apart."""
FAR = 20.0
"""A limit that is so many times the highest value is named and not drawn: it would flatten all."""


@dataclass(frozen=True, slots=True)
class Trace:
    """One source's line. `path` is SVG's, and empty where no value ever came."""

    source: str
    colour: int
    path: str
    span: str


@dataclass(frozen=True, slots=True)
class Chart:
    """One signal, from 0 to `top`. `hidden` sources are better than all that are drawn. `rank`: 0
    where a gate fired, 1 where there is one, else 2. Each of its `gates` has the phases in which
    it holds; none: in all."""

    signal: str
    meaning: str
    top: float
    traces: tuple[Trace, ...]
    hidden: int
    gates: Mapping[Gate, tuple[str, ...]]
    marks: tuple[Mark, ...]
    rank: int

    @property
    def flat(self) -> bool:
        """Whether no reading differs from another: that takes little room to show."""
        spans = {trace.span for trace in self.traces}
        return self.rank > 0 and len(spans) == 1 and " to " not in spans.pop()


def charts(timeline: Timeline, fired: frozenset[str]) -> list[Chart]:
    """One for each signal that was asked for; those that `fired` first."""
    found = (_chart(timeline, signal, signal in fired) for signal in timeline.series)
    return sorted(found, key=lambda chart: (chart.rank, chart.signal))


def ceiling(highest: float) -> float:
    """The next round number that has a round half; 1 where there is nothing to show."""
    if not 1e-12 < highest < 1e300:
        return 1.0
    unit = 10.0 ** math.floor(math.log10(highest))
    return next(unit * step for step in (1, 1.5, 2, 3, 4, 6, 8, 10, 15) if unit * step >= highest)


def _chart(timeline: Timeline, signal: str, fired: bool) -> Chart:
    sources = timeline.series[signal]
    gates = _gates(timeline.plan, signal)
    low_is_bad = any(gate.comparison is Comparison.BELOW for gate in gates)
    drawn = sorted(sorted(sources, key=lambda name: _health(sources[name], low_is_bad))[:LINES])
    highest = max((one.high for name in drawn for one in sources[name].values()), default=0.0)
    top = ceiling(max([highest, *(gate.limit for gate in gates if gate.limit < FAR * highest)]))
    # A host keeps its colour from chart to chart where there are colours for all.
    hosts = sorted({name for some in timeline.series.values() for name in some})
    order = hosts if len(hosts) <= LINES else drawn
    return Chart(
        signal=signal,
        meaning=next((spec.meaning for spec in SIGNALS if spec.name == signal), ""),
        top=top,
        traces=tuple(
            Trace(name, order.index(name), _path(sources[name], top), _span(signal, sources[name])) for name in drawn
        ),
        hidden=len(sources) - len(drawn),
        gates=gates,
        marks=tuple(mark for mark in timeline.marks if mark.signal in ("", signal)),
        rank=0 if fired else 1 if gates else 2,
    )


def _gates(plan: Plan, signal: str) -> dict[Gate, tuple[str, ...]]:
    phases: dict[Gate, dict[str, None]] = {}
    for step in plan.steps:
        for gate in (gate for gate in step.gates if gate.signal == signal):
            phases.setdefault(gate, {})[step.phase] = None
    every = {step.phase for step in plan.steps}
    return {gate: () if set(some) == every else tuple(some) for gate, some in phases.items()}


def _health(buckets: Mapping[int, Bucket], low_is_bad: bool) -> float:
    return min((b.low if low_is_bad else -b.high for b in buckets.values()), default=-math.inf)


def _span(signal: str, buckets: Mapping[int, Bucket]) -> str:
    if not buckets:
        return "no value"
    ends = (min(b.low for b in buckets.values()), max(b.high for b in buckets.values()))
    return " to ".join(dict.fromkeys(shown(signal, end) for end in ends))


def _path(buckets: Mapping[int, Bucket], top: float) -> str:
    return "".join(_strokes(buckets, top)).replace(" -", "-")


def _strokes(buckets: Mapping[int, Bucket], top: float) -> Iterator[str]:
    """Relative moves, to the nearer end of each bucket first: the shortest to write."""
    x = y = 0
    for count, (number, bucket) in enumerate(sorted(buckets.items())):
        ends = (round(STEPS * (1 - min(1.0, max(0.0, v / top)))) for v in (bucket.low, bucket.high))
        near, far = ends
        if abs(far - y) < abs(near - y):
            near, far = far, near
        begins = bucket.after_gap or not count
        yield f"{'m' if begins else 'l'}{number - x} {near - y}"
        # Of no length it is a dot: a reading between two gaps is seen, too.
        yield f"v{far - near}" if far != near or begins else ""
        x, y = number, far
