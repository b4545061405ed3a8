"""Spellings of dates, and columns that have more than one reading."""

from datetime import UTC, datetime

import pytest

from stressor.track.tables.model import Cell, TableError
from stressor.track.tables.times import ParsedTimes, parse_times

MIDNIGHT = datetime(2026, 3, 17, tzinfo=UTC).timestamp()
DAY_S = 86400


def parse(*values: object, time_format: str | None = None) -> ParsedTimes:
    return parse_times([Cell(line, value) for line, value in enumerate(values, 2)], time_format)


@pytest.mark.parametrize(
    "value",
    [
        "2026.03.17 3:00:00 +0100",
        "2026/03/17 02:00",
        "17.03.2026 03:00 CET",
        "3/17/2026 2:00:00 AM",
        "3/16/2026 9:00 PM -05:00",
        "Tue, 17 Mar 2026 02:00:00 GMT",
        "Tue Mar 17 02:00:00 UTC 2026",
        "March 17th, 2026 at 2:00 am",
        "17-Mar-26 02:00",
        "2026-03-17 03:00:00.000000000 +0100 CET",
        "2026-03-17t02:00:00z",
        "2026031702",
        202603170200,
        "20260317020000",
        "1773712800",
        1773712800000,
        "1773712800000000000",
        "46098,0833333",
    ],
)
def test_spellings_of_one_time(value: object) -> None:
    assert parse(value) == ParsedTimes([MIDNIGHT + 7200])


@pytest.mark.parametrize(
    "values",
    [
        ("02/03/2026", "17/03/2026"),
        ("3/2/26", "3/17/26"),
        ("02.03.26", "17.03.26"),
        (20260302, 20260317),
        ("46083", "46098"),
    ],
)
def test_column_decides_the_format(values: tuple[object, ...]) -> None:
    assert parse(*values).values == [MIDNIGHT - 15 * DAY_S, MIDNIGHT]


def test_dates_with_dots_are_day_first() -> None:
    assert parse("02.03.2026").values == [MIDNIGHT - 15 * DAY_S]


@pytest.mark.parametrize(
    ("values", "time_format"),
    [
        (("02/03/2026", "03/03/2026"), "day-first"),
        (("03/02/2026", "03/03/2026"), "month-first"),
        (("26/03/02", "26/03/17"), "year-first"),
        (("260302", "260317"), "%y%m%d"),
        (("02032026", "17032026"), "%d%m%Y"),
    ],
)
def test_ambiguous_column_needs_the_option(values: tuple[str, ...], time_format: str) -> None:
    with pytest.raises(TableError, match=f"is ambiguous.*--time-format {time_format}"):
        parse(*values)
    assert parse(*values, time_format=time_format).values[0] == MIDNIGHT - 15 * DAY_S


def test_mixed_orders_are_refused() -> None:
    with pytest.raises(TableError, match="`03/19/2026` is not day-first"):
        parse("17/03/2026", "18/03/2026", "03/19/2026")


@pytest.mark.parametrize("value", ["", None, "2026-02-30", "March 2026", "2026-03-17 02:00 IST", "12", "1e30", "nan"])
def test_invalid_time_is_reported_with_its_line(value: object) -> None:
    assert [problem.line for problem in parse("1773712800", value).problems] == [3]
