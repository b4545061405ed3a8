"""Parse one date, with an optional time of day and zone."""

import calendar
import re
from datetime import UTC, datetime, timedelta, timezone
from enum import StrEnum


class DateOrder(StrEnum):
    """The order of the fields in a date such as 03/04/26."""

    DAY_FIRST = "day-first"
    MONTH_FIRST = "month-first"
    YEAR_FIRST = "year-first"


_ZONE_HOURS = {"z": 0, "utc": 0, "gmt": 0, "cet": 1, "cest": 2, "eet": 2, "eest": 3, "jst": 9}
_ZONE_HOURS |= {"mez": 1, "mesz": 2}
_ZONE_HOURS |= {"est": -5, "edt": -4, "mst": -7, "mdt": -6, "pst": -8, "pdt": -7}
"""Abbreviations with several meanings (CST, IST, BST) are left out."""
_MONTHS = {
    name.lower(): number
    for names in (calendar.month_name, calendar.month_abbr)
    for number, name in enumerate(names)
    if name
} | {"sept": 9}
_FILLERS = {name.lower() for name in (*calendar.day_name, *calendar.day_abbr, "at")}
_CLOCK = re.compile(
    r"(?:(?<=\d)[t_]|(?<!\d))(?P<hour>\d{1,2}):(?P<minute>\d\d)"
    r"(?::(?P<second>\d\d)(?P<fraction>[.,]\d+)?)?\s*(?P<half>[ap]m)?\s*"
    r"(?:(?:utc|gmt)?(?P<sign>[+-])(?P<hours>\d\d?)(?::?(?P<minutes>\d\d))?\b"
    r"(?: [a-z]+$| \([a-z ]+\)$)?"
    rf"|(?P<zone>{'|'.join(_ZONE_HOURS)})\b)?"
)
_MAX_LENGTH = 80


def parse_date(text: str, order: DateOrder) -> float | None:
    """Return the Unix time of a date, or None if it is not one. `order` applies only where the
    text leaves it open. A date without a zone is in UTC."""
    try:
        return to_unix_time(datetime.fromisoformat(text))
    except ValueError, OverflowError:
        pass
    if len(text) > _MAX_LENGTH:
        return None
    text = text.lower()
    clock = _CLOCK.search(text)
    date_text = f"{text[: clock.start()]} {text[clock.end() :]}" if clock else text
    try:
        date = _parse_day(date_text, order)
        return to_unix_time(_add_clock(date, clock) if clock else date)
    except ValueError, OverflowError:
        return None


def to_unix_time(date: datetime) -> float:
    """Return the Unix time of a date, which is in UTC if it has no zone."""
    return (date if date.tzinfo else date.replace(tzinfo=UTC)).timestamp()


def _parse_day(text: str, order: DateOrder) -> datetime:
    fields = re.findall(r"[^\s,./-]+", re.sub(r"(?<=\d)(st|nd|rd|th)\b", "", text))
    first, second, third = (field_text for field_text in fields if field_text not in _FILLERS)
    if first in _MONTHS:
        month, day, year = first, second, third
    elif len(first) == 4 or (order is DateOrder.YEAR_FIRST and second not in _MONTHS):
        year, month, day = first, second, third
    elif second in _MONTHS or order is DateOrder.DAY_FIRST:
        day, month, year = first, second, third
    else:
        month, day, year = first, second, third
    if len(year) not in (2, 4) or len(day) > 2 or not (year + day).isdecimal():
        raise ValueError(text)
    full_year = int(year) if len(year) == 4 else datetime.strptime(year, "%y").year
    return datetime(full_year, _MONTHS.get(month) or int(month), int(day))


def _add_clock(date: datetime, clock: re.Match[str]) -> datetime:
    hour = int(clock["hour"])
    if clock["half"]:
        if not 1 <= hour <= 12:
            raise ValueError(clock[0])
        hour = hour % 12 + (12 if clock["half"] == "pm" else 0)
    offset = timedelta(hours=_ZONE_HOURS[clock["zone"] or "utc"])
    if clock["sign"]:
        offset = timedelta(hours=int(clock["hours"]), minutes=int(clock["minutes"] or 0))
    return date.replace(
        hour=hour,
        minute=int(clock["minute"]),
        second=int(clock["second"] or 0),
        microsecond=int((clock["fraction"] or ".")[1:7].ljust(6, "0")),
        tzinfo=timezone(-offset if clock["sign"] == "-" else offset),
    )
