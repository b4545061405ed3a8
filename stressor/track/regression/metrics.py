"""How each stored measurement is judged: whether it decides, which direction is worse, and its smallest step."""

import re
from collections.abc import Collection
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import lru_cache

from stressor.base.common.series_names import split_condition
from stressor.base.stats.changepoint import WorseDirection
from stressor.measure.workloads.registry import WORKLOADS_BY_KIND
from stressor.track.history.model import CAPACITY_PREFIX, PROMETHEUS_PREFIXES

RUNTIME_CPU = "runtime_cpu_per_start_s"
RATIO_NUMERATORS = {
    "startup_to_runtime_cpu_ratio": "startup_mean_s",
    "kubelet_to_runtime_cpu_ratio": "kubelet_cpu_per_start_s",
}
"""Each of these ratios divides a measurement by RUNTIME_CPU, which a slow machine raises about as much."""


class Evidence(StrEnum):
    """A TIME, or a rate, follows the machine's speed. A COUNT of work does not, nor a process's SHARE of CPU time."""

    TIME = "time"
    COUNT = "count"
    SHARE = "share"
    OTHER = "other"


@dataclass(frozen=True, slots=True)
class Metric:
    """`step` is the smallest change that is worse, as a share of the level, and `precision` the same in its unit.

    `assumed_variation` is the coefficient of variation that stands in until a cluster's own is known.
    A cost for each start that `grows_with_pods` is higher on a fuller node, at most in proportion to its pods.
    """

    title: str
    evidence: Evidence
    assumed_variation: float
    step: float = 0.1
    precision: float = 0.0
    worse: WorseDirection = WorseDirection.EITHER
    grows_with_pods: bool = False


_TIME_VARIATION, _COUNT_VARIATION = 0.2, 0.03
_ALLOCATION_STEP = 0.25
"""A healthy upgrade, from kubelet 1.32.3 to 1.34.3, raised the allocated bytes by 15 %."""
_MEMORY_STEP = 0.5
"""A healthy kubelet's memory grows by 40 % over its first dozen fills."""


def _declare_time(title: str) -> Metric:
    return Metric(title, Evidence.TIME, _TIME_VARIATION)


def _declare_allocation(title: str) -> Metric:
    return Metric(title, Evidence.COUNT, _COUNT_VARIATION, _ALLOCATION_STEP)


def _declare_memory(title: str) -> Metric:
    return Metric(title, Evidence.OTHER, 0.15, _MEMORY_STEP)


_METRICS_BY_PATTERN = {
    "kubelet_allocated_per_start_bytes": replace(_declare_allocation("kubelet's allocation"), grows_with_pods=True),
    "apiserver_allocated_per_request_bytes": _declare_allocation("API servers' allocation"),
    "etcd_allocated_per_request_bytes": _declare_allocation("etcd's allocation"),
    "kubelet_api_requests_per_start_count": Metric("kubelet's API requests", Evidence.COUNT, _COUNT_VARIATION),
    "startup_mean_s": _declare_time("start time"),
    "pod_starts_per_s": _declare_time("starts a second"),
    "kubelet_cpu_per_start_s": _declare_time("kubelet's CPU time"),
    RUNTIME_CPU: _declare_time("runtime's CPU time"),
    "apiserver_cpu_per_request_s": _declare_time("API servers' CPU time"),
    "etcd_cpu_per_request_s": _declare_time("etcd's CPU time"),
    "startup_to_runtime_cpu_ratio": Metric("start time over runtime's CPU time", Evidence.TIME, 0.07),
    "kubelet_to_runtime_cpu_ratio": Metric("kubelet's over runtime's CPU time", Evidence.SHARE, 0.07),
    "kubelet_memory_bytes": _declare_memory("kubelet's memory"),
    "runtime_memory_bytes": _declare_memory("runtime's memory"),
    "fill_reached_ratio": Metric("share of pods started", Evidence.OTHER, _COUNT_VARIATION),
    ".+_(memory|resident)_bytes": _declare_memory(""),
    f"{CAPACITY_PREFIX}.+": Metric("capacity", Evidence.OTHER, 0.1),
    # A share of lost packets is usually zero, where no relative step exists.
    ".+_lost_ratio": Metric("", Evidence.OTHER, _TIME_VARIATION, precision=0.01),
    # Requests queue on a slower machine, so their latency varies more than CPU time does.
    r".+_p\d\d_s": Metric("", Evidence.TIME, 0.3),
    ".+_(s|iops|bps)": _declare_time(""),
    ".*": Metric("", Evidence.OTHER, _TIME_VARIATION),
}
"""The first match of a name without its condition wins. Without a title, the name is shown."""
_DIRECTION_BY_UNIT = {"_(?:per_s|iops|bps|cores)": WorseDirection.LOWER, "_(?:s|ratio|count)": WorseDirection.HIGHER}
"""The first match wins."""


@lru_cache(maxsize=4096)
def find_metric(kind: str, name: str, default_worse: WorseDirection = WorseDirection.EITHER) -> Metric:
    """Return the rules for the measurement `name` of a phase of this kind."""
    _, bare_name = split_condition(name)
    metric = next(item for pattern, item in _METRICS_BY_PATTERN.items() if re.fullmatch(pattern, bare_name, re.DOTALL))
    title = metric.title if metric.title and name == bare_name else name
    return replace(metric, title=title, worse=infer_worse_direction(name, kind) or default_worse)


@lru_cache(maxsize=4096)
def is_deciding(kind: str, name: str, measured: Collection[str] = ()) -> bool:
    """Return whether the measurement `name` of a phase of this kind can be a regression.

    `measured` is hashable, and names the measurements that can be judged: a steadier one may replace this one.
    """
    if name.startswith((CAPACITY_PREFIX, *PROMETHEUS_PREFIXES.values())):
        return True
    workload = WORKLOADS_BY_KIND.get(kind)
    # Another release may have stored a kind that this one lacks. Nothing of it is dismissed (I11).
    return workload is None or workload.is_deciding(name, measured)


def infer_worse_direction(name: str, kind: str = "") -> WorseDirection | None:
    """Return the direction that the workload `kind` declares for a measurement, or else that of its unit, if any."""
    if name.startswith(CAPACITY_PREFIX):
        return WorseDirection.LOWER
    for direction, prefix in PROMETHEUS_PREFIXES.items():
        if name.startswith(prefix):
            return direction
    workload = WORKLOADS_BY_KIND.get(kind)
    by_suffix = (*(workload.worse_directions.items() if workload else ()), *_DIRECTION_BY_UNIT.items())
    return next((direction for suffix, direction in by_suffix if re.search(rf"(?:{suffix})\Z", name)), None)
