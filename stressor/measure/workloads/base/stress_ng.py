"""Build stress-ng options, and parse its output.

stress-ng exits with 0 and "successful run completed" even when it is terminated or its workers are OOM-killed. So the
wall time must also match the request, and work must have been done.
"""

import re
from collections.abc import Mapping

from stressor.access.kube.job import MIB
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.workloads.base.tool_output import describe_early_end, describe_exit_code, describe_overrun
from stressor.safety.kubelet import throttling

# "metrc: [pid] stressor, bogo ops, real time, user time, system time, bogo ops per s of real time"
# Older versions print the same columns after "info: ".
_METRIC = re.compile(
    r"(?:metrc|info): +\[\d+\] (\S+) +(\d{1,20})" + 4 * r" +(\d{1,20}(?:\.\d+)?)" + r" +[\d.]+[ \r]*$", re.MULTILINE
)
_EXIT_MESSAGES = {
    1: "stress-ng rejected its options or lacked a resource",
    2: "a stressor failed",
    3: "stress-ng lacked a resource",
    4: "the stressor is not implemented here",
    5: "a stressor was killed by a signal",
    6: "a stressor ended in an unexpected way",
    7: "stress-ng reports that its metrics are unreliable",
}
_TOOL_BYTES = 64 * MIB
"""For stress-ng's own few MiB, the shells around it and a soak's fio."""


def compute_memory_limit_bytes(held_bytes: int, worker_bytes: int) -> int:
    """Return the limit of a pod that holds `held_bytes`, and whose workers need `worker_bytes` for themselves.

    Page tables take 1/512. The limit is only a backstop: the command fixes how much memory is filled.
    """
    return throttling.compute_limit_bytes(held_bytes + held_bytes // 256 + worker_bytes + _TOOL_BYTES)


def compute_timeout_s(hold_s: float) -> int:
    """A timeout of 0 would mean forever."""
    return max(1, round(hold_s))


def build_common_options(hold_s: float) -> tuple[str, ...]:
    """Return the options that end every stress-ng command.

    `--keep-name` preserves the workers' environment, which has the run's marker. `--no-oom-adjust` leaves OOM scores to
    the kubelet. stress-ng 0.19 fills a buffer of one cache's size for each NUMA node, by default of the largest cache,
    which can have hundreds of MiB. No load here uses that buffer, and 0.15 has no `--cache-size`.
    """
    return (
        *("--timeout", f"{compute_timeout_s(hold_s)}s"),
        *("--cache-level", "1"),
        "--keep-name",
        "--no-oom-adjust",
        *("--temp-path", "/stressor"),
        "--metrics-brief",
    )


def parse_result(stressor: str, stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS needs exit code 0, work done by `stressor` and the requested wall time. FAIL means that stress-ng reported a
    failed stressor. Anything else is UNKNOWN."""
    metrics, problems = _parse_metrics(stdout, stressor), describe_exit_code("stress-ng", exit_code, _EXIT_MESSAGES)
    if not metrics:
        problems += (f"the output is missing or truncated: no metrics for the {stressor} stressor",)
    else:
        problems += describe_early_end(metrics["wall_s"], requested_s)
        if metrics[f"{stressor}_bogo_ops_count"] <= 0:
            problems += ("no work was done (possibly OOM-killed)",)
    verdict = Verdict.FAIL if exit_code == 2 else Verdict.UNKNOWN if problems else Verdict.PASS
    return LoadResult(node, verdict, metrics, problems + describe_overrun(metrics.get("wall_s"), requested_s))


def compute_busy_cores(metrics: Mapping[str, float]) -> float | None:
    """Return the cores that the workers really got; None if the result does not say."""
    cpu_time_s, wall_s = metrics.get("cpu_time_s"), metrics.get("wall_s")
    return cpu_time_s / wall_s if cpu_time_s is not None and wall_s else None


def _parse_metrics(text: str, stressor: str) -> dict[str, float]:
    """Parse the `--metrics-brief` line of `stressor`.

    `--yaml` has more, but needs a file: without root, stress-ng cannot open /dev/stdout, prints nothing and exits with
    0.
    """
    for name, bogo_ops, wall_s, user_s, system_s, rate in _METRIC.findall(text):
        if name == stressor:
            return {
                f"{stressor}_bogo_ops_count": float(bogo_ops),
                f"{stressor}_bogo_ops_per_s": float(rate),
                "wall_s": float(wall_s),
                "cpu_time_s": float(user_s) + float(system_s),
            }
    return {}
