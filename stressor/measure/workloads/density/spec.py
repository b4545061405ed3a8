"""The `density` workload: a burst of idle pods per node, which loads the scheduler, kubelet, runtime and CNI.

Startup latency comes from the pods' timestamps, not their output.
"""

from collections.abc import Mapping
from dataclasses import replace

from stressor.access.kube.job import LoadRequirements
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import ParamValue
from stressor.measure.workloads.base.need_params import MAX_BURST_PODS, MIN_BURST_PODS
from stressor.measure.workloads.base.paced_pods import (
    REQUEST_CHECKS,
    count_free_slots,
    parse_sleep_result,
    size_idle_pod,
)
from stressor.measure.workloads.base.scaling import LoadScale, allow_relative, is_relative
from stressor.measure.workloads.base.spec import (
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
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
DEFAULT_STARTUP_LIMIT_S = 5.0
"""The upstream SLO for the 99th percentile of pod startup latency."""

_REFUSED = 78
"""The entrypoint's exit code when it refuses to start load."""


def _parse_seconds(value: ParamValue) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise ValueError(f"is not a number of seconds: {value!r}")
    return float(value)


_CHECKS: Mapping[str, ParamValidator] = {
    "pods": allow_relative(require_range(parse_int_param, str(MIN_BURST_PODS), str(MAX_BURST_PODS))),
    **REQUEST_CHECKS,
    "beyond_ceiling": validate_bool,
    "startup_limit_s": require_range(_parse_seconds, "1", "600"),
}


def validate_params(params: Params) -> tuple[ParamError, ...]:
    return tuple(find_param_errors(params, _CHECKS).values())


def get_requirements(params: Params) -> LoadRequirements:
    merged = {**DEFAULTS, **params}
    return replace(
        size_idle_pod(merged),
        # An unresolved percentage counts as the smallest load in offline checks. No run starts with one.
        pods=MIN_BURST_PODS if is_relative(merged["pods"]) else parse_int_param(merged["pods"]),
        may_wait=merged["beyond_ceiling"] is True,
    )


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS: the pod slept to its end. FAIL: it came up after the start deadline. Anything else is UNKNOWN."""
    if exit_code == _REFUSED and "too late" in stdout:
        return LoadResult(node, Verdict.FAIL, {}, ("came up too late to start",))
    return parse_sleep_result(stdout, exit_code, requested_s, node)


SCALE = LoadScale(
    param="pods",
    unit="pods",
    parse_amount=parse_int_param,
    build_params=lambda pods: {"pods": int(round(pods, 6))},
    measure_params=lambda params: parse_int_param(params["pods"]),
    format_amount=lambda pods: f"{pods:g} pods",
    minimum=MIN_BURST_PODS,
    maximum=MAX_BURST_PODS,
    get_usable=lambda node, params: count_free_slots(node.free, get_requirements(params)),
)
