"""Line and bar charts, as `plots.html.j2` draws them. They know nothing of runs or phases.

Positions are fractions of an axis that starts at 0.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass

from stressor.base.common.text import format_elapsed
from stressor.measure.report.formats.html.misses import MissMarks

Formatter = Callable[[float], str]
QUIET_SHARE = 0.5
"""A chart whose values all stay below this share of their limit is collapsed. This decides no verdict."""
_CLOCK_STEPS_S = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200)
_MAX_INTERVALS = 5
"""More labels would overlap on a phone."""


@dataclass(frozen=True, slots=True)
class Axis:
    """From 0 to `end`. `ticks` are (value, label)."""

    end: float
    ticks: tuple[tuple[float, str], ...]

    def locate(self, value: float, *, flip: bool = False) -> str:
        """Return the position in per cent, clamped to the axis. `flip` measures from its end, as SVG's y does."""
        share = min(1.0, max(0.0, value / self.end))
        return f"{100 * (1 - share if flip else share):.2f}%"


@dataclass(frozen=True, slots=True)
class Point:
    """A value with its interval, if known. `text` is its tooltip. No line leads to a point `after_gap`."""

    x: float
    y: float
    text: str
    low: float | None = None
    high: float | None = None
    after_gap: bool = False


@dataclass(frozen=True, slots=True)
class Marker:
    """A labelled line at `value`, or a band from `start` to `value`."""

    value: float
    label: str
    start: float | None = None


@dataclass(frozen=True, slots=True)
class LineChart:
    """Named lines. `limit` is on the y axis and `band` and `mark` on the x axis.

    Failed and slow requests are `misses` on an axis of time, and `crosses` on an axis of load.
    A chart in which nothing happened is collapsed, and its `quiet_note` says so.
    """

    title: str
    caption: str
    x_label: str
    x: Axis
    y: Axis
    lines: tuple[tuple[str, tuple[Point, ...]], ...]
    limit: Marker | None = None
    band: Marker | None = None
    misses: tuple[MissMarks, ...] = ()
    crosses: tuple[Marker, ...] = ()
    mark: Marker | None = None
    quiet_note: str = ""


@dataclass(frozen=True, slots=True)
class Bar:
    """`text` is the value in words. An unknown value has no bar."""

    label: str
    value: float | None
    text: str
    colour: int = 0
    low: float | None = None
    high: float | None = None


@dataclass(frozen=True, slots=True)
class BarChart:
    """Named groups of horizontal bars on one axis."""

    title: str
    caption: str
    axis: Axis
    groups: tuple[tuple[str, tuple[Bar, ...]], ...]
    limit: Marker | None = None


def build_axis(highest: float, format_tick: Formatter, unit: float = 1.0) -> Axis:
    """Build an axis that includes `highest` and has ticks at round multiples of `unit`."""
    highest = highest / unit if 1e-12 < highest / unit < 1e300 else 1.0
    power = 10.0 ** math.floor(math.log10(highest / _MAX_INTERVALS))
    step = next(power * factor for factor in (1, 2, 5, 10, 20) if power * factor * _MAX_INTERVALS >= highest)
    values = [index * step * unit for index in range(math.ceil(highest / step - 1e-9) + 1)]
    return Axis(values[-1], tuple((value, format_tick(value) if value else "0") for value in values))


def choose_time_step(length_s: float) -> int:
    """Return a round number of seconds between the ticks of a time axis."""
    days_s = 86400 * math.ceil(length_s / 86400 / _MAX_INTERVALS)
    return next((step_s for step_s in _CLOCK_STEPS_S if step_s * _MAX_INTERVALS >= length_s), days_s)


def build_time_axis(end_s: float) -> Axis:
    """Build an axis that ends at `end_s` and has ticks at round times."""
    end_s = max(1.0, end_s)
    step_s = choose_time_step(end_s)
    times_s = (float(index * step_s) for index in range(int(end_s / step_s) + 1))
    return Axis(end_s, tuple((at_s, format_elapsed(at_s)) for at_s in times_s))
