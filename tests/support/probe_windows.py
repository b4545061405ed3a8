"""Synthetic histograms of the latency probe."""

import math
from random import Random

from stressor.model import ProbeVerb, ProbeWindow
from stressor.stats.latency import count_by_bucket

IDLE_S = 0.014


def draw_windows(
    rng: Random,
    seconds: int,
    ratio: float = 1.0,
    *,
    from_s: float = 0.0,
    server: str = "cp-a",
    verb: ProbeVerb = ProbeVerb.WRITE,
    scatter: float = 0.2,
) -> list[ProbeWindow]:
    """Return one window per second with about 6 requests around `ratio` times IDLE_S; 1 in 20 is an outlier."""

    def draw_latency_s() -> float:
        tail = rng.uniform(2, 10) if rng.random() < 0.05 else 1.0
        return ratio * IDLE_S * math.exp(rng.gauss(0, scatter)) * tail

    def draw_counts() -> tuple[tuple[int, int], ...]:
        return count_by_bucket(draw_latency_s() for _ in range(rng.randint(4, 8)))

    return [ProbeWindow(server, verb, from_s + n, from_s + n + 1, draw_counts()) for n in range(seconds)]
