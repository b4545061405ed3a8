"""Builders for stored runs."""

from stressor.base.common.results import Measurement
from stressor.base.model.outcomes import Verdict
from stressor.track.history.model import StoredMeasurement, StoredPhase, StoredRun

DAY_S = 86_400.0


def build_measurement(
    name: str,
    value: float | None,
    host: str = "node1",
    *,
    low: float | None = None,
    high: float | None = None,
    n: int = 90,
) -> StoredMeasurement:
    """Build an fio measurement from one host."""
    return StoredMeasurement(Measurement(name, value, f"fio on {host}", n, max(n, 100), low, high), "fio on *")


def build_phase(*measurements: StoredMeasurement, name: str = "disk", invalid_reason: str = "") -> StoredPhase:
    """Build a phase that passed, or is invalid for `invalid_reason`."""
    verdict = Verdict.UNKNOWN if invalid_reason else Verdict.PASS
    return StoredPhase(name, "disk", verdict, "800 a second", invalid_reason, measurements)


def build_run(day: int, *phases: StoredPhase, suite: str = "nightly") -> StoredRun:
    started_unix_s = 1_790_000_000.0 + day * DAY_S
    return StoredRun(
        run=f"r{day}",
        cluster="lab",
        suite=suite,
        started_unix_s=started_unix_s,
        verdict=Verdict.PASS,
        exit_code=0,
        plan="8f69",
        evaluator_version="0.1.0",
        phases=phases,
    )
