"""Parsing and validation of crossover measurement tables."""

import contextlib
import csv
import io
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.config.experiment import parse_experiment
from stressor.core.crossover import Pair
from stressor.errors import ConfigError
from stressor.tables.formulas import escape_formula

HEAD = "host,period,treatment,value"
GOOD = f"{HEAD}\na,1,psi=0,5.2\na,2,psi=1,5.6\nb,1,psi=1,5.5\nb,2,psi=0,5.1\n"


def wrong(text: str, baseline: str | None = None) -> list[str]:
    with pytest.raises(ConfigError) as error:
        parse_experiment("m.csv", text, baseline)
    return list(error.value.problems)


def test_the_treatment_named_first_is_the_baseline() -> None:
    found = parse_experiment("m.csv", GOOD)
    assert (found.treatment, found.baseline, found.values) == ("psi=1", "psi=0", 4)
    assert found.pairs == (Pair("a", "1", False, 5.2, 5.6), Pair("b", "1", True, 5.5, 5.1))


def test_the_baseline_may_be_chosen() -> None:
    found = parse_experiment("m.csv", GOOD, "psi=1")
    assert (found.treatment, found.baseline) == ("psi=0", "psi=1")
    assert [pair.treated_first for pair in found.pairs] == [True, False]
    assert wrong(GOOD, "off") == ["m.csv: has no treatment `off` to use as the baseline; it has `psi=0` and `psi=1`"]


def test_json_lines_say_the_same_as_csv() -> None:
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


def test_blocks_are_apart_and_values_of_one_half_are_taken_together() -> None:
    lines = GOOD.replace(HEAD, "").split()
    text = "\n".join([f"{HEAD},block", *(f"{line},{n}" for n in "xy" for line in lines)])
    found = parse_experiment("m.csv", f"{text}\na,1,psi=0,6.2,y\n")
    assert [(pair.host, pair.block, pair.first) for pair in found.pairs] == [
        ("a", "x", 5.2), ("b", "x", 5.5), ("a", "y", pytest.approx(5.7)), ("b", "y", 5.5),
    ]  # fmt: skip


def test_i4_nothing_measured_is_no_zero() -> None:
    found = parse_experiment("m.csv", f"{GOOD}c,1,psi=1,\nc,2,psi=0,5\nd,1,psi=1,4\n")
    assert (len(found.pairs), found.values) == (2, 6)
    assert found.incomplete == (("c", "1"), ("d", "1"))


def test_columns_that_are_not_read_are_told() -> None:
    text = "\n".join(f"{line},x" for line in GOOD.split())
    assert parse_experiment("m.csv", text).ignored == ("x",)


def test_every_mistake_of_every_line_is_told_at_once() -> None:
    bad = (
        f"{GOOD},3,psi=1,fast\nc,1,psi=1\nd,1,psy=1,5\ne,1,psi=1,5\ne,2,psi=1,5\n"
        "f,1,psi=1,5\nf,1,psi=0,nan\nf,1,psi=0,5\n"
    )
    assert wrong(bad) == [
        "m.csv:6: `host` is empty",
        "m.csv:6: period `3`: write 1 before the swap, 2 after it",
        "m.csv:6: value `fast` is not a number. Write a number without a unit, or leave it empty "
        "if nothing was measured",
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
        (
            f"{HEAD},host\n",
            ["m.csv:1: the header has the column `host` twice. Rename or remove one"],
        ),
        (f"{HEAD}\n", ["m.csv:1: has no line with a value: write host, period, treatment, value"]),
        (
            f"{HEAD}\na,1,on,5\n",
            ["m.csv:1: has one treatment only, `on`: nothing to compare it with"],
        ),
        (
            f'{HEAD}\n"a,1,on,5\n',
            ["m.csv:2: cannot be read as CSV: unexpected end of data. Check the quotes"],
        ),
        (
            '{"host": 1, "period": 1, "value": 1}\n7',
            ["m.csv:1: there is no column `treatment`. Add or rename it"],
        ),
    ],
)
def test_what_is_no_table_of_measurements(text: str, told: list[str]) -> None:
    assert wrong(text) == told


def test_a_slip_of_the_finger_is_no_larger_number() -> None:
    (told,) = wrong(f"{GOOD}c,1,psi=1,5_23\n")
    assert told.startswith("m.csv:6: value `5_23` is not a number")


def test_a_thousand_mistakes_are_not_told_one_by_one() -> None:
    told = wrong(HEAD + "\na,1,on,x" * 1000)
    assert (len(told), told[-1]) == (21, "m.csv:22: and 980 more errors from here on")


def test_what_a_file_says_moves_no_cursor() -> None:
    (told,) = wrong(f"{GOOD}c,1,psi=1,\x1b[2J{'9' * 99}\n")
    assert told.isprintable()
    assert len(told) < 160


WORDS = st.sampled_from(["a", "1", "2", "on", "off", "", "1e999", "nan", "\x00", '"', "\n"])
ANY: st.SearchStrategy[object] = WORDS | st.none() | st.booleans() | st.floats() | st.integers() | st.just([{}])
ROWS = st.lists(st.fixed_dictionaries(dict.fromkeys(HEAD.split(","), ANY)), max_size=5)


@settings(max_examples=60)
@given(ROWS)
def test_any_rows_are_read_or_refused(rows: list[dict[str, object]]) -> None:
    lines = (",".join(map(str, row.values())) for row in rows)
    for text in ("\n".join([HEAD, *lines]), "\n".join(map(json.dumps, rows))):
        with contextlib.suppress(ConfigError):
            found = parse_experiment("m", text)
            assert found.treatment != found.baseline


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
