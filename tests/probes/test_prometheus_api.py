"""Parsing recorded and malformed Prometheus responses."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.core.over_time import measured
from stressor.probes.prometheus_api import parse
from tests.prometheuses import recorded


def test_a_target_that_was_silent_leaves_a_gap() -> None:
    found = measured("db", "", "", parse(200, recorded("gap")), 13)
    assert (found.n, found.expected, found.problems) == (9, 13, ())
    assert found.figures[0].max == 53248.0


@pytest.mark.parametrize("name", ["nan", "inf"])
def test_i4_what_is_not_a_number_is_unknown(name: str) -> None:
    answer = parse(200, recorded(name))
    assert {value for one in answer.series for _, value in one.values} == {None}


def test_labels_and_values_of_a_vector() -> None:
    found = {one.labels["node"]: one.values[0][1] for one in parse(200, recorded("vector")).series}
    assert found == {"w-1": 1.0, "w-2": 0.0, "cp-1": 1.0}


def test_a_scalar_is_a_series_without_labels() -> None:
    (one,) = parse(200, recorded("scalar")).series
    assert (one.labels, one.values[0][1]) == ({}, 7.0)


def test_no_series_are_no_error_of_the_answer() -> None:
    assert parse(200, recorded("empty")).series == ()


def test_a_partial_answer_says_so() -> None:
    (warning,) = parse(200, recorded("warnings")).warnings
    assert warning.startswith("remote_read: error sending request")


def test_what_is_odd_about_a_query_is_no_missing_part() -> None:
    """Prometheus 2.47 to 2.53 has both in one list (prometheus#14135)."""
    odd = "PromQL info: input to histogram_quantile needed to be fixed for monotonicity"
    data = {"resultType": "vector", "result": []}
    texts = [odd, "PromQL warning: vector contains a mix of histograms and floats", "no store"]
    found = parse(200, json.dumps({"status": "success", "data": data, "warnings": texts}).encode())
    assert (found.infos, found.warnings) == ((odd,), tuple(texts[1:]))


def test_what_a_server_says_instead_of_a_number_is_not_repeated() -> None:
    body = recorded("scalar").replace(b'"7"', b'"' + b"x" * 10_000 + b'"')
    with pytest.raises(ValueError, match=r"^incomplete Prometheus response$"):
        parse(200, body)


@pytest.mark.parametrize(
    ("status", "body", "message"),
    [
        (400, recorded("syntax"), "unclosed left parenthesis"),
        (400, recorded("points"), "11,000 points"),
        (200, recorded("string"), "yields a string"),
        (401, b"", "token that may run queries"),
        (302, b"<a>", "redirects are not followed"),
        (200, b"<html>", "not a Prometheus API response"),
        (502, recorded("scalar"), "HTTP 502: .* a gateway cannot reach it"),
        (503, b"Service Unavailable", "HTTP 503: Prometheus is not ready"),
        (504, b"<html>", "HTTP 504: a gateway timed out"),
        (429, b"", "HTTP 429: a gateway limits the request rate"),
        (404, b"404 page not found", "path prefix"),
        (200, b"[" * 100_000, "not a Prometheus API response"),
        (200, b'{"status":"success"}', "incomplete Prometheus response"),
    ],
)
def test_what_is_no_answer_says_why(status: int, body: bytes, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        parse(status, body)


_PLAIN: st.SearchStrategy[object] = st.sampled_from([None, True, 0, -1.5, 10**400, "", "1", "NaN", "x", [], {}])
_JSON = _PLAIN | st.lists(_PLAIN | st.lists(_PLAIN, max_size=3), max_size=3)


@settings(max_examples=60)
@given(kind=st.sampled_from(["matrix", "vector", "scalar"]), result=_JSON, sample=_JSON)
def test_any_json_parses_or_raises_value_error(kind: str, result: object, sample: object) -> None:
    for found in (result, [{"metric": {}, "value": sample, "values": sample}]):
        data = {"status": "success", "data": {"resultType": kind, "result": found}}
        try:
            parse(200, json.dumps(data).encode())
        except ValueError:
            continue
