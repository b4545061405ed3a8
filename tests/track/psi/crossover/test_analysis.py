"""Crossover analysis, checked against published examples, t tables and brute-force permutations."""

from dataclasses import replace
from itertools import combinations, product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.stats.inference import compute_t_p_value, find_critical_t
from stressor.track.psi.crossover.analysis import (
    CrossoverResult,
    ObservationUnit,
    PeriodPair,
    analyze_crossover,
    compute_min_permutation_p,
    count_hosts_needed,
)

# Peak expiratory flow of 13 children in two periods: Senn, Cross-over Trials in Clinical Research,
# 2nd ed., chapter 3; also example "AB/BA Crossover Design" of SAS' PROC TTEST.
FORMOTEROL_FIRST = [
    (310, 270), (310, 260), (370, 300), (410, 390), (250, 210), (380, 350), (330, 365),
]  # fmt: skip
SALBUTAMOL_FIRST = [(370, 385), (310, 400), (380, 410), (290, 320), (260, 340), (90, 220)]

PeriodValues = list[tuple[float, float]]


def build_block(
    treated_first: PeriodValues, baseline_first: PeriodValues, name: str = "1", *, swapped_order: bool = False
) -> list[PeriodPair]:
    """Build one host per (first, second) value, with the same names in every block.

    With `swapped_order`, the first hosts start with the baseline.
    """
    groups = [(True, treated_first), (False, baseline_first)]
    entries = [(order, values) for order, group in groups[:: -1 if swapped_order else 1] for values in group]
    return [PeriodPair(f"h{n}", name, order, *values) for n, (order, values) in enumerate(entries)]


def analyze_blocks(*blocks: list[PeriodPair]) -> CrossoverResult:
    result = analyze_crossover([pair for pairs in blocks for pair in pairs])
    assert result is not None
    return result


def test_results_match_the_published_example() -> None:
    result = analyze_blocks(build_block([*FORMOTEROL_FIRST], [*SALBUTAMOL_FIRST]))
    treatment, period = result.treatment, result.period
    assert (result.unit, result.groups, result.df) == (ObservationUnit.HOST, (7, 6), 11)
    assert treatment.test is not None
    assert period.test is not None
    assert (treatment.value, treatment.test.t) == pytest.approx((46.607, 4.325), abs=5e-4)
    assert treatment.test.p == pytest.approx(0.00120, abs=5e-6)
    assert (treatment.test.low, treatment.test.high) == pytest.approx((22.8881, 70.3262), abs=5e-5)
    assert (period.value, period.test.p) == pytest.approx((-15.89, 0.168), abs=5e-3)


def test_published_psi_overhead_is_reproduced_but_not_significant() -> None:
    """CPU usage of two groups of four hosts, of which only the means were published."""
    result = analyze_blocks(build_block([(78.98, 77.52)], [(78.05, 78.25)]))
    assert (result.treatment.value, result.period.value) == pytest.approx((0.83, 0.63))
    assert (result.treatment.test, result.exact_p, result.min_p) == (None, 1.0, 1.0)
    assert not result.can_detect_effect


def test_period_effect_is_separated_from_the_treatment() -> None:
    """Every value rises by 5 over time. With unequal groups, a paired test would be biased."""
    a_first = [(10.0 + base, 15.0 + base - 2) for base in (0, 3, 9, 4)]
    b_first = [(10.0 + base - 2, 15.0 + base) for base in (1, 7)]
    result = analyze_blocks(build_block(a_first, b_first))
    assert (result.treatment.value, result.period.value) == pytest.approx((2.0, -5.0))


def test_carry_over_is_estimated_and_biases_the_effect_by_half() -> None:
    """The treatment adds 10, and carries 6 over into the second period."""
    base = (100.0, 101.0, 99.0, 100.5)
    result = analyze_blocks(build_block([(o + 10, o + 6) for o in base], [(o, o + 10) for o in base]))
    assert result.carry_over is not None
    assert (result.carry_over.value, result.treatment.value) == pytest.approx((6.0, 7.0))


def test_zero_variance_gives_no_interval() -> None:
    """78.3 - 78.1 and 10.3 - 10.1 differ by rounding alone."""
    same = [(78.3, 78.1), (10.3, 10.1), (78.3, 78.1), (10.3, 10.1)]
    result = analyze_blocks(build_block([*same], [*same]))
    assert (result.treatment.test, result.exact_p) == (None, 1.0)


def test_blocks_with_alternating_order_are_combined_by_host() -> None:
    """This saves the swap between two blocks. The period effects are 3 and 8."""
    base = (10.0, 20.0, 30.0, 45.0)
    first = build_block([(o + 2, o - 3) for o in base], [(o, o + 2 - 3) for o in base], "a")
    later = build_block([(o + 2, o - 8) for o in base], [(o, o + 2 - 8) for o in base], "b")
    swapped = [*later[4:], *later[:4]]
    renamed = [
        PeriodPair(was.host, "b", pair.treated_first, pair.first, pair.second)
        for was, pair in zip(first, swapped, strict=True)
    ]
    result = analyze_blocks(first, renamed)
    assert (result.unit, result.groups) == (ObservationUnit.HOST, (4, 4))
    assert result.treatment.value == pytest.approx(2.0)
    assert result.period.value == pytest.approx(5.5)


def build_six_blocks(*, swapped_order: bool) -> list[list[PeriodPair]]:
    """Two hosts, which swap order from block to block if `swapped_order` is set."""
    return [
        build_block([(11 + n / 9, 10)], [(20, 21 + n / 7)], str(n), swapped_order=swapped_order and n % 2 == 1)
        for n in range(6)
    ]


def test_two_hosts_and_six_blocks_are_enough() -> None:
    result = analyze_blocks(*build_six_blocks(swapped_order=True))
    assert (result.unit, result.df, result.p) == (ObservationUnit.BLOCK, 5, 2 / 64)
    assert result.can_detect_effect
    assert result.treatment.test is not None
    assert result.treatment.test.low > 1.0
    assert result.carry_over is None


def test_fixed_order_in_all_blocks_cannot_detect_an_effect() -> None:
    """A host that is slower in every second period, always in the same order, seems to gain in every block."""
    result = analyze_blocks(*build_six_blocks(swapped_order=False))
    assert (result.p, result.has_fixed_order, result.can_detect_effect) == (2 / 64, True, False)
    others = [replace(pair, host=pair.host + pair.block) for pair in result.pairs]
    assert analyze_blocks(others).can_detect_effect


def test_ties_among_blocks_are_ties_however_large_the_values_are() -> None:
    """With seven blocks at +0.1 and one at -0.1, 18 of 256 sign choices are as extreme."""
    blocks = []
    for n, gain in enumerate([0.1] * 7 + [-0.1]):
        base = round(500000.7 + 1.7 * n, 1)
        blocks.append(build_block([(round(base + gain, 1), base)], [(base, round(base + gain, 1))], str(n)))
    assert analyze_blocks(*blocks).exact_p == 18 / 256


@given(st.lists(st.integers(-9, 9), min_size=3, max_size=7))
def test_exact_p_of_blocks_counts_every_choice_of_signs(gains: list[int]) -> None:
    blocks = (build_block([(50.0 + g, 50.0)], [(7.0, 7.0 + g)], str(n)) for n, g in enumerate(gains))
    result = analyze_blocks(*blocks)
    sums = [sum(s * g for s, g in zip(signs, gains, strict=True)) for signs in _list_sign_choices(len(gains))]
    share = sum(abs(total) >= abs(sum(gains)) for total in sums) / len(sums)
    assert result.unit is ObservationUnit.BLOCK
    assert result.exact_p == pytest.approx(share)


def _list_sign_choices(count: int) -> list[tuple[int, ...]]:
    return list(product((1, -1), repeat=count))


def test_unit_is_host_with_four_hosts_per_group() -> None:
    group = [(11.0 + n / 9, 10.0) for n in range(4)]
    blocks = [build_block([*group], [(y, x) for x, y in group], str(n)) for n in range(9)]
    assert analyze_blocks(*blocks).unit is ObservationUnit.HOST
    fewer = ([pair for pair in pairs if pair.host not in ("h0", "h4")] for pairs in blocks)
    assert analyze_blocks(*fewer).unit is ObservationUnit.BLOCK


def test_host_that_misses_a_block_is_excluded() -> None:
    group = [(11.0 + n / 9, 10.0) for n in range(5)]
    full, short = (build_block([*group], [(y, x) for x, y in group], name) for name in "ab")
    result = analyze_blocks(full, short[1:])
    assert (result.unit, result.groups) == (ObservationUnit.HOST, (4, 5))
    assert {pair.host for pair in result.pairs} == {f"h{n}" for n in range(1, 10)}


@pytest.mark.parametrize(("a", "b"), [(0, 3), (3, 0), (0, 0)])
def test_no_result_without_both_orders(a: int, b: int) -> None:
    assert analyze_crossover(build_block([(1.0, 2.0)] * a, [(2.0, 1.0)] * b)) is None


GROUP = st.lists(st.tuples(st.integers(0, 9), st.integers(0, 9)), min_size=1, max_size=4)


@given(GROUP, GROUP)
def test_exact_p_counts_every_assignment_of_hosts(group: list[tuple[int, int]], other: list[tuple[int, int]]) -> None:
    result = analyze_blocks(build_block([(a, b) for a, b in group], [(a, b) for a, b in other]))
    drifts = [first - second for first, second in (*group, *other)]

    def compute_distance(chosen: tuple[int, ...]) -> int:
        """The difference of the means, times both sizes."""
        ours = sum(drifts[n] for n in chosen)
        return abs(ours * len(other) - (sum(drifts) - ours) * len(group))

    assignments = list(combinations(range(len(drifts)), len(group)))
    seen = compute_distance(tuple(range(len(group))))
    assert result.exact_p == pytest.approx(sum(compute_distance(d) >= seen for d in assignments) / len(assignments))
    assert result.exact_p is not None
    assert result.exact_p >= result.min_p - 1e-12


def test_many_hosts_fall_back_to_the_t_test() -> None:
    group = [(81.0 + n / 9, 80.0) for n in range(16)]
    result = analyze_blocks(build_block([*group], [(y, x) for x, y in group]))
    assert result.exact_p is None
    assert result.treatment.test is not None
    assert result.p == result.treatment.test.p


@pytest.mark.parametrize(("group_size", "p"), [(1, 1.0), (2, 0.33), (3, 0.10), (4, 0.029)])
def test_few_hosts_and_one_swap_cannot_show_a_small_p(group_size: int, p: float) -> None:
    assert compute_min_permutation_p(group_size, group_size) == pytest.approx(p, abs=5e-3)
    assert count_hosts_needed() == 4


# Two-sided 5 % and 1 % points, from the tables of any textbook.
@pytest.mark.parametrize(
    ("df", "t_95", "t_99"), [(1, 12.706, 63.657), (2, 4.303, 9.925), (11, 2.201, 3.106), (120, 1.980, 2.617)]
)
def test_student_t_matches_the_tables(df: int, t_95: float, t_99: float) -> None:
    assert (find_critical_t(0.95, df), find_critical_t(0.99, df)) == pytest.approx((t_95, t_99), abs=5e-4)
    assert compute_t_p_value(-t_95, df) == pytest.approx(0.05, abs=5e-5)
