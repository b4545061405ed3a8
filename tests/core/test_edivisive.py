"""E-divisive against published results, and the method's properties."""

import math
from collections.abc import Sequence
from itertools import combinations, pairwise, product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.core import edivisive, student
from stressor.core.edivisive import Level, Search
from tests.core.series import NILE, TIGERBEETLE

# From Otava's tests of its analysis and of its series.
HALVED = [1.02, 0.95, 0.99, 1.0, 1.12, 0.9, 0.5, 0.51, 0.48, 0.48, 0.55]
LOWERED = [2.02, 2.03, 2.01, 2.04, 1.82, 1.85, 1.79, 1.81, 1.80, 1.76, 1.78]
FROM_ZERO = [0.0, 0.0, 0.0, *HALVED[3:]]
TWENTY = [*HALVED[:5], 1, 1.01, 0.98, 1.01, 0.96, *HALVED[6:], 0.5, 0.49, 0.51, 0.5, 0.49]
THREE_LEVELS = [0.3, 2.4, 1.5, -0.9, -0.5, 99.7, 98.3, 99.1, 149, 149.7, 149.5, 149.1, 148.8, 150]


def relative(least: float) -> edivisive.Size:
    """Otava's step size: the relative difference of the means, in multiples of `min_step`."""

    def size(before: Level, after: Level) -> float:
        if not (before.mean and after.mean):
            return math.inf
        step = max(abs(after.mean / before.mean - 1), abs(before.mean / after.mean - 1))
        return step / least if least else math.inf * step if step else 0.0

    return size


def searched(
    values: Sequence[float], window: int, max_p: float, odds: edivisive.Odds = edivisive.odds
) -> frozenset[int]:
    # Otava's candidate threshold is 10 times p below 0.05, and twice p above.
    first_p = max_p * 10 if max_p < 0.05 else max_p * 2
    found = edivisive.search(values, window=window, max_p=first_p, final=0, odds=odds, to_end=True)
    return found[0]


def found(values: Sequence[float], window: int = 50, max_p: float = 0.001, least: float = 0.0) -> list[int]:
    """Return the first index of each new level."""
    levels = edivisive.levels(values, searched(values, window, max_p))
    return [one.start for one in edivisive.merge(levels, max_p, relative(least))][1:]


@pytest.mark.parametrize("window", [30, 50, 100])
def test_the_nile_fell_in_1899(window: int) -> None:
    assert found(NILE, window) == [28]


def test_answers_of_otavas_own_tests() -> None:
    assert found(HALVED) == [6]
    assert found(LOWERED) == [4]
    assert found(FROM_ZERO) == [3, 6]
    assert found(TWENTY, window=10, max_p=0.0001) == [10]
    assert searched(THREE_LEVELS, 50, 0.001) == {5, 8}


@pytest.mark.parametrize("count", [2, 3, 4, 24, 25, 49, 50, 51, 99])
def test_one_step_without_any_scatter_is_found_where_it_is(count: int) -> None:
    """From the tests of MongoDB's signal-processing-algorithms, for 4 to 99."""
    assert found([0.0] * count + [1.0] * count) == [count]


TIGERBEETLE_ANSWERS = [
    # p, minimum step, Otava's result, and the boundaries that only Otava finds.
    (0.01, 0.05, (15, 71), ()),
    (0.05, 0.05, (15, 71), ()),
    (0.1, 0.05, (10, 11, 15, 71, 363), (363,)),
    (0.2, 0.05, (10, 11, 15, 71), ()),
    (0.01, 0, (15, 26, 61, 71, 95, 117, 131, 142, 148, 165, 169, 192, 212, 260), (26, 165, 169)),
    (0.001, 0, (15, 61, 71, 95, 117, 131, 142, 148, 192, 212, 260), (260,)),
    (0.0001, 0, (71, 95, 117, 131, 142, 148, 192, 212), (117, 142, 148)),
    (0.00001, 0, (71, 95, 131, 192, 212), (212,)),
]
"""From `tests/tigerbeetle_test.py` of Otava 0.8.0, whose window is 30 there."""


@pytest.mark.parametrize(("max_p", "least", "otavas", "_more"), TIGERBEETLE_ANSWERS)
def test_borders_judged_by_otavas_rules_give_otavas_answers(
    max_p: float, least: float, otavas: tuple[int, ...], _more: tuple[int, ...]
) -> None:
    """This shows that the search is the same, and that only the two rules differ."""
    borders = searched(TIGERBEETLE, 30, max_p, otavas_odds)
    levels = edivisive.levels(TIGERBEETLE, borders)
    assert otavas_merge(levels, max_p, relative(least)) == [*otavas]


@pytest.mark.parametrize(("max_p", "least", "otavas", "more"), TIGERBEETLE_ANSWERS)
def test_fewer_borders_hold_than_with_otava(
    max_p: float, least: float, otavas: tuple[int, ...], more: tuple[int, ...]
) -> None:
    """Otava's p-values are too small: it uses the population standard deviation, and after removing a boundary it keeps
    the old p of the one to the left."""
    assert found(TIGERBEETLE, 30, max_p, least) == sorted({*otavas} - {*more})


def otavas_odds(before: Level, after: Level) -> float:
    """Student's t with the population variance instead of the sample variance."""
    squares = (one.squares * (one.count - 1) / one.count for one in (before, after))
    df = before.count + after.count - 2
    if df < 1:
        return 1.0
    error = math.sqrt(sum(squares) / df * (1 / before.count + 1 / after.count))
    return student.p_value((after.mean - before.mean) / error, df) if error else 0.0


def otavas_merge(levels: Sequence[Level], max_p: float, size: edivisive.Size) -> list[int]:
    """`otava.analysis.merge`: it updates p and size only for the two boundaries after a removed one."""
    borders = [one.start for one in levels[1:]]
    known = {after.start: (before, after) for before, after in pairwise(levels)}
    while borders:
        p = {at: otavas_odds(*known[at]) for at in borders}
        weakest = max(borders, key=p.__getitem__)
        if p[weakest] < max_p:
            sizes = {at: size(*known[at]) for at in borders}
            weakest = min(borders, key=sizes.__getitem__)
            if sizes[weakest] > 1:
                return borders
        place = borders.index(weakest)
        borders.remove(weakest)
        now = edivisive.levels(TIGERBEETLE, frozenset(borders))
        for at in range(place, min(place + 2, len(borders))):
            known[borders[at]] = now[at], now[at + 1]
    return borders


VALUES = st.lists(st.integers(-9, 9).map(float), min_size=2, max_size=14)


@settings(max_examples=40)
@given(VALUES)
def test_the_first_border_has_the_largest_statistic(values: list[float]) -> None:
    """Checked against the published formula over all pairs."""
    answers = iter([0.0])
    borders, _ = edivisive.search(values, window=len(values), max_p=0.5, final=0, odds=lambda *_: next(answers, 1.0))
    (border,) = borders
    places = [(cut, end) for end in range(2, len(values) + 1) for cut in range(1, end)]
    all_of_them = {place: statistic(values, *place) for place in places}
    own = max(value for (cut, _), value in all_of_them.items() if cut == border)
    assert own == pytest.approx(max(all_of_them.values()), abs=1e-9)


def statistic(values: Sequence[float], cut: int, end: int) -> float:
    """Q of Matteson & James for values[:cut] and values[cut:end], with alpha 1."""
    before, after = values[:cut], values[cut:end]
    n, m = len(before), len(after)
    between = sum(abs(x - y) for x, y in product(before, after)) / (n * m)
    within = sum(
        sum(abs(x - y) for x, y in combinations(own, 2)) / math.comb(len(own), 2)
        for own in (before, after)
        if len(own) > 1
    )
    return n * m / (n + m) * (2 * between - within)


@settings(max_examples=40)
@given(VALUES, VALUES, VALUES)
def test_what_is_final_needs_no_second_search(old: list[float], changing: list[float], new: list[float]) -> None:
    _, known = edivisive.search([*old, *changing], window=4, max_p=0.2, final=len(old))
    whole = edivisive.search([*old, *new], window=4, max_p=0.2, final=len(old))
    again = edivisive.search([*old, *new], window=4, max_p=0.2, final=len(old), known=known)
    assert again == whole
    assert known == whole[1]
    assert known.start > 0 or len(old) < 4


def test_a_search_has_nothing_final_in_a_window_that_may_change() -> None:
    _, known = edivisive.search([0.0] * 9, window=10, max_p=0.01, final=9)
    assert known == Search()


def test_odds_are_those_of_students_t_for_equal_variances() -> None:
    """Hours of sleep with either of two drugs: Student, Biometrika 6 (1908). R's `t.test` with
    equal variances says p = 0.07919."""
    one = [0.7, -1.6, -0.2, -1.2, -0.1, 3.4, 3.7, 0.8, 0.0, 2.0]
    other = [1.9, 0.8, 1.1, 0.1, -0.1, 4.4, 5.5, 1.6, 4.6, 3.4]
    before, after = edivisive.levels([*one, *other], frozenset({10}))
    assert edivisive.odds(before, after) == pytest.approx(0.07919, abs=1e-5)


def test_odds_are_never_below_nothing() -> None:
    """The closed form ends in 1 - x, whose rounding may go either way."""
    far = [edivisive.odds(Level(0, n, 0.0, 1.0), Level(n, n, 9.0, 1.0)) for n in range(2, 300)]
    assert min(far) == 0.0
