"""Charts of what a phase found: a ramp with its knee, and the legs of a pod's start. They draw the
figures of the report and compute none of their own."""

from dataclasses import dataclass

from stressor.core.findings import Figure, PhaseResult
from stressor.findings.cpu import HINGE, KNEE, latencies_s
from stressor.findings.density import LEGS
from stressor.report.lines import number
from stressor.report.page.charts import ceiling
from stressor.report.units import shown


@dataclass(frozen=True, slots=True)
class Ramp:
    """`points` are busy cores a node and seconds; the axes end at `right` and `top`. `knee` None:
    there is none."""

    points: tuple[tuple[float, float], ...]
    right: float
    top: float
    knee: Figure | None
    hinge: Figure | None


@dataclass(frozen=True, slots=True)
class Legs:
    """Percentiles of each leg, seconds; the axis ends at `right`."""

    figures: tuple[Figure, ...]
    right: float


def value(figure: Figure, one: float | None) -> str:
    """Its value or an end of its interval. A ratio stays a number: most are "so many times"."""
    return shown(figure.name, one) if figure.name.endswith("_s") else number(one)


def ramp(phase: PhaseResult) -> Ramp | None:
    """None: it has fewer than two loads."""
    points, named = latencies_s(phase), {figure.name: figure for figure in phase.figures}
    if len(points) < 2:
        return None
    right, top = (ceiling(max(axis)) for axis in zip(*points, strict=True))
    return Ramp(points, right, top, named.get(KNEE), named.get(HINGE))


def legs(phase: PhaseResult) -> Legs | None:
    """None: no pods were timed."""
    found = tuple(figure for figure in phase.figures if figure.name in LEGS)
    return Legs(found, ceiling(max(f.high or f.value or 0.0 for f in found))) if found else None
