"""Split a cell such as `780 ms` into number and unit, and find the unit that a whole column shares.

One cell often leaves its unit open: `5m` is five minutes beside `30s`, and 0.005 beside `2`. The spellings are those
of Go's durations, Kubernetes quantities, `docker stats` and Grafana's value formats.
"""

import re
from collections.abc import Collection
from functools import lru_cache
from typing import NamedTuple

SECONDS, BYTES = "s", "B"

_DURATION_NAMES = {
    1e-9: "ns nsec nanosecond nanoseconds",
    1e-6: "us µs μs usec microsecond microseconds",
    1e-3: "ms msec msecs millisecond milliseconds",
    1: "s sec secs second seconds",
    60: "m min mins minute minutes",
    3600: "h hr hrs hour hours",
    86400: "d day days",
    604800: "week weeks",
    31536000: "year years",
}
_SECONDS_PER_UNIT = {name: float(scale) for scale, names in _DURATION_NAMES.items() for name in names.split()}
_BINARY_PREFIXES = {"Ki": 2.0**10, "Mi": 2.0**20, "Gi": 2.0**30, "Ti": 2.0**40, "Pi": 2.0**50}
_LARGE_PREFIXES = {"k": 1e3, "K": 1e3, "M": 1e6, "Mil": 1e6, "G": 1e9, "Bil": 1e9, "T": 1e12, "Tri": 1e12, "P": 1e15}
_SMALL_PREFIXES = {"m": 1e-3, "u": 1e-6, "µ": 1e-6, "μ": 1e-6, "n": 1e-9}
_LOWER_CASE_SIZES = {"m": 1e6, "g": 1e9, "t": 1e12}
"""There are no millibytes: `900mb` is megabytes."""
_PREFERRED_UNITS = ("", SECONDS, BYTES, "B/s", "b/s", "bps")

_QUANTITY = re.compile(
    r"(?P<number>[+\-−]?[.,]?\d(?:[\d.,'’ \u00a0\u202f]*\d)?(?:[eE][+-]?\d+)?)\s*"
    r"(?P<unit>[A-Za-zµμΩ%°/$€£][A-Za-zµμΩ%°/ ]{0,19})"
)
_CURRENCY = re.compile(r"(?P<unit>[$€£]) ?(?P<number>\d[\d.,]*)(?P<prefix>[KM]?)")
_DURATION_PART = re.compile(r"(\d+(?:\.\d+)?) ?([a-zµμ]+)[,: ]*")
_CLOCK = re.compile(r"(?:(\d+):)?(\d+):([0-5]\d(?:\.\d+)?)")
_MAX_LENGTH = 60


class Quantity(NamedTuple):
    """`number` is text if its decimal mark is still open."""

    number: str | float
    unit: str


def split_quantity(text: str) -> Quantity | None:
    """Return the number and unit of `1.25 s`, `1m20s`, `0:20:01` or `$3.50`; None for other text."""
    # `2xlarge` is an instance type.
    if len(text) > _MAX_LENGTH or text.endswith("xlarge"):
        return None
    if quantity := _QUANTITY.fullmatch(text):
        return Quantity(quantity["number"], quantity["unit"])
    if currency := _CURRENCY.fullmatch(text):
        return Quantity(currency["number"], currency["prefix"] + currency["unit"])
    if clock := _CLOCK.fullmatch(text):
        hours, minutes, seconds = clock.groups("0")
        return Quantity(int(hours) * 3600 + int(minutes) * 60 + float(seconds), SECONDS)
    parts = _DURATION_PART.findall(text)
    is_duration = bool(parts) and not _DURATION_PART.sub("", text)
    if is_duration and all(unit in _SECONDS_PER_UNIT for _, unit in parts):
        return Quantity(sum(float(number) * _SECONDS_PER_UNIT[unit] for number, unit in parts), SECONDS)
    return None


@lru_cache(maxsize=1024)
def list_scales(unit: str) -> dict[str, float]:
    """Map each unit that `unit` can be converted to, to the factor. The unit of a plain number is empty."""
    scales = {unit: 1.0}
    if unit.lower() in ("byte", "bytes"):
        return {BYTES: 1.0}
    if len(unit) > 3 and unit.isalpha():
        scales[unit.removesuffix("s")] = 1.0
    is_size = unit[1:2] in ("b", "B")
    prefixes = {**_BINARY_PREFIXES, **_LARGE_PREFIXES, **(_LOWER_CASE_SIZES if is_size else _SMALL_PREFIXES)}
    for prefix, scale in prefixes.items():
        if unit.startswith(prefix):
            scales[unit.removeprefix(prefix).strip()] = scale
    if unit in _BINARY_PREFIXES:
        scales[BYTES] = _BINARY_PREFIXES[unit]
    duration_name = unit.lower() if len(unit) > 1 else unit
    if duration_name in _SECONDS_PER_UNIT:
        scales[SECONDS] = _SECONDS_PER_UNIT[duration_name]
    return scales


def find_common_unit(units: Collection[str]) -> str | None:
    """Return the unit that all of `units` can be converted to, or None."""
    if not units:
        return ""
    # Beside thousands, `m` can also mean millions.
    if "m" in units and ("k" in units or "K" in units):
        return None
    common = set.intersection(*(set(list_scales(unit)) for unit in units))
    for unit in _PREFERRED_UNITS:
        if unit in common:
            return unit
    # The longest removes the fewest letters: `nodes` are not nano-`odes`.
    return max(sorted(common), key=len, default=None)
