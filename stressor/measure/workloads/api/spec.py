"""The `api` workload: list, watch, create and delete small ConfigMaps in the run's namespace.

stressor sends the requests itself, without a pod or an external tool.
"""

from collections.abc import Mapping

from stressor.access.kube.job import RUN_LABEL, STEP_LABEL, LoadRequirements, build_job_name, validate_run_id
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import ApiVerb, Step
from stressor.engine.controller.rate_limit import DEFAULT_RATE_PER_S, build_request_mix
from stressor.measure.workloads.base.process_costs import COUNT_PARAM, PROFILE_PARAM, CostPlan
from stressor.measure.workloads.base.process_counters import Program
from stressor.measure.workloads.base.scaling import LoadScale
from stressor.measure.workloads.base.spec import (
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    parse_ratio_param,
    require_range,
    validate_bool,
)

KIND = "api"
DEFAULTS: Params = {
    "requests_per_s": DEFAULT_RATE_PER_S,
    "lists": "60%",
    "watches": "10%",
    "clients": 10,
}
REQUEST_TIMEOUT_S = 5.0
"""For one request, including the connect. Half of the 10 s that a kubelet allows its heartbeats."""
METRICS_TIMEOUT_S = 5.0
"""The timeout for one server's metrics. Starting a step may take this long per server."""
OBJECT_BYTES = 1024
MAX_RATE_PER_S = 100
"""Per server. Above this, the threads of one Python process become the bottleneck."""
MAX_CLIENTS = 50
MAX_FAILED_RATIO = 0.01
"""A ramp's level is not carried if more of its requests fail."""
MEASURE_CPU_PARAM = "measure_cpu"
_CHECKS: Mapping[str, ParamValidator] = {
    "requests_per_s": require_range(parse_int_param, "1", str(MAX_RATE_PER_S)),
    "lists": require_range(parse_ratio_param, "0%", "100%"),
    "watches": require_range(parse_ratio_param, "0%", "100%"),
    "clients": require_range(parse_int_param, "1", str(MAX_CLIENTS)),
    MEASURE_CPU_PARAM: validate_bool,
    PROFILE_PARAM: validate_bool,
    COUNT_PARAM: validate_bool,
}


def validate_params(params: Params) -> tuple[ParamError, ...]:
    errors = tuple(find_param_errors(params, _CHECKS).values())
    if not errors and sum(_parse_shares(params)) > 1.0:
        return (ParamError("`watches` and `lists` add up to more than 100%", ("watches", "lists")),)
    for name in (PROFILE_PARAM, COUNT_PARAM):
        if params.get(name) is True and not measures_cpu(params):
            return (*errors, ParamError(f"`{name}` needs `{MEASURE_CPU_PARAM}: true`", (name,)))
    return errors


def measures_cpu(params: Mapping[str, object]) -> bool:
    return params.get(MEASURE_CPU_PARAM) is True


def plan_costs(params: Mapping[str, object]) -> CostPlan | None:
    if not measures_cpu(params):
        return None
    profiled = Program.API_SERVER if params.get(PROFILE_PARAM) is True else None
    counts_work = params.get(COUNT_PARAM) is True
    return CostPlan((Program.API_SERVER, Program.ETCD), profiled, is_on_control_plane=True, counts_work=counts_work)


def get_requirements(params: Params) -> LoadRequirements:
    """Require no pod and no program on a node."""
    return LoadRequirements(on_host=True, from_here=True)


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """Return no command: no tool is run."""
    return ()


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Return UNKNOWN: there is no output to parse."""
    return LoadResult(node, Verdict.UNKNOWN, {}, ("API load has no output",))


def get_client_count(params: Params) -> int:
    """Return the maximum number of concurrent requests per server."""
    return parse_int_param({**DEFAULTS, **params}["clients"])


def build_verb_sequence(params: Params) -> tuple[ApiVerb | None, ...]:
    """Return the verbs of 100 consecutive requests. None means create or delete."""
    return build_request_mix(*_parse_shares(params))


def get_write_percent(params: Params) -> int:
    return build_verb_sequence(params).count(None)


def describe_request_mix(params: Params) -> str:
    """Describe the request mix in percentages."""
    lists, watches = _parse_shares(params)
    return f"{lists:.0%} list, {watches:.0%} watch, {1 - lists - watches:.0%} create or delete"


def build_config_map(run: str, namespace: str, step: Step, node: str, client: int) -> dict[str, object]:
    """Build the one object that a client repeatedly creates and deletes, which bounds leftovers to one per client."""
    labels = {RUN_LABEL: validate_run_id(run), STEP_LABEL: str(step.index)}
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {
            "name": f"{build_job_name(run, step.index, node)}-{client}",
            "namespace": namespace,
            "labels": {"app.kubernetes.io/name": "stressor", **labels},
        },
        "data": {"load": "x" * OBJECT_BYTES},
    }


def _parse_shares(params: Params) -> tuple[float, float]:
    merged = {**DEFAULTS, **params}
    return parse_ratio_param(merged["lists"]), parse_ratio_param(merged["watches"])


SCALE = LoadScale(
    param="requests_per_s",
    unit="requests/s",
    parse_amount=parse_int_param,
    build_params=lambda rate_per_s: {"requests_per_s": max(1, round(rate_per_s))},
    measure_params=lambda params: parse_int_param(params["requests_per_s"]),
    format_amount=lambda rate_per_s: f"{rate_per_s:g} requests/s",
    minimum=1,
    maximum=MAX_RATE_PER_S,
)
