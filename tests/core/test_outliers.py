"""Outlier detection, and when its result is final."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.core import outliers

CALM = [20.0, 21.0, 19.0, 20.5, 19.5] * 6
VALUES = st.lists(st.sampled_from([19.0, 20.0, 21.0, 30.0, 60.0]), max_size=60)


def with_values(**values: float) -> list[float]:
    """Return STABLE with some values replaced: `at_7=40`."""
    found = list(CALM)
    for place, value in values.items():
        found[int(place.removeprefix("at_"))] = value
    return found


@pytest.mark.parametrize("at", [0, 1, 14, 28])
@pytest.mark.parametrize("value", [5.0, 40.0])
def test_a_value_that_is_far_off_and_alone_is_one(at: int, value: float) -> None:
    assert outliers.lone(with_values(**{f"at_{at}": value}), 0.0) == [at]


def test_the_last_value_and_two_in_a_row_are_none() -> None:
    assert outliers.lone(with_values(at_29=40), 0.0) == []
    assert outliers.lone(with_values(at_14=40, at_15=40), 0.0) == []


def test_a_value_within_the_scatter_or_the_precision_is_none() -> None:
    assert outliers.lone(with_values(at_14=22), 0.0) == []
    assert outliers.lone(with_values(at_14=40), 20.0) == []


def test_what_happens_often_is_how_the_series_is() -> None:
    assert outliers.lone(with_values(at_4=40, at_14=38), 0.0) == []
    assert outliers.lone(with_values(at_4=40, at_15=38), 0.0) == [4, 15]
    assert outliers.lone(with_values(at_4=28, at_14=60), 0.0) == [14]


def test_near_the_end_more_values_before_say_what_is_usual() -> None:
    """Most of the ten preceding values are noisy, but most of the nineteen are not."""
    values = [20.0] * 12 + [18.0, 22.0] * 3 + [18.0, 26.0, 20.0]
    assert outliers.lone(values, 0.0) == [19]


@settings(max_examples=40)
@given(VALUES, VALUES)
def test_what_is_final_stays_as_it_is(old: list[float], new: list[float]) -> None:
    final = outliers.final(len(old))
    before = [at for at in outliers.lone(old, 0.0) if at < final]
    after = outliers.lone([*old, *new], 0.0)
    assert [at for at in after if at < final] == before
    assert outliers.lone([*old, *new], 0.0, final) == [at for at in after if at >= final]
