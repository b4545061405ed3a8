"""Sizes and percentages mean the same in workload parameters and in gate limits."""

import pytest

from stressor.base.common import units
from stressor.measure.workloads.base import spec as workload_spec

SIZES = {
    "512B": 512,
    "4KiB": 4096,
    "64 MiB": 64 << 20,
    "1.5GiB": 3 << 29,
    "2TiB": 2 << 40,
    "1kB": 1000,
    "500MB": 500_000_000,
    "3GB": 3_000_000_000,
    "1TB": 10**12,
    "999999999999999B": 999_999_999_999_999,
    "256Mi": 256 << 20,
    ".5Gi": 1 << 29,
    ".5GiB": 1 << 29,
    "500M": 500_000_000,
    "1e3": 1000,
    "1000": 1000,
    1000: 1000,
    1e9: 10**9,
    0: 0,
}
NO_SIZES = ("256m", "-1MiB", "1KB", "1mib", "MiB", ".Gi", "1BB", "1 .5MiB", "1MiB ", "1 ", "", "nan", None, True)
NO_SHARES = ("40", "-1%", "%", "1e1%", "40%%", "nan%", "", 40, 0.4, None, True)
ENDLESS = "9" * 400


def test_a_size_is_the_same_for_a_parameter_and_a_limit() -> None:
    for text, size in SIZES.items():
        read = {units.try_parse_size(text), workload_spec.parse_size_param(text), units.parse_size(text)}
        assert read == {size} == {units.parse_quantity(text)}, text


def test_a_share_is_the_same_for_a_parameter_and_a_limit() -> None:
    for text, share in {"40%": 0.4, "0%": 0.0, "12.5 %": 0.125, "250%": 2.5}.items():
        assert {units.try_parse_percent(text), workload_spec.parse_ratio_param(text), units.parse_percent(text)} == {
            share
        }, text


def test_invalid_literal_is_none() -> None:
    for value in (*NO_SIZES, ENDLESS + "TiB"):
        assert units.try_parse_size(value) is None, value
    for no_share in (*NO_SHARES, ENDLESS + "%"):
        assert units.try_parse_percent(no_share) is None, no_share


def test_parameter_and_limit_parsers_explain_invalid_values() -> None:
    with pytest.raises(ValueError, match=r"^is not a size: '1KB'; write it like 4KiB, 64MiB or"):
        workload_spec.parse_size_param("1KB")
    with pytest.raises(ValueError, match=r"^`1KB` is not a size: write it like 4KiB, 16MiB or"):
        units.parse_size("1KB")
    with pytest.raises(ValueError, match=r"^is not a percentage: '40'; write it like 40%$"):
        workload_spec.parse_ratio_param("40")
    with pytest.raises(ValueError, match=r"^`40` is not a percentage: write it like 40%$"):
        units.parse_percent("40")


def test_zero_percent_needs_a_unit_in_a_parameter_and_none_in_a_limit() -> None:
    assert (units.parse_size(0), units.parse_percent(0)) == (0, 0.0)
    with pytest.raises(ValueError, match="is not a percentage: 0"):
        workload_spec.parse_ratio_param(0)


def test_number_that_no_float_can_hold_is_refused():
    with pytest.raises(ValueError, match="is too large"):
        units.parse_plain_number(10**400)


@pytest.mark.parametrize("value", ["5m", "1k", "1Gi", "1,000", "inf", "1e999", "", None, True, [1]])
def test_plain_number_has_no_suffix(value):
    assert units.try_parse_number(value) is None
    with pytest.raises(ValueError, match="is not a number"):
        units.parse_plain_number(value)
