"""Load on memory: stress-ng holds so many bytes on a node, touched and resident.

The pages are written once, and again every HANG_S, so that they stay in memory without keeping a
core busy: what the cluster does meanwhile is due to the memory. When the kernel kills a worker,
stress-ng starts another one and still ends with 0; only `--verbose` tells (docs/signals.md).
"""

import re
from collections.abc import Mapping

from stressor.model import Gate, LoadResult, ParamValue, Verdict
from stressor.workloads import stress_ng
from stressor.workloads.needs import MIB, Needs
from stressor.workloads.output import describe_overrun
from stressor.workloads.params import Check, between, complaints, size_bytes, yes_or_no

KIND = "memory"
DEFAULTS: Mapping[str, ParamValue] = {"bytes": "256MiB"}
touches_storage = False

HANG_S = 5
"""Between two times at which all pages are written: a kernel that looks for pages to take away
finds them in use."""
WRITTEN_BYTES = MIB
"""A bogo operation of the method write64: 4096 times 32 words (stress-vm.c)."""
_STRESSOR = "vm"
_KILLED = "killed by OOM killer"
_SIZE = between(size_bytes, "1MiB", "16TiB")


def _held(value: ParamValue) -> str | None:
    if isinstance(value, str) and value.strip().endswith("%"):
        return (
            f"must be absolute, like 4GiB: {value!r} is another amount on each node, and of what "
            "is free there at that moment"
        )
    return _SIZE(value)


CHECKS: Mapping[str, Check] = {"bytes": _held}
"""Parameters of the load itself, which a soak takes too."""
_VERDICT_CHECKS: Mapping[str, Check] = {"compare_latency": yes_or_no}
"""With `compare_latency: false` the verdict covers OOM kills and evictions, not API latency."""


def mistakes(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """What is wrong with a step's merged parameters; each names its parameter in backticks."""
    return tuple(text for _, text in complaints(params, {**CHECKS, **_VERDICT_CHECKS}))


def default_gates() -> tuple[Gate, ...]:
    """None of its own: many kernels do not count stalls unless they are told to at boot, and a gate
    that stops would keep the load from their nodes. The safety gates warn of them, and guards kill
    at them where they are counted."""
    return ()


def needs(params: Mapping[str, ParamValue]) -> Needs:
    """The bytes, and room for stress-ng itself (a few MiB) and for page tables (a 512th of them).

    It asks for little all the same: whoever takes more than it has asked for is the first that a
    kubelet evicts, and the first that the kernel kills.
    """
    held_bytes = size_bytes({**DEFAULTS, **params}["bytes"])
    limit_bytes = held_bytes + held_bytes // 32 + 64 * MIB
    return Needs(memory_limit_bytes=limit_bytes, held_bytes=held_bytes)


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """stress-ng's command line for `hold_s` seconds; `--verbose` tells of killed workers."""
    return ("stress-ng", *options(params), *stress_ng.bounds(hold_s), "--verbose")


def options(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Those of stress-ng that make this load.

    `--vm-madvise normal`: otherwise it is drawn by lot whether the kernel may merge equal pages, or
    put them away.
    """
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
    """The result in the container's log (stdout and stderr may be mixed) and its exit code.

    PASS needs exit 0, work done, the wall time asked for, and a worker that was never killed. FAIL
    is stress-ng's own word that a stressor failed. Everything else is UNKNOWN.
    """
    metrics = stress_ng.metrics(stdout, _STRESSOR)
    kills = len(re.findall(_KILLED, stdout))
    problems = (
        *((f"the kernel killed its worker for memory ({kills}x)",) if kills else ()),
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
