"""Parsing recorded and malformed Prometheus responses."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.access.prometheus.query import parse_query_response, summarize_response
from tests.support.fake_prometheus import load_recorded_response


def test_failed_scrapes_leave_a_gap() -> None:
    parsed = summarize_response("db", "", "", parse_query_response(200, load_recorded_response("gap")), 13)
    assert (parsed.n, parsed.expected, parsed.problems) == (9, 13, ())
    assert parsed.stats[0].max == 53248.0


@pytest.mark.parametrize("name", ["nan", "inf"])
def test_i4_nan_and_infinity_are_unknown(name: str) -> None:
    response = parse_query_response(200, load_recorded_response(name))
    assert {value for series in response.series for _, value in series.values} == {None}


def test_vector_has_labels_and_values() -> None:
    parsed = {
        series.labels["node"]: series.values[0][1]
        for series in parse_query_response(200, load_recorded_response("vector")).series
    }
    assert parsed == {"w-1": 1.0, "w-2": 0.0, "cp-1": 1.0}


def test_a_scalar_is_a_series_without_labels() -> None:
    (series,) = parse_query_response(200, load_recorded_response("scalar")).series
    assert (series.labels, series.values[0][1]) == ({}, 7.0)


def test_empty_result_is_not_a_parse_error() -> None:
    assert parse_query_response(200, load_recorded_response("empty")).series == ()


def test_partial_response_has_a_warning() -> None:
    (warning,) = parse_query_response(200, load_recorded_response("warnings")).warnings
    assert warning.startswith("remote_read: error sending request")


def test_promql_info_is_not_a_warning() -> None:
    """Prometheus 2.47 to 2.53 has both in one list (prometheus#14135)."""
    hint = "PromQL info: input to histogram_quantile needed to be fixed for monotonicity"
    data = {"resultType": "vector", "result": []}
    texts = [hint, "PromQL warning: vector contains a mix of histograms and floats", "no store"]
    parsed = parse_query_response(200, json.dumps({"status": "success", "data": data, "warnings": texts}).encode())
    assert (parsed.infos, parsed.warnings) == ((hint,), tuple(texts[1:]))


def test_invalid_value_is_not_quoted_in_the_error() -> None:
    body = load_recorded_response("scalar").replace(b'"7"', b'"' + b"x" * 10_000 + b'"')
    with pytest.raises(ValueError, match=r"^incomplete Prometheus response$"):
        parse_query_response(200, body)


@pytest.mark.parametrize(
    ("status", "body", "message"),
    [
        (400, load_recorded_response("syntax"), "unclosed left parenthesis"),
        (400, load_recorded_response("points"), "11,000 points"),
        (200, load_recorded_response("string"), "yields a string"),
        (401, b"", "token that may run queries"),
        (302, b"<a>", "redirects are not followed"),
        (200, b"<html>", "not a Prometheus API response"),
        (502, load_recorded_response("scalar"), "HTTP 502: .* a gateway cannot reach it"),
        (503, b"Service Unavailable", "HTTP 503: Prometheus is not ready"),
        (504, b"<html>", "HTTP 504: a gateway timed out"),
        (429, b"", "HTTP 429: a gateway limits the request rate"),
        (404, b"404 page not found", "path prefix"),
        (200, b"[" * 100_000, "not a Prometheus API response"),
        (200, b'{"status":"success"}', "incomplete Prometheus response"),
    ],
)
def test_error_response_is_explained(status: int, body: bytes, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse_query_response(status, body)


_PLAIN: st.SearchStrategy[object] = st.sampled_from([None, True, 0, -1.5, 10**400, "", "1", "NaN", "x", [], {}])
_JSON = _PLAIN | st.lists(_PLAIN | st.lists(_PLAIN, max_size=3), max_size=3)


@settings(max_examples=60)
@given(kind=st.sampled_from(["matrix", "vector", "scalar"]), result=_JSON, sample=_JSON)
def test_any_json_parses_or_raises_value_error(kind: str, result: object, sample: object) -> None:
    for parsed in (result, [{"metric": {}, "value": sample, "values": sample}]):
        data = {"status": "success", "data": {"resultType": kind, "result": parsed}}
        try:
            parse_query_response(200, json.dumps(data).encode())
        except ValueError:
            continue
