"""Design and analyse a two-period crossover experiment, which separates a treatment's effect from time.

One group of hosts gets the treatment first and the baseline second, the other the reverse. This may be repeated in
blocks. Values of one host or one block are correlated, so `ObservationUnit` says which of the two counts as one
observation.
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
"""Choosing 10 of 20 hosts has 184,756 combinations, which take 0.1 s."""
_TIE = 1e-12
"""Smaller differences, relative to the largest value, are rounding errors."""


class Unit(StrEnum):
    """What counts as one observation. Results by host generalize to similar hosts; by block, only to these."""

    HOST = "host"
    BLOCK = "block"


@dataclass(frozen=True, slots=True)
class Pair:
    """One host's values in the first and second period of one block."""

    host: str
    block: str
    treated_first: bool
    first: float
    second: float

    @property
    def baseline(self) -> float:
        """The value without the treatment."""
        return self.second if self.treated_first else self.first

    @property
    def gain(self) -> float:
        """The value with the treatment minus the value without."""
        return self.drift if self.treated_first else -self.drift

    @property
    def drift(self) -> float:
        """The first period minus the second."""
        return self.first - self.second


@dataclass(frozen=True, slots=True)
class Experiment:
    """The measurements of a crossover between the named `treatment` and `baseline`.

    `incomplete` lists each (host, block) that lacks a period. `values` is the number of measurements, and `ignored`
    lists the unused columns.
    """

    treatment: str
    baseline: str
    pairs: tuple[Pair, ...]
    incomplete: tuple[tuple[str, str], ...]
    values: int
    ignored: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class TTest:
    """Student's t-test: `low` to `high` is the 95 % confidence interval, and `p` is two-sided."""

    low: float
    high: float
    t: float
    p: float


@dataclass(frozen=True, slots=True)
class Estimate:
    """An effect in the measured unit. `test` is None with too few observations or zero variance."""

    value: float
    test: TTest | None


@dataclass(frozen=True, slots=True)
class Crossover:
    """The effects estimated from a crossover.

    `treatment` is treatment minus baseline; `period` is first period minus second. `carry_over` is the treatment's
    residual effect in the second period minus the baseline's; it biases `treatment` by minus half its value, and is
    None if the unit is blocks.

    `pairs` are those used. `groups` counts the hosts that started the first block with the treatment and with the
    baseline. `exact_p` is the two-sided permutation p-value, or None if there are too many permutations.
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
        """The exact p-value if available, else that of the t-test."""
        if self.exact_p is not None:
            return self.exact_p
        return None if self.treatment.test is None else self.treatment.test.p

    @property
    def able(self) -> bool:
        """Whether this design can give a significant result at all."""
        return self.least_p <= ALPHA and self.p is not None and not self.in_one_order

    @property
    def in_one_order(self) -> bool:
        """Whether the unit is blocks and each host had the same order in all of them.

        A time effect on only one group then looks like the treatment in every block.
        """
        hosts = {pair.host for pair in self.pairs}
        orders = {(pair.host, pair.treated_first) for pair in self.pairs}
        return self.unit is Unit.BLOCK and len(orders) == len(hosts) < len(self.pairs)

    @property
    def baseline(self) -> float:
        """The mean value without the treatment."""
        return _mean([pair.baseline for pair in self.pairs])


_Own = Sequence[Pair]
"""The pairs of one host in block order, or those of one block."""


def judge(pairs: Sequence[Pair]) -> Crossover | None:
    """Estimate the effects. Returns None if no block has both orders, so time and treatment are confounded.

    The unit is hosts if there are enough for significance, else whichever allows the smaller p. This depends only on
    counts, never on the values. Blocks without both orders are ignored and, by host, so are hosts that miss a block.
    """
    blocks = _blocks(pairs)
    if not blocks:
        return None
    groups = _groups(blocks)
    if groups is not None:
        least = least_p(len(groups[0]), len(groups[1]))
        if least <= max(ALPHA, signflip.get_min_p_value(len(blocks))):
            return _of_hosts(*groups, least)
    return _of_blocks(blocks)


def least_p(treated_first: int, baseline_first: int) -> float:
    """Return the smallest two-sided p of an exact permutation test with these group sizes.

    It is 0.33 for 2 + 2 hosts, 0.10 for 3 + 3, and 0.029 for 4 + 4.
    """
    extremes = 2 if treated_first == baseline_first else 1
    return min(1.0, extremes / math.comb(treated_first + baseline_first, treated_first))


def hosts_needed() -> int:
    """Return the hosts per group that one block needs for significance: four."""
    return next(each for each in range(1, 100) if least_p(each, each) <= ALPHA)


def _blocks(pairs: Sequence[Pair]) -> list[_Own]:
    """Return the pairs of each block that has both orders."""
    found = defaultdict(list)
    for pair in pairs:
        found[pair.block].append(pair)
    return [block for block in found.values() if len({pair.treated_first for pair in block}) == 2]


def _groups(blocks: Sequence[_Own]) -> tuple[Sequence[_Own], Sequence[_Own]] | None:
    """Split the hosts that are in every block into two groups with opposite orders, treatment-first group first.

    Returns None if hosts were reassigned between blocks.
    """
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
    """Compare half of each host's period difference between the groups, with a pooled t-test.

    See Senn, Cross-over Trials in Clinical Research, 2nd ed., chapter 3. With unbalanced groups, a plain paired test
    would attribute part of the period effect to the treatment. Carry-over uses the sums of both periods: Grizzle, The
    two-period change-over design, Biometrics 21, 1965.
    """

    def contrast(figure: Callable[[Pair], float]) -> tuple[list[float], list[float]]:
        """Return one value per host, negated in the second group so that the difference adds the groups."""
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
    """Use one value per block, from which period and host effects cancel out."""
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
        exact_p=signflip.compute_sign_flip_p_value(gains, tie * len(gains)),
        least_p=signflip.get_min_p_value(len(blocks)),
    )


def _tie(pairs: Sequence[Pair]) -> float:
    return _TIE * max(max(abs(pair.first), abs(pair.second)) for pair in pairs)


def _signed_sum(pair: Pair) -> float:
    return (pair.first + pair.second) * (1 if pair.treated_first else -1)


def _balanced(block: _Own, figure: Callable[[Pair], float]) -> float:
    """Return the mean of the two orders' means, regardless of the group sizes."""
    orders = ([figure(one) for one in block if one.treated_first is order] for order in (True, False))
    return _mean([_mean(order) for order in orders])


def _between(one: Sequence[float], other: Sequence[float], tie: float) -> Estimate:
    """Estimate the difference of two means with pooled variance."""
    df = len(one) + len(other) - 2
    squares = _squares(one) + _squares(other)
    error = math.sqrt(squares / df * (1 / len(one) + 1 / len(other))) if df else 0.0
    return _estimate(_mean(one) - _mean(other), error, df, tie)


def _alone(values: Sequence[float], tie: float) -> Estimate:
    """Test the mean of two or more values against zero."""
    df = len(values) - 1
    return _estimate(_mean(values), math.sqrt(_squares(values) / df / len(values)), df, tie)


def _estimate(value: float, error: float, df: int, tie: float) -> Estimate:
    if error <= tie:
        return Estimate(value, None)
    reach, t = student.find_critical_t(CONFIDENCE, df) * error, value / error
    return Estimate(value, TTest(value - reach, value + reach, t, student.compute_t_p_value(t, df)))


def _permutation_p(one: Sequence[float], other: Sequence[float], tie: float) -> float | None:
    """Return the fraction of group assignments with at least this difference, or None if there are too many."""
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
