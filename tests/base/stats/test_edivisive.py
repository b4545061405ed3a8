"""E-divisive against published results, and the method's properties."""

import math
from collections.abc import Sequence
from itertools import combinations, pairwise, product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.base.stats import edivisive, inference
from stressor.base.stats.edivisive import Segment
from tests.support.reference_series import NILE, TIGERBEETLE

# From Otava's tests of its analysis and of its series.
HALVED = [1.02, 0.95, 0.99, 1.0, 1.12, 0.9, 0.5, 0.51, 0.48, 0.48, 0.55]
LOWERED = [2.02, 2.03, 2.01, 2.04, 1.82, 1.85, 1.79, 1.81, 1.80, 1.76, 1.78]
FROM_ZERO = [0.0, 0.0, 0.0, *HALVED[3:]]
TWENTY = [*HALVED[:5], 1, 1.01, 0.98, 1.01, 0.96, *HALVED[6:], 0.5, 0.49, 0.51, 0.5, 0.49]
THREE_LEVELS = [0.3, 2.4, 1.5, -0.9, -0.5, 99.7, 98.3, 99.1, 149, 149.7, 149.5, 149.1, 148.8, 150]


def make_relative_size(min_step: float) -> edivisive.StepSizeFunction:
    """Otava's step size: the relative difference of the means, in multiples of `min_step`."""

    def measure_size(before: Segment, after: Segment) -> float:
        if not (before.mean and after.mean):
            return math.inf
        step = max(abs(after.mean / before.mean - 1), abs(before.mean / after.mean - 1))
        return step / min_step if min_step else math.inf * step if step else 0.0

    return measure_size


def find_candidates(
    values: Sequence[float],
    window: int,
    max_p: float,
    get_p_value: edivisive.PValueFunction = edivisive.compute_p_value,
) -> frozenset[int]:
    # Otava's candidate threshold is 10 times p below 0.05, and twice p above.
    first_p = max_p * 10 if max_p < 0.05 else max_p * 2
    return edivisive.find_boundaries(values, window=window, max_p=first_p, get_p_value=get_p_value, to_end=True)


def find_change_starts(
    values: Sequence[float], window: int = 50, max_p: float = 0.001, min_step: float = 0.0
) -> list[int]:
    """Return the first index of each new level."""
    levels = edivisive.split_segments(values, find_candidates(values, window, max_p))
    return [segment.start for segment in edivisive.merge_segments(levels, max_p, make_relative_size(min_step))][1:]


@pytest.mark.parametrize("window", [30, 50, 100])
def test_nile_change_is_found_in_1899(window: int) -> None:
    assert find_change_starts(NILE, window) == [28]


def test_results_match_otava_test_data() -> None:
    assert find_change_starts(HALVED) == [6]
    assert find_change_starts(LOWERED) == [4]
    assert find_change_starts(FROM_ZERO) == [3, 6]
    assert find_change_starts(TWENTY, window=10, max_p=0.0001) == [10]
    assert find_candidates(THREE_LEVELS, 50, 0.001) == {5, 8}


@pytest.mark.parametrize("count", [2, 3, 4, 24, 25, 49, 50, 51, 99])
def test_noiseless_step_is_located_exactly(count: int) -> None:
    """From the tests of MongoDB's signal-processing-algorithms, for 4 to 99."""
    assert find_change_starts([0.0] * count + [1.0] * count) == [count]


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
def test_otava_rules_reproduce_otava_results(
    max_p: float, least: float, otavas: tuple[int, ...], _more: tuple[int, ...]
) -> None:
    """This shows that the search is the same, and that only the two rules differ."""
    boundaries = find_candidates(TIGERBEETLE, 30, max_p, compute_otava_p_value)
    levels = edivisive.split_segments(TIGERBEETLE, boundaries)
    assert merge_like_otava(levels, max_p, make_relative_size(least)) == [*otavas]


@pytest.mark.parametrize(("max_p", "least", "otavas", "more"), TIGERBEETLE_ANSWERS)
def test_fewer_boundaries_survive_than_in_otava(
    max_p: float, least: float, otavas: tuple[int, ...], more: tuple[int, ...]
) -> None:
    """Otava's p-values are too small: it uses the population standard deviation, and after removing a boundary it keeps
    the old p of the one to the left."""
    assert find_change_starts(TIGERBEETLE, 30, max_p, least) == sorted({*otavas} - {*more})


def compute_otava_p_value(before: Segment, after: Segment) -> float:
    """Student's t with the population variance instead of the sample variance."""
    squares = (item.squares * (item.count - 1) / item.count for item in (before, after))
    df = before.count + after.count - 2
    if df < 1:
        return 1.0
    error = math.sqrt(sum(squares) / df * (1 / before.count + 1 / after.count))
    return inference.compute_t_p_value((after.mean - before.mean) / error, df) if error else 0.0


def merge_like_otava(levels: Sequence[Segment], max_p: float, size: edivisive.StepSizeFunction) -> list[int]:
    """`otava.analysis.merge`: it updates p and size only for the two boundaries after a removed one."""
    boundaries = [item.start for item in levels[1:]]
    neighbours = {after.start: (before, after) for before, after in pairwise(levels)}
    while boundaries:
        p = {key: compute_otava_p_value(*neighbours[key]) for key in boundaries}
        weakest = max(boundaries, key=p.__getitem__)
        if p[weakest] < max_p:
            sizes = {key: size(*neighbours[key]) for key in boundaries}
            weakest = min(boundaries, key=sizes.__getitem__)
            if sizes[weakest] > 1:
                return boundaries
        position = boundaries.index(weakest)
        boundaries.remove(weakest)
        now = edivisive.split_segments(TIGERBEETLE, frozenset(boundaries))
        for key in range(position, min(position + 2, len(boundaries))):
            neighbours[boundaries[key]] = now[key], now[key + 1]
    return boundaries


VALUES = st.lists(st.integers(-9, 9).map(float), min_size=2, max_size=14)


@settings(max_examples=40)
@given(VALUES)
def test_first_boundary_has_the_largest_statistic(values: list[float]) -> None:
    """Checked against the published formula over all pairs."""
    answers = iter([0.0])
    borders = edivisive.find_boundaries(
        values, window=len(values), max_p=0.5, get_p_value=lambda *_: next(answers, 1.0)
    )
    (border,) = borders
    splits = [(cut, end) for end in range(2, len(values) + 1) for cut in range(1, end)]
    statistics = {split: compute_statistic(values, *split) for split in splits}
    best = max(value for (cut, _), value in statistics.items() if cut == border)
    assert best == pytest.approx(max(statistics.values()), abs=1e-9)


def compute_statistic(values: Sequence[float], cut: int, end: int) -> float:
    """Q of Matteson & James for values[:cut] and values[cut:end], with alpha 1."""
    before, after = values[:cut], values[cut:end]
    n, m = len(before), len(after)
    between = sum(abs(x - y) for x, y in product(before, after)) / (n * m)
    within = sum(
        sum(abs(x - y) for x, y in combinations(side, 2)) / math.comb(len(side), 2)
        for side in (before, after)
        if len(side) > 1
    )
    return n * m / (n + m) * (2 * between - within)


def test_p_value_matches_pooled_t_test() -> None:
    """Hours of sleep with either of two drugs: Student, Biometrika 6 (1908). R's `t.test` with
    equal variances says p = 0.07919."""
    first = [0.7, -1.6, -0.2, -1.2, -0.1, 3.4, 3.7, 0.8, 0.0, 2.0]
    other = [1.9, 0.8, 1.1, 0.1, -0.1, 4.4, 5.5, 1.6, 4.6, 3.4]
    before, after = edivisive.split_segments([*first, *other], frozenset({10}))
    assert edivisive.compute_p_value(before, after) == pytest.approx(0.07919, abs=1e-5)


def test_p_value_is_never_negative() -> None:
    """The closed form ends in 1 - x, whose rounding may go either way."""
    far = [edivisive.compute_p_value(Segment(0, n, 0.0, 1.0), Segment(n, n, 9.0, 1.0)) for n in range(2, 300)]
    assert min(far) == 0.0
