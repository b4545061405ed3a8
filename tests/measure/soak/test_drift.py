"""Drift detection on latencies that only scatter, and on latencies that double."""

import math

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.stats.inference import draw_uniform
from stressor.measure.workloads.base.analysis import TimeWindow
from stressor.measure.workloads.base.drift import get_outer_thirds, measure_drift
from tests.support.phase_evidence import build_series

TRIALS = 100


def simulate_verdicts(hold_s: int, times: float) -> list[Verdict]:
    """Evaluate latencies with noise of 0.6 to 1.6 times a median that grows from 20 ms by the factor `times`."""
    results = []
    for seed in range(TRIALS):
        noise = enumerate(draw_uniform(seed, hold_s + 1))
        readings: dict[float, float | None] = {
            float(at): 0.02 * times ** (at / hold_s) * math.exp(sample - 0.5) for at, sample in noise
        }
        results.append(measure_drift(build_series("x_s", "n1", readings), TimeWindow(0.0, float(hold_s))).verdict)
    return results


@pytest.mark.slow
@pytest.mark.parametrize("hold_s", [120, 600])
def test_noise_never_fails_and_doubling_never_passes(hold_s: int) -> None:
    flat, doubling = simulate_verdicts(hold_s, 1.0), simulate_verdicts(hold_s, 2.0)
    assert flat.count(Verdict.PASS) >= 0.98 * TRIALS
    assert Verdict.FAIL not in flat
    assert doubling.count(Verdict.FAIL) >= TRIALS / 2
    assert Verdict.PASS not in doubling


def test_outer_thirds_are_first_and_last() -> None:
    assert get_outer_thirds(TimeWindow(10.0, 100.0)) == (TimeWindow(10.0, 40.0), TimeWindow(70.0, 100.0))


def test_i4_timeouts_count_as_infinitely_slow() -> None:
    """Most requests time out near the end, while the rest stay fast."""
    readings = {float(at): None if at > 100 and at % 5 else 0.02 for at in range(121)}
    latency, held = build_series("x_s", "n1", readings), TimeWindow(0.0, 120.0)
    assert measure_drift(latency, held, missing_value=math.inf).reason == "most requests timed out for part of the time"
    assert measure_drift(latency, held).verdict is Verdict.PASS, "a missing value is not a slow one"
