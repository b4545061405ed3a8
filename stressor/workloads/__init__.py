"""Kinds of load. A workload is one module that owns its parameters, command line, pod needs,
default gates and the reading of its tool's output; `job` is the only builder of Jobs.
"""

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
    """The workload that a phase's `kind` names. Raises KeyError when there is none."""
    for one in WORKLOADS:
        if kind == one.KIND:
            return one
    raise KeyError(kind)


def pods_of(steps: Iterable[Step]) -> int:
    """How many pods these steps make, on all of their nodes together."""
    return sum(len(one.nodes) * workload(one.kind).needs(one.params).pods for one in steps if not on_host(one))


Share = Callable[[Mapping[str, ParamValue], int], Mapping[str, ParamValue]]
"""The parameters that each of so many nodes gets in place of the phase's own, so that all together
carry what one alone would. Raises ValueError when they do not divide."""

SHARED: Mapping[str, Share] = {cpu.KIND: cpu.shared}
"""The kinds of load that can be placed in turns."""

COMING_S: Mapping[str, float] = {density.KIND: density.COMING_S}
"""What a deadline has to leave beside warm-up and hold, for kinds whose pods come up one by one."""


SOAKS = frozenset({soak.KIND, soak_disk.KIND})
"""Load that goes on for hours: it starts only when somebody has named the neighbours that it may
hurt."""


def on_host(step: Step) -> bool:
    """Is the step's load no pod: a program on its host, or requests to the API server there?"""
    return workload(step.kind).needs(step.params).on_host
