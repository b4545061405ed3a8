"""Parsing a history from a table file."""

import json
from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from stressor.cli import nights_file
from stressor.core.changepoint import Rules, Worse
from stressor.core.nights import History, Run
from stressor.errors import ConfigError

HEAD = "time,metric,value\n"
DEFAULTS = Rules(5.0, Worse.LOWER)


def read(text: str) -> History:
    return nights_file.parse_history(text, "f", DEFAULTS).history


def mistakes(text: str) -> tuple[str, ...]:
    with pytest.raises(ConfigError) as caught:
        read(text)
    return caught.value.problems


def test_runs_are_put_in_order_and_what_one_did_not_measure_is_unknown() -> None:
    history = read(HEAD + "300,a,3\n100,a,1\n200,b,2\n")
    assert [run.at_s for run in history.runs] == [100, 200, 300]
    assert {name: one.values for name, one in history.metrics.items()} == {
        "a": (1.0, None, 3.0),
        "b": (None, 2.0, None),
    }


@pytest.mark.parametrize("value", ["", " ", "nan", "-inf", "1e999"])
def test_what_is_no_value_is_unknown_and_no_zero(value: str) -> None:
    history = read(f"{HEAD}100,a,{value}\n200,a,1\n")
    assert history.metrics["a"].values == (None, 1.0)


def test_json_lines_say_the_same_as_csv() -> None:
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
    assert read(csv) == read(text)
    assert read(text).runs[0] == Run(100.0, "r1", "https://b/1")
    assert read(text).metrics["a"].rules == Rules(0.5, Worse.HIGHER)


@pytest.mark.parametrize("time", ["20250717T070103Z", "2025-07-17 07:01:03", "2025-07-17T09:01:03+02:00", "1752735663"])
def test_a_time_may_be_written_in_several_ways(time: str) -> None:
    assert nights_file.parse_time(time) == 1752735663


def test_rules_that_no_line_has_are_the_callers() -> None:
    assert read(HEAD + "100,a,1\n").metrics["a"].rules == DEFAULTS


def test_every_mistake_is_told_with_its_line() -> None:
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
        "200,a,2,,,r1\n"
        "200,b,2,,,r2\n"
        "300,a,2,2,,\n"
    )
    assert [message.split(". ")[0] for message in mistakes(text)] == [
        "f:2: time `yesterday` is not a date",
        "f:3: time `999999999999` is not a date",
        "f:4: the row has no metric name",
        "f:5: value `fast` is not a number",
        "f:6: precision `-3` is not valid",
        "f:7: worse `up` is not valid",
        "f:8: the row has 3 cells, but the header has 6",
        "f:10: `a` already has a value for this time, on line 9",
        "f:11: line 9 has the same time, but another `run` or `build_url`",
        "f:12: precision of `a` is 2.0 here and 1.0 in an earlier row",
    ]


def test_a_file_that_is_wrong_throughout_does_not_fill_the_screen() -> None:
    found = mistakes(HEAD + "x,a,1\n" * 5000)
    assert len(found) == 21
    assert found[-1] == "f: and 4980 more errors"


def test_of_a_file_without_a_head_nothing_else_is_said() -> None:
    (message,) = mistakes("# Notes\n\nwhen,what\n1,2\n")
    assert message.startswith("f: no header found: no line names any of the columns `time`")


@pytest.mark.parametrize(
    ("text", "said"),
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
        ('{"a": [{"time": 1}], "b": [{"time": 1}]}', "f:1: the JSON has 2 tables"),
        (HEAD + '1,"a,1\n', "f:2: cannot be read as CSV: unexpected end of data"),
        ('{"time": 1, "metric": 7, "value": 1}', "f:1: the row has no metric name"),
        ('{"time": true, "metric": "a", "value": 1}', "f:1: time `True` is not a date"),
        ('{"time": 1, "metric": "a", "value": [1]}', "f:1: value `list` is not a number"),
        (HEAD + "\x1b[2J,a,1\n", r"f:2: time `\x1b[2J` is not a date"),
        ("time,a,b\n1,12 ms,1\n2,13 ms,1\n", "f:2: value `12 ms` is not a number"),
        ("time,a,b\n1,1,1\n2,#DIV/0!,1\n3,1,1\n", "f:3: value `#DIV/0!` is not a number"),
        (
            "time,cluster,a\n1,x,1\n1,y,2\n",
            "f:3: `a` already has a value for this time, on line 2, with another `cluster`",
        ),
    ],
)
def test_other_files_are_refused_in_words(text: str, said: str) -> None:
    assert mistakes(text)[0].startswith(said)


def test_deep_json_and_huge_numbers_are_no_crash() -> None:
    too_deep = ("f:1: nested too deeply: the limit is 100 levels",)
    assert mistakes('{"a":' * 100_000) == too_deep
    assert mistakes('{"a":' * 101 + "1" + "}" * 101) == too_deep
    row = '{"time": 1, "metric": "a", "value": 1'
    assert read(row + "0" * 400 + "}").metrics["a"].infinite == (0,)
    assert mistakes(row + "0" * 5000 + "}")[0].startswith("f:1: Exceeds the limit")


CELLS = st.sampled_from(["time", "metric", "value", "worse", "precision", "100", "a", "", "nan"])
JUNK = st.text(st.sampled_from('{}[]",:\n\r\x00 a1'), max_size=40)


@given(st.lists(st.lists(CELLS | JUNK, max_size=4).map(",".join), max_size=6), st.booleans())
def test_any_text_is_a_history_or_a_mistake(lines: Iterable[str], headed: bool) -> None:
    text = HEAD * headed + "\n".join(lines)
    said: tuple[str, ...] = ()
    try:
        history = read(text)
        assert all(len(one.values) == len(history.runs) for one in history.metrics.values())
    except ConfigError as error:
        said = error.problems
    assert all(one.isprintable() for one in said)
