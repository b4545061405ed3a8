"""Who has the treatment when in a crossover, by lot."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import count

from stressor.core import signflip
from stressor.core.chance import numbers, orders
from stressor.core.crossover import least_p


@dataclass(frozen=True, slots=True)
class Period:
    """One half (`number` 1 or 2) of a block, counted from 1, and the hosts that are `treated`."""

    block: int
    number: int
    treated: frozenset[str]


def dealt(hosts: Sequence[str], blocks: int, seed: int) -> tuple[Period, ...]:
    """Two hosts or more in two groups that stay together, and a coin for each block for who begins.
    Coins that all fall alike are tossed again: `core.crossover` could say nothing of them."""
    (order,) = orders(hosts, 1, seed)
    groups = frozenset(order[::2]), frozenset(order[1::2])
    tosses = ([one < 0.5 for one in numbers(again, blocks)] for again in count(seed + 1))
    coins = next(toss for toss in tosses if len(set(toss)) == min(blocks, 2))
    return tuple(
        Period(block, number, groups[(coin + number) % 2]) for block, coin in enumerate(coins, 1) for number in (1, 2)
    )


def reboots(periods: Sequence[Period], treated: frozenset[str]) -> int:
    """Every host in every period, and those that have to go back to who is `treated` now."""
    hosts = periods[0].treated | periods[1].treated
    return len(hosts) * len(periods) + len(periods[-1].treated ^ treated)


def best_p(hosts: int, blocks: int) -> float:
    """The smallest p that so many could show, whatever is measured."""
    return min(least_p(hosts // 2, hosts - hosts // 2), signflip.least_p(blocks))


def blocks_needed(hosts: int) -> int:
    """The fewest with which so many hosts can show an effect."""
    return next(blocks for blocks in count(1) if best_p(hosts, blocks) <= signflip.ALPHA)
