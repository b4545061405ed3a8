"""Validate the fields of other tools' JSON documents."""

import math
from collections.abc import Mapping
from typing import Any

from stressor.track.tables.dates import DateOrder, parse_date
from stressor.track.tables.model import TableError, quote_value
from stressor.track.tables.numbers import is_missing
from stressor.track.tables.times import YEAR_10000_S


def require_number(value: object, field: str, line: int) -> float | None:
    """Return a number, which may be written as text; None if not measured. Raises TableError."""
    if is_missing(value):
        return None
    try:
        if isinstance(value, int | float | str) and not isinstance(value, bool):
            return float(value)
    except OverflowError:
        return math.inf
    except ValueError:
        pass
    raise TableError(line, f"{quote_value(field)} is {quote_value(value)}, not a number. Restore the file")


def require_time(value: object, field: str, line: int) -> float:
    """Return the Unix time of a date, or of a number of seconds. Raises TableError."""
    at_s = parse_date(value, DateOrder.YEAR_FIRST) if isinstance(value, str) else value
    if isinstance(at_s, bool) or not isinstance(at_s, int | float) or not 0 <= at_s < YEAR_10000_S:
        raise TableError(line, f"{quote_value(field)} is {quote_value(value)}, not a time. Restore the file")
    return float(at_s)


def require_object(value: object, field: str, line: int) -> dict[str, Any]:
    """Return a JSON object; an empty one for null. Raises TableError."""
    if value is not None and not isinstance(value, dict):
        raise TableError(line, f"{quote_value(field)} is not a JSON object. Restore the file")
    return value or {}


def require_array(value: object, field: str, line: int) -> list[Any]:
    """Return a JSON array; an empty one for null. Raises TableError."""
    if value is not None and not isinstance(value, list):
        raise TableError(line, f"{quote_value(field)} is not a JSON array. Restore the file")
    return value or []


def select_labels(fields: Mapping[str, object]) -> dict[str, str]:
    """Return the fields that are text, numbers or booleans, as text."""
    return {name: str(value) for name, value in fields.items() if isinstance(value, str | int | float)}
