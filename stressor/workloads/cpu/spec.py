"""The `cpu` workload: CPU load by stress-ng."""

from collections.abc import Mapping

from stressor.kube.job import LoadRequirements
from stressor.model import LoadResult, ParamValue, Verdict
from stressor.workloads.base import stress_ng
from stressor.workloads.base.spec import (
    ParamValidator,
    find_param_errors,
    parse_int_param,
    parse_ratio_param,
    require_range,
)
from stressor.workloads.base.stress_ng import describe_overrun

KIND = "cpu"
DEFAULTS: Mapping[str, ParamValue] = {"workers": 1, "load": "100%"}

# `--cpu -5` and `--cpu 0` silently mean all CPUs, so both are refused.
CHECKS: Mapping[str, ParamValidator] = {
    "workers": require_range(parse_int_param, "1", "1024"),
    "load": require_range(parse_ratio_param, "1%", "100%"),
}


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    return tuple(text for _, text in find_param_errors(params, CHECKS))


def get_requirements(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Allow one core per worker, so that the limit never throttles the load."""
    workers = parse_int_param({**DEFAULTS, **params}["workers"])
    return LoadRequirements(cpu_limit_cores=float(workers))


def divide_workers(params: Mapping[str, ParamValue], nodes: int) -> Mapping[str, ParamValue]:
    """Divide the workers equally among `nodes`. Raise ValueError if they do not divide."""
    workers = parse_int_param({**DEFAULTS, **params}["workers"])
    if workers % nodes:
        next_multiple = nodes * -(-workers // nodes)
        text = f"`workers`: {workers} cannot be divided equally among {nodes} nodes: use {next_multiple}"
        raise ValueError(text)
    return {"workers": workers // nodes}


def build_command(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return stress-ng's command line for `hold_s` seconds."""
    return ("stress-ng", *build_cpu_options(params), *stress_ng.build_common_options(hold_s))


def build_cpu_options(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the stress-ng options for this load."""
    merged = {**DEFAULTS, **params}
    percent = max(1, round(parse_ratio_param(merged["load"]) * 100))
    return ("--cpu", str(parse_int_param(merged["workers"])), "--cpu-load", str(percent))


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS needs exit code 0, work done and the requested wall time. FAIL means that stress-ng reported a failed
    stressor. Anything else is UNKNOWN."""
    metrics = stress_ng.parse_stress_ng_metrics(stdout, KIND)
    problems = (
        *stress_ng.describe_stress_ng_exit(exit_code),
        *stress_ng.check_stress_ng_metrics(metrics, KIND, requested_s),
    )
    verdict = Verdict.UNKNOWN if problems else Verdict.PASS
    if exit_code == 2:
        verdict = Verdict.FAIL
    notes = describe_overrun(metrics.get("wall_s"), requested_s)
    return LoadResult(node, verdict, metrics, problems + notes)
