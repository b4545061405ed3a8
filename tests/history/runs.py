"""Builders for stored runs."""

from stressor.core.findings import Measurement
from stressor.core.past import PastFigure, PastPhase, PastRun
from stressor.model import Verdict

NIGHT_S = 86_400.0


def figure(
    name: str,
    value: float | None,
    host: str = "node1",
    *,
    low: float | None = None,
    high: float | None = None,
) -> PastFigure:
    """Build an fio measurement from one host."""
    return PastFigure(Measurement(name, value, f"fio on {host}", 90, 100, low, high), "fio on *")


def phase(*figures: PastFigure, name: str = "disk", doubt: str = "") -> PastPhase:
    """Build a phase that passed, or is invalid for `invalid_reason`."""
    verdict = Verdict.UNKNOWN if doubt else Verdict.PASS
    return PastPhase(name, "disk", verdict, "800 a second", doubt, figures)


def run(night: int, *phases: PastPhase, suite: str = "nightly") -> PastRun:
    started_unix_s = 1_790_000_000.0 + night * NIGHT_S
    return PastRun(
        run=f"r{night}",
        cluster="lab",
        suite=suite,
        started_unix_s=started_unix_s,
        verdict=Verdict.PASS,
        exit_code=0,
        plan="8f69",
        judged_by="0.1.0",
        phases=phases,
    )
