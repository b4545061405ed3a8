"""The `cpu` workload: CPU load by stress-ng.

A load below 100% is paced by pace_cpu.sh. stress-ng's own `--cpu-load` starts afresh whenever a worker waits longer for
a CPU than it would have slept (stress-cpu.c), so it falls short on a node that is busy only now and then.
"""

import math
from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from stressor.access.kube.job import MIB, LoadRequirements
from stressor.base.common.host_scripts import load_scripts
from stressor.base.common.units import format_number, parse_quantity, try_parse_percent
from stressor.base.model.outcomes import LoadResult
from stressor.base.model.plans import ParamValue
from stressor.measure.workloads.base import stress_ng
from stressor.measure.workloads.base.scaling import LoadScale, allow_relative
from stressor.measure.workloads.base.spec import (
    IndivisibleLoad,
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    parse_ratio_param,
    require_range,
    validate_bool,
)

KIND = "cpu"
DEFAULTS: Params = {"workers": 1, "load": "100%"}
BUSY_CORES_METRIC = "busy_cores"
MIN_REQUEST_CORES = LoadRequirements().cpu_request_cores
MAX_BACKLOG_S = 5
"""A paced load makes up for at most this many seconds of its level. That covers a pod's start, which takes a small
node's CPU for 2 to 4 s. What a longer shortage takes stays lost, and shows in the result."""
_SMOOTH_OPTIONS = ("--cpu-method", "int64")
"""By default a worker goes through all of stress-ng's methods, which use the caches and memory very differently."""
_WORKER_BYTES, _SMOOTH_WORKER_BYTES = 8 * MIB, MIB
"""Twice what a worker was measured to use, or more."""


def _parse_cores(value: ParamValue) -> float:
    cores = None if isinstance(value, bool) else parse_quantity(value)
    if cores is None:
        raise ValueError(f"is not an amount of CPU: {value!r}; write it like 50%, 500m or 1.5")
    return cores


# `--cpu -5` and `--cpu 0` silently mean all CPUs, so both are refused.
CHECKS: Mapping[str, ParamValidator] = {
    "workers": require_range(parse_int_param, "1", "1024"),
    "load": require_range(parse_ratio_param, "1%", "100%"),
    "cpu": allow_relative(require_range(_parse_cores, "10m", "1024")),
    "smooth": validate_bool,
}
"""Planning replaces `cpu` with `workers`, `load` and `smooth`."""
_REQUEST_CHECKS: Mapping[str, ParamValidator] = {
    "request_level": validate_bool,
    "max_request": require_range(_parse_cores, "50m", "1024"),
}
"""A soak does not take these."""


def validate_params(params: Params) -> tuple[ParamError, ...]:
    errors = find_param_errors(params, {**CHECKS, **_REQUEST_CHECKS})
    if "max_request" in params and params.get("request_level") is not True:
        errors.setdefault("max_request", ParamError("`max_request` requires request_level: true", ("max_request",)))
    return tuple(errors.values())


def get_requirements(params: Params) -> LoadRequirements:
    """Allow one core per worker, so that the limit never throttles the load."""
    workers = parse_int_param({**DEFAULTS, **params}["workers"])
    needed_bytes = stress_ng.compute_memory_limit_bytes(0, estimate_worker_bytes(params))
    return LoadRequirements(
        cpu_limit_cores=float(workers),
        cpu_request_cores=compute_request_cores(params),
        memory_limit_bytes=max(needed_bytes, LoadRequirements().memory_limit_bytes),
    )


def estimate_worker_bytes(params: Params) -> int:
    """Return the memory that all CPU workers need."""
    workers = parse_int_param({**DEFAULTS, **params}["workers"])
    return workers * (_SMOOTH_WORKER_BYTES if params.get("smooth") is True else _WORKER_BYTES)


def compute_request_cores(params: Mapping[str, object]) -> float:
    """Return the pod's CPU request, which is its weight against other pods. `params` may come from a journal."""
    merged = {**DEFAULTS, **params}
    workers, load = merged["workers"], try_parse_percent(merged["load"])
    if merged.get("request_level") is not True or not isinstance(workers, int) or load is None:
        return MIN_REQUEST_CORES
    return max(MIN_REQUEST_CORES, min(round(workers * load, 3), get_max_request_cores(params)))


def get_max_request_cores(params: Mapping[str, object]) -> float:
    value = params.get("max_request")
    cores = parse_quantity(value) if isinstance(value, str | int | float) else None
    return math.inf if cores is None else cores


def divide_workers(params: Params, nodes: int) -> Params:
    """Divide the workers equally among `nodes`. Raise IndivisibleLoad if they do not divide."""
    if "cpu" in params:
        return {}  # Divided when planning has replaced it with workers.
    workers = parse_int_param({**DEFAULTS, **params}["workers"])
    if workers % nodes:
        next_multiple = nodes * -(-workers // nodes)
        text = f"`workers`: {workers} cannot be divided equally among {nodes} nodes: use {next_multiple}"
        raise IndivisibleLoad(text, "workers")
    return {"workers": workers // nodes}


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """Return stress-ng's command line for `hold_s` seconds."""
    options = (*build_cpu_options(params), *stress_ng.build_common_options(hold_s))
    return (*build_pacer(params, hold_s), "stress-ng", *options)


def build_pacer(params: Params, hold_s: float) -> tuple[str, ...]:
    """Return the command that runs stress-ng at this load. Workers that never sleep need none."""
    merged = {**DEFAULTS, **params}
    workers, percent = parse_int_param(merged["workers"]), max(1, round(parse_ratio_param(merged["load"]) * 100))
    if percent == 100:
        return ()
    script = load_scripts("stressor.measure.workloads.base", "pace_cpu")
    arguments = (workers, workers * percent, stress_ng.compute_timeout_s(hold_s), MAX_BACKLOG_S)
    return ("busybox", "sh", "-c", script, "pace_cpu", *map(str, arguments))


def build_cpu_options(params: Params) -> tuple[str, ...]:
    """Return the stress-ng options for this load. They must come before any other stressor's, for the pacer."""
    merged = {**DEFAULTS, **params}
    smoothing = _SMOOTH_OPTIONS if merged.get("smooth") is True else ()
    return ("--cpu", str(parse_int_param(merged["workers"])), *smoothing)


def build_core_params(cores: float) -> Params:
    """Use the fewest workers that can keep `cores` busy. The pacer takes whole percentages."""
    workers = max(1, math.ceil(round(cores, 6)))
    return {"workers": workers, "load": f"{max(1, round(100 * cores / workers))}%", "smooth": True}


def build_saturating_params(host_cores: float) -> Params:
    """Use workers that never sleep, on every core: pods can use the cores that the kubelet reserves."""
    return build_core_params(math.ceil(round(host_cores, 6)))


SCALE = LoadScale(
    param="cpu",
    unit="cores",
    parse_amount=_parse_cores,
    build_params=build_core_params,
    measure_params=lambda params: round(parse_int_param(params["workers"]) * parse_ratio_param(params["load"]), 6),
    format_amount=lambda cores: f"{format_number(cores, 4)} core{'' if cores == 1 else 's'}",
    minimum=0.01,
    maximum=1024,
    get_usable=lambda node, params: node.cpu_cores,
    other_params=("workers", "load"),
)


parse_result = partial(stress_ng.parse_result, "cpu")


def parse_busy_cores(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Parse stress-ng's output, and add the cores that its workers really got."""
    result = parse_result(stdout, exit_code, requested_s, node)
    busy_cores = stress_ng.compute_busy_cores(result.metrics)
    if busy_cores is None:
        return result
    return replace(result, metrics={**result.metrics, BUSY_CORES_METRIC: busy_cores})
