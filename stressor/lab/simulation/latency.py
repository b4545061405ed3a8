"""Simulated API latency with a knee: flat under light CPU load, then rising as a queue does."""

import math
import random
from dataclasses import dataclass

from stressor.common.units import try_parse_percent
from stressor.model import ProbeVerb, ProbeWindow, Step
from stressor.stats.knee import SLO_RATIO
from stressor.stats.latency import count_by_bucket

_SHARE_AND_COST = {ProbeVerb.WRITE: (0.6, 1.0), ProbeVerb.GET: (0.3, 0.3), ProbeVerb.LIST: (0.1, 0.5)}
"""Each request type's share of the probe's rate, and its latency relative to a write."""


@dataclass(frozen=True, slots=True)
class LatencyModel:
    """Writes take `idle_s` without load and reach their limit with `knee_cores` busy on the server's host.

    `noise` is the standard deviation of the logarithm of one request's latency. Latency stays high for `linger_s` after
    the load. Other work makes the step with index `noisy_step` five times slower. The probe dies at `probe_until_s`.
    From `slow_fsync_cores` on, fsync comes near the simulated gate without firing it.
    """

    knee_cores: float = math.inf
    idle_s: float = 0.014
    noise: float = 0.2
    linger_s: float = 0.0
    noisy_step: int | None = None
    probe_until_s: float = math.inf
    slow_fsync_cores: float = math.inf

    def compute_fsync_s(self, step: Step | None) -> float:
        return 0.08 if step is not None and count_busy_cores(step) >= self.slow_fsync_cores else 0.005

    def compute_slowdown(self, step: Step | None) -> float:
        """Return the median latency under the load of `step` as a multiple of the idle latency."""
        if step is None:
            return 1.0
        slowdown = 1.0 + (SLO_RATIO - 1.0) * (count_busy_cores(step) / self.knee_cores) ** 4
        return slowdown * (5.0 if step.index == self.noisy_step else 1.0)

    def draw_latency_s(self, step: Step | None, rng: random.Random) -> float:
        return self.idle_s * self.compute_slowdown(step) * rng.lognormvariate(0.0, self.noise)

    def draw_windows(
        self, server: str, step: Step | None, to_s: float, rate_per_s: float, rng: random.Random
    ) -> tuple[ProbeWindow, ...]:
        """Return the probe's histograms of the second before `to_s`."""
        median_s, windows = self.idle_s * self.compute_slowdown(step), []
        for verb, (share, cost) in _SHARE_AND_COST.items():
            drawn_s = (cost * median_s * rng.lognormvariate(0.0, self.noise) for _ in range(round(share * rate_per_s)))
            windows.append(ProbeWindow(server, verb, to_s - 1.0, to_s, count_by_bucket(drawn_s)))
        return tuple(windows)


def count_busy_cores(step: Step) -> float:
    """Return the cores that a CPU step keeps busy on each node; 0 for other load."""
    return float(step.params.get("workers", 1)) * (try_parse_percent(step.params.get("load")) or 0.0)
