"""What one step on one node came to, for phases whose steps are judged one by one."""

from dataclasses import dataclass

from stressor.core.findings import Figure, Finding
from stressor.formatting import format_duration, format_number
from stressor.model import Verdict


@dataclass(frozen=True, slots=True)
class Part:
    """`what` was done, `per_s` how often: of equal parts, the one with the fewest stands for all in
    the scorecard. `why`, where the verdict is UNKNOWN. `pace_per_s`: what it was held to, and had,
    so the disk can do more; None: the disk set the pace."""

    what: str
    verdict: Verdict
    per_s: float
    measured: str
    figures: tuple[Figure, ...]
    findings: tuple[Finding, ...] = ()
    why: str = ""
    pace_per_s: int | None = None


def span(time_s: float) -> str:
    """A latency in words: `43 ms`, `1.26 s`."""
    return format_duration(time_s)


def rate(per_s: float) -> str:
    """How many a second, without digits that nobody measured: `23`, `1900`, `0.8`."""
    return format_number(per_s, 2) if per_s < 10 else f"{float(f'{per_s:.2g}'):.0f}"
