"""The format `g` is not used directly for display: it turns 2050 at three digits into `2.05e+03`."""

from decimal import Decimal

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


def format_duration(seconds: float) -> str:
    """Show three significant digits, in ms below one second: `0.42 ms`, `38 ms`, `2.05 s`."""
    if abs(seconds) < 0.9995:
        return f"{format_number(seconds * 1000, 3)} ms"
    return f"{format_number(seconds, 3)} s"
