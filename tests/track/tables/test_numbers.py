"""Decimal marks, thousands separators and missing values."""

from math import inf

import pytest

from stressor.track.tables.model import Cell, DecimalMark, TableError
from stressor.track.tables.numbers import ParsedNumbers, parse_numbers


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


@pytest.mark.parametrize("value", ["5_23", "1,23,4", "fast", "1.2.3", "10²", True, [1]])
def test_invalid_number_is_reported_with_its_line(value: object) -> None:
    assert [problem.line for problem in parse(["1", value]).problems] == [3]


@pytest.mark.parametrize(
    ("cells", "expected", "unit"),
    [
        (["780 ms", "1.25 s", "1.5 min", "250µs", "0"], [0.78, 1.25, 90, 0.00025, 0], "s"),
        (["1m20s", "5m", "0:20:01", "1 minute, 3 seconds", "01m:02s"], [80, 300, 1201, 63, 62], "s"),
        (["760MiB", "1.5GiB", "2 kB", "3Gi", "9 B"], [760 * 2**20, 1.5 * 2**30, 2000, 3 * 2**30, 9], "B"),
        (["900kb", "1.2mb"], [9e5, 1.2e6], "b"),
        (["250m", "2"], [0.25, 2], None),
        (["980", "1.2 K", "3 Mil"], [980, 1200, 3e6], None),
        (["980 req/s", "1.2K req/s"], [980, 1200], "req/s"),
        (["900 Mb/s", "1,2 Gb/s"], [9e8, 1.2e9], "b/s"),
        (["12.5%", "7 %"], [12.5, 7], "%"),
        (["1 node", "3 nodes"], [1, 3], "node"),
        (["<1 ms", "No data", "timeout", ">10 s", "+Inf"], [0.001, None, inf, inf, inf], "s"),
    ],
)
def test_values_are_converted_to_one_unit(cells: list[object], expected: list[object], unit: str | None) -> None:
    result = parse(cells)
    assert (result.values["m0"], result.units.get("m0"), result.problems) == (expected, unit, [])


@pytest.mark.parametrize("cells", [["780", "1.2 s"], ["5 MB", "5 Mb"], ["3 s", "3 MiB"], ["900k", "1.2m"]])
def test_units_that_cannot_be_compared_are_refused(cells: list[object]) -> None:
    assert [problem.line for problem in parse(cells).problems] == [3]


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
