from dataclasses import dataclass

from stressor.common.results import Finding, Measurement
from stressor.common.units import format_duration, format_number
from stressor.model import Verdict


@dataclass(frozen=True, slots=True)
class NodeStepResult:
    """The evaluation of one step on one node. Among those with the same `label`, the scorecard shows the lowest
    `per_s`.

    `reason` explains UNKNOWN. `pace_per_s` is a rate limit that was reached, so the disk can do more; it is None if the
    disk was the limit.
    """

    label: str
    verdict: Verdict
    per_s: float
    measured: str
    measurements: tuple[Measurement, ...]
    findings: tuple[Finding, ...] = ()
    reason: str = ""
    pace_per_s: int | None = None


def format_latency(time_s: float) -> str:
    """Format a latency: `43 ms`, `1.26 s`."""
    return format_duration(time_s)


def format_step_rate(per_s: float) -> str:
    """Format a rate to two significant digits: `23`, `1900`, `0.8`."""
    return format_number(per_s, 2) if per_s < 10 else f"{float(f'{per_s:.2g}'):.0f}"
