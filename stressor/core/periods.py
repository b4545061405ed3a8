from collections.abc import Sequence
from dataclasses import dataclass
from itertools import count

from stressor.core.crossover import compute_min_permutation_p
from stressor.stats import inference
from stressor.stats.inference import draw_permutations, draw_uniform


@dataclass(frozen=True, slots=True)
class CrossoverPeriod:
    """Period `number` (1 or 2) of `block` (from 1), and the hosts that have the treatment in it."""

    block: int
    number: int
    treated: frozenset[str]


def assign_periods(hosts: Sequence[str], blocks: int, seed: int) -> tuple[CrossoverPeriod, ...]:
    """Randomly split two or more hosts into two fixed groups, and choose which starts each block.

    A draw in which the same group starts every block is repeated, because it could not be analysed.
    """
    (order,) = draw_permutations(hosts, 1, seed)
    groups = frozenset(order[::2]), frozenset(order[1::2])
    tosses = ([draw < 0.5 for draw in draw_uniform(attempt_seed, blocks)] for attempt_seed in count(seed + 1))
    coins = next(toss for toss in tosses if len(set(toss)) == min(blocks, 2))
    return tuple(
        CrossoverPeriod(block, number, groups[(coin + number) % 2])
        for block, coin in enumerate(coins, 1)
        for number in (1, 2)
    )


def count_reboots(periods: Sequence[CrossoverPeriod], treated: frozenset[str]) -> int:
    """Count one reboot per host and period, plus those that restore the currently `treated` hosts."""
    hosts = periods[0].treated | periods[1].treated
    return len(hosts) * len(periods) + len(periods[-1].treated ^ treated)


def compute_best_p(hosts: int, blocks: int) -> float:
    """Return the smallest p that this design can give."""
    return min(compute_min_permutation_p(hosts // 2, hosts - hosts // 2), inference.get_min_p_value(blocks))


def count_blocks_needed(hosts: int) -> int:
    """Return the fewest blocks with which this many hosts can give a significant result."""
    return next(blocks for blocks in count(1) if compute_best_p(hosts, blocks) <= inference.ALPHA)
