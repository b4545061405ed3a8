"""Each round has a pulse, a sham (the same CPU work without writes) and a rest, in random order. In tests, pulses made
the median fsync faster and CPU work alone made the tail 3.6 times slower. So tails are compared, and a pulse must also
stand out from the sham."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.core.placement import Isolation
from stressor.stats.inference import ALPHA, PairedRatio, compare_pairs, count_pairs_needed, draw_permutations

PULSE_ROUNDS = 6
"""Enough for a two-sided p of 0.05. The test is one-sided, so one round may be lost."""
_MIN_ROUNDS = count_pairs_needed(2 * ALPHA)
MIN_EFFECT_RATIO = 2.0
"""The slowdown of the tail that counts as an effect. etcd's buckets are no finer."""


class PulseArm(StrEnum):
    REST = "rest"
    SHAM = "sham"
    PULSE = "pulse"


@dataclass(frozen=True, slots=True)
class FsyncTail:
    """etcd's fsyncs during an arm: the bucket bound of the slowest, and how many exceeded the stop limit."""

    slowest_s: float
    over_limit_count: int = 0


PulseRound = Mapping[PulseArm, FsyncTail | None]
"""None: unknown, or the arm did not run correctly."""


@dataclass(frozen=True, slots=True)
class PulseResult:
    isolation: Isolation
    reason: str


def plan_pulse_rounds(seed: int, rounds: int = PULSE_ROUNDS) -> tuple[tuple[PulseArm, ...], ...]:
    """Return the order of arms in each round, determined by `seed`."""
    return draw_permutations(tuple(PulseArm), rounds, seed)


def evaluate_pulse_rounds(rounds: Sequence[PulseRound], proof: str = "") -> PulseResult:
    """Decide isolation. DISJOINT needs `proof` from the storage system, enough complete rounds, and no fsync over the
    limit during a pulse."""
    pulses = _test_pulse_effect(rounds)
    if pulses.isolation is Isolation.SHARED:
        return pulses
    slow = (pulse.over_limit_count for arms in rounds if (pulse := arms.get(PulseArm.PULSE)))
    if count := sum(slow):
        reason = f"{count} etcd fsyncs exceeded the limit during a pulse"
        return PulseResult(Isolation.UNKNOWN, reason)
    complete = sum(all(arms.get(arm) for arm in PulseArm) for arms in rounds)
    if proof and complete >= _MIN_ROUNDS:
        return PulseResult(Isolation.DISJOINT, proof)
    return pulses


def _test_pulse_effect(rounds: Sequence[PulseRound]) -> PulseResult:
    """Return SHARED or UNKNOWN from the pulses alone."""
    sham, rest = _compare_pulse_with(rounds, PulseArm.SHAM), _compare_pulse_with(rounds, PulseArm.REST)
    if sham is None or rest is None or min(sham.pairs, rest.pairs) < _MIN_ROUNDS:
        complete = min(0 if ratio is None else ratio.pairs for ratio in (sham, rest))
        reason = f"only {complete} complete rounds of pulses (minimum {_MIN_ROUNDS})"
        return PulseResult(Isolation.UNKNOWN, reason)
    if _is_significant(sham) and _is_significant(rest):
        reason = f"pulses made etcd's fsyncs {sham.ratio:.1f} times slower than CPU work alone"
        return PulseResult(Isolation.SHARED, f"{reason} (p = {sham.p_higher:.2g})")
    if _is_significant(rest):
        reason = "CPU work alone also slows etcd's fsyncs, so the effect of the writes is unclear"
        return PulseResult(Isolation.UNKNOWN, reason)
    return PulseResult(Isolation.UNKNOWN, "pulses did not slow etcd, which does not prove separate disks")


def _compare_pulse_with(rounds: Sequence[PulseRound], arm: PulseArm) -> PairedRatio | None:
    pairs = ((arms.get(PulseArm.PULSE), arms.get(arm)) for arms in rounds)
    return compare_pairs([(pulse.slowest_s, other.slowest_s) for pulse, other in pairs if pulse and other])


def _is_significant(ratio: PairedRatio) -> bool:
    return ratio.ratio >= MIN_EFFECT_RATIO and ratio.p_higher <= ALPHA
