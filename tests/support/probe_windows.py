"""Synthetic histograms of the latency probe."""

import math
from collections.abc import Callable
from dataclasses import replace
from random import Random

from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.stats.latency import count_by_bucket
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, TimeWindow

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


SERVERS = ("cp-a", "cp-b", "cp-c")


def add_probe(
    phase: PhaseEvidence,
    get_ratio: Callable[[str, StepEvidence], float],
    *,
    seed: int = 1,
    after_ratio: float = 1.0,
    verb: ProbeVerb = ProbeVerb.WRITE,
) -> PhaseEvidence:
    """Add the probe's windows of three servers: idle in the baseline, and `get_ratio` times as slow in each step."""
    rng = Random(seed)
    windows: list[ProbeWindow] = []
    for server in SERVERS:
        steps = ((step.held, get_ratio(server, step)) for step in phase.steps)
        for span, ratio in ((phase.before, 1.0), *steps, (phase.after, after_ratio)):
            if span is not None:
                windows += draw_windows(rng, int(span.length_s), ratio, from_s=span.from_s, server=server, verb=verb)
    return replace(phase, probe=sorted(windows, key=lambda window: window.from_s))


def shorten_hold(step: StepEvidence, hold_s: float) -> StepEvidence:
    return replace(step, held=TimeWindow(step.ordered_s, step.ordered_s + hold_s))
