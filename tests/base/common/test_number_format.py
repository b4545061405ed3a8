"""Compact numbers and sample counts."""

import pytest

from stressor.base.common.text import format_compact, format_sample_count


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (None, "?"),
        (0.0, "0"),
        (0.016194, "0.01619"),
        (12345.4, "12345"),
        (99999.7, "100k"),
        (2_249_000.0, "2.249M"),
        (-9.181e9, "-9.181G"),
        (2.274e10, "22.74G"),
        (999_999.0, "1M"),
        (3e15, "3e+15"),
        (1e300, "1e+300"),
        (float("inf"), "inf"),
    ],
)
def test_large_number_has_an_si_prefix_and_no_exponent(value: float | None, text: str) -> None:
    assert format_compact(value) == text


@pytest.mark.parametrize(
    ("n", "expected", "text"),
    [(None, 7, ""), (5, None, "5"), (5, 7, "5 of 7"), (7, 7, "7 of 7"), (13, 7, "13"), (1, 0, "1")],
)
def test_count_above_the_expected_one_is_shown_alone(n: int | None, expected: int | None, text: str) -> None:
    """`13 of 7` confused readers."""
    assert format_sample_count(n, expected) == text
