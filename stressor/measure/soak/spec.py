"""The `soak` workload: CPU load and held memory together, for minutes to hours, by one stress-ng per node.

Parameters add idle pods, network traffic and API load (see `parts`). Disk load is a separate kind, `soak_disk`, because
storage isolation is enforced by kind.
"""

from collections.abc import Mapping

from stressor.access.kube.job import LoadRequirements
from stressor.base.common.need import NEED
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import LoadResult
from stressor.measure.soak import parts
from stressor.measure.workloads.base import cpu_stress, memory_stress, stress_ng
from stressor.measure.workloads.base.spec import ParamError, Params, ParamValidator, find_param_errors, validate_bool

KIND = "soak"
DEFAULTS: Params = {**cpu_stress.DEFAULTS, **memory_stress.DEFAULTS}

CHECKS: Mapping[str, ParamValidator] = {
    **cpu_stress.CHECKS,
    **memory_stress.CHECKS,
    **parts.CHECKS,
    NEED: validate_bool,
}


def validate_params(params: Params) -> tuple[ParamError, ...]:
    return tuple(find_param_errors(params, CHECKS).values())


def get_requirements(params: Params) -> LoadRequirements:
    """Combine both requirements: one core per CPU worker, and one for the memory worker."""
    memory_needs = memory_stress.get_requirements(params)
    worker_bytes = cpu_stress.estimate_worker_bytes(params) + memory_stress.estimate_worker_bytes(params)
    return LoadRequirements(
        cpu_limit_cores=cpu_stress.get_requirements(params).cpu_limit_cores + memory_needs.cpu_limit_cores,
        memory_limit_bytes=stress_ng.compute_memory_limit_bytes(memory_needs.held_bytes, worker_bytes),
        held_bytes=memory_needs.held_bytes,
    )


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """Return stress-ng's command line for `hold_s` seconds. The stressors run in parallel."""
    command = memory_stress.build_command(params, hold_s, cpu_stress.build_cpu_options(params))
    return (*cpu_stress.build_pacer(params, hold_s), *command)


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Require both loads to have run. The CPU time is that of the CPU load alone."""
    memory_result = memory_stress.parse_result(stdout, exit_code, requested_s, node)
    return merge_load_results(memory_result, cpu_stress.parse_result(stdout, exit_code, requested_s, node))


def merge_load_results(first: LoadResult, second: LoadResult) -> LoadResult:
    """Merge two results from one node. Where both have a metric, the second wins."""
    return LoadResult(
        node=first.node,
        verdict=merge_verdicts((first.verdict, second.verdict)),
        metrics={**first.metrics, **second.metrics},
        problems=tuple(dict.fromkeys((*first.problems, *second.problems))),
    )
