"""Phase charts. They draw the report's measurements and compute nothing."""

from dataclasses import dataclass

from stressor.common.results import Measurement, PhaseResult
from stressor.common.text import format_compact, format_signal_value
from stressor.report.html.charts import round_up_axis
from stressor.workloads.cpu.analysis import HINGE_CORES, KNEE_CORES, get_ramp_latencies_s
from stressor.workloads.density.analysis import STAGE_MEASUREMENTS


@dataclass(frozen=True, slots=True)
class RampChart:
    """`points` are (busy cores per node, seconds); the axes end at `right` and `top`."""

    points: tuple[tuple[float, float], ...]
    right: float
    top: float
    knee: Measurement | None
    hinge: Measurement | None


@dataclass(frozen=True, slots=True)
class StartupChart:
    """Percentiles of each pod startup stage, in seconds; the axis ends at `right`."""

    measurements: tuple[Measurement, ...]
    right: float


def format_measurement(measurement: Measurement, value: float | None) -> str:
    """Format a value or interval bound. Ratios stay plain numbers, because most are multiples."""
    return format_signal_value(measurement.name, value) if measurement.name.endswith("_s") else format_compact(value)


def build_ramp_chart(phase: PhaseResult) -> RampChart | None:
    """Return None if the phase has fewer than two load levels."""
    points, by_name = get_ramp_latencies_s(phase), {measurement.name: measurement for measurement in phase.measurements}
    if len(points) < 2:
        return None
    right, top = (round_up_axis(max(axis)) for axis in zip(*points, strict=True))
    return RampChart(points, right, top, by_name.get(KNEE_CORES), by_name.get(HINGE_CORES))


def build_startup_chart(phase: PhaseResult) -> StartupChart | None:
    """Return None if no pod startup was timed."""
    stages = tuple(measurement for measurement in phase.measurements if measurement.name in STAGE_MEASUREMENTS)
    return StartupChart(stages, round_up_axis(max(f.high or f.value or 0.0 for f in stages))) if stages else None
