"""stress-ng's output and exit codes, whatever it was told to stress.

It ends with 0 and "successful run completed" when it was terminated, and when its workers were
killed for memory (docs/signals.md). So the exit code alone proves nothing: the wall time must match
the request, and work must have been done.
"""

import re
from collections.abc import Mapping

from stressor.workloads import output

# "metrc: [pid] stressor, bogo ops, real time, user time, system time, bogo ops per s of real time"
# Older versions print the same columns after "info: ".
_METRIC = re.compile(
    r"(?:metrc|info): +\[\d+\] (\S+) +(\d{1,20})" + 4 * r" +(\d{1,20}(?:\.\d+)?)" + r" +[\d.]+[ \r]*$",
    re.MULTILINE,
)
_EXIT_WORDS = {
    1: "stress-ng refused its options or lacked a resource",
    2: "a stressor failed",
    3: "stress-ng lacked a resource",
    4: "the stressor is not implemented here",
    5: "a stressor was killed by a signal",
    6: "a stressor ended in an unexpected way",
    7: "stress-ng does not trust its own figures",
}
_TIMING_SLACK_S = 1.0


def bounds(hold_s: float) -> tuple[str, ...]:
    """What ends every command line: `hold_s` seconds, and who may be killed.

    `--keep-name` keeps the environment, hence the run's mark, of its workers; `--no-oom-adjust`
    leaves the order of the kernel's victims to the kubelet. A time-out of 0 would mean forever.
    """
    return (
        *("--timeout", f"{max(1, round(hold_s))}s"),
        "--keep-name",
        "--no-oom-adjust",
        *("--temp-path", "/stressor"),
        "--metrics-brief",
    )


def metrics(text: str, stressor: str) -> dict[str, float]:
    """The figures of `stressor` from the line that `--metrics-brief` writes at the end.

    `--yaml` has more of them, but needs a file that can be read from outside: as a plain user,
    stress-ng may not open /dev/stdout, and then says nothing and ends with 0.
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


def exit_problems(exit_code: int | None) -> tuple[str, ...]:
    """What the exit code says; empty for 0, which says nothing."""
    return output.exit_problems("stress-ng", exit_code, _EXIT_WORDS)


def metric_problems(found: Mapping[str, float], stressor: str, requested_s: float) -> tuple[str, ...]:
    """Why the figures of `stressor` do not show the load that was asked for."""
    wall_s, bogo_ops = found.get("wall_s"), found.get(f"{stressor}_bogo_ops_count")
    if wall_s is None or bogo_ops is None:
        return (f"the output is missing or cut: no figures of the {stressor} stressor",)
    problems = []
    if wall_s < requested_s - _TIMING_SLACK_S:
        problems.append(f"ended early: ran {wall_s:.1f} s of {requested_s:.1f} s")
    if bogo_ops <= 0:
        problems.append("no work was done (killed for memory?)")
    return tuple(problems)
