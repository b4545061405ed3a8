"""The `api` workload: list, watch, create and delete small ConfigMaps in the run's namespace.

stressor sends the requests itself, without a pod or an external tool.
"""

from collections.abc import Mapping

from stressor.core.api_load import KIND as _KIND
from stressor.core.api_load import RATE_PER_S, cycle
from stressor.model import ApiVerb, Gate, LoadResult, ParamValue, Step, Verdict
from stressor.workloads.job import RUN_LABEL, STEP_LABEL, build_job_name, validate_run_id
from stressor.workloads.needs import LoadRequirements
from stressor.workloads.params import Check, between, complaints, ratio, whole

KIND = _KIND
DEFAULTS: Mapping[str, ParamValue] = {
    "requests_per_s": RATE_PER_S,
    "lists": "60%",
    "watches": "10%",
    "clients": 10,
}
touches_storage = False
"""Writes go through etcd, and no faster than it accepts them."""
REQUEST_S = 5.0
"""For one request, including the connect. Half of the 10 s that a kubelet allows its heartbeats."""
OBJECT_BYTES = 1024
_CHECKS: Mapping[str, Check] = {
    # Above this, the threads of one Python process become the bottleneck.
    "requests_per_s": between(whole, "1", "100"),
    "lists": between(ratio, "0%", "100%"),
    "watches": between(ratio, "0%", "100%"),
    "clients": between(whole, "1", "50"),
}


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    found = tuple(text for _, text in complaints(params, _CHECKS))
    if not found and sum(_shares(params)) > 1.0:
        return ("`watches` and lists add up to more than 100%",)
    return found


def default_gates() -> tuple[Gate, ...]:
    """Return no gates: the safety gates already watch etcd and the API servers."""
    return ()


def needs(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Require no pod and no program on a node."""
    return LoadRequirements(on_host=True, from_here=True)


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return no command: no tool is run."""
    return ()


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Return UNKNOWN: there is no output to parse."""
    return LoadResult(node, Verdict.UNKNOWN, {}, ("API load has no output",))


def clients(params: Mapping[str, ParamValue]) -> int:
    """Return the maximum number of concurrent requests per server."""
    return whole({**DEFAULTS, **params}["clients"])


def mix(params: Mapping[str, ParamValue]) -> tuple[ApiVerb | None, ...]:
    """Return the verbs of 100 consecutive requests. None means create or delete."""
    return cycle(*_shares(params))


def shares(params: Mapping[str, ParamValue]) -> str:
    """Describe the request mix in percentages."""
    lists, watches = _shares(params)
    return f"{lists:.0%} list, {watches:.0%} watch, {1 - lists - watches:.0%} create or delete"


def config_map(run: str, namespace: str, step: Step, node: str, client: int) -> dict[str, object]:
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


def _shares(params: Mapping[str, ParamValue]) -> tuple[float, float]:
    merged = {**DEFAULTS, **params}
    return ratio(merged["lists"]), ratio(merged["watches"])
