"""Two groups of hosts that swap once, at half time: what a treatment does, apart from time.

One group has the treatment first and the baseline later, the other the contrary; this may be
repeated in blocks. The values of one host, or of one block, resemble each other: `Unit` says which
of the two counts as one observation.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import combinations

from stressor.core import signflip, student
from stressor.core.signflip import ALPHA, CONFIDENCE

_MOST_CHOICES = 200_000
"""Ten hosts of twenty can be chosen in 184,756 ways, which takes a tenth of a second."""
_TIE = 1e-12
"""What differs by less, relative to the largest figure, is equal but for rounding."""


class Unit(StrEnum):
    """What one observation is. Of hosts the answer holds for others like them, too; of blocks for
    the very hosts that were measured."""

    HOST = "host"
    BLOCK = "block"


@dataclass(frozen=True, slots=True)
class Pair:
    """One host in one block: its figure in the first and in the second half. `treated_first`: it
    had the treatment in the first half and the baseline in the second."""

    host: str
    block: str
    treated_first: bool
    first: float
    second: float

    @property
    def baseline(self) -> float:
        """The figure without the treatment."""
        return self.second if self.treated_first else self.first

    @property
    def gain(self) -> float:
        """The figure with the treatment less that without."""
        return self.drift if self.treated_first else -self.drift

    @property
    def drift(self) -> float:
        """The first half less the second."""
        return self.first - self.second


@dataclass(frozen=True, slots=True)
class Experiment:
    """What was measured with `treatment` and with `baseline`, by the names that they were given.

    `incomplete`: (host, block) without a value in one of the halves. `values`: how many were
    measured. `ignored`: what was noted beside them and not read.
    """

    treatment: str
    baseline: str
    pairs: tuple[Pair, ...]
    incomplete: tuple[tuple[str, str], ...]
    values: int
    ignored: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class TTest:
    """Student's t: the value lies within `low` to `high` with 95 % confidence; `p` is two-sided."""

    low: float
    high: float
    t: float
    p: float


@dataclass(frozen=True, slots=True)
class Estimate:
    """A difference in the unit measured. `test` None: nothing says how sure it is, because there
    are too few observations or because they do not differ at all."""

    value: float
    test: TTest | None


@dataclass(frozen=True, slots=True)
class Crossover:
    """`treatment`: with it less the baseline. `period`: the first half less the second, whatever
    was on. `carry_over`: what the treatment leaves behind in the second half less what the baseline
    does; the treatment's value is off by minus half of it. None: blocks do not tell it.

    `pairs` are those that counted. `groups`: how many hosts had the treatment first in the first
    block, and how many the baseline. `exact_p` is two-sided, by counting every way in which chance
    could have dealt the orders; None: they are too many to count.
    """

    unit: Unit
    pairs: tuple[Pair, ...]
    groups: tuple[int, int]
    treatment: Estimate
    period: Estimate
    carry_over: Estimate | None
    df: int
    exact_p: float | None
    least_p: float

    @property
    def p(self) -> float | None:
        """The exact one where there is one, else that of the t-test."""
        if self.exact_p is not None:
            return self.exact_p
        return None if self.treatment.test is None else self.treatment.test.p

    @property
    def able(self) -> bool:
        """Whether such an experiment can show anything beyond chance."""
        return self.least_p <= ALPHA and self.p is not None and not self.in_one_order

    @property
    def in_one_order(self) -> bool:
        """Whether blocks count, and each host had the same order in all of its blocks: what time
        does to one group alone then looks like the treatment, in every block."""
        hosts = {pair.host for pair in self.pairs}
        orders = {(pair.host, pair.treated_first) for pair in self.pairs}
        return self.unit is Unit.BLOCK and len(orders) == len(hosts) < len(self.pairs)

    @property
    def baseline(self) -> float:
        """The mean figure without the treatment."""
        return _mean([pair.baseline for pair in self.pairs])


_Own = Sequence[Pair]
"""All pairs of one host, one a block, in the order of the blocks."""


def judge(pairs: Sequence[Pair]) -> Crossover | None:
    """None: in no block there are hosts of both orders, so that time and treatment are one.

    Hosts are the unit where they are enough to show something, else whichever can show more. That
    follows from their number alone, never from what was measured. Blocks without hosts of both
    orders do not count, and of hosts neither do those that miss a block.
    """
    blocks = _blocks(pairs)
    if not blocks:
        return None
    groups = _groups(blocks)
    if groups is not None:
        least = least_p(len(groups[0]), len(groups[1]))
        if least <= max(ALPHA, signflip.least_p(len(blocks))):
            return _of_hosts(*groups, least)
    return _of_blocks(blocks)


def least_p(treated_first: int, baseline_first: int) -> float:
    """The smallest two-sided p that an exact permutation test of such groups can show: 0.33 of two
    and two hosts, 0.10 of three and three, 0.029 of four and four."""
    extremes = 2 if treated_first == baseline_first else 1
    return min(1.0, extremes / math.comb(treated_first + baseline_first, treated_first))


def hosts_needed() -> int:
    """From how many hosts in each group on one block can show anything: four."""
    return next(each for each in range(1, 100) if least_p(each, each) <= ALPHA)


def _blocks(pairs: Sequence[Pair]) -> list[_Own]:
    """The pairs of each block that has hosts of both orders."""
    found = defaultdict(list)
    for pair in pairs:
        found[pair.block].append(pair)
    return [block for block in found.values() if len({pair.treated_first for pair in block}) == 2]


def _groups(blocks: Sequence[_Own]) -> tuple[Sequence[_Own], Sequence[_Own]] | None:
    """The hosts that are in every block, in two groups of contrary order throughout; None where
    they were dealt anew for some block. The first group began with the treatment."""
    hosts = defaultdict(list)
    for pair in (pair for block in blocks for pair in block):
        hosts[pair.host].append(pair)
    orders = defaultdict(list)
    for own in hosts.values():
        if len(own) == len(blocks):
            orders[tuple(pair.treated_first for pair in own)].append(own)
    if len(orders) != 2:
        return None
    first, other = sorted(orders, reverse=True)
    contrary = all(one != two for one, two in zip(first, other, strict=True))
    return (orders[first], orders[other]) if contrary else None


def _of_hosts(one: Sequence[_Own], other: Sequence[_Own], least: float) -> Crossover:
    """Senn, Cross-over Trials in Clinical Research, 2nd ed., chapter 3: half of each host's
    difference; the two groups compared by t with pooled variance. Without the swap's balance a
    plain paired comparison takes a part of the period's effect for the treatment's. Carry-over by
    the sums of both halves: Grizzle, The two-period change-over design, Biometrics 21, 1965."""

    def contrast(figure: Callable[[Pair], float]) -> tuple[list[float], list[float]]:
        """One figure a host; with the other sign in the other group, so that the difference of
        the two adds them up."""
        ours, theirs = ([_mean(list(map(figure, own))) for own in group] for group in (one, other))
        return ours, [-value for value in theirs]

    pairs = tuple(pair for own in (*one, *other) for pair in own)
    tie = _tie(pairs)
    gains = contrast(lambda pair: pair.gain / 2)
    return Crossover(
        unit=Unit.HOST,
        pairs=pairs,
        groups=(len(one), len(other)),
        treatment=_between(*gains, tie),
        period=_between(*contrast(lambda pair: pair.drift / 2), tie),
        carry_over=_between(*contrast(_signed_sum), tie),
        df=len(one) + len(other) - 2,
        exact_p=_permutation_p(*gains, tie),
        least_p=least,
    )


def _of_blocks(blocks: Sequence[_Own]) -> Crossover:
    """One value a block, free of the block's period and of what its hosts are by themselves."""
    pairs = tuple(pair for block in blocks for pair in block)
    tie = _tie(pairs)
    gains = [_balanced(block, lambda pair: pair.gain) for block in blocks]
    first = sum(pair.treated_first for pair in blocks[0])
    return Crossover(
        unit=Unit.BLOCK,
        pairs=pairs,
        groups=(first, len(blocks[0]) - first),
        treatment=_alone(gains, tie),
        period=_alone([_balanced(block, lambda pair: pair.drift) for block in blocks], tie),
        carry_over=None,
        df=len(blocks) - 1,
        exact_p=signflip.p_value(gains, tie * len(gains)),
        least_p=signflip.least_p(len(blocks)),
    )


def _tie(pairs: Sequence[Pair]) -> float:
    return _TIE * max(max(abs(pair.first), abs(pair.second)) for pair in pairs)


def _signed_sum(pair: Pair) -> float:
    return (pair.first + pair.second) * (1 if pair.treated_first else -1)


def _balanced(block: _Own, figure: Callable[[Pair], float]) -> float:
    """The mean of the means of both orders, however many hosts each has."""
    orders = ([figure(one) for one in block if one.treated_first is order] for order in (True, False))
    return _mean([_mean(order) for order in orders])


def _between(one: Sequence[float], other: Sequence[float], tie: float) -> Estimate:
    """The difference of two groups' means, by their pooled variance."""
    df = len(one) + len(other) - 2
    squares = _squares(one) + _squares(other)
    error = math.sqrt(squares / df * (1 / len(one) + 1 / len(other))) if df else 0.0
    return _estimate(_mean(one) - _mean(other), error, df, tie)


def _alone(values: Sequence[float], tie: float) -> Estimate:
    """The mean of two values or more against nothing."""
    df = len(values) - 1
    return _estimate(_mean(values), math.sqrt(_squares(values) / df / len(values)), df, tie)


def _estimate(value: float, error: float, df: int, tie: float) -> Estimate:
    if error <= tie:
        return Estimate(value, None)
    reach, t = student.limit(CONFIDENCE, df) * error, value / error
    return Estimate(value, TTest(value - reach, value + reach, t, student.p_value(t, df)))


def _permutation_p(one: Sequence[float], other: Sequence[float], tie: float) -> float | None:
    """The share of all ways to deal the same values to two such groups that sets them at least as
    far apart; None where there are too many ways."""
    ways = math.comb(len(one) + len(other), len(one))
    if ways > _MOST_CHOICES:
        return None
    middle = _mean([*one, *other])
    values = [value - middle for value in (*one, *other)]
    seen = abs(sum(values[: len(one)])) - tie * len(one)
    return sum(abs(sum(dealt)) >= seen for dealt in combinations(values, len(one))) / ways


def _squares(values: Sequence[float]) -> float:
    middle = _mean(values)
    return math.fsum((value - middle) ** 2 for value in values)


def _mean(values: Sequence[float]) -> float:
    return math.fsum(values) / len(values)
