"""Pressure is often zero, so differences are compared instead of ratios."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median

from stressor.core.evidence import PhaseEvidence, Series, Window
from stressor.core.findings import Finding
from stressor.core.knee import SLO_RATIO
from stressor.core.neighbours import grouped
from stressor.core.signflip import ALPHA, p_value
from stressor.core.validity import silence
from stressor.findings.drift import LEAST_GROUP, MOST_PAIRS, thirds
from stressor.model import Verdict

RESOURCES: Mapping[str, str] = {
    "psi_cpu_some_ratio": "a CPU",
    "psi_io_some_ratio": "I/O",
    "psi_memory_some_ratio": "memory",
}
LEAST_RISE = 0.1
"""Our own choice: half of the memory pressure at which a safety gate warns."""
_TIE = 1e-12


@dataclass(frozen=True, slots=True)
class Rise:
    """A pressure on one host that rose by MIN_PRESSURE_RISE and by the knee's factor."""

    signal: str
    host: str
    first: float
    last: float
    sure: bool

    @property
    def what(self) -> str:
        return f"waiting for {RESOURCES[self.signal]} on {self.host}"

    def __str__(self) -> str:
        return (
            f"tasks on {self.host} waited for {RESOURCES[self.signal]} {self.last:.0%} of the time "
            f"in the last third, and {self.first:.0%} in the first"
        )


def rises(phase: PhaseEvidence, held: Window) -> tuple[Rise, ...]:
    """Return the rises of all hosts that have enough readings."""
    found = (_rise(one, held) for one in _all(phase) if _told(one, held))
    return tuple(one for one in found if one is not None)


def findings(found: Sequence[Rise], *, long_enough: bool) -> Iterator[Finding]:
    """Other work causes pressure too, so a rise is a failure only in a long soak."""
    for one in found:
        if long_enough and one.sure:
            advice = "find the growing consumer on that host: kubectl top pods -A, systemd-cgtop"
            yield Finding(Verdict.FAIL, f"{one}, under the same load", advice, code="pressure-rising")
        else:
            yield Finding(
                Verdict.PASS, str(one), "use a longer `hold` to see if it continues", code="pressure-rise-unconfirmed"
            )


def unknown(phase: PhaseEvidence, nodes: Sequence[str], held: Window) -> Iterator[Finding]:
    """Report the loaded nodes whose pressure could not be compared."""
    told = {(one.signal, one.source) for one in _all(phase) if _told(one, held)}
    silent = [node for node in nodes if any((signal, node) not in told for signal in RESOURCES)]
    if silent:
        text = f"the pressure trend is unknown on {', '.join(silent)}: too few readings"
        yield Finding(Verdict.UNKNOWN, text, "run `stressor psi status`", code="pressure-trend-unknown")


def _all(phase: PhaseEvidence) -> Iterator[Series]:
    return (one for signal in RESOURCES for one in phase.of(signal))


def _told(series: Series, held: Window) -> bool:
    return not any(silence(series, third) for third in thirds(held))


def _rise(series: Series, held: Window) -> Rise | None:
    early, late = ([v for _, v in series.within(third) if v is not None] for third in thirds(held))
    first, last = median(early), median(late)
    if last - first < LEAST_RISE or last < SLO_RATIO * first:
        return None
    pairs = min(MOST_PAIRS, min(len(early), len(late)) // LEAST_GROUP)
    groups = zip(grouped(early, pairs), grouped(late, pairs), strict=True)
    differences = [median(then) - median(before) for before, then in groups]
    return Rise(series.signal, series.source, first, last, p_value(differences, _TIE) <= ALPHA)
