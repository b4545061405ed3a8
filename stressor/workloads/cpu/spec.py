"""The `cpu` workload: CPU load by stress-ng."""

from collections.abc import Mapping
from functools import partial

from stressor.kube.job import LoadRequirements
from stressor.workloads.base import stress_ng
from stressor.workloads.base.spec import (
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    parse_ratio_param,
    require_range,
)

KIND = "cpu"
DEFAULTS: Params = {"workers": 1, "load": "100%"}

# `--cpu -5` and `--cpu 0` silently mean all CPUs, so both are refused.
CHECKS: Mapping[str, ParamValidator] = {
    "workers": require_range(parse_int_param, "1", "1024"),
    "load": require_range(parse_ratio_param, "1%", "100%"),
}


def validate_params(params: Params) -> tuple[str, ...]:
    return tuple(find_param_errors(params, CHECKS).values())


def get_requirements(params: Params) -> LoadRequirements:
    """Allow one core per worker, so that the limit never throttles the load."""
    workers = parse_int_param({**DEFAULTS, **params}["workers"])
    return LoadRequirements(cpu_limit_cores=float(workers))


def divide_workers(params: Params, nodes: int) -> Params:
    """Divide the workers equally among `nodes`. Raise ValueError if they do not divide."""
    workers = parse_int_param({**DEFAULTS, **params}["workers"])
    if workers % nodes:
        next_multiple = nodes * -(-workers // nodes)
        text = f"`workers`: {workers} cannot be divided equally among {nodes} nodes: use {next_multiple}"
        raise ValueError(text)
    return {"workers": workers // nodes}


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """Return stress-ng's command line for `hold_s` seconds."""
    return ("stress-ng", *build_cpu_options(params), *stress_ng.build_common_options(hold_s))


def build_cpu_options(params: Params) -> tuple[str, ...]:
    """Return the stress-ng options for this load."""
    merged = {**DEFAULTS, **params}
    percent = max(1, round(parse_ratio_param(merged["load"]) * 100))
    return ("--cpu", str(parse_int_param(merged["workers"])), "--cpu-load", str(percent))


parse_result = partial(stress_ng.parse_result, "cpu")
