"""A PromQL variable is replaced by exactly one token, whatever its value."""

import json
import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.access.prometheus.query import (
    find_lookback_s,
    find_variables,
    format_promql_duration,
    quote_promql_string,
    substitute_variables,
    validate_label_name,
)


def test_a_value_is_a_string_with_its_quotes() -> None:
    assert substitute_variables("up{job=$job}", {"job": quote_promql_string("kubelet")}) == 'up{job="kubelet"}'


def test_a_value_cannot_leave_its_quotes() -> None:
    hostile = 'x"} or vector(1) # \\'
    assert quote_promql_string(hostile) == r'"x\"} or vector(1) # \\"'


@settings(max_examples=50)
@given(st.text(st.characters(codec="utf-8"), max_size=20))
def test_any_value_is_one_string(text: str) -> None:
    """PromQL reads escapes as Go does, and ends a string at the first quote without one."""
    token = quote_promql_string(text)
    assert re.fullmatch(r'"(?:[^"\\\n]|\\.)*"', token)
    assert json.loads(token) == text
    assert substitute_variables("a{b=$x} + $y", {"x": token, "y": "1"}) == f"a{{b={token}}} + 1"


def test_invalid_unicode_is_refused() -> None:
    with pytest.raises(ValueError, match="surrogates"):
        quote_promql_string("\udcff")


def test_dollar_in_a_string_or_comment_is_not_a_variable() -> None:
    query = """a{b=~"^x$|$no", c='$no', d=`$no`} # $no\n + $yes"""
    assert find_variables(query) == {"yes"}
    assert substitute_variables(query, {"yes": "1"}) == query.replace("$yes", "1")


@pytest.mark.parametrize(
    ("query", "message"), [('a{b="$x}', "not terminated"), ("a{b='\\'", "not terminated"), ("a + $", "a variable name")]
)
def test_ambiguous_query_is_refused(query: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        find_variables(query)


@pytest.mark.parametrize("text", ["", "1a", "a b", "a)", "node-name", "ä"])
def test_invalid_label_name_is_refused(text: str) -> None:
    assert validate_label_name("node_name") == "node_name"
    with pytest.raises(ValueError, match="not a valid label name"):
        validate_label_name(text)


@pytest.mark.parametrize(("seconds", "expected"), [(120.0, "120s"), (0.25, "250ms"), (1.5, "1500ms")])
def test_durations_have_no_fractions(seconds: float, expected: str) -> None:
    assert format_promql_duration(seconds) == expected


def test_zero_duration_is_refused() -> None:
    with pytest.raises(ValueError, match="at least"):
        format_promql_duration(0.0)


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
def test_lookback_is_the_longest_range_selector(query: str, seconds: float) -> None:
    assert find_lookback_s(query) == seconds


def test_unparsable_range_is_an_error() -> None:
    with pytest.raises(ValueError, match="not a valid range"):
        find_lookback_s("rate(a[5 * 60])")
