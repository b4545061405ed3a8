"""Build stress-ng options, and parse the output and exit codes of load tools.

stress-ng exits with 0 and "successful run completed" even when it is terminated or its workers are OOM-killed. So the
wall time must also match the request, and work must have been done.
"""

import re
from collections.abc import Mapping

from stressor.workloads import output

# "metrc: [pid] stressor, bogo ops, real time, user time, system time, bogo ops per s of real time"
# Older versions print the same columns after "info: ".
_METRIC = re.compile(
    r"(?:metrc|info): +\[\d+\] (\S+) +(\d{1,20})" + 4 * r" +(\d{1,20}(?:\.\d+)?)" + r" +[\d.]+[ \r]*$", re.MULTILINE
)
_STRESS_NG_EXIT_MESSAGES = {
    1: "stress-ng rejected its options or lacked a resource",
    2: "a stressor failed",
    3: "stress-ng lacked a resource",
    4: "the stressor is not implemented here",
    5: "a stressor was killed by a signal",
    6: "a stressor ended in an unexpected way",
    7: "stress-ng reports that its metrics are unreliable",
}
_TIMING_SLACK_S = 1.0


def build_common_options(hold_s: float) -> tuple[str, ...]:
    """Return the options that end every stress-ng command. A timeout of 0 would mean forever.

    `--keep-name` preserves the workers' environment, which has the run's marker. `--no-oom-adjust` leaves OOM scores to
    the kubelet.
    """
    return (
        *("--timeout", f"{max(1, round(hold_s))}s"),
        "--keep-name",
        "--no-oom-adjust",
        *("--temp-path", "/stressor"),
        "--metrics-brief",
    )


def parse_stress_ng_metrics(text: str, stressor: str) -> dict[str, float]:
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


def describe_stress_ng_exit(exit_code: int | None) -> tuple[str, ...]:
    """Describe a non-zero exit code of stress-ng."""
    return output.describe_exit_code("stress-ng", exit_code, _STRESS_NG_EXIT_MESSAGES)


def check_stress_ng_metrics(values: Mapping[str, float], stressor: str, requested_s: float) -> tuple[str, ...]:
    """Return the reasons why the metrics do not show the requested load."""
    wall_s, bogo_ops = values.get("wall_s"), values.get(f"{stressor}_bogo_ops_count")
    if wall_s is None or bogo_ops is None:
        return (f"the output is missing or truncated: no metrics for the {stressor} stressor",)
    problems = []
    if wall_s < requested_s - _TIMING_SLACK_S:
        problems.append(f"ended early: ran {wall_s:.1f} s of {requested_s:.1f} s")
    if bogo_ops <= 0:
        problems.append("no work was done (possibly OOM-killed)")
    return tuple(problems)
