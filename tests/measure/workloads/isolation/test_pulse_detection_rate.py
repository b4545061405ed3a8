"""Detection and false positive rates of pulses, on a simulated disk that serves syncs one at a time.

Shared disks detected in 100 simulated phases. A separate disk was never reported as shared.

    Sync time   etcd syncs 1/s   3/s   10/s
    1 ms                     0     2      7
    10 ms                   12    72    100
    20 ms                   42    99    100
    43 ms                   86   100    100
"""

import random
from bisect import bisect_left

import pytest

from stressor.measure.workloads.isolation.analysis import FsyncTail, PulseArm, evaluate_pulse_rounds
from stressor.safety.storage.isolation import Isolation
from tests.support.histograms import EDGES_S
from tests.support.pulses import plan_pulse_rounds

SPAN_S = 4.5
TRIALS = 20
WRITERS, BURST_EVERY_S = 8, 0.5
"""As in the isolation workload."""


def simulate_tail(rng: random.Random, sync_s: float, per_s: float, *, pulse: bool) -> FsyncTail | None:
    """etcd syncs at random times, and queues behind earlier syncs."""
    arrivals = [(at, False) for at in generate_pulse_times(rng)] if pulse else []
    at_s = rng.expovariate(per_s)
    while at_s < SPAN_S:
        arrivals.append((at_s, True))
        at_s += rng.expovariate(per_s)
    free_s, latencies_s = 0.0, []
    for at_s, is_etcd in sorted(arrivals):
        free_s = max(free_s, at_s) + sync_s * rng.lognormvariate(0, 0.25)
        if is_etcd:
            latencies_s.append(free_s - at_s)
    return FsyncTail(EDGES_S[bisect_left(EDGES_S, max(latencies_s))]) if latencies_s else None


def generate_pulse_times(rng: random.Random) -> list[float]:
    bursts = range(round(SPAN_S / BURST_EVERY_S))
    return [burst * BURST_EVERY_S + rng.uniform(0, 0.003) for burst in bursts] * WRITERS


def count_shared_verdicts(sync_s: float, per_s: float, *, shared: bool) -> int:
    """Count the SHARED verdicts in TRIALS phases."""
    rng = random.Random(1)
    phases = [
        [
            {arm: simulate_tail(rng, sync_s, per_s, pulse=shared and arm is PulseArm.PULSE) for arm in arms}
            for arms in plan_pulse_rounds(seed)
        ]
        for seed in range(TRIALS)
    ]
    return sum(evaluate_pulse_rounds(rounds).isolation is Isolation.SHARED for rounds in phases)


@pytest.mark.parametrize(("sync_s", "per_s"), [(0.01, 10.0), (0.02, 3.0), (0.043, 3.0)])
def test_slow_shared_disk_is_detected(sync_s: float, per_s: float) -> None:
    assert count_shared_verdicts(sync_s, per_s, shared=True) >= 0.9 * TRIALS


@pytest.mark.parametrize(("sync_s", "per_s"), [(0.001, 10.0), (0.01, 3.0), (0.043, 10.0)])
def test_separate_disk_is_never_reported_shared(sync_s: float, per_s: float) -> None:
    assert count_shared_verdicts(sync_s, per_s, shared=False) == 0


def test_fast_shared_disk_with_idle_etcd_is_rarely_detected() -> None:
    assert count_shared_verdicts(0.001, 3.0, shared=True) < 0.2 * TRIALS
