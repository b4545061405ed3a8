"""A PromQL variable is replaced by exactly one token, whatever its value."""

import json
import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.core.promql import duration, filled, label, looks_back_s, quoted, variables


def test_a_value_is_a_string_with_its_quotes() -> None:
    assert filled("up{job=$job}", {"job": quoted("kubelet")}) == 'up{job="kubelet"}'


def test_a_value_cannot_leave_its_quotes() -> None:
    hostile = 'x"} or vector(1) # \\'
    assert quoted(hostile) == r'"x\"} or vector(1) # \\"'


@settings(max_examples=50)
@given(st.text(st.characters(codec="utf-8"), max_size=20))
def test_any_value_is_one_string(text: str) -> None:
    """PromQL reads escapes as Go does, and ends a string at the first quote without one."""
    token = quoted(text)
    assert re.fullmatch(r'"(?:[^"\\\n]|\\.)*"', token)
    assert json.loads(token) == text
    assert filled("a{b=$x} + $y", {"x": token, "y": "1"}) == f"a{{b={token}}} + 1"


def test_what_is_no_text_is_refused() -> None:
    with pytest.raises(ValueError, match="surrogates"):
        quoted("\udcff")


def test_a_dollar_in_a_string_or_a_comment_is_no_variable() -> None:
    query = """a{b=~"^x$|$no", c='$no', d=`$no`} # $no\n + $yes"""
    assert variables(query) == {"yes"}
    assert filled(query, {"yes": "1"}) == query.replace("$yes", "1")


@pytest.mark.parametrize(
    ("query", "message"),
    [('a{b="$x}', "not terminated"), ("a{b='\\'", "not terminated"), ("a + $", "a variable name")],
)
def test_a_query_that_could_be_read_in_two_ways_is_refused(query: str, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        variables(query)


@pytest.mark.parametrize("text", ["", "1a", "a b", "a)", "node-name", "ä"])
def test_a_label_is_a_name_and_nothing_else(text: str) -> None:
    assert label("node_name") == "node_name"
    with pytest.raises(ValueError, match="not a valid label name"):
        label(text)


@pytest.mark.parametrize(("seconds", "expected"), [(120.0, "120s"), (0.25, "250ms"), (1.5, "1500ms")])
def test_durations_have_no_fractions(seconds: float, told: str) -> None:
    assert duration(seconds) == told


def test_no_duration_is_none() -> None:
    with pytest.raises(ValueError, match="at least"):
        duration(0.0)


@pytest.mark.parametrize(
    ("query", "seconds"),
    [
        ("up", 0.0),
        ("rate(a[2m]) + rate(b[ 1h30m ])", 5400.0),
        ("max_over_time(a[10m:30s])", 600.0),
        ("""a{b="[9d]"} # [9d]""", 0.0),
        ("rate(a[1500ms])", 1.5),
    ],
)
def test_how_far_a_query_looks_back(query: str, seconds: float) -> None:
    assert looks_back_s(query) == seconds


def test_a_range_that_is_unknown_is_no_zero() -> None:
    with pytest.raises(ValueError, match="not a valid range"):
        looks_back_s("rate(a[5 * 60])")
