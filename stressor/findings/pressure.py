"""Pressure is often zero, so differences are compared instead of ratios."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from stressor.common.results import Finding
from stressor.core.evidence import PhaseEvidence, SignalSeries, TimeWindow
from stressor.core.validity import describe_missing_readings
from stressor.findings.drift import MAX_PAIRS, MIN_GROUP_SIZE, get_outer_thirds
from stressor.model import Verdict
from stressor.stats.inference import ALPHA, compute_sign_flip_p_value, split_into_batches
from stressor.stats.knee import SLO_RATIO

PRESSURE_RESOURCES: Mapping[str, str] = {
    "psi_cpu_some_ratio": "a CPU",
    "psi_io_some_ratio": "I/O",
    "psi_memory_some_ratio": "memory",
}
MIN_PRESSURE_RISE = 0.1
"""Our own choice: half of the memory pressure at which a safety gate warns."""
_TIE_TOLERANCE = 1e-12


@dataclass(frozen=True, slots=True)
class PressureRise:
    """A pressure on one host that rose by MIN_PRESSURE_RISE and by the knee's factor."""

    signal: str
    host: str
    first: float
    last: float
    is_significant: bool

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
        if long_enough and rise.is_significant:
            advice = "find the growing consumer on that host: kubectl top pods -A, systemd-cgtop"
            yield Finding(Verdict.FAIL, f"{rise}, under the same load", advice, code="pressure-rising")
        else:
            yield Finding(
                Verdict.PASS, str(rise), "use a longer `hold` to see if it continues", code="pressure-rise-unconfirmed"
            )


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
    early, late = ([v for _, v in series.get_readings(third) if v is not None] for third in get_outer_thirds(held))
    first, last = median(early), median(late)
    if last - first < MIN_PRESSURE_RISE or last < SLO_RATIO * first:
        return None
    pairs = min(MAX_PAIRS, min(len(early), len(late)) // MIN_GROUP_SIZE)
    groups = zip(split_into_batches(early, pairs), split_into_batches(late, pairs), strict=True)
    differences = [median(after) - median(before) for before, after in groups]
    return PressureRise(
        series.signal, series.source, first, last, compute_sign_flip_p_value(differences, _TIE_TOLERANCE) <= ALPHA
    )
