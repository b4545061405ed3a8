"""Phase-file literals need a unit, because tools variously read `hold: 10` as seconds, minutes or milliseconds. Only
zero may omit it."""

import math
import re

from stressor import literals

_SECONDS_PER_UNIT = {"us": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
_DURATION_PART = re.compile(r"(\d+(?:\.\d+)?)(us|ms|s|m|h)")
_DURATION = re.compile(r"(?:\d+(?:\.\d+)?(?:us|ms|s|m|h))+")


def parse_duration(value: object) -> float:
    """Parse `90s` or `1h30m` to seconds. Raises ValueError."""
    if _is_zero(value):
        return 0.0
    if isinstance(value, str) and _DURATION.fullmatch(value):
        seconds = sum(float(n) * _SECONDS_PER_UNIT[unit] for n, unit in _DURATION_PART.findall(value))
        # Reject a value that overflows to infinity, in seconds or in milliseconds.
        if math.isfinite(seconds * 1000):
            return seconds
    raise ValueError(f"{_quote_value(value)} is not a duration: write it like 90s, 10m or 2h")


def parse_size(value: object) -> int:
    """Parse `4GiB` or `500MB` to bytes. Raises ValueError."""
    if _is_zero(value):
        return 0
    size = literals.try_parse_size(value)
    if size is None:
        raise ValueError(f"{_quote_value(value)} is not a size: write it like 4KiB, 16MiB or 4GiB")
    return size


def parse_percent(value: object) -> float:
    """Parse `40%` to 0.4. Raises ValueError."""
    if _is_zero(value):
        return 0.0
    fraction = literals.try_parse_percent(value)
    if fraction is None:
        raise ValueError(f"{_quote_value(value)} is not a percentage: write it like 40%")
    return fraction


def parse_plain_number(value: object) -> float:
    """Return a finite number without a unit. Raises ValueError for anything else, including a bool."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise ValueError(f"{_quote_value(value)} is not a number without a unit")
    if value != value or value in (float("inf"), float("-inf")):
        raise ValueError(f"{_quote_value(value)} is not a finite number")
    return float(value)


def parse_signal_limit(signal: str, value: object) -> float:
    """Parse a gate's limit in the unit that the signal's name ends in. Raises ValueError.

    The suffixes are `_s`, `_bytes` and `_ratio`. Any other signal is a count and takes a plain number.
    """
    if signal.endswith("_ratio"):
        return parse_percent(value)
    if signal.endswith("_bytes"):
        return float(parse_size(value))
    if signal.endswith("_s") and not signal.endswith("_per_s"):
        return parse_duration(value)
    return parse_plain_number(value)


def _is_zero(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and value == 0


def _quote_value(value: object) -> str:
    return "an empty value" if value is None else f"`{value}`"
