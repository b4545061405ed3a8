"""Decimal marks, thousands separators and missing values."""

import pytest

from stressor.tables.model import Cell, TableError
from stressor.tables.numbers import DecimalMark, ParsedNumbers, parse_numbers


def parse(*series: list[object], delimiter: str = ",", mark: DecimalMark | None = None) -> ParsedNumbers:
    columns = {
        f"m{index}": [Cell(line, value) for line, value in enumerate(values, 2)] for index, values in enumerate(series)
    }
    return parse_numbers(columns, delimiter, mark)


@pytest.mark.parametrize(
    "value", [1234.5, "1234.5", "1234,5", "1,234.5", "1.234,5", "1\u00a0234,5", "1’234.5", "1,2345E+03"]
)
def test_spellings_of_one_number(value: object) -> None:
    assert parse([value]) == ParsedNumbers({"m0": [1234.5]})


def test_missing_values_are_not_zero() -> None:
    assert parse(["", None, "N/A", "#N/A", "-"]) == ParsedNumbers({"m0": [None] * 5})


@pytest.mark.parametrize("value", ["5_23", "1,23,4", "12 ms", "1.2.3", "10²", True, [1]])
def test_invalid_number_is_reported_with_its_line(value: object) -> None:
    assert [problem.line for problem in parse(["1", value]).problems] == [3]


@pytest.mark.parametrize(
    ("series", "expected"),
    [
        ([["1,234", "0,987"]], 1.234),
        ([["1,234", "987.5"]], 1234),
        ([["1.234", "987"], ["25,63"]], 1234),
        ([["1.234", "0.9"], ["25,63"]], 1.234),
        ([["1.234", "987"]], 1.234),
    ],
)
def test_other_values_decide_the_decimal_mark(series: list[list[object]], expected: float) -> None:
    assert parse(*series).values["m0"][0] == expected


@pytest.mark.parametrize("values", [["1,234", "2,345"], ["1.234", "2.345"], ["1.234", "1,5", "1.5"]])
def test_ambiguous_number_needs_the_option(values: list[object]) -> None:
    with pytest.raises(TableError, match=r"is ambiguous.*--decimal point.*--decimal comma"):
        parse(values, delimiter=";")
    readings = {parse(values, delimiter=";", mark=mark).values["m0"][0] for mark in DecimalMark}
    assert readings == {1.234, 1234}
