"""Numbers reach the user without an exponent, and durations in a unit that suits them."""

import math

import pytest

from stressor.base.common.text import format_compact, format_signal_value
from stressor.base.common.units import format_duration, format_number
from stressor.load.preflight.checks.etcd import _format_latency
from stressor.track.psi.render import format_size


@pytest.mark.parametrize(
    ("value", "digits", "text"),
    [
        (2050.4, 3, "2050"),
        (999.7, 3, "1000"),
        (-128.0, 2, "-128"),
        (2.0**31, 6, "2147483648"),
        (0.00001234, 2, "0.000012"),
        (1.50, 3, "1.5"),
        (0.0, 3, "0"),
        (None, 3, "?"),
        (1e300, 3, "1e+300"),
        (math.inf, 3, "inf"),
        (math.nan, 3, "nan"),
    ],
)
def test_format_number(value, digits, text):
    assert format_number(value, digits) == text


@pytest.mark.parametrize("render", [format_duration, _format_latency])
@pytest.mark.parametrize(
    ("seconds", "text"), [(2.05, "2.05 s"), (0.9997, "1 s"), (0.038, "38 ms"), (0.00042, "0.42 ms"), (1800, "1800 s")]
)
def test_durations_change_unit_at_one_second(render, seconds, text):
    assert render(seconds) == text


def test_report_values_have_no_exponent():
    assert format_compact(0.00005) == "0.00005"
    assert format_signal_value("cpu_ratio", 12.0) == "1200 %"
    assert format_size(2 * 10**12) == "2000 GB"
