"""Parse and format values with units: durations, sizes, percentages and Kubernetes quantities.

Workload parameters, gate limits and result analysis share these parsers, so a literal means the same in all of them.
The `try_parse_*` functions return None and leave the error message to the caller.
"""

import math
import re
from collections.abc import Container, Mapping
from decimal import Decimal

_DECIMAL_SCALES = {"": 1, "k": 10**3, "M": 10**6, "G": 10**9, "T": 10**12, "P": 10**15}
_BINARY_SCALES = {"Ki": 2**10, "Mi": 2**20, "Gi": 2**30, "Ti": 2**40, "Pi": 2**50}
_FRACTION_SCALES = {"n": Decimal("1e-9"), "u": Decimal("1e-6"), "m": Decimal("1e-3")}
_MULTIPLE_SCALES = _DECIMAL_SCALES | _BINARY_SCALES
_SIZE_SCALES = _MULTIPLE_SCALES | {f"{suffix}B": scale for suffix, scale in _MULTIPLE_SCALES.items()}
"""Without `m`: as a size, `256m` is a quarter of a byte, and always a mistake for `256Mi`."""
_ALL_SCALES: Mapping[str, int | Decimal] = {**_SIZE_SCALES, **_FRACTION_SCALES}
# The digits are bounded, because 400 of them would overflow to infinity.
_QUANTITY = re.compile(r"([+-]?(?:\d{1,30}(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d{1,2})?)(?:\s?([a-zA-Z]+))?")
_PERCENT = re.compile(r"(\d{1,15}(?:\.\d+)?)\s?%")


def parse_quantity(value: object, suffixes: Container[str] = _ALL_SCALES) -> float | None:
    """Parse a Kubernetes quantity (`1900m`, `.5Gi`, `1e3`) to its base unit; None if invalid.

    A size may also end in `B`, as in `256MiB`. `suffixes` narrows the accepted ones; the empty one is a plain number.
    """
    match = _QUANTITY.fullmatch(str(value))
    if match is None:
        return None
    number, suffix = match.groups("")
    if suffix not in suffixes:
        return None
    return float(Decimal(number) * _ALL_SCALES[suffix])


def try_parse_size(value: object) -> int | None:
    """Parse `64Mi` or `64MiB` (powers of 1024), `64M` or `64MB` (powers of 1000) or a number to whole bytes."""
    size_bytes = parse_quantity(value, _SIZE_SCALES)
    if size_bytes is None or size_bytes < 0:
        return None
    return round(size_bytes)


def try_parse_number(value: object) -> int | float | None:
    """Parse a quantity without a suffix, such as `1e3` or `"1000"`. A whole number becomes an int."""
    number = parse_quantity(value, suffixes=("",))
    if number is not None and number.is_integer():
        return int(number)
    return number


def try_parse_percent(value: object) -> float | None:
    """Parse `40%` to 0.4; None if invalid."""
    match = _PERCENT.fullmatch(value) if isinstance(value, str) else None
    return None if match is None else float(match[1]) / 100.0


# A duration needs a unit, because tools variously read `hold: 10` as seconds, minutes or milliseconds. Only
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
    number = try_parse_number(value) if isinstance(value, str) else value
    if isinstance(number, bool) or not isinstance(number, int | float):
        raise ValueError(f"{_quote_value(value)} is not a number without a unit: write it like 1000 or 0.5")
    if isinstance(number, float) and not math.isfinite(number):
        raise ValueError(f"{_quote_value(value)} is not a finite number")
    try:
        return float(number)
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


def format_amount(value: float, unit: str, digits: int = 3) -> str:
    """Format a load level with its unit: `1 core`, `2.5 GiB`, `200 requests/s`."""
    if unit == "bytes":
        power = min(4, int(math.log2(max(1.0, value)) // 10))
        return f"{format_number(value / 1024**power, digits)} {('B', 'KiB', 'MiB', 'GiB', 'TiB')[power]}"
    number = format_number(value, digits)
    return f"{number} {unit.removesuffix('s') if number == '1' and unit.isalpha() else unit}".rstrip()


def format_loaded_time(time_s: float) -> str:
    if time_s < 600:
        return f"{time_s:.0f} s"
    hours, minutes = divmod(round(time_s / 60), 60)
    if not hours:
        return f"{minutes} min"
    return f"{hours} h {minutes} min" if minutes else f"{hours} h"
