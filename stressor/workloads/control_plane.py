"""The `control_plane` workload: etcd writes by `etcdctl check perf` on a member's host.

It runs on the host, so etcd's certificates never leave it. If etcd is too slow, etcdctl exits with 1 and prints all its
metrics, which is still a valid measurement. With `client: gateway`, stressor makes the same writes itself.
"""

import math
import re
from collections.abc import Iterator, Mapping

from stressor.core.write_capacity import ETCDCTL, GATEWAY, LOADS, by_gateway, load_of
from stressor.model import Gate, LoadResult, ParamValue, Verdict
from stressor.workloads.needs import LoadRequirements
from stressor.workloads.params import Check, complaints, one_of, yes_or_no

KIND = "control_plane"
DEFAULTS: Mapping[str, ParamValue] = {"load": "s", "defrag": False, "client": ETCDCTL}
"""`defrag`: compact and defragment etcd at the end of the run."""
touches_storage = False
"""Writes go through etcd, and no faster than it accepts them. Bystander etcds have the same gates."""

_NUMBER = r"(\d+(?:\.\d+)?|NaN)"
_FIGURES = {
    "etcd_writes_per_s": re.compile(r"Throughput (?:is|too low:) (\d+) writes/s"),
    "etcd_write_slowest_s": re.compile(rf"Slowest request took (?:too long: )?{_NUMBER}s"),
    "etcd_write_stddev_s": re.compile(rf"Stddev (?:is|too high:) {_NUMBER}s"),
}
_ERROR = re.compile(r"^FAIL: ERROR\((.*)\) -> (\d{1,18})\d*$", re.MULTILINE)
# Older versions print their progress bar on the same line.
_WORD = re.compile(r"(PASS|FAIL)$", re.MULTILINE)
_REASON = re.compile(r"^(?:Error|stressor): *(.+)$", re.MULTILINE)
_ENDED = {0: "PASS", 1: "FAIL"}
_EXIT_WORDS = {
    0: "the output does not say PASS",
    1: "etcdctl failed",
    2: "etcdctl could not connect",
    3: "keys already exist under its prefix",
    78: "not started",
    124: "reached its time limit",
    137: "killed (SIGKILL)",
    143: "terminated (SIGTERM)",
}
_CHECKS: Mapping[str, Check] = {
    "load": one_of(*LOADS),
    "defrag": yes_or_no,
    "client": one_of(ETCDCTL, GATEWAY),
}
_OWN_LOADS = ("s", "m")
"""Each gateway client is a thread of the process that must be able to stop the run in time."""


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    found = tuple(text for _, text in complaints(params, _CHECKS))
    if not found and by_gateway(params) and load_of(params) not in _OWN_LOADS:
        return (f"`load` must be s or m with client gateway (larger loads need etcdctl): {params['load']!r}",)
    return found


def default_gates() -> tuple[Gate, ...]:
    """Return no gates: the safety gates already watch etcd."""
    return ()


def needs(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Require no pod."""
    return LoadRequirements(on_host=True, from_here=by_gateway(params))


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return etcdctl's arguments; the driver adds the path, endpoint and prefix. It always writes for 60 s."""
    return () if by_gateway(params) else ("etcdctl", "check", "perf", f"--load={load_of(params)}")


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """PASS if etcdctl printed all its metrics, good or bad. It prints them only at the end or on an interrupt, which
    the driver detects from the elapsed time."""
    problems = tuple(_problems(stdout, exit_code))
    verdict = Verdict.UNKNOWN if problems else Verdict.PASS
    return LoadResult(node, verdict, dict(_metrics(stdout)), problems)


def _metrics(text: str) -> Iterator[tuple[str, float]]:
    for name, pattern in _FIGURES.items():
        match = pattern.search(text)
        value = math.nan if match is None else float(match[1])
        if name == "etcd_writes_per_s":
            # etcdctl prints the next integer above the rate: 135 means 134.0 to 134.99.
            value -= 1
        # The deviation is NaN if no write succeeded.
        if math.isfinite(value):
            yield name, value
    if _WORD.search(text):
        yield "etcd_write_error_count", float(sum(int(n) for _, n in _ERROR.findall(text)))


def _problems(text: str, exit_code: int | None) -> Iterator[str]:
    word = _WORD.search(text)
    if exit_code is None:
        yield "the exit code is not known"
    elif word is None or _ENDED.get(exit_code) != word[1]:
        reason = _REASON.search(text)
        told = _EXIT_WORDS.get(exit_code, "not a known exit code of etcdctl")
        yield f"exit code {exit_code}: {told}" + (f": {reason[1]}" if reason else "")
    if not all(pattern.search(text) for pattern in _FIGURES.values()):
        yield "the output is missing or truncated: some `check perf` metrics are absent"
