"""The declaration of a metric: what regression detection needs to know about the measurements of one name."""

import re
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from stressor.base.stats.changepoint import WorseDirection

HIGHER, LOWER, EITHER = WorseDirection.HIGHER, WorseDirection.LOWER, WorseDirection.EITHER
BASELINE_LABEL, QUIET_LABEL = "baseline", "quiet"
"""The conditions of measurements without load, which never decide."""


class Evidence(StrEnum):
    """A TIME, or a rate, follows the machine's speed. A COUNT of work does not, nor a process's SHARE of CPU time."""

    TIME = "time"
    COUNT = "count"
    SHARE = "share"
    OTHER = "other"


class MetricType(NamedTuple):
    """`step` is the smallest change that is worse, as a share of the level, and `precision` the same in its unit.

    `assumed_variation` is the coefficient of variation that stands in until a cluster's own is known.
    """

    evidence: Evidence
    assumed_variation: float
    step: float = 0.1
    precision: float = 0.0


TIME = MetricType(Evidence.TIME, 0.2)
PERCENTILE = MetricType(Evidence.TIME, 0.3)
"""Requests queue on a slower machine, so their latency varies more than CPU time does."""
WORK_COUNT = MetricType(Evidence.COUNT, 0.03)
ALLOCATION = MetricType(Evidence.COUNT, 0.03, step=0.25)
"""A healthy upgrade, from kubelet 1.32.3 to 1.34.3, raised the allocated bytes by 15 %."""
MEMORY = MetricType(Evidence.OTHER, 0.15, step=0.5)
"""A healthy kubelet's memory grows by 40 % over its first dozen fills."""
LOSS = MetricType(Evidence.OTHER, 0.2, precision=0.01)
"""A share of lost packets is usually zero, where no relative step exists."""
OTHER = MetricType(Evidence.OTHER, 0.2)
CPU_RATIO = MetricType(Evidence.SHARE, 0.07)


@dataclass(frozen=True, slots=True)
class Metric:
    """The analysis takes a measurement's name from here, and its workload lists the metric in `Tracking.metrics`."""

    name: str
    """It ends in the unit, and is a key in the history. The analysis fills in each `{part}` with `str.format`."""
    worse: WorseDirection
    type: MetricType
    title: str = ""
    """Without a title, the name is shown."""
    decides: bool = False
    """Whether it can be a regression. If not, it is context."""
    replaced_by: Metric | None = None
    """A steadier metric. While that is measured, this one is context."""
    grows_with_pods: bool = False
    """Whether this cost for each start is higher on a fuller node, at most in proportion to its pods."""
    profiled: str = ""
    """The component whose allocation profile shows where this count grew."""
    ratio_of: tuple[Metric, Metric] | None = None
    """Regression detection divides the first by the second, which a slow machine raises about as much."""
    ratio_source: str = "two measurements of the phase"
    """Acknowledgements store it as part of the ratio's key."""
    is_optional: bool = False
    """Whether a healthy run can lack it, as one without a knee does."""

    def has_name(self, name: str) -> bool:
        """Return whether a measurement is of this metric. A condition, such as "at 2 cores: ", may come first."""
        parts = map(re.escape, re.split(r"\{\w+\}", self.name))
        return re.fullmatch(f"(.+: )?{'.+'.join(parts)}", name, re.DOTALL) is not None

    def is_deciding(self, name: str) -> bool:
        return self.decides and self.has_name(name) and not name.startswith((BASELINE_LABEL, QUIET_LABEL))


CAPACITY = Metric("capacity_{unit}", LOWER, MetricType(Evidence.OTHER, 0.1), "capacity", decides=True)
"""The capacity of a phase of any kind."""
CEILING_LATENCY = Metric("at the ceiling: probe_p50_s", HIGHER, PERCENTILE, decides=True, is_optional=True)
"""The latency of a search that held its ceiling. Its answer could not show that the cluster became slower."""


class Unit(NamedTuple):
    """What the end of a name says. `worse` and `type` apply to a measurement that has no declaration."""

    suffix: str
    symbol: str
    worse: WorseDirection | None
    type: MetricType


_UNITS = (
    Unit("_bytes_per_s", "B/s", LOWER, TIME),
    Unit("_(per_s|iops)", "1/s", LOWER, TIME),
    Unit("_bps", "bit/s", LOWER, TIME),
    Unit("_(memory|resident)_bytes", "B", None, MEMORY),
    Unit("_bytes", "B", None, OTHER),
    Unit("_cores", "cores", LOWER, OTHER),
    Unit(r"_p\d\d_s", "s", HIGHER, PERCENTILE),
    Unit("_s", "s", HIGHER, TIME),
    Unit("_lost_ratio", "", HIGHER, LOSS),
    Unit("_(ratio|count)", "", HIGHER, OTHER),
    Unit("", "", None, OTHER),
)
"""The first match wins."""


def find_unit(name: str) -> Unit:
    return next(unit for unit in _UNITS if re.search(rf"{unit.suffix}\Z", name))
