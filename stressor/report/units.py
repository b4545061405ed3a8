import math

from stressor.formatting import format_duration, format_number
from stressor.report.lines import format_compact


def format_signal_value(name: str, value: float | None) -> str:
    """Format a value in the unit that its signal's name ends in: `38 ms`, `1.26 s`, `4.1 %`; `?` if unknown."""
    if value is None:
        return "?"
    if name.endswith("_ratio"):
        return f"{format_number(value * 100, 3)} %"
    if name.endswith("_s") and not name.endswith("_per_s"):
        return format_duration(value) if abs(value) < 0.9995 else f"{format_compact(round(value, 2))} s"
    return format_compact(value)


def format_elapsed(span_s: float) -> str:
    """Format as `3:07`, or `1:03:07` from one hour up."""
    if not math.isfinite(span_s):
        return "?"
    minutes, seconds = divmod(round(span_s), 60)
    hours, minutes = divmod(minutes, 60)
    return f"{hours}:{minutes:02}:{seconds:02}" if hours else f"{minutes}:{seconds:02}"
