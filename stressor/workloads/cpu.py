"""The `cpu` workload: CPU load by stress-ng."""

from collections.abc import Mapping

from stressor.model import Gate, LoadResult, ParamValue, Verdict
from stressor.workloads import stress_ng
from stressor.workloads.needs import LoadRequirements
from stressor.workloads.output import describe_overrun
from stressor.workloads.params import Check, between, complaints, ratio, whole

KIND = "cpu"
DEFAULTS: Mapping[str, ParamValue] = {"workers": 1, "load": "100%"}
touches_storage = False

# `--cpu -5` and `--cpu 0` silently mean all CPUs, so both are refused.
CHECKS: Mapping[str, Check] = {
    "workers": between(whole, "1", "1024"),
    "load": between(ratio, "1%", "100%"),
}


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    return tuple(text for _, text in complaints(params, CHECKS))


def default_gates() -> tuple[Gate, ...]:
    """Return no gates: CPU pressure alone says little (a throttled pod shows 58 % on a healthy node)."""
    return ()


def needs(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Allow one core per worker, so that the limit never throttles the load."""
    workers = whole({**DEFAULTS, **params}["workers"])
    return LoadRequirements(cpu_limit_cores=float(workers))


def shared(params: Mapping[str, ParamValue], nodes: int) -> Mapping[str, ParamValue]:
    """Divide the workers equally among `nodes`. Raise ValueError if they do not divide."""
    workers = whole({**DEFAULTS, **params}["workers"])
    if workers % nodes:
        least = nodes * -(-workers // nodes)
        text = f"`workers`: {workers} cannot be divided equally among {nodes} nodes: use {least}"
        raise ValueError(text)
    return {"workers": workers // nodes}


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return stress-ng's command line for `hold_s` seconds."""
    return ("stress-ng", *options(params), *stress_ng.bounds(hold_s))


def options(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the stress-ng options for this load."""
    merged = {**DEFAULTS, **params}
    percent = max(1, round(ratio(merged["load"]) * 100))
    return ("--cpu", str(whole(merged["workers"])), "--cpu-load", str(percent))


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS needs exit code 0, work done and the requested wall time. FAIL means that stress-ng reported a failed
    stressor. Anything else is UNKNOWN."""
    metrics = stress_ng.metrics(stdout, KIND)
    problems = (
        *stress_ng.exit_problems(exit_code),
        *stress_ng.metric_problems(metrics, KIND, requested_s),
    )
    verdict = Verdict.UNKNOWN if problems else Verdict.PASS
    if exit_code == 2:
        verdict = Verdict.FAIL
    notes = describe_overrun(metrics.get("wall_s"), requested_s)
    return LoadResult(node, verdict, metrics, problems + notes)
