"""Tell the measurements that can be a regression from those that are only context, and which direction is worse."""

import re
from collections.abc import Collection

from stressor.history.model import CAPACITY_PREFIX, PROMETHEUS_PREFIXES
from stressor.stats.changepoint import WorseDirection
from stressor.workloads.registry import WORKLOADS_BY_KIND


def is_deciding(kind: str, name: str, measured: Collection[str] = ()) -> bool:
    """Return whether the measurement `name` of a phase of this kind can be a regression.

    `measured` names the phase's measurements that have a value: a steadier one may replace this one.
    """
    if name.startswith((CAPACITY_PREFIX, *PROMETHEUS_PREFIXES.values())):
        return True
    workload = WORKLOADS_BY_KIND.get(kind)
    # Another release may have stored a kind that this one lacks. Nothing of it is dismissed (I11).
    return workload is None or workload.is_deciding(name, measured)


_DIRECTION_BY_UNIT = {"_(?:per_s|iops|bps|cores)": WorseDirection.LOWER, "_(?:s|ratio|count)": WorseDirection.HIGHER}
"""The first match wins."""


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


def get_min_change_ratio(name: str, kind: str) -> float:
    """Return the smallest change that the workload `kind` declares for a measurement, or 0."""
    ratios = WORKLOADS_BY_KIND[kind].min_change_ratios if kind in WORKLOADS_BY_KIND else {}
    return next((ratio for pattern, ratio in ratios.items() if re.fullmatch(pattern, name)), 0.0)
