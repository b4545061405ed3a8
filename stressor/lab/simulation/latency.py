"""Simulated API latency that does not depend on the load. `api_models` has those with a limit."""

import math
import random
from dataclasses import dataclass

from stressor.base.common.units import try_parse_percent
from stressor.base.model.plans import Step
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import count_by_bucket

_SHARE_AND_COST = {ProbeVerb.WRITE: (0.6, 1.0), ProbeVerb.GET: (0.3, 0.3), ProbeVerb.LIST: (0.1, 0.5)}
"""Each request type's share of the probe's rate, and its latency relative to a write."""


@dataclass(frozen=True, slots=True)
class LatencyModel:
    """Writes take `idle_s`, and `noise` is the standard deviation of the logarithm of one request's latency.

    The probe dies at `probe_until_s`. From `slow_fsync_cores` on, fsync comes near the simulated gate but does not
    fire it.
    """

    idle_s: float = 0.014
    noise: float = 0.2
    probe_until_s: float = math.inf
    slow_fsync_cores: float = math.inf

    def compute_fsync_s(self, step: Step | None) -> float:
        return 0.08 if step is not None and count_busy_cores(step) >= self.slow_fsync_cores else 0.005

    def draw_latency_s(self, rng: random.Random) -> float:
        return self.idle_s * rng.lognormvariate(0.0, self.noise)

    def draw_windows(self, server: str, to_s: float, rate_per_s: float, rng: random.Random) -> tuple[ProbeWindow, ...]:
        """Return the probe's histograms of the second before `to_s`."""
        windows = []
        for verb, (share, cost) in _SHARE_AND_COST.items():
            drawn_s = (cost * self.draw_latency_s(rng) for _ in range(round(share * rate_per_s)))
            windows.append(ProbeWindow(server, verb, to_s - 1.0, to_s, count_by_bucket(drawn_s)))
        return tuple(windows)


def count_busy_cores(step: Step) -> float:
    """Return the cores that a CPU step keeps busy on each node; 0 for other load."""
    return float(step.params.get("workers", 1)) * (try_parse_percent(step.params.get("load")) or 0.0)
