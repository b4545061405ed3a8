"""The order of the steps in an isolation phase, as phases/isolation.yaml has it."""

from stressor.base.stats.inference import draw_permutations
from stressor.measure.workloads.isolation.analysis import PulseArm

PULSE_ROUNDS = 6
"""Enough for a two-sided p of 0.05. The test is one-sided, so one round may be lost."""


def plan_pulse_rounds(seed: int, rounds: int = PULSE_ROUNDS) -> tuple[tuple[PulseArm, ...], ...]:
    """Return the order of arms in each round, determined by `seed`."""
    return draw_permutations(tuple(PulseArm), rounds, seed)
