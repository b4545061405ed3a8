"""Crossover analysis, checked against published examples, t tables and brute-force permutations."""

from dataclasses import replace
from itertools import combinations, product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.core.crossover import Crossover, Pair, Unit, hosts_needed, judge, least_p
from stressor.core.student import compute_t_p_value, find_critical_t

# Peak expiratory flow of 13 children in two periods: Senn, Cross-over Trials in Clinical Research,
# 2nd ed., chapter 3; also example "AB/BA Crossover Design" of SAS' PROC TTEST.
FORMOTEROL_FIRST = [
    (310, 270), (310, 260), (370, 300), (410, 390), (250, 210), (380, 350), (330, 365),
]  # fmt: skip
SALBUTAMOL_FIRST = [(370, 385), (310, 400), (380, 410), (290, 320), (260, 340), (90, 220)]

Halves = list[tuple[float, float]]


def block(treated_first: Halves, baseline_first: Halves, name: str = "1", *, turned: bool = False) -> list[Pair]:
    """Build one host per (first, second) value, with the same names in every block.

    With `swapped_order`, the first hosts start with the baseline.
    """
    groups = [(True, treated_first), (False, baseline_first)]
    halves = [(order, one) for order, group in groups[:: -1 if turned else 1] for one in group]
    return [Pair(f"h{n}", name, order, *one) for n, (order, one) in enumerate(halves)]


def judged(*blocks: list[Pair]) -> Crossover:
    found = judge([pair for pairs in blocks for pair in pairs])
    assert found is not None
    return found


def test_a_published_crossover() -> None:
    found = judged(block([*FORMOTEROL_FIRST], [*SALBUTAMOL_FIRST]))
    treatment, period = found.treatment, found.period
    assert (found.unit, found.groups, found.df) == (Unit.HOST, (7, 6), 11)
    assert treatment.test is not None
    assert period.test is not None
    assert (treatment.value, treatment.test.t) == pytest.approx((46.607, 4.325), abs=5e-4)
    assert treatment.test.p == pytest.approx(0.00120, abs=5e-6)
    assert (treatment.test.low, treatment.test.high) == pytest.approx((22.8881, 70.3262), abs=5e-5)
    assert (period.value, period.test.p) == pytest.approx((-15.89, 0.168), abs=5e-3)


def test_the_overhead_of_psi_that_was_reported_to_the_kernels_list() -> None:
    """CPU usage of two groups of four hosts, of which only the means were published."""
    found = judged(block([(78.98, 77.52)], [(78.05, 78.25)]))
    assert (found.treatment.value, found.period.value) == pytest.approx((0.83, 0.63))
    assert (found.treatment.test, found.exact_p, found.least_p) == (None, 1.0, 1.0)
    assert not found.able


def test_time_is_not_taken_for_the_treatment() -> None:
    """Every value rises by 5 over time. With unequal groups, a paired test would be biased."""
    a_first = [(10.0 + own, 15.0 + own - 2) for own in (0, 3, 9, 4)]
    b_first = [(10.0 + own - 2, 15.0 + own) for own in (1, 7)]
    found = judged(block(a_first, b_first))
    assert (found.treatment.value, found.period.value) == pytest.approx((2.0, -5.0))


def test_what_is_left_behind_shows_and_biases_the_effect_by_half() -> None:
    """The treatment adds 10, and carries 6 over into the second period."""
    own = (100.0, 101.0, 99.0, 100.5)
    found = judged(block([(o + 10, o + 6) for o in own], [(o, o + 10) for o in own]))
    assert found.carry_over is not None
    assert (found.carry_over.value, found.treatment.value) == pytest.approx((6.0, 7.0))


def test_hosts_that_do_not_differ_at_all_give_no_interval() -> None:
    """78.3 - 78.1 and 10.3 - 10.1 differ by rounding alone."""
    same = [(78.3, 78.1), (10.3, 10.1), (78.3, 78.1), (10.3, 10.1)]
    found = judged(block([*same], [*same]))
    assert (found.treatment.test, found.exact_p) == (None, 1.0)


def test_blocks_in_which_the_groups_change_places_are_taken_together_by_host() -> None:
    """This saves the swap between two blocks. The period effects are 3 and 8."""
    own = (10.0, 20.0, 30.0, 45.0)
    first = block([(o + 2, o - 3) for o in own], [(o, o + 2 - 3) for o in own], "a")
    later = block([(o + 2, o - 8) for o in own], [(o, o + 2 - 8) for o in own], "b")
    swapped = [*later[4:], *later[:4]]
    renamed = [
        Pair(was.host, "b", pair.treated_first, pair.first, pair.second)
        for was, pair in zip(first, swapped, strict=True)
    ]
    found = judged(first, renamed)
    assert (found.unit, found.groups) == (Unit.HOST, (4, 4))
    assert found.treatment.value == pytest.approx(2.0)
    assert found.period.value == pytest.approx(5.5)


def six_blocks(*, turned: bool) -> list[list[Pair]]:
    """Two hosts, which swap order from block to block if `swapped_order` is set."""
    return [block([(11 + n / 9, 10)], [(20, 21 + n / 7)], str(n), turned=turned and n % 2 == 1) for n in range(6)]


def test_two_hosts_and_six_blocks_are_enough() -> None:
    found = judged(*six_blocks(turned=True))
    assert (found.unit, found.df, found.p) == (Unit.BLOCK, 5, 2 / 64)
    assert found.able
    assert found.treatment.test is not None
    assert found.treatment.test.low > 1.0
    assert found.carry_over is None


def test_what_time_does_to_one_host_is_not_taken_for_the_treatment() -> None:
    """A host that is slower in every second period, always in the same order, seems to gain in every block."""
    found = judged(*six_blocks(turned=False))
    assert (found.p, found.in_one_order, found.able) == (2 / 64, True, False)
    others = [replace(pair, host=pair.host + pair.block) for pair in found.pairs]
    assert judged(others).able


def test_ties_among_blocks_are_ties_however_large_the_values_are() -> None:
    """With seven blocks at +0.1 and one at -0.1, 18 of 256 sign choices are as extreme."""
    blocks = []
    for n, gain in enumerate([0.1] * 7 + [-0.1]):
        own = round(500000.7 + 1.7 * n, 1)
        blocks.append(block([(round(own + gain, 1), own)], [(own, round(own + gain, 1))], str(n)))
    assert judged(*blocks).exact_p == 18 / 256


@given(st.lists(st.integers(-9, 9), min_size=3, max_size=7))
def test_exact_p_of_blocks_counts_every_choice_of_signs(gains: list[int]) -> None:
    blocks = (block([(50.0 + g, 50.0)], [(7.0, 7.0 + g)], str(n)) for n, g in enumerate(gains))
    found = judged(*blocks)
    sums = [sum(s * g for s, g in zip(signs, gains, strict=True)) for signs in _signs(len(gains))]
    share = sum(abs(one) >= abs(sum(gains)) for one in sums) / len(sums)
    assert found.unit is Unit.BLOCK
    assert found.exact_p == pytest.approx(share)


def _signs(count: int) -> list[tuple[int, ...]]:
    return list(product((1, -1), repeat=count))


def test_four_hosts_a_side_speak_for_hosts_however_many_blocks_there_are() -> None:
    one = [(11.0 + n / 9, 10.0) for n in range(4)]
    blocks = [block([*one], [(y, x) for x, y in one], str(n)) for n in range(9)]
    assert judged(*blocks).unit is Unit.HOST
    fewer = ([pair for pair in pairs if pair.host not in ("h0", "h4")] for pairs in blocks)
    assert judged(*fewer).unit is Unit.BLOCK


def test_a_host_that_misses_a_block_does_not_count_and_the_others_do() -> None:
    one = [(11.0 + n / 9, 10.0) for n in range(5)]
    full, short = (block([*one], [(y, x) for x, y in one], name) for name in "ab")
    found = judged(full, short[1:])
    assert (found.unit, found.groups) == (Unit.HOST, (4, 5))
    assert {pair.host for pair in found.pairs} == {f"h{n}" for n in range(1, 10)}


@pytest.mark.parametrize(("a", "b"), [(0, 3), (3, 0), (0, 0)])
def test_without_hosts_of_both_orders_nothing_is_told(a: int, b: int) -> None:
    assert judge(block([(1.0, 2.0)] * a, [(2.0, 1.0)] * b)) is None


GROUP = st.lists(st.tuples(st.integers(0, 9), st.integers(0, 9)), min_size=1, max_size=4)


@given(GROUP, GROUP)
def test_exact_p_counts_every_way_to_deal_the_hosts(one: list[tuple[int, int]], other: list[tuple[int, int]]) -> None:
    found = judged(block([(a, b) for a, b in one], [(a, b) for a, b in other]))
    drifts = [first - second for first, second in (*one, *other)]

    def apart(chosen: tuple[int, ...]) -> int:
        """The difference of the means, times both sizes."""
        ours = sum(drifts[n] for n in chosen)
        return abs(ours * len(other) - (sum(drifts) - ours) * len(one))

    deals = list(combinations(range(len(drifts)), len(one)))
    seen = apart(tuple(range(len(one))))
    assert found.exact_p == pytest.approx(sum(apart(d) >= seen for d in deals) / len(deals))
    assert found.exact_p is not None
    assert found.exact_p >= found.least_p - 1e-12


def test_of_many_hosts_p_is_that_of_the_t_test() -> None:
    one = [(81.0 + n / 9, 80.0) for n in range(16)]
    found = judged(block([*one], [(y, x) for x, y in one]))
    assert found.exact_p is None
    assert found.treatment.test is not None
    assert found.p == found.treatment.test.p


@pytest.mark.parametrize(("group_size", "p"), [(1, 1.0), (2, 0.33), (3, 0.10), (4, 0.029)])
def test_few_hosts_and_one_swap_cannot_show_a_small_p(each: int, p: float) -> None:
    assert least_p(each, each) == pytest.approx(p, abs=5e-3)
    assert hosts_needed() == 4


# Two-sided 5 % and 1 % points, from the tables of any textbook.
@pytest.mark.parametrize(
    ("df", "t_95", "t_99"),
    [(1, 12.706, 63.657), (2, 4.303, 9.925), (11, 2.201, 3.106), (120, 1.980, 2.617)],
)
def test_student_is_as_in_the_tables(df: int, five: float, one: float) -> None:
    assert (find_critical_t(0.95, df), find_critical_t(0.99, df)) == pytest.approx((five, one), abs=5e-4)
    assert compute_t_p_value(-five, df) == pytest.approx(0.05, abs=5e-5)
