"""The registry of workload kinds, and of the analysis that evaluates each kind's evidence after a run."""

from collections.abc import Callable, Iterable, Mapping

from stressor.common.results import PhaseResult
from stressor.model import ParamValue, Step
from stressor.workloads.api import analysis as api_analysis
from stressor.workloads.api import spec as api_spec
from stressor.workloads.base import analysis as workload_analysis
from stressor.workloads.base import api_latency
from stressor.workloads.base.analysis import PhaseEvidence
from stressor.workloads.base.spec import Workload
from stressor.workloads.control_plane import analysis as control_plane_analysis
from stressor.workloads.control_plane import spec as control_plane_spec
from stressor.workloads.cpu import analysis as cpu_analysis
from stressor.workloads.cpu import spec as cpu_spec
from stressor.workloads.density import analysis as density_analysis
from stressor.workloads.density import spec as density_spec
from stressor.workloads.disk import analysis as disk_analysis
from stressor.workloads.disk import spec as disk_spec
from stressor.workloads.isolation import analysis as isolation_analysis
from stressor.workloads.isolation import spec as isolation_spec
from stressor.workloads.memory import analysis as memory_analysis
from stressor.workloads.memory import spec as memory_spec
from stressor.workloads.network import analysis as network_analysis
from stressor.workloads.network import spec as network_spec
from stressor.workloads.soak import analysis as soak_analysis
from stressor.workloads.soak import disk_spec as soak_disk_spec
from stressor.workloads.soak import spec as soak_spec

WORKLOADS: tuple[Workload, ...] = (
    cpu_spec,
    disk_spec,
    isolation_spec,
    memory_spec,
    network_spec,
    control_plane_spec,
    api_spec,
    density_spec,
    soak_spec,
    soak_disk_spec,
)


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

LOAD_DIVIDERS: Mapping[str, LoadDivider] = {cpu_spec.KIND: cpu_spec.divide_workers}
"""The kinds that support placement in turns."""

STARTUP_ALLOWANCES_S: Mapping[str, float] = {density_spec.KIND: density_spec.STARTUP_ALLOWANCE_S}
"""The extra deadline, beyond warm-up and hold, for kinds whose pods start one by one."""


SOAK_KINDS = frozenset({soak_spec.KIND, soak_disk_spec.KIND})
"""Long-running kinds, which start only if the inventory declares its bystanders."""


def is_podless_step(step: Step) -> bool:
    """Whether the step's load runs without a pod: a program on a host, or API requests."""
    return get_workload(step.kind).get_requirements(step.params).on_host


# Analyses are pure functions of the journal. A kind without one is only checked for having run its load.

EVALUATORS: Mapping[str, Callable[[PhaseEvidence], PhaseResult]] = {
    "api": api_analysis.evaluate_api_phase,
    "control_plane": control_plane_analysis.evaluate_control_plane_phase,
    "cpu": cpu_analysis.evaluate_cpu_phase,
    "density": density_analysis.evaluate_density_phase,
    "disk": disk_analysis.evaluate_disk_phase,
    "isolation": isolation_analysis.evaluate_isolation_phase,
    "memory": memory_analysis.evaluate_memory_phase,
    "network": network_analysis.evaluate_network_phase,
    "soak": soak_analysis.evaluate_soak_phase,
    "soak_disk": soak_analysis.evaluate_soak_phase,
}


def evaluate_phase(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate a phase, including whether API latency returned to baseline afterwards."""
    evaluate = EVALUATORS.get(phase.kind, workload_analysis.evaluate_load_only_phase)
    # These verdicts are based on API latency, so they already include its recovery.
    if (
        evaluate is soak_analysis.evaluate_soak_phase
        or (evaluate is memory_analysis.evaluate_memory_phase and memory_analysis.is_latency_compared(phase))
        or (evaluate is cpu_analysis.evaluate_cpu_phase and cpu_analysis.is_ramp(phase))
    ):
        return evaluate(phase)
    return api_latency.add_api_recovery(phase, evaluate(phase))
