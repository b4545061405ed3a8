"""Build stress-ng options, and parse the output and exit codes of load tools.

stress-ng exits with 0 and "successful run completed" even when it is terminated or its workers are OOM-killed. So the
wall time must also match the request, and work must have been done.
"""

import json
import re
from collections.abc import Iterator, Mapping

MAX_METRIC_VALUE = 1e30
"""Far above any 64-bit counter, and far below overflow: the journal cannot store infinity, and a failed write stops the
controller."""
OVERRUN_SLACK_S = 2.0
"""Durations are rounded to whole seconds, and a tool finishes its last operation."""
_COMMON_EXIT_MESSAGES = {124: "reached its time limit", 137: "killed (SIGKILL)", 143: "terminated (SIGTERM)"}


def iter_json_objects(text: str) -> Iterator[Mapping[str, object]]:
    """Yield the complete JSON objects in a log, skipping the text around them."""
    decoder = json.JSONDecoder()
    start = text.find("{")
    while start >= 0:
        try:
            document, end = decoder.raw_decode(text, start)
        except (ValueError, RecursionError):
            return
        yield document
        start = text.find("{", end)


def get_json_value(document: object, *path: str) -> object:
    """Return the value at `path` in a JSON object, or None."""
    for key in path:
        document = document.get(key) if isinstance(document, Mapping) else None
    return document


def get_json_number(document: object, *path: str, scale: float = 1.0) -> float | None:
    """Return the number at `path` times `scale`, or None. Booleans and NaN are not numbers."""
    value = get_json_value(document, *path)
    if isinstance(value, bool) or not isinstance(value, int | float):
        return None
    return value * scale if abs(value) < MAX_METRIC_VALUE else None


def describe_exit_code(tool: str, exit_code: int | None, messages: Mapping[int, str]) -> tuple[str, ...]:
    """Describe a non-zero or unknown exit code, using the tool's `messages`."""
    if exit_code is None:
        return ("the exit code is not known",)
    if exit_code == 0:
        return ()
    meaning = {**_COMMON_EXIT_MESSAGES, **messages}.get(exit_code, f"not a known exit code of {tool}")
    return (f"exit code {exit_code}: {meaning}",)


def describe_overrun(ran_s: float | None, requested_s: float) -> tuple[str, ...]:
    """Return a note if a tool ran markedly longer than requested. It does not change the verdict:
    the load was there."""
    if ran_s is None or ran_s <= requested_s + OVERRUN_SLACK_S:
        return ()
    return (
        f"ran {ran_s:.1f} s, {ran_s - requested_s:.1f} s longer than the {requested_s:.1f} s"
        " requested: check the node for stalled I/O or CPU starvation",
    )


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
    return describe_exit_code("stress-ng", exit_code, _STRESS_NG_EXIT_MESSAGES)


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
