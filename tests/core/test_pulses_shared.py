"""Detection and false positive rates of pulses, on a simulated disk that serves syncs one at a time."""

import random
from bisect import bisect_left

import pytest

from stressor.core.placement import Isolation
from stressor.core.pulses import Arm, Tail, judge, plan
from tests.core.windows import EDGES_S

SPAN_S = 4.5
TRIALS = 20
WRITERS, BURST_EVERY_S = 8, 0.5
"""As in the isolation workload."""


def slowest(rng: random.Random, sync_s: float, per_s: float, *, pulse: bool) -> Tail | None:
    """etcd syncs at random times, and queues behind earlier syncs."""
    arrivals = [(at, False) for at in pulses(rng)] if pulse else []
    at_s = rng.expovariate(per_s)
    while at_s < SPAN_S:
        arrivals.append((at_s, True))
        at_s += rng.expovariate(per_s)
    free_s, found = 0.0, []
    for at_s, own in sorted(arrivals):
        free_s = max(free_s, at_s) + sync_s * rng.lognormvariate(0, 0.25)
        if own:
            found.append(free_s - at_s)
    return Tail(EDGES_S[bisect_left(EDGES_S, max(found))]) if found else None


def pulses(rng: random.Random) -> list[float]:
    bursts = range(round(SPAN_S / BURST_EVERY_S))
    return [burst * BURST_EVERY_S + rng.uniform(0, 0.003) for burst in bursts] * WRITERS


def convicted(sync_s: float, per_s: float, *, shared: bool) -> int:
    """Count the SHARED verdicts in TRIALS phases."""
    rng = random.Random(1)
    phases = [
        [{arm: slowest(rng, sync_s, per_s, pulse=shared and arm is Arm.PULSE) for arm in arms} for arms in plan(seed)]
        for seed in range(TRIALS)
    ]
    return sum(judge(one).isolation is Isolation.SHARED for one in phases)


@pytest.mark.parametrize(("sync_s", "per_s"), [(0.01, 10.0), (0.02, 3.0), (0.043, 3.0)])
def test_a_slow_disk_that_is_shared_is_found_out(sync_s: float, per_s: float) -> None:
    assert convicted(sync_s, per_s, shared=True) >= 0.9 * TRIALS


@pytest.mark.parametrize(("sync_s", "per_s"), [(0.001, 10.0), (0.01, 3.0), (0.043, 10.0)])
def test_a_disk_of_its_own_is_not_accused(sync_s: float, per_s: float) -> None:
    assert convicted(sync_s, per_s, shared=False) == 0


def test_a_fast_disk_under_a_quiet_etcd_hides_it() -> None:
    assert convicted(0.001, 3.0, shared=True) < 0.2 * TRIALS
