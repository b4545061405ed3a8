"""Counterbalanced comparison of load placements (arms): on the leader, on a follower, or spread over all nodes.

A block runs every arm twice, in random order and then reversed (ABBA, ABCCBA), so steady drift affects all arms
equally. Each block yields one pair, whatever the number of samples.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from stressor.base.stats.inference import (
    ALPHA,
    PairedRatio,
    compare_pairs,
    count_pairs_needed,
    draw_permutations,
    get_min_p_value,
)


@dataclass(frozen=True, slots=True)
class ArmSample:
    """One arm's latency in one round. None if invalid, for example because the leader changed."""

    arm: str
    latency_s: float | None


@dataclass(frozen=True, slots=True)
class ArmComparison:
    """`arm` relative to `reference`. `ratio` is None if every block was invalid."""

    arm: str
    reference: str
    ratio: PairedRatio | None
    invalid_blocks: int

    @property
    def is_significant(self) -> bool:
        return self.ratio is not None and self.ratio.p <= ALPHA


def order_arms[T](arms: Sequence[T], blocks: int, seed: int) -> tuple[tuple[T, ...], ...]:
    """Return the order of arms in each block. The same seed gives the same order."""
    return tuple((*order, *reversed(order)) for order in draw_permutations(arms, blocks, seed))


def compare_arms(blocks: Sequence[Sequence[ArmSample]], arm: str, reference: str) -> ArmComparison:
    """Estimate how many times slower `arm` is than `reference`, from the blocks in which both are valid.

    Use it for one planned comparison only: there is no correction for multiple comparisons.
    """
    candidates = [_pair_latencies(block, arm, reference) for block in blocks]
    pairs = [pair for pair in candidates if pair is not None]
    return ArmComparison(arm, reference, compare_pairs(pairs), len(candidates) - len(pairs))


def format_arm_comparison(comparison: ArmComparison) -> str:
    """Format the ratio, its confidence interval and its significance as one line."""
    ratio, names = comparison.ratio, f"{comparison.arm} against {comparison.reference}"
    invalid = f"; {comparison.invalid_blocks} invalid" if comparison.invalid_blocks else ""
    if ratio is None:
        return f"{names}: unknown, no valid block{invalid}"
    text = f"{names}: {ratio.ratio:.2f} times, {ratio.low:.2f} to {ratio.high:.2f}"
    statistics = f"{ratio.confidence:.0%} confidence, p = {ratio.p:.2g} from {ratio.pairs} blocks{invalid}"
    return f"{text} ({statistics}); {_describe_significance(comparison, ratio)}"


def _describe_significance(comparison: ArmComparison, ratio: PairedRatio) -> str:
    min_p = get_min_p_value(ratio.pairs)
    if min_p > ALPHA:
        needed = count_pairs_needed()
        return f"too few blocks for p below {min_p:.2g}: {needed} are needed"
    return "significant" if comparison.is_significant else "not significant"


def _pair_latencies(block: Sequence[ArmSample], arm: str, reference: str) -> tuple[float, float] | None:
    arm_s, reference_s = _compute_arm_latency(block, arm), _compute_arm_latency(block, reference)
    return None if arm_s is None or reference_s is None else (arm_s, reference_s)


def _compute_arm_latency(block: Sequence[ArmSample], arm: str) -> float | None:
    """Return the geometric mean of the arm's two samples, which cancels multiplicative drift."""
    latencies = [sample.latency_s for sample in block if sample.arm == arm]
    if len(latencies) != 2:
        return None
    first, second = latencies
    return None if first is None or second is None else (first * second) ** 0.5
