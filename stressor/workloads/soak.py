"""The `soak` workload: CPU load and held memory together, for minutes to hours, by one stress-ng per node.

It never writes to disk. That is a separate kind, `soak_disk`, because storage isolation is enforced by kind.
"""

from collections.abc import Mapping

from stressor.core.verdict import merge
from stressor.model import Gate, LoadResult, ParamValue
from stressor.workloads import cpu, memory, stress_ng
from stressor.workloads.needs import LoadRequirements
from stressor.workloads.params import Check, complaints

KIND = "soak"
DEFAULTS: Mapping[str, ParamValue] = {**cpu.DEFAULTS, **memory.DEFAULTS}
touches_storage = False

CHECKS: Mapping[str, Check] = {**cpu.CHECKS, **memory.CHECKS}


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    return tuple(text for _, text in complaints(params, CHECKS))


def default_gates() -> tuple[Gate, ...]:
    """Return no gates: the safety gates cover both loads."""
    return ()


def needs(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Combine both requirements: one core per CPU worker, and one for the memory worker."""
    held = memory.needs(params)
    return LoadRequirements(
        cpu_limit_cores=cpu.needs(params).cpu_limit_cores + held.cpu_limit_cores,
        memory_limit_bytes=held.memory_limit_bytes,
        held_bytes=held.held_bytes,
    )


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return stress-ng's command line for `hold_s` seconds. The stressors run in parallel."""
    both = (*cpu.options(params), *memory.options(params))
    return ("stress-ng", *both, *stress_ng.bounds(hold_s), "--verbose")


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Require both loads to have run. The CPU time is that of the CPU load alone."""
    held = memory.parse(stdout, exit_code, requested_s, node)
    return together(held, cpu.parse(stdout, exit_code, requested_s, node))


def together(first: LoadResult, second: LoadResult) -> LoadResult:
    """Merge two results from one node. Where both have a metric, the second wins."""
    return LoadResult(
        node=first.node,
        verdict=merge((first.verdict, second.verdict)),
        metrics={**first.metrics, **second.metrics},
        problems=tuple(dict.fromkeys((*first.problems, *second.problems))),
    )
