"""Design and analyse a two-period crossover experiment, which separates a treatment's effect from time.

One group of hosts gets the treatment first and the baseline second, the other the reverse. This may be repeated in
blocks. Values of one host or one block are correlated, so `ObservationUnit` says which of the two counts as one
observation. The outcomes of a PSI crossover are CPU utilization and benchmarks.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import combinations, count
from statistics import fmean

from stressor.base.common.framing import HostQuery
from stressor.base.stats import inference
from stressor.base.stats.inference import ALPHA, CONFIDENCE, draw_permutations, draw_uniform

_MAX_PERMUTATIONS = 200_000
"""Choosing 10 of 20 hosts has 184,756 combinations, which take 0.1 s."""
_RELATIVE_TOLERANCE = 1e-12
"""Smaller differences, relative to the largest value, are rounding errors."""


class ObservationUnit(StrEnum):
    """What counts as one observation. Results by host generalize to similar hosts; by block, only to these."""

    HOST = "host"
    BLOCK = "block"


@dataclass(frozen=True, slots=True)
class PeriodPair:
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
    def treatment_difference(self) -> float:
        """The value with the treatment minus the value without."""
        return self.period_difference if self.treated_first else -self.period_difference

    @property
    def period_difference(self) -> float:
        """The first period minus the second."""
        return self.first - self.second


@dataclass(frozen=True, slots=True)
class CrossoverData:
    """The measurements of a crossover between the named `treatment` and `baseline`.

    `incomplete` lists each (host, block) that lacks a period. `values` is the number of measurements, and `ignored`
    lists the unused columns. `unit` is empty unless values were converted. `series` has the pairs for each value of
    each column that tells series apart.
    """

    treatment: str
    baseline: str
    pairs: tuple[PeriodPair, ...]
    incomplete: tuple[tuple[str, str], ...]
    values: int
    ignored: tuple[str, ...] = ()
    unit: str = ""
    series: Mapping[str, Mapping[str, tuple[PeriodPair, ...]]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class TTest:
    """Student's t-test: `low` to `high` is the 95 % confidence interval, and `p` is two-sided."""

    low: float
    high: float
    t: float
    p: float


@dataclass(frozen=True, slots=True)
class EffectEstimate:
    """An effect in the measured unit. `test` is None with too few observations or zero variance."""

    value: float
    test: TTest | None


@dataclass(frozen=True, slots=True)
class CrossoverResult:
    """The effects estimated from a crossover.

    `treatment` is treatment minus baseline; `period` is first period minus second. `carry_over` is the treatment's
    residual effect in the second period minus the baseline's; it biases `treatment` by minus half its value, and is
    None if the unit is blocks.

    `pairs` are those used. `groups` counts the hosts that started the first block with the treatment and with the
    baseline. `exact_p` is the two-sided permutation p-value, or None if there are too many permutations.
    """

    unit: ObservationUnit
    pairs: tuple[PeriodPair, ...]
    groups: tuple[int, int]
    treatment: EffectEstimate
    period: EffectEstimate
    carry_over: EffectEstimate | None
    df: int
    exact_p: float | None
    min_p: float

    @property
    def p(self) -> float | None:
        """The exact p-value if available, else that of the t-test."""
        if self.exact_p is not None:
            return self.exact_p
        return None if self.treatment.test is None else self.treatment.test.p

    @property
    def can_detect_effect(self) -> bool:
        """Whether this design can give a significant result at all."""
        return self.min_p <= ALPHA and self.p is not None and not self.has_fixed_order

    @property
    def has_fixed_order(self) -> bool:
        """Whether the unit is blocks and each host had the same order in all of them.

        A time effect on only one group then looks like the treatment in every block.
        """
        hosts = {pair.host for pair in self.pairs}
        orders = {(pair.host, pair.treated_first) for pair in self.pairs}
        return self.unit is ObservationUnit.BLOCK and len(orders) == len(hosts) < len(self.pairs)

    @property
    def baseline(self) -> float:
        """The mean value without the treatment."""
        return fmean([pair.baseline for pair in self.pairs])


_Pairs = Sequence[PeriodPair]
"""The pairs of one host in block order, or those of one block."""


def analyze_crossover(pairs: Sequence[PeriodPair]) -> CrossoverResult | None:
    """Estimate the effects. Returns None if no block has both orders, so time and treatment are confounded.

    The unit is hosts if there are enough for significance, else whichever allows the smaller p. This depends only on
    counts, never on the values. Blocks without both orders are ignored and, by host, so are hosts that miss a block.
    """
    blocks = _find_usable_blocks(pairs)
    if not blocks:
        return None
    groups = _split_groups(blocks)
    if groups is not None:
        min_p = compute_min_permutation_p(len(groups[0]), len(groups[1]))
        if min_p <= max(ALPHA, inference.get_min_p_value(len(blocks))):
            return _analyze_by_host(*groups, min_p)
    return _analyze_by_block(blocks)


def compute_min_permutation_p(treated_first: int, baseline_first: int) -> float:
    """Return the smallest two-sided p of an exact permutation test with these group sizes.

    It is 0.33 for 2 + 2 hosts, 0.10 for 3 + 3, and 0.029 for 4 + 4.
    """
    extremes = 2 if treated_first == baseline_first else 1
    return min(1.0, extremes / math.comb(treated_first + baseline_first, treated_first))


def count_hosts_needed() -> int:
    """Return the hosts per group that one block needs for significance: four."""
    return next(size for size in range(1, 100) if compute_min_permutation_p(size, size) <= ALPHA)


def _find_usable_blocks(pairs: Sequence[PeriodPair]) -> list[_Pairs]:
    """Return the pairs of each block that has both orders."""
    by_block = defaultdict(list)
    for pair in pairs:
        by_block[pair.block].append(pair)
    return [block for block in by_block.values() if len({pair.treated_first for pair in block}) == 2]


def _split_groups(blocks: Sequence[_Pairs]) -> tuple[Sequence[_Pairs], Sequence[_Pairs]] | None:
    """Split the hosts that are in every block into two groups with opposite orders, treatment-first group first.

    Returns None if hosts were reassigned between blocks.
    """
    hosts = defaultdict(list)
    for pair in (pair for block in blocks for pair in block):
        hosts[pair.host].append(pair)
    orders = defaultdict(list)
    for host_pairs in hosts.values():
        if len(host_pairs) == len(blocks):
            orders[tuple(pair.treated_first for pair in host_pairs)].append(host_pairs)
    if len(orders) != 2:
        return None
    first, second = sorted(orders, reverse=True)
    opposite = all(left != right for left, right in zip(first, second, strict=True))
    return (orders[first], orders[second]) if opposite else None


def _analyze_by_host(group_a: Sequence[_Pairs], group_b: Sequence[_Pairs], min_p: float) -> CrossoverResult:
    """Compare half of each host's period difference between the groups, with a pooled t-test.

    See Senn, Cross-over Trials in Clinical Research, 2nd ed., chapter 3. With unbalanced groups, a plain paired test
    would attribute part of the period effect to the treatment. Carry-over uses the sums of both periods: Grizzle, The
    two-period change-over design, Biometrics 21, 1965.
    """

    def build_contrast(get_value: Callable[[PeriodPair], float]) -> tuple[list[float], list[float]]:
        """Return one value per host, negated in the second group so that the difference adds the groups."""
        first_values, second_values = (
            [fmean(list(map(get_value, host_pairs))) for host_pairs in group] for group in (group_a, group_b)
        )
        return first_values, [-value for value in second_values]

    pairs = tuple(pair for host_pairs in (*group_a, *group_b) for pair in host_pairs)
    tolerance = _compute_tolerance(pairs)
    gains = build_contrast(lambda pair: pair.treatment_difference / 2)
    return CrossoverResult(
        unit=ObservationUnit.HOST,
        pairs=pairs,
        groups=(len(group_a), len(group_b)),
        treatment=_estimate_difference(*gains, tolerance),
        period=_estimate_difference(*build_contrast(lambda pair: pair.period_difference / 2), tolerance),
        carry_over=_estimate_difference(*build_contrast(_compute_signed_sum), tolerance),
        df=len(group_a) + len(group_b) - 2,
        exact_p=_compute_permutation_p(*gains, tolerance),
        min_p=min_p,
    )


def _analyze_by_block(blocks: Sequence[_Pairs]) -> CrossoverResult:
    """Use one value per block, from which period and host effects cancel out."""
    pairs = tuple(pair for block in blocks for pair in block)
    tolerance = _compute_tolerance(pairs)
    gains = [_compute_balanced_mean(block, lambda pair: pair.treatment_difference) for block in blocks]
    first = sum(pair.treated_first for pair in blocks[0])
    return CrossoverResult(
        unit=ObservationUnit.BLOCK,
        pairs=pairs,
        groups=(first, len(blocks[0]) - first),
        treatment=_estimate_mean(gains, tolerance),
        period=_estimate_mean(
            [_compute_balanced_mean(block, lambda pair: pair.period_difference) for block in blocks], tolerance
        ),
        carry_over=None,
        df=len(blocks) - 1,
        exact_p=inference.compute_sign_flip_p_value(gains, tolerance * len(gains)),
        min_p=inference.get_min_p_value(len(blocks)),
    )


def _compute_tolerance(pairs: Sequence[PeriodPair]) -> float:
    return _RELATIVE_TOLERANCE * max(max(abs(pair.first), abs(pair.second)) for pair in pairs)


def _compute_signed_sum(pair: PeriodPair) -> float:
    return (pair.first + pair.second) * (1 if pair.treated_first else -1)


def _compute_balanced_mean(block: _Pairs, get_value: Callable[[PeriodPair], float]) -> float:
    """Return the mean of the two orders' means, regardless of the group sizes."""
    orders = ([get_value(pair) for pair in block if pair.treated_first is order] for order in (True, False))
    return fmean([fmean(order) for order in orders])


def _estimate_difference(group_a: Sequence[float], group_b: Sequence[float], tolerance: float) -> EffectEstimate:
    """Estimate the difference of two means with pooled variance."""
    df = len(group_a) + len(group_b) - 2
    squares = _sum_squares(group_a) + _sum_squares(group_b)
    error = math.sqrt(squares / df * (1 / len(group_a) + 1 / len(group_b))) if df else 0.0
    return _build_estimate(fmean(group_a) - fmean(group_b), error, df, tolerance)


def _estimate_mean(values: Sequence[float], tolerance: float) -> EffectEstimate:
    """Test the mean of two or more values against zero."""
    df = len(values) - 1
    return _build_estimate(fmean(values), math.sqrt(_sum_squares(values) / df / len(values)), df, tolerance)


def _build_estimate(value: float, error: float, df: int, tolerance: float) -> EffectEstimate:
    if error <= tolerance:
        return EffectEstimate(value, None)
    margin, t = inference.find_critical_t(CONFIDENCE, df) * error, value / error
    return EffectEstimate(value, TTest(value - margin, value + margin, t, inference.compute_t_p_value(t, df)))


def _compute_permutation_p(group_a: Sequence[float], group_b: Sequence[float], tolerance: float) -> float | None:
    """Return the fraction of group assignments with at least this difference, or None if there are too many."""
    total = math.comb(len(group_a) + len(group_b), len(group_a))
    if total > _MAX_PERMUTATIONS:
        return None
    center = fmean([*group_a, *group_b])
    values = [value - center for value in (*group_a, *group_b)]
    observed = abs(sum(values[: len(group_a)])) - tolerance * len(group_a)
    return sum(abs(sum(subset)) >= observed for subset in combinations(values, len(group_a))) / total


def _sum_squares(values: Sequence[float]) -> float:
    center = fmean(values)
    return math.fsum((value - center) ** 2 for value in values)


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


CPU_OUTCOME = "cpu_busy_ratio"
_TICK_COLUMNS, _IDLE, _IOWAIT = 7, 3, 4
"""The columns user to softirq of proc(5). Guest time is part of user; steal time is excluded."""


@dataclass(frozen=True, slots=True)
class Benchmark:
    """A command whose last output line is a number. Multiplied by `factor`, it has the unit in `name`."""

    name: str
    argv: tuple[str, ...]
    factor: float = 1.0

    def parse_output(self, text: str) -> float | None:
        """Return None unless the result is a finite number."""
        try:
            value = float(text.strip().rpartition("\n")[2]) * self.factor
        except ValueError:
            return None
        return value if math.isfinite(value) else None


def build_sched_pipe_benchmark(loops: int) -> Benchmark:
    """Measure the microseconds per round trip between two processes.

    perf prints the total in seconds, to the millisecond (perf-bench(1)).
    """
    argv = ("perf", "bench", "-f", "simple", "sched", "pipe", "-l", str(loops))
    return Benchmark("sched_pipe_us", argv, 1e6 / loops)


def compute_cpu_busy_ratio(first: Sequence[int] | None, last: Sequence[int] | None) -> float | None:
    """Return the CPU utilization between two readings of CPU_QUERY; None if one is unknown or no time passed."""
    if first is None or last is None:
        return None
    spent = [later - earlier for earlier, later in zip(first, last, strict=True)]
    total, idle = sum(spent), spent[_IDLE] + spent[_IOWAIT]
    return 1 - idle / total if total > 0 and 0 <= idle <= total else None


def _parse_cpu_ticks(text: str) -> list[int] | None:
    columns = text.split()
    ticks = [int(column) for column in columns[1 : _TICK_COLUMNS + 1] if column.isdecimal() and len(column) <= 20]
    return ticks if columns[:1] == ["cpu"] and len(ticks) == _TICK_COLUMNS else None


CPU_QUERY = HostQuery(("head", "-n", "1", "/proc/stat"), _parse_cpu_ticks, requires_success=True)
