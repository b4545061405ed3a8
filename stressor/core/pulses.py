"""Each round has a pulse, a sham (the same CPU work without writes) and a rest, in random order. In tests, pulses made
the median fsync faster and CPU work alone made the tail 3.6 times slower. So tails are compared, and a pulse must also
stand out from the sham."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.core.chance import orders
from stressor.core.placement import Isolation
from stressor.core.signflip import ALPHA, Ratio, compare, pairs_needed

ROUNDS = 6
"""Enough for a two-sided p of 0.05. The test is one-sided, so one round may be lost."""
_LEAST_ROUNDS = pairs_needed(2 * ALPHA)
LEAST_EFFECT = 2.0
"""The slowdown of the tail that counts as an effect. etcd's buckets are no finer."""


class Arm(StrEnum):
    REST = "rest"
    SHAM = "sham"
    PULSE = "pulse"


@dataclass(frozen=True, slots=True)
class Tail:
    """etcd's fsyncs during an arm: the bucket bound of the slowest, and how many exceeded the stop limit."""

    slowest_s: float
    beyond_count: int = 0


Round = Mapping[Arm, Tail | None]
"""None: unknown, or the arm did not run correctly."""


@dataclass(frozen=True, slots=True)
class Judgement:
    isolation: Isolation
    why: str


def plan(seed: int, rounds: int = ROUNDS) -> tuple[tuple[Arm, ...], ...]:
    """Return the order of arms in each round, determined by `seed`."""
    return orders(tuple(Arm), rounds, seed)


def judge(rounds: Sequence[Round], apart: str = "") -> Judgement:
    """Decide isolation. DISJOINT needs `proof` from the storage system, enough complete rounds, and no fsync over the
    limit during a pulse."""
    pulses = _pulses(rounds)
    if pulses.isolation is Isolation.SHARED:
        return pulses
    slow = (pulse.beyond_count for each in rounds if (pulse := each.get(Arm.PULSE)))
    if count := sum(slow):
        why = f"{count} etcd fsyncs exceeded the limit during a pulse"
        return Judgement(Isolation.UNKNOWN, why)
    whole = sum(all(each.get(arm) for arm in Arm) for each in rounds)
    if apart and whole >= _LEAST_ROUNDS:
        return Judgement(Isolation.DISJOINT, apart)
    return pulses


def _pulses(rounds: Sequence[Round]) -> Judgement:
    """Return SHARED or UNKNOWN from the pulses alone."""
    sham, rest = _slower(rounds, Arm.SHAM), _slower(rounds, Arm.REST)
    if sham is None or rest is None or min(sham.pairs, rest.pairs) < _LEAST_ROUNDS:
        whole = min(0 if ratio is None else ratio.pairs for ratio in (sham, rest))
        why = f"only {whole} complete rounds of pulses (minimum {_LEAST_ROUNDS})"
        return Judgement(Isolation.UNKNOWN, why)
    if _stands_out(sham) and _stands_out(rest):
        why = f"pulses made etcd's fsyncs {sham.ratio:.1f} times slower than CPU work alone"
        return Judgement(Isolation.SHARED, f"{why} (p = {sham.p_higher:.2g})")
    if _stands_out(rest):
        why = "CPU work alone also slows etcd's fsyncs, so the effect of the writes is unclear"
        return Judgement(Isolation.UNKNOWN, why)
    return Judgement(Isolation.UNKNOWN, "pulses did not slow etcd, which does not prove separate disks")


def _slower(rounds: Sequence[Round], than: Arm) -> Ratio | None:
    found = ((each.get(Arm.PULSE), each.get(than)) for each in rounds)
    return compare([(one.slowest_s, other.slowest_s) for one, other in found if one and other])


def _stands_out(ratio: Ratio) -> bool:
    return ratio.ratio >= LEAST_EFFECT and ratio.p_higher <= ALPHA
