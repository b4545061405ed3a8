"""Tell the measurements that can be a regression from those that are only context."""

from collections.abc import Collection

from stressor.history.model import CAPACITY_PREFIX, PROMETHEUS_PREFIXES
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
