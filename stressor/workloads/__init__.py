"""The registry of workload kinds, and of the analysis that evaluates each kind's evidence after a run."""

from collections.abc import Callable, Iterable, Mapping

from stressor.model import ParamValue, Step
from stressor.workloads import api, control_plane, cpu, density, disk, isolation, memory, network, soak, soak_disk
from stressor.workloads.base import Workload

WORKLOADS: tuple[Workload, ...] = (cpu, disk, isolation, memory, network, control_plane, api, density, soak, soak_disk)


def get_workload(kind: str) -> Workload:
    """Return the workload for a phase's `kind`. Raise KeyError if there is none."""
    for candidate in WORKLOADS:
        if kind == candidate.KIND:
            return candidate
    raise KeyError(kind)


def count_step_pods(steps: Iterable[Step]) -> int:
    """Return the number of pods that these steps create on all nodes."""
    return sum(
        len(step.nodes) * get_workload(step.kind).get_requirements(step.params).pods
        for step in steps
        if not is_podless_step(step)
    )


LoadDivider = Callable[[Mapping[str, ParamValue], int], Mapping[str, ParamValue]]
"""Returns the parameters that divide one node's load among several. Raises ValueError if it does not divide."""

LOAD_DIVIDERS: Mapping[str, LoadDivider] = {cpu.KIND: cpu.divide_workers}
"""The kinds that support placement in turns."""

STARTUP_ALLOWANCES_S: Mapping[str, float] = {density.KIND: density.STARTUP_ALLOWANCE_S}
"""The extra deadline, beyond warm-up and hold, for kinds whose pods start one by one."""


SOAK_KINDS = frozenset({soak.KIND, soak_disk.KIND})
"""Long-running kinds, which start only if the inventory declares its bystanders."""


def is_podless_step(step: Step) -> bool:
    """Whether the step's load runs without a pod: a program on a host, or API requests."""
    return get_workload(step.kind).get_requirements(step.params).on_host
