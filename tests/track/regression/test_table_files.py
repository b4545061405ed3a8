"""Parsing a history from a table file."""

import json
from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.base.errors import ConfigError
from stressor.base.stats.changepoint import DetectionRules, WorseDirection
from stressor.track.regression.model import HistoryRun, RunHistory
from stressor.track.tables.times import parse_time
from tests.support.result_files import load_history

HEAD = "time,metric,value\n"
DEFAULTS = DetectionRules(5.0, WorseDirection.LOWER)


def parse_text(text: str) -> RunHistory:
    return load_history(text, defaults=DEFAULTS).history


def get_errors(text: str) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as caught:
        parse_text(text)
    return caught.value.problems


def test_runs_are_sorted_and_missing_values_are_none() -> None:
    history = parse_text(HEAD + "300,a,3\n100,a,1\n200,b,2\n")
    assert [run.at_s for run in history.runs] == [100, 200, 300]
    assert {name: item.values for name, item in history.metrics.items()} == {
        "a": (1.0, None, 3.0),
        "b": (None, 2.0, None),
    }


@pytest.mark.parametrize("value", ["", " ", "nan", "-inf", "1e999"])
def test_empty_or_non_finite_value_is_none(value: str) -> None:
    history = parse_text(f"{HEAD}100,a,{value}\n200,a,1\n")
    assert history.metrics["a"].values == (None, 1.0)


def test_json_lines_and_csv_give_same_history() -> None:
    rows = [
        {"time": 100, "metric": "a", "value": None, "run": "r1", "build_url": "https://b/1"},
        {"time": "1970-01-01T00:03:20Z", "metric": "a", "value": 2, "precision": 0.5},
        {"time": 300.0, "metric": "a", "value": "3", "worse": "higher"},
    ]
    text = "\n\n".join(map(json.dumps, rows))
    csv = (
        "Metric, time,value,run,build_url,precision,worse\r\n"
        "a,100,,r1,https://b/1,,\r\n\r\n"
        "a,1970-01-01 00:03:20,2,,,0.5,\r\n"
        "a,1970-01-01T01:05+01:00,3,,,,higher\r\n"
    )
    assert parse_text(csv) == parse_text(text)
    assert parse_text(text).runs[0] == HistoryRun(100.0, "r1", "https://b/1")
    assert parse_text(text).metrics["a"].rules == DetectionRules(0.5, WorseDirection.HIGHER)


@pytest.mark.parametrize("time", ["20250717T070103Z", "2025-07-17 07:01:03", "2025-07-17T09:01:03+02:00", "1752735663"])
def test_time_formats_parse_to_same_instant(time: str) -> None:
    assert parse_time(time) == 1752735663


def test_default_rules_apply_without_rule_columns() -> None:
    assert parse_text(HEAD + "100,a,1\n").metrics["a"].rules == DEFAULTS


def test_every_error_is_reported_with_its_line() -> None:
    text = (
        "time,metric,value,precision,worse,run\n"
        "yesterday,a,1,,,\n"
        "999999999999,a,1,,,\n"
        "100,,1,,,\n"
        "100,a,fast,,,\n"
        "100,a,1,-3,,\n"
        "100,a,1,,up,\n"
        "100,a,1\n"
        "200,a,1,1,,r1\n"
        "300,a,2,2,,\n"
    )
    assert [message.split(". ")[0] for message in get_errors(text)] == [
        "f:2: time `yesterday` is not a date",
        "f:3: time `999999999999` is not a date",
        "f:4: the row has no metric name",
        "f:5: value `fast` is not a number",
        "f:6: precision `-3` is not valid",
        "f:7: worse `up` is not valid",
        "f:8: the row has 3 cells, but the header has 6",
        "f:10: precision of `a` is 2.0 here and 1.0 in an earlier row",
    ]


def test_error_list_is_capped() -> None:
    errors = get_errors(HEAD + "x,a,1\n" * 5000)
    assert len(errors) == 21
    assert errors[-1] == "f: and 4980 more errors"


def test_missing_header_is_the_only_error() -> None:
    (message,) = get_errors("# Notes\n\nwhen,what\n1,2\n")
    assert message.startswith("f: has no time column: no line names `time`")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "f: the file is empty"),
        (HEAD, "f: has no measurements"),
        ("[]", "f: has no measurements"),
        ("when,metric,value\n1,a,2\n", "f:1: there is no column `time`"),
        ("time,metric,valeu\n1,a,2\n", "f:1: there is a column `metric` but no column `value`"),
        ("time,metric,value,value\n1,a,2,3\n", "f:1: the header has the column `value` twice"),
        ("time,cpu,cpu\n1,2,3\n", "f:1: the header has the column `cpu` twice"),
        ('{"time": 1}', "f:1: no column has measurements"),
        ('[{"time": 1, "a": 1},\n2]', "f:2: expected a JSON object"),
        ('[{"time": 1, "a": 1},\n', "f:1: the JSON array is not closed"),
        ('{"time": 1, "a": 1}\n{"time": 2, "a": }', "f:2: not valid JSON"),
        ('{"time": 1, "a": 1}\n{"time": 2, "a": 9, "a": 1}', "f:2: an object has two values for `a`"),
        ('{"a": [{"time": 1}], "b": [{"time": 1}]}', "f:1: the JSON has 2 tables"),
        (HEAD + '1,"a,1\n', "f:2: cannot be read as CSV: unexpected end of data"),
        ('{"time": 1, "metric": 7, "value": 1}', "f:1: the row has no metric name"),
        ('{"time": true, "metric": "a", "value": 1}', "f:1: time `True` is not a date"),
        ('{"time": 1, "metric": "a", "value": [1]}', "f:1: value `list` is not a number"),
        (HEAD + "\x1b[2J,a,1\n", r"f:2: time `\x1b[2J` is not a date"),
        ("time,a\n1,12 ms\n2,13 ms\n3,14\n", "f:4: value `14` cannot be compared with `12 ms` on line 2"),
        ("time,a,b\n1,1,1\n2,fast,1\n3,1,1\n", "f:3: value `fast` is not a number"),
        ("time,a,run\n1,1,r1\n1,2,r2\n", "f:3: line 2 has the same time, but another `run`"),
        ("time,a\n1,1\n2,1\ntime,a,b\n3,2,2\n", "f:4: this header differs from the one on line 1"),
    ],
)
def test_malformed_file_is_rejected_with_message(text: str, message: str) -> None:
    assert get_errors(text)[0].startswith(message)


def test_deep_json_and_huge_numbers_do_not_crash() -> None:
    too_deep = ("f:1: nested too deeply: the limit is 100 levels",)
    assert get_errors('{"a":' * 100_000) == too_deep
    assert get_errors('{"a":' * 101 + "1" + "}" * 101) == too_deep
    row = '{"time": 1, "metric": "a", "value": 1'
    assert parse_text(row + "0" * 400 + "}").metrics["a"].infinite == (0,)
    assert get_errors(row + "0" * 5000 + "}")[0].startswith("f:1: Exceeds the limit")


CELLS = st.sampled_from(["time", "metric", "value", "worse", "precision", "100", "a", "", "nan"])
JUNK = st.text(st.sampled_from('{}[]",:\n\r\x00 a1'), max_size=40)


@given(st.lists(st.lists(CELLS | JUNK, max_size=4).map(",".join), max_size=6), st.booleans())
def test_any_text_parses_or_raises_printable_errors(lines: Iterable[str], headed: bool) -> None:
    text = HEAD * headed + "\n".join(lines)
    errors: tuple[str, ...] = ()
    try:
        history = parse_text(text)
        assert all(len(item.values) == len(history.runs) for item in history.metrics.values())
    except ConfigError as error:
        errors = error.problems
    assert all(item.isprintable() for item in errors)
