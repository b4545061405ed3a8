"""Parse and format values with units: durations, sizes, percentages and Kubernetes quantities.

Workload parameters, gate limits and result analysis share these parsers, so a literal means the same in all of them.
The `try_parse_*` functions return None and leave the error message to the caller.
"""

import re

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
