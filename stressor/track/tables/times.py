"""Parse a column of times. Its format is chosen once, from all of its cells."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime

from stressor.track.tables.dates import DateOrder, parse_date, to_unix_time
from stressor.track.tables.model import Cell, TableError, TableProblem, quote_value

UNIX = "unix"
NAMED_FORMATS = (*DateOrder, UNIX)
DAY_S = 86400
YEAR_1980_S = 315532800
YEAR_2100_S = 4102444800
YEAR_10000_S = 253402300800
SERIAL_1970, SERIAL_2000, SERIAL_2100 = 25569, 36526, 73051
"""Spreadsheets count days since 1899-12-30."""

_NUMBER = re.compile(r"[+-]?\d+([.,]\d*)?([eE][+-]?\d+)?")
_COMPACT = {8: "%Y%m%d", 10: "%Y%m%d%H", 12: "%Y%m%d%H%M", 14: "%Y%m%d%H%M%S"}
_UNCLEAR_COMPACT = {6: ("%y%m%d", "%d%m%y", "%m%d%y"), 8: ("%d%m%Y", "%m%d%Y")}
_DOTTED = re.compile(r"\d{1,2}\. ?\d{1,2}\.")

Converted = Mapping[str, float | None]
"""Unix time by the text of a cell; None: the text is not a time."""


@dataclass(slots=True)
class ParsedTimes:
    """Unix time per cell; None where the cell is listed in `problems`. `is_calendar` is false for
    small numbers, such as build numbers, that only put the rows in order."""

    values: list[float | None] = field(default_factory=list)
    problems: list[TableProblem] = field(default_factory=list)
    is_calendar: bool = True


def parse_times(cells: Sequence[Cell], time_format: str | None = None) -> ParsedTimes:
    """Convert a column. `time_format` is one of NAMED_FORMATS or a strptime pattern.
    Raises TableError if the column has more than one reading."""
    texts = [str(cell.value).strip() for cell in cells]
    lines: dict[str, int] = {}
    for text, cell in zip(texts, cells, strict=True):
        lines.setdefault(text, cell.line)
    result = ParsedTimes()
    if time_format is None or time_format in NAMED_FORMATS:
        numbers = {text: line for text, line in lines.items() if _NUMBER.fullmatch(text)}
        dates = {text: line for text, line in lines.items() if text not in numbers}
        converted = {**_convert_numbers(numbers, time_format), **_convert_dates(dates, time_format)}
        result.is_calendar = time_format == UNIX or not any(
            (at_s := converted[text]) is not None and at_s < YEAR_1980_S for text in numbers
        )
        hint = "Write it like 2026-03-17T02:00:00Z, or pass --time-format"
    else:
        converted = {text: _apply_pattern(text, time_format) for text in lines}
        hint = f"It must match --time-format {time_format}"
    for text, cell in zip(texts, cells, strict=True):
        at_s = converted[text]
        if at_s is None or not 0 <= at_s < YEAR_10000_S:
            at_s = None
            problem = "is empty" if cell.value in ("", None) else f"{quote_value(cell.value)} is not a date"
            result.problems.append(TableProblem(cell.line, f"time {problem}. {hint}"))
        result.values.append(at_s)
    return result


def parse_time(text: str) -> float:
    """Return the Unix time of an option's value. Raises ValueError."""
    try:
        (at_s,) = parse_times([Cell(0, text)]).values
    except TableError as error:
        raise ValueError(f"time {quote_value(text)} is ambiguous. Write it like 2026-03-17") from error
    if at_s is None:
        raise ValueError(f"time {quote_value(text)} is not a date. Write it like 2026-03-17")
    return at_s


def _apply_pattern(text: str, pattern: str) -> float | None:
    try:
        return to_unix_time(datetime.strptime(text, pattern))
    except ValueError, OverflowError, re.error:
        return None


def _convert_numbers(lines: Mapping[str, int], time_format: str | None) -> Converted:
    numbers = {text: float(text.replace(",", ".")) for text in lines}
    if time_format == UNIX or not numbers:
        return numbers
    compact = {text: _parse_compact_date(text) for text in lines}
    # One Unix time can look like 2026030102 by chance; most of a column cannot.
    if 2 * sum(at_s is not None for at_s in compact.values()) > len(compact):
        return compact
    if all(SERIAL_2000 <= days < SERIAL_2100 for days in numbers.values()):
        return {text: float(round((days - SERIAL_1970) * DAY_S)) for text, days in numbers.items()}
    _reject_unclear_digits(lines)
    converted = {text: _scale_unix_time(number) for text, number in numbers.items()}
    if any(at_s is not None and at_s >= YEAR_1980_S for at_s in converted.values()):
        # Beside real times, a small number is not a counter.
        return {
            text: at_s if at_s is not None and at_s >= YEAR_1980_S else compact[text]
            for text, at_s in converted.items()
        }
    return converted


def _parse_compact_date(text: str) -> float | None:
    digits = text.removesuffix(".0")
    pattern = _COMPACT.get(len(digits))
    # Ten digits that begin with 19 are Unix time from 2030 on.
    centuries = ("20",) if len(digits) == 10 else ("19", "20")
    return _apply_pattern(digits, pattern) if pattern and digits.startswith(centuries) else None


def _reject_unclear_digits(lines: Mapping[str, int]) -> None:
    first, line = next(iter(lines.items()))
    width = max(map(len, lines))
    patterns = [
        pattern
        for pattern in _UNCLEAR_COMPACT.get(width, ())
        if all(len(text) >= width - 1 and _apply_pattern(text.zfill(width), pattern) is not None for text in lines)
    ]
    if patterns:
        options = " or ".join(f"--time-format {name}" for name in (*patterns, UNIX))
        message = f"time {quote_value(first)} is ambiguous: it can be a date or seconds since 1970"
        raise TableError(line, f"{message}. Pass {options}")


def _scale_unix_time(number: float) -> float | None:
    """Convert seconds, milliseconds, microseconds or nanoseconds. Their ranges do not overlap."""
    if number < YEAR_2100_S:
        return number
    scaled = (number / per_second for per_second in (1e3, 1e6, 1e9))
    return next((at_s for at_s in scaled if 1e9 <= at_s < YEAR_2100_S), None)


def _convert_dates(lines: Mapping[str, int], time_format: str | None) -> Converted:
    if time_format not in (None, UNIX):
        return {text: parse_date(text, DateOrder(str(time_format))) for text in lines}
    readings = {order: {text: parse_date(text, order) for text in lines} for order in DateOrder}
    day_first, month_first, year_first = readings.values()
    open_texts = [text for text in lines if len({candidate[text] for candidate in readings.values()}) > 1]
    if not open_texts:
        return day_first
    counts = {order: sum(reading[text] is not None for text in open_texts) for order, reading in readings.items()}
    orders = [order for order in DateOrder if counts[order] == max(counts.values())]
    if DateOrder.DAY_FIRST in orders and (day_first == month_first or all(_DOTTED.match(text) for text in open_texts)):
        orders = [order for order in orders if order is not DateOrder.MONTH_FIRST]
    # 17/03/26 is also a valid year-first date, but then the runs lie years apart.
    if any(_measure_span(readings[order]) < _measure_span(year_first) for order in orders):
        orders = [order for order in orders if order is not DateOrder.YEAR_FIRST]
    for text in open_texts:
        if len({readings[order][text] for order in orders}) > 1:
            options = " or ".join(f"--time-format {order}" for order in orders)
            message = f"time {quote_value(text)} is ambiguous: the order of day and month is not clear"
            raise TableError(lines[text], f"{message} from the file. Pass {options}")
    chosen = readings[orders[0]]
    for text in open_texts:
        if chosen[text] is None:
            message = f"time {quote_value(text)} is not {orders[0]}, as the other dates are"
            raise TableError(lines[text], f"{message}. Write all dates in the same order")
    return chosen


def _measure_span(converted: Converted) -> float:
    times = [at_s for at_s in converted.values() if at_s is not None]
    return max(times, default=0) - min(times, default=0)
