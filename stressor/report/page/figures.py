"""Phase charts. They draw the report's measurements and compute nothing."""

from dataclasses import dataclass

from stressor.core.findings import Measurement, PhaseResult
from stressor.findings.cpu import HINGE_CORES, KNEE_CORES, get_ramp_latencies_s
from stressor.findings.density import STAGE_MEASUREMENTS
from stressor.report.lines import number
from stressor.report.page.charts import ceiling
from stressor.report.units import shown


@dataclass(frozen=True, slots=True)
class Ramp:
    """`points` are (busy cores per node, seconds); the axes end at `right` and `top`."""

    points: tuple[tuple[float, float], ...]
    right: float
    top: float
    knee: Measurement | None
    hinge: Measurement | None


@dataclass(frozen=True, slots=True)
class Legs:
    """Percentiles of each pod startup stage, in seconds; the axis ends at `right`."""

    figures: tuple[Measurement, ...]
    right: float


def value(figure: Measurement, one: float | None) -> str:
    """Format a value or interval bound. Ratios stay plain numbers, because most are multiples."""
    return shown(figure.name, one) if figure.name.endswith("_s") else number(one)


def ramp(phase: PhaseResult) -> Ramp | None:
    """Return None if the phase has fewer than two load levels."""
    points, named = get_ramp_latencies_s(phase), {figure.name: figure for figure in phase.measurements}
    if len(points) < 2:
        return None
    right, top = (ceiling(max(axis)) for axis in zip(*points, strict=True))
    return Ramp(points, right, top, named.get(KNEE_CORES), named.get(HINGE_CORES))


def legs(phase: PhaseResult) -> Legs | None:
    """Return None if no pod startup was timed."""
    found = tuple(figure for figure in phase.measurements if figure.name in STAGE_MEASUREMENTS)
    return Legs(found, ceiling(max(f.high or f.value or 0.0 for f in found))) if found else None
