"""The `memory` workload: stress-ng keeps a fixed amount of memory resident on a node.

Every page gets random data, once. On a node with swap, hold_memory.sh has that repeated every few seconds, so that the
pages stay resident. On cgroup v2, an OOM kill ends the whole container. On v1, stress-ng restarts its worker and still
exits with 0; only `--verbose` shows that.
"""

import math
from collections.abc import Mapping
from dataclasses import replace

from stressor.access.kube.job import MIB, LoadRequirements
from stressor.base.common.host_scripts import load_scripts
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.workloads.base import stress_ng
from stressor.measure.workloads.base.scaling import LoadScale, allow_relative, is_relative
from stressor.measure.workloads.base.spec import (
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    parse_size_param,
    require_range,
    validate_bool,
)

KIND = "memory"
DEFAULTS: Params = {"bytes": "256MiB"}

BYTES_PER_BOGO_OP = 2 * MIB
"""One bogo operation of the rand-sum method: 4096 steps of 64 words (stress-vm.c)."""
_WORKER_BYTES = BYTES_PER_BOGO_OP + MIB
"""A worker's two processes, and the rounding of its share."""
_OOM_KILL_MARKER = "killed by OOM killer"
_FILL_BYTES_PER_S = 512 * MIB
"""A cautious rate at which one worker touches new pages. Chosen, not measured on large nodes."""
_SLOW_FILL_BYTES_PER_S, _MAX_SLOW_FILL_S = 256 * MIB, 16
"""A virtual machine is slower while its hypervisor maps the pages. A small load can afford to allow for that."""

CHECKS: Mapping[str, ParamValidator] = {"bytes": allow_relative(require_range(parse_size_param, "1MiB", "16TiB"))}
"""Parameters of the load itself, which a soak takes too."""
_VERDICT_CHECKS: Mapping[str, ParamValidator] = {"compare_latency": validate_bool}
"""With `compare_latency: false` the verdict covers OOM kills and evictions, not API latency."""
_FILL_CHECKS: Mapping[str, ParamValidator] = {"fill_workers": require_range(parse_int_param, "1", "16")}
"""stress-ng divides `--vm-bytes` among this many workers."""


def validate_params(params: Params) -> tuple[ParamError, ...]:
    return tuple(find_param_errors(params, {**CHECKS, **_VERDICT_CHECKS, **_FILL_CHECKS}).values())


def _get_held_bytes(params: Params) -> int:
    """An unresolved percentage counts as the smallest load in offline checks. No run starts with one."""
    value = {**DEFAULTS, **params}["bytes"]
    return MIB if is_relative(value) else parse_size_param(value)


def _get_fill_workers(params: Params) -> int:
    return parse_int_param(params.get("fill_workers", 1))


def get_requirements(params: Params) -> LoadRequirements:
    """The request stays small, so that the load is evicted and OOM-killed first."""
    held_bytes = _get_held_bytes(params)
    limit_bytes = stress_ng.compute_memory_limit_bytes(held_bytes, estimate_worker_bytes(params))
    cores = float(_get_fill_workers(params))
    return LoadRequirements(cpu_limit_cores=cores, memory_limit_bytes=limit_bytes, held_bytes=held_bytes)


def estimate_worker_bytes(params: Params) -> int:
    """Return the memory that all workers need beside the load."""
    return _get_fill_workers(params) * _WORKER_BYTES


def build_command(params: Params, hold_s: float, other_stressors: tuple[str, ...] = ()) -> tuple[str, ...]:
    """Return stress-ng's command line for `hold_s` seconds, with `other_stressors` before the memory load.

    `--verbose` reports killed workers.
    """
    script = load_scripts("stressor.measure.workloads.base", "hold_memory")
    options = (*other_stressors, *_build_vm_options(params), *stress_ng.build_common_options(hold_s), "--verbose")
    return ("sh", "-c", script, "hold_memory", "stress-ng", *options)


def _build_vm_options(params: Params) -> tuple[str, ...]:
    """Return the stress-ng options for this load.

    Pages that are written only once need data of their own: a kernel frees the zeros in a huge page when memory is
    short, and a hypervisor merges equal pages. Without `--vm-madvise normal`, stress-ng picks random advice, which may
    let the kernel reclaim them. Each worker gets whole bogo operations, because only those show that it filled.
    """
    workers = _get_fill_workers(params)
    share_ops = math.ceil(_get_held_bytes(params) / workers / BYTES_PER_BOGO_OP)
    return (
        *("--vm", str(workers)),
        *("--vm-bytes", f"{workers * share_ops * BYTES_PER_BOGO_OP}b"),
        *("--vm-method", "rand-sum"),
        *("--vm-madvise", "normal"),
        "--vm-keep",
    )


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Parse stress-ng's output. A worker that was OOM-killed turns PASS into UNKNOWN."""
    result, kills = stress_ng.parse_result("vm", stdout, exit_code, requested_s, node), stdout.count(_OOM_KILL_MARKER)
    if result.metrics:
        written_bytes = result.metrics["vm_bogo_ops_count"] * BYTES_PER_BOGO_OP
        metrics = {**result.metrics, "written_bytes": written_bytes, "oom_kills_count": float(kills)}
        result = replace(result, metrics=metrics)
    if not kills:
        return result
    problems = (f"the stress-ng worker was OOM-killed ({kills}x)", *result.problems)
    return replace(result, verdict=merge_verdicts((result.verdict, Verdict.UNKNOWN)), problems=problems)


def _estimate_fill_s(size_bytes: float) -> float:
    return float(max(size_bytes // _FILL_BYTES_PER_S, min(size_bytes // _SLOW_FILL_BYTES_PER_S, _MAX_SLOW_FILL_S)))


SCALE = LoadScale(
    param="bytes",
    unit="bytes",
    parse_amount=parse_size_param,
    build_params=lambda size_bytes: {"bytes": f"{max(1, int(size_bytes) // MIB)}MiB"},
    measure_params=_get_held_bytes,
    format_amount=lambda size_bytes: f"{int(size_bytes) // MIB} MiB",
    minimum=MIB,
    maximum=16 * 2**40,
    get_usable=lambda node, params: node.memory_bytes,
    estimate_warm_up_s=_estimate_fill_s,
    fills_memory=True,
)
