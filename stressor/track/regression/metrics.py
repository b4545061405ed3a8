"""Find the metric of a stored measurement: its workload's declaration, or else what its name says."""

from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import lru_cache

from stressor.base.stats.changepoint import WorseDirection
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.workloads.base.metric import CAPACITY, CEILING_LATENCY, Metric, find_unit
from stressor.track.history.model import PROMETHEUS_PREFIXES


@lru_cache(maxsize=4096)
def find_metric(kind: str, name: str, default_worse: WorseDirection = WorseDirection.EITHER) -> Metric:
    """Return the metric of the measurement `name` of a phase of this kind, with a title."""
    unit = find_unit(name)
    for direction, prefix in PROMETHEUS_PREFIXES.items():
        if name.startswith(prefix):
            return Metric(name, direction, unit.type, name, decides=True)
    workload = WORKLOADS_BY_KIND.get(kind)
    for metric in (CAPACITY, CEILING_LATENCY, *(workload.tracking.metrics if workload else ())):
        if metric.has_name(name):
            # A title does not tell the conditions of one metric apart.
            title = metric.title if metric.title and ": " not in name else name
            return replace(metric, title=title, decides=metric.is_deciding(name))
    # Another release may have stored a kind that this one lacks. Nothing of it is dismissed (I11).
    return Metric(name, unit.worse or default_worse, unit.type, name, decides=workload is None)


@lru_cache(maxsize=4096)
def is_deciding(kind: str, name: str, measured: Collection[str] = ()) -> bool:
    """Return whether the measurement `name` of a phase of this kind can be a regression.

    `measured` is hashable, and names the measurements that can be judged: a steadier one may replace this one.
    """
    metric = find_metric(kind, name)
    if metric.replaced_by is not None and any(map(metric.replaced_by.is_deciding, measured)):
        return False
    return metric.decides


@lru_cache(maxsize=256)
def find_ratio_parts(kind: str, names: tuple[str, ...]) -> Mapping[str, tuple[str, str]]:
    """Return the ratios that these measurements give, each with the names of its numerator and its divisor."""
    ratios = {}
    workload = WORKLOADS_BY_KIND.get(kind)
    for metric in workload.tracking.metrics if workload else ():
        if metric.ratio_of is not None:
            numerators, divisors = (list(filter(part.is_deciding, names)) for part in metric.ratio_of)
            if len(numerators) == len(divisors) == 1:
                ratios[metric.name] = (numerators[0], divisors[0])
    return ratios
