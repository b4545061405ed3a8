"""Parsing and validation of crossover measurement tables."""

import contextlib
import csv
import io
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.base.errors import ConfigError
from stressor.track.psi.crossover.analysis import PeriodPair
from stressor.track.psi.crossover.table import parse_experiment
from stressor.track.tables.formulas import escape_formula

HEADER = "host,period,treatment,value"
GOOD = f"{HEADER}\na,1,psi=0,5.2\na,2,psi=1,5.6\nb,1,psi=1,5.5\nb,2,psi=0,5.1\n"


def collect_errors(text: str, baseline: str | None = None) -> list[str]:
    with pytest.raises(ConfigError) as error:
        parse_experiment("m.csv", text, baseline)
    return list(error.value.problems)


def test_the_treatment_named_first_is_the_baseline() -> None:
    experiment = parse_experiment("m.csv", GOOD)
    assert (experiment.treatment, experiment.baseline, experiment.values) == ("psi=1", "psi=0", 4)
    assert experiment.pairs == (PeriodPair("a", "1", False, 5.2, 5.6), PeriodPair("b", "1", True, 5.5, 5.1))


def test_the_baseline_may_be_chosen() -> None:
    experiment = parse_experiment("m.csv", GOOD, "psi=1")
    assert (experiment.treatment, experiment.baseline) == ("psi=0", "psi=1")
    assert [pair.treated_first for pair in experiment.pairs] == [True, False]
    assert collect_errors(GOOD, "off") == [
        "m.csv: has no treatment `off` to use as the baseline; it has `psi=0` and `psi=1`"
    ]


def test_json_lines_parse_like_csv() -> None:
    rows = [
        {**row, "period": int(row["period"]), "value": float(row["value"])} for row in csv.DictReader(io.StringIO(GOOD))
    ]
    text = "\n\n".join(map(json.dumps, rows))
    assert parse_experiment("m.json", text) == parse_experiment("m.csv", GOOD)


@pytest.mark.parametrize(
    "text",
    [
        "PSI trial;;;\n;;;\n" + GOOD.replace(",", ";").replace(".", ",") + "Total;;;21,4\n",
        GOOD.replace(",", "\t").replace("host", "HOST").replace("value", "Value"),
        GOOD.replace("b,2,psi", "b,2,PSI"),
        json.dumps(list(csv.DictReader(io.StringIO(GOOD))), indent=1),
    ],
)
def test_other_table_formats_give_the_same_experiment(text: str) -> None:
    assert parse_experiment("m.csv", text) == parse_experiment("m.csv", GOOD)


def test_blocks_are_separate_and_values_of_one_period_are_averaged() -> None:
    lines = GOOD.replace(HEADER, "").split()
    text = "\n".join([f"{HEADER},block", *(f"{line},{n}" for n in "xy" for line in lines)])
    experiment = parse_experiment("m.csv", f"{text}\na,1,psi=0,6.2,y\n")
    assert [(pair.host, pair.block, pair.first) for pair in experiment.pairs] == [
        ("a", "x", 5.2), ("b", "x", 5.5), ("a", "y", pytest.approx(5.7)), ("b", "y", 5.5),
    ]  # fmt: skip


def test_i4_missing_value_is_not_zero() -> None:
    experiment = parse_experiment("m.csv", f"{GOOD}c,1,psi=1,\nc,2,psi=0,5\nd,1,psi=1,4\n")
    assert (len(experiment.pairs), experiment.values) == (2, 6)
    assert experiment.incomplete == (("c", "1"), ("d", "1"))


def test_ignored_columns_are_reported() -> None:
    text = "\n".join(f"{line},x" for line in GOOD.split())
    assert parse_experiment("m.csv", text).ignored == ("x",)


def test_errors_of_all_lines_are_reported_together() -> None:
    bad = (
        f"{GOOD},3,psi=1,fast\nc,1,psi=1\nd,1,psy=1,5\ne,1,psi=1,5\ne,2,psi=1,5\n"
        "f,1,psi=1,5\nf,1,psi=0,nan\nf,1,psi=0,5\n"
    )
    assert collect_errors(bad) == [
        "m.csv:6: `host` is empty",
        "m.csv:6: period `3`: write 1 before the swap, 2 after it",
        "m.csv:6: value `fast` is not a number. Write a number, or leave it empty if nothing was measured",
        "m.csv:7: the row has 3 cells, but the header has 4. Write one cell per column, separated by commas",
        "m.csv:8: treatment `psy=1` is a third treatment: only `psi=1` and `psi=0` are compared",
        "m.csv:10: host `e` has `psi=1` in both periods of block `1`: it must be swapped",
        "m.csv:12: value `nan` is not finite. Leave it empty if not measured",
        "m.csv:13: host `f` in period 1: `psi=1` on line 11 and `psi=0` here",
    ]


@pytest.mark.parametrize(
    ("text", "errors"),
    [
        ("", ["m.csv: the file is empty. Export the table again"]),
        (
            "host,period,treatment,valeu\n",
            ["m.csv:1: there is no column `value` (did you mean `valeu`?). Add or rename it"],
        ),
        (f"{HEADER},host\n", ["m.csv:1: the header has the column `host` twice. Rename or remove one"]),
        (f"{HEADER}\n", ["m.csv:1: has no line with a value: write host, period, treatment, value"]),
        (f"{HEADER}\na,1,on,5\n", ["m.csv:1: has one treatment only, `on`: nothing to compare it with"]),
        (f'{HEADER}\n"a,1,on,5\n', ["m.csv:2: cannot be read as CSV: unexpected end of data. Check the quotes"]),
        ('{"host": 1, "period": 1, "value": 1}\n7', ["m.csv:1: there is no column `treatment`. Add or rename it"]),
    ],
)
def test_invalid_table_is_rejected_with_the_reason(text: str, errors: list[str]) -> None:
    assert collect_errors(text) == errors


def test_underscore_in_a_number_is_rejected() -> None:
    (error,) = collect_errors(f"{GOOD}c,1,psi=1,5_23\n")
    assert error.startswith("m.csv:6: value `5_23` is not a number")


def test_error_list_is_truncated() -> None:
    errors = collect_errors(HEADER + "\na,1,on,x" * 1000)
    assert (len(errors), errors[-1]) == (21, "m.csv:22: and 980 more errors from here on")


def test_control_characters_are_escaped_in_errors() -> None:
    (error,) = collect_errors(f"{GOOD}c,1,psi=1,\x1b[2J{'9' * 99}\n")
    assert error.isprintable()
    assert len(error) < 160


CELLS = st.sampled_from(["a", "1", "2", "on", "off", "", "1e999", "nan", "\x00", '"', "\n"])
ANY: st.SearchStrategy[object] = CELLS | st.none() | st.booleans() | st.floats() | st.integers() | st.just([{}])
ROWS = st.lists(st.fixed_dictionaries(dict.fromkeys(HEADER.split(","), ANY)), max_size=5)


@settings(max_examples=60)
@given(ROWS)
def test_any_rows_are_read_or_refused(rows: list[dict[str, object]]) -> None:
    lines = (",".join(map(str, row.values())) for row in rows)
    for text in ("\n".join([HEADER, *lines]), "\n".join(map(json.dumps, rows))):
        with contextlib.suppress(ConfigError):
            experiment = parse_experiment("m", text)
            assert experiment.treatment != experiment.baseline


@pytest.mark.parametrize("host", ["=1+1", "-a", "#a", "'a", "'=1", "''", "a'"])
def test_an_escaped_host_name_is_read_back(host: str) -> None:
    experiment = parse_experiment("m.csv", GOOD.replace("\na,", f"\n{escape_formula(host)},"))
    assert experiment.pairs[0].host == host


@pytest.mark.parametrize(
    "text",
    [
        f"{GOOD}#c,1,psi=1,99\n#c,2,psi=0,1\n",
        f"{GOOD}Total,,,21.4\nAverage,,,5.35\n",
        GOOD.replace(",", ";").replace(".", ",").replace(";1;", ";1,00;"),
    ],
    ids=["commented out", "summary rows", "period with a decimal comma"],
)
def test_spreadsheet_forms_give_the_result_of_the_clean_file(text: str) -> None:
    assert parse_experiment("m.csv", text) == parse_experiment("m.csv", GOOD)
