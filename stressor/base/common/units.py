"""Parse and format values with units: durations, sizes, percentages and Kubernetes quantities.

Workload parameters, gate limits and result analysis share these parsers, so a literal means the same in all of them.
The `try_parse_*` functions return None and leave the error message to the caller.
"""

import math
import re
from collections.abc import Mapping
from decimal import Decimal

_BYTES_PER_UNIT: dict[str, int] = {
    "B": 1,
    **{prefix + "iB": 1 << 10 * (power + 1) for power, prefix in enumerate(("K", "M", "G", "T"))},
    **{prefix + "B": int(1e3) ** (power + 1) for power, prefix in enumerate(("k", "M", "G", "T"))},
}
# Fifteen digits are exact as a float. Without a bound, 400 digits would overflow to infinity.
_NUMBER = r"(\d{1,15}(?:\.\d+)?)"
_SIZE = re.compile(_NUMBER + r"\s?([A-Za-z]+)")
_PERCENT = re.compile(_NUMBER + r"\s?%")


def try_parse_size(value: object) -> int | None:
    """Parse `64MiB` (powers of 1024) or `64MB` (powers of 1000) to whole bytes; None if invalid."""
    match = _SIZE.fullmatch(value) if isinstance(value, str) else None
    if match is None or match[2] not in _BYTES_PER_UNIT:
        return None
    return round(float(match[1]) * _BYTES_PER_UNIT[match[2]])


def try_parse_percent(value: object) -> float | None:
    """Parse `40%` to 0.4; None if invalid."""
    match = _PERCENT.fullmatch(value) if isinstance(value, str) else None
    return None if match is None else float(match[1]) / 100.0


_QUANTITY = re.compile(r"([+-]?\d{1,30}(?:\.\d*)?(?:[eE][+-]?\d{1,2})?)([a-zA-Z]*)")
_QUANTITY_SCALES: Mapping[str, Decimal] = {
    **{unit: Decimal(10) ** power for unit, power in zip("num", (-9, -6, -3), strict=True)},
    **{unit: Decimal(1000) ** power for power, unit in enumerate(("", "k", "M", "G", "T", "P"))},
    **{f"{unit}i": Decimal(1024) ** (power + 1) for power, unit in enumerate("KMGTP")},
}


def parse_quantity(text: object) -> float | None:
    """Parse a Kubernetes quantity (`1900m`, `16Gi`) to its base unit; None if invalid."""
    match = _QUANTITY.fullmatch(str(text)) if text is not None else None
    if match is None or match[2] not in _QUANTITY_SCALES:
        return None
    return float(Decimal(match[1]) * _QUANTITY_SCALES[match[2]])


# Phase-file literals need a unit, because tools variously read `hold: 10` as seconds, minutes or milliseconds. Only
# zero may omit it.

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
    size = try_parse_size(value)
    if size is None:
        raise ValueError(f"{_quote_value(value)} is not a size: write it like 4KiB, 16MiB or 4GiB")
    return size


def parse_percent(value: object) -> float:
    """Parse `40%` to 0.4. Raises ValueError."""
    if _is_zero(value):
        return 0.0
    fraction = try_parse_percent(value)
    if fraction is None:
        raise ValueError(f"{_quote_value(value)} is not a percentage: write it like 40%")
    return fraction


def parse_plain_number(value: object) -> float:
    """Return a finite number without a unit. Raises ValueError for anything else, including a bool."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise ValueError(f"{_quote_value(value)} is not a number without a unit")
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError(f"{_quote_value(value)} is not a finite number")
    try:
        return float(value)
    except OverflowError as error:
        raise ValueError(f"{_quote_value(value)} is too large") from error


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


# The format `g` is not used directly for display: it turns 2050 at three digits into `2.05e+03`.

_SMALLEST, _LARGEST = 1e-9, 1e15
"""Outside this range a row of zeros is harder to read than an exponent."""


def format_number(value: float | None, digits: int = 6) -> str:
    """Round to `digits` significant digits, but keep all before the point: `0.000012`, `2050`.
    An unknown value is `?`."""
    if value is None:
        return "?"
    text = f"{value:.{digits}g}"
    if "e" not in text or not _SMALLEST <= abs(value) < _LARGEST:
        return text
    return f"{value:.0f}" if abs(value) >= 1 else f"{Decimal(text):f}"


def format_duration_literal(seconds: float) -> str:
    """Format a duration, to the microsecond, so that `parse_duration` reads it: `8h`, `23h58m30s`, `0.5s`."""
    minutes, remainder_s = divmod(round(seconds, 6), 60)
    hours, minutes = divmod(minutes, 60)
    text = ""
    for amount, unit in ((hours, "h"), (minutes, "m"), (remainder_s, "s")):
        if amount:
            text += f"{amount:.6f}".rstrip("0").rstrip(".") + unit
    return text or "0s"


def format_duration(seconds: float) -> str:
    """Show three significant digits, in ms below one second: `0.42 ms`, `38 ms`, `2.05 s`."""
    if abs(seconds) < 0.9995:
        return f"{format_number(seconds * 1000, 3)} ms"
    return f"{format_number(seconds, 3)} s"


def format_amount(value: float, unit: str) -> str:
    """Format a load level with its unit: `1 core`, `2.5 GiB`, `200 requests/s`."""
    if unit == "bytes":
        power = min(4, int(math.log2(max(1.0, value)) // 10))
        return f"{format_number(value / 1024**power, 3)} {('B', 'KiB', 'MiB', 'GiB', 'TiB')[power]}"
    number = format_number(value, 3)
    return f"{number} {unit.removesuffix('s') if number == '1' and unit.isalpha() else unit}".rstrip()


def format_loaded_time(time_s: float) -> str:
    if time_s < 600:
        return f"{time_s:.0f} s"
    hours, minutes = divmod(round(time_s / 60), 60)
    if not hours:
        return f"{minutes} min"
    return f"{hours} h {minutes} min" if minutes else f"{hours} h"
