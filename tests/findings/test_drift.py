"""Drift detection on latencies that only scatter, and on latencies that double."""

import math

import pytest

from stressor.core.chance import numbers
from stressor.core.evidence import Window
from stressor.findings.drift import drift, thirds
from stressor.model import Verdict
from tests.findings.phases import series

TRIALS = 100


def verdicts(hold_s: int, times: float) -> list[Verdict]:
    """Evaluate latencies with noise of 0.6 to 1.6 times a median that grows from 20 ms by the factor `times`."""
    found = []
    for seed in range(TRIALS):
        by_lot = enumerate(numbers(seed, hold_s + 1))
        readings: dict[float, float | None] = {
            float(at): 0.02 * times ** (at / hold_s) * math.exp(lot - 0.5) for at, lot in by_lot
        }
        found.append(drift(series("x_s", "n1", readings), Window(0.0, float(hold_s))).verdict)
    return found


@pytest.mark.slow
@pytest.mark.parametrize("hold_s", [120, 600])
def test_scatter_is_never_a_drift_and_a_latency_that_doubles_never_steady(hold_s: int) -> None:
    flat, doubling = verdicts(hold_s, 1.0), verdicts(hold_s, 2.0)
    assert flat.count(Verdict.PASS) >= 0.98 * TRIALS
    assert Verdict.FAIL not in flat
    assert doubling.count(Verdict.FAIL) >= TRIALS / 2
    assert Verdict.PASS not in doubling


def test_the_thirds_are_those_at_the_ends() -> None:
    assert thirds(Window(10.0, 100.0)) == (Window(10.0, 40.0), Window(70.0, 100.0))


def test_i4_answers_that_do_not_come_are_slower_than_any() -> None:
    """Most requests time out near the end, while the rest stay fast."""
    readings = {float(at): None if at > 100 and at % 5 else 0.02 for at in range(121)}
    one, held = series("x_s", "n1", readings), Window(0.0, 120.0)
    assert drift(one, held, silent=math.inf).why == "most requests timed out for part of the time"
    assert drift(one, held).verdict is Verdict.PASS, "a missing value is not a slow one"
