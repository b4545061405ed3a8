"""The registry of workload kinds, and of the analysis that evaluates each kind's evidence after a run."""

from collections.abc import Callable, Iterable, Mapping

from stressor.model import ParamValue, Step
from stressor.workloads import (
    api,
    control_plane,
    cpu,
    density,
    disk,
    isolation,
    memory,
    network,
    soak,
    soak_disk,
)
from stressor.workloads.base import Workload

WORKLOADS: tuple[Workload, ...] = (
    cpu,
    disk,
    isolation,
    memory,
    network,
    control_plane,
    api,
    density,
    soak,
    soak_disk,
)


def workload(kind: str) -> Workload:
    """Return the workload for a phase's `kind`. Raise KeyError if there is none."""
    for one in WORKLOADS:
        if kind == one.KIND:
            return one
    raise KeyError(kind)


def pods_of(steps: Iterable[Step]) -> int:
    """Return the number of pods that these steps create on all nodes."""
    return sum(len(one.nodes) * workload(one.kind).needs(one.params).pods for one in steps if not on_host(one))


Share = Callable[[Mapping[str, ParamValue], int], Mapping[str, ParamValue]]
"""Returns the parameters that divide one node's load among several. Raises ValueError if it does not divide."""

SHARED: Mapping[str, Share] = {cpu.KIND: cpu.shared}
"""The kinds that support placement in turns."""

COMING_S: Mapping[str, float] = {density.KIND: density.COMING_S}
"""The extra deadline, beyond warm-up and hold, for kinds whose pods start one by one."""


SOAKS = frozenset({soak.KIND, soak_disk.KIND})
"""Long-running kinds, which start only if the inventory declares its bystanders."""


def on_host(step: Step) -> bool:
    """Whether the step's load runs without a pod: a program on a host, or API requests."""
    return workload(step.kind).needs(step.params).on_host
