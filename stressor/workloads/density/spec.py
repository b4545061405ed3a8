"""The `density` workload: a burst of idle pods per node, which loads the scheduler, kubelet, runtime and CNI.

Startup latency comes from the pods' timestamps, not their output.
"""

from collections.abc import Mapping

from stressor.common.units import parse_quantity
from stressor.kube.job import MIB, LoadRequirements
from stressor.model import LoadResult, ParamValue, Verdict
from stressor.workloads.base.spec import (
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    parse_size_param,
    require_range,
    validate_bool,
)

KIND = "density"
DEFAULTS: Params = {
    "pods": 10,
    "cpu_request": "100m",
    "memory_request": "16MiB",
    "beyond_ceiling": False,
}
STARTUP_ALLOWANCE_S = 75.0
"""The last pod may start 60 s after its Job was created, and must be seen to end. A shorter deadline would stop the run
as if the cluster were unhealthy."""

_MIN_CPU_CORES, _MIN_MEMORY_BYTES = 0.1, 64 * MIB
"""The smallest limits within which the runtime can start an idle pod."""
_REFUSED = 78
"""The entrypoint's exit code when it refuses to start load."""


def _parse_cores(value: ParamValue) -> float:
    cores = None if isinstance(value, bool) else parse_quantity(value)
    if cores is None:
        raise ValueError(f"is not a CPU request: {value!r}; write it like 100m")
    return cores


def _parse_seconds(value: ParamValue) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise ValueError(f"is not a number of seconds: {value!r}")
    return float(value)


_CHECKS: Mapping[str, ParamValidator] = {
    "pods": require_range(parse_int_param, "2", "500"),
    "cpu_request": require_range(_parse_cores, "1m", "64"),
    "memory_request": require_range(parse_size_param, "1MiB", "64GiB"),
    "beyond_ceiling": validate_bool,
    "startup_limit_s": require_range(_parse_seconds, "1", "600"),
}


def validate_params(params: Params) -> tuple[str, ...]:
    return tuple(find_param_errors(params, _CHECKS).values())


def get_requirements(params: Params) -> LoadRequirements:
    """Return the configured requests. Actual usage is negligible."""
    merged = {**DEFAULTS, **params}
    cpu_cores, memory_bytes = _parse_cores(merged["cpu_request"]), parse_size_param(merged["memory_request"])
    return LoadRequirements(
        cpu_limit_cores=max(cpu_cores, _MIN_CPU_CORES),
        cpu_request_cores=cpu_cores,
        memory_limit_bytes=max(memory_bytes, _MIN_MEMORY_BYTES),
        memory_request_bytes=memory_bytes,
        scratch_bytes=MIB,
        pods=parse_int_param(merged["pods"]),
        may_wait=merged["beyond_ceiling"] is True,
    )


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """Each pod sleeps for `hold_s` seconds from its own start."""
    return ("sleep", str(max(1, round(hold_s))))


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS: the pod slept to its end. FAIL: it came up after the start deadline. Anything else is UNKNOWN."""
    if exit_code == 0:
        return LoadResult(node, Verdict.PASS)
    if exit_code == _REFUSED and "too late" in stdout:
        return LoadResult(node, Verdict.FAIL, {}, ("came up too late to start",))
    problem = "the exit code is not known" if exit_code is None else f"exited with status {exit_code}"
    return LoadResult(node, Verdict.UNKNOWN, {}, (problem,))
