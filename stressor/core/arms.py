"""Counterbalanced comparison of load placements (arms): on the leader, on a follower, or spread over all nodes.

A block runs every arm twice, in random order and then reversed (ABBA, ABCCBA), so steady drift affects all arms
equally. Each block yields one pair, whatever the number of samples.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TypeVar

from stressor.core.chance import orders
from stressor.core.signflip import ALPHA, Ratio, compare, least_p, pairs_needed

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class Turn:
    """One arm's latency in one round. None if invalid, for example because the leader changed."""

    arm: str
    latency_s: float | None


@dataclass(frozen=True, slots=True)
class Contrast:
    """`arm` relative to `reference`. `ratio` is None if every block was invalid."""

    arm: str
    against: str
    ratio: Ratio | None
    void: int

    @property
    def shown(self) -> bool:
        return self.ratio is not None and self.ratio.p <= ALPHA


def plan(arms: Sequence[_T], blocks: int, seed: int) -> tuple[tuple[_T, ...], ...]:
    """Return the order of arms in each block. The same seed gives the same order."""
    return tuple((*order, *reversed(order)) for order in orders(arms, blocks, seed))


def contrast(blocks: Sequence[Sequence[Turn]], arm: str, against: str) -> Contrast:
    """Estimate how many times slower `arm` is than `reference`, from the blocks in which both are valid.

    Use it for one planned comparison only: there is no correction for multiple comparisons.
    """
    found = [_pair(block, arm, against) for block in blocks]
    pairs = [pair for pair in found if pair is not None]
    return Contrast(arm, against, compare(pairs), len(found) - len(pairs))


def told(contrast: Contrast) -> str:
    """Format the ratio, its confidence interval and its significance as one line."""
    ratio, names = contrast.ratio, f"{contrast.arm} against {contrast.against}"
    void = f"; {contrast.void} invalid" if contrast.void else ""
    if ratio is None:
        return f"{names}: unknown, no valid block{void}"
    text = f"{names}: {ratio.ratio:.2f} times, {ratio.low:.2f} to {ratio.high:.2f}"
    sure = f"{ratio.confidence:.0%} confidence, p = {ratio.p:.2g} from {ratio.pairs} blocks{void}"
    return f"{text} ({sure}); {_meaning(contrast, ratio)}"


def _meaning(contrast: Contrast, ratio: Ratio) -> str:
    least = least_p(ratio.pairs)
    if least > ALPHA:
        needed = pairs_needed()
        return f"too few blocks for p below {least:.2g}: {needed} are needed"
    return "significant" if contrast.shown else "not significant"


def _pair(block: Sequence[Turn], arm: str, against: str) -> tuple[float, float] | None:
    one, other = _latency(block, arm), _latency(block, against)
    return None if one is None or other is None else (one, other)


def _latency(block: Sequence[Turn], arm: str) -> float | None:
    """Return the geometric mean of the arm's two samples, which cancels multiplicative drift."""
    turns = [turn.latency_s for turn in block if turn.arm == arm]
    if len(turns) != 2:
        return None
    first, second = turns
    return None if first is None or second is None else (first * second) ** 0.5
