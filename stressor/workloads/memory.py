"""The `memory` workload: stress-ng keeps a fixed amount of memory resident on a node.

Pages are rewritten every few seconds, so they stay resident without keeping a core busy. If a worker is OOM-killed,
stress-ng restarts it and still exits with 0; only `--verbose` shows that.
"""

import re
from collections.abc import Mapping

from stressor.model import Gate, LoadResult, ParamValue, Verdict
from stressor.workloads import stress_ng
from stressor.workloads.needs import MIB, LoadRequirements
from stressor.workloads.output import describe_overrun
from stressor.workloads.params import Check, between, complaints, size_bytes, yes_or_no

KIND = "memory"
DEFAULTS: Mapping[str, ParamValue] = {"bytes": "256MiB"}
touches_storage = False

HANG_S = 5
"""The interval between rewrites, which keeps the pages from being reclaimed."""
WRITTEN_BYTES = MIB
"""One bogo operation of the write64 method: 4096 times 32 words (stress-vm.c)."""
_STRESSOR = "vm"
_KILLED = "killed by OOM killer"
_SIZE = between(size_bytes, "1MiB", "16TiB")


def _held(value: ParamValue) -> str | None:
    if isinstance(value, str) and value.strip().endswith("%"):
        return f"must be absolute, like 4GiB: {value!r} would depend on each node's free memory at that moment"
    return _SIZE(value)


CHECKS: Mapping[str, Check] = {"bytes": _held}
"""Parameters of the load itself, which a soak takes too."""
_VERDICT_CHECKS: Mapping[str, Check] = {"compare_latency": yes_or_no}
"""With `compare_latency: false` the verdict covers OOM kills and evictions, not API latency."""


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    return tuple(text for _, text in complaints(params, {**CHECKS, **_VERDICT_CHECKS}))


def default_gates() -> tuple[Gate, ...]:
    """Return no gates: many kernels have PSI off, and a stopping gate would refuse their nodes. The safety gates warn
    of memory stalls, and guards kill on them where PSI is on."""
    return ()


def needs(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Allow for stress-ng itself (a few MiB) and page tables (1/512). The request stays small, so that the load is
    evicted and OOM-killed first."""
    held_bytes = size_bytes({**DEFAULTS, **params}["bytes"])
    limit_bytes = held_bytes + held_bytes // 32 + 64 * MIB
    return LoadRequirements(memory_limit_bytes=limit_bytes, held_bytes=held_bytes)


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return stress-ng's command line for `hold_s` seconds. `--verbose` reports killed workers."""
    return ("stress-ng", *options(params), *stress_ng.bounds(hold_s), "--verbose")


def options(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the stress-ng options for this load. Without `--vm-madvise normal`, stress-ng picks random advice, which
    may let the kernel merge or reclaim the pages."""
    held_bytes = size_bytes({**DEFAULTS, **params}["bytes"])
    return (
        *("--vm", "1"),
        *("--vm-bytes", f"{held_bytes}b"),
        *("--vm-method", "write64"),
        *("--vm-madvise", "normal"),
        "--vm-keep",
        *("--vm-hang", str(HANG_S)),
    )


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS needs exit code 0, work done, the requested wall time and no OOM kill. FAIL means that stress-ng reported a
    failed stressor. Anything else is UNKNOWN."""
    metrics = stress_ng.metrics(stdout, _STRESSOR)
    kills = len(re.findall(_KILLED, stdout))
    problems = (
        *((f"the stress-ng worker was OOM-killed ({kills}x)",) if kills else ()),
        *stress_ng.exit_problems(exit_code),
        *stress_ng.metric_problems(metrics, _STRESSOR, requested_s),
    )
    if metrics:
        metrics["written_bytes"] = metrics["vm_bogo_ops_count"] * WRITTEN_BYTES
        metrics["oom_kills_count"] = float(kills)
    verdict = Verdict.UNKNOWN if problems else Verdict.PASS
    if exit_code == 2:
        verdict = Verdict.FAIL
    notes = describe_overrun(metrics.get("wall_s"), requested_s)
    return LoadResult(node, verdict, metrics, problems + notes)
