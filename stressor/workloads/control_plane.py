"""The `control_plane` workload: etcd writes by `etcdctl check perf` on a member's host.

It runs on the host, so etcd's certificates never leave it. If etcd is too slow, etcdctl exits with 1 and prints all its
metrics, which is still a valid measurement. With `client: gateway`, stressor makes the same writes itself.
"""

import math
import re
from collections.abc import Iterator, Mapping

from stressor.controller.rate_limit import ETCDCTL, GATEWAY, PERF_LOADS, get_load_name, is_gateway_client
from stressor.kube.job import LoadRequirements
from stressor.model import Gate, LoadResult, ParamValue, Verdict
from stressor.workloads.params import ParamValidator, find_param_errors, require_choice, validate_bool

KIND = "control_plane"
DEFAULTS: Mapping[str, ParamValue] = {"load": "s", "defrag": False, "client": ETCDCTL}
"""`defrag`: compact and defragment etcd at the end of the run."""
touches_storage = False
"""Writes go through etcd, and no faster than it accepts them. Bystander etcds have the same gates."""

_NUMBER = r"(\d+(?:\.\d+)?|NaN)"
_METRIC_PATTERNS = {
    "etcd_writes_per_s": re.compile(r"Throughput (?:is|too low:) (\d+) writes/s"),
    "etcd_write_slowest_s": re.compile(rf"Slowest request took (?:too long: )?{_NUMBER}s"),
    "etcd_write_stddev_s": re.compile(rf"Stddev (?:is|too high:) {_NUMBER}s"),
}
_ERROR = re.compile(r"^FAIL: ERROR\((.*)\) -> (\d{1,18})\d*$", re.MULTILINE)
# Older versions print their progress bar on the same line.
_VERDICT_LINE = re.compile(r"(PASS|FAIL)$", re.MULTILINE)
_REASON = re.compile(r"^(?:Error|stressor): *(.+)$", re.MULTILINE)
_VERDICT_BY_EXIT_CODE = {0: "PASS", 1: "FAIL"}
_EXIT_MESSAGES = {
    0: "the output does not say PASS",
    1: "etcdctl failed",
    2: "etcdctl could not connect",
    3: "keys already exist under its prefix",
    78: "not started",
    124: "reached its time limit",
    137: "killed (SIGKILL)",
    143: "terminated (SIGTERM)",
}
_CHECKS: Mapping[str, ParamValidator] = {
    "load": require_choice(*PERF_LOADS),
    "defrag": validate_bool,
    "client": require_choice(ETCDCTL, GATEWAY),
}
_GATEWAY_LOADS = ("s", "m")
"""Each gateway client is a thread of the process that must be able to stop the run in time."""


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    errors = tuple(text for _, text in find_param_errors(params, _CHECKS))
    if not errors and is_gateway_client(params) and get_load_name(params) not in _GATEWAY_LOADS:
        return (f"`load` must be s or m with client gateway (larger loads need etcdctl): {params['load']!r}",)
    return errors


def get_default_gates() -> tuple[Gate, ...]:
    """Return no gates: the safety gates already watch etcd."""
    return ()


def get_requirements(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Require no pod."""
    return LoadRequirements(on_host=True, from_here=is_gateway_client(params))


def build_command(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return etcdctl's arguments; the driver adds the path, endpoint and prefix. It always writes for 60 s."""
    return () if is_gateway_client(params) else ("etcdctl", "check", "perf", f"--load={get_load_name(params)}")


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS if etcdctl printed all its metrics, good or bad. It prints them only at the end or on an interrupt, which
    the driver detects from the elapsed time."""
    problems = tuple(_find_problems(stdout, exit_code))
    verdict = Verdict.UNKNOWN if problems else Verdict.PASS
    return LoadResult(node, verdict, dict(_parse_metrics(stdout)), problems)


def _parse_metrics(text: str) -> Iterator[tuple[str, float]]:
    for name, pattern in _METRIC_PATTERNS.items():
        match = pattern.search(text)
        value = math.nan if match is None else float(match[1])
        if name == "etcd_writes_per_s":
            # etcdctl prints the next integer above the rate: 135 means 134.0 to 134.99.
            value -= 1
        # The deviation is NaN if no write succeeded.
        if math.isfinite(value):
            yield name, value
    if _VERDICT_LINE.search(text):
        yield "etcd_write_error_count", float(sum(int(n) for _, n in _ERROR.findall(text)))


def _find_problems(text: str, exit_code: int | None) -> Iterator[str]:
    verdict = _VERDICT_LINE.search(text)
    if exit_code is None:
        yield "the exit code is not known"
    elif verdict is None or _VERDICT_BY_EXIT_CODE.get(exit_code) != verdict[1]:
        reason = _REASON.search(text)
        meaning = _EXIT_MESSAGES.get(exit_code, "not a known exit code of etcdctl")
        yield f"exit code {exit_code}: {meaning}" + (f": {reason[1]}" if reason else "")
    if not all(pattern.search(text) for pattern in _METRIC_PATTERNS.values()):
        yield "the output is missing or truncated: some `check perf` metrics are absent"
