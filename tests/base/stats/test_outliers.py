"""Outlier detection, and when its result is final."""

import pytest

from stressor.base.stats import edivisive

STABLE = [20.0, 21.0, 19.0, 20.5, 19.5] * 6


def replace_values(**values: float) -> list[float]:
    """Return STABLE with some values replaced: `at_7=40`."""
    series = list(STABLE)
    for key, value in values.items():
        series[int(key.removeprefix("at_"))] = value
    return series


@pytest.mark.parametrize("index", [0, 1, 14, 28])
@pytest.mark.parametrize("value", [5.0, 40.0])
def test_isolated_distant_value_is_an_outlier(index: int, value: float) -> None:
    assert edivisive.find_outliers(replace_values(**{f"at_{index}": value}), 0.0) == [index]


def test_last_value_and_consecutive_values_are_not_outliers() -> None:
    assert edivisive.find_outliers(replace_values(at_29=40), 0.0) == []
    assert edivisive.find_outliers(replace_values(at_14=40, at_15=40), 0.0) == []


def test_value_within_noise_or_precision_is_not_an_outlier() -> None:
    assert edivisive.find_outliers(replace_values(at_14=22), 0.0) == []
    assert edivisive.find_outliers(replace_values(at_14=40), 20.0) == []


def test_similar_nearby_spikes_are_not_outliers() -> None:
    assert edivisive.find_outliers(replace_values(at_4=40, at_14=38), 0.0) == []
    assert edivisive.find_outliers(replace_values(at_4=40, at_15=38), 0.0) == [4, 15]
    assert edivisive.find_outliers(replace_values(at_4=28, at_14=60), 0.0) == [14]


def test_window_shifts_inwards_near_the_end() -> None:
    """Most of the ten preceding values are noisy, but most of the nineteen are not."""
    values = [20.0] * 12 + [18.0, 22.0] * 3 + [18.0, 26.0, 20.0]
    assert edivisive.find_outliers(values, 0.0) == [19]
