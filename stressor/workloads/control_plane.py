"""Writes to etcd: `etcdctl check perf`, on the host of a member, and what its output means.

It runs on the host itself, in a transient scope of the run (engine.host_load): etcd's certificates
stay where they are. Whether etcd is too slow is what the load is to find out: if so, it ends with 1
and with all of its figures, and has done what it was asked for.

With `client: gateway` no tool is run: the run makes the same writes itself (engine.gateway_load).
"""

import math
import re
from collections.abc import Iterator, Mapping

from stressor.core.write_capacity import ETCDCTL, GATEWAY, LOADS, by_gateway, load_of
from stressor.model import Gate, LoadResult, ParamValue, Verdict
from stressor.workloads.needs import Needs
from stressor.workloads.params import Check, complaints, one_of, yes_or_no

KIND = "control_plane"
DEFAULTS: Mapping[str, ParamValue] = {"load": "s", "defrag": False, "client": ETCDCTL}
"""`defrag`: at the end of the run etcd is compacted and defragmented (cli.giving_back)."""
touches_storage = False
"""What it writes goes through etcd, as the API's own writes do, and no faster than etcd takes it.
The etcds of bystanders have the same gates as the cluster's own."""

_NUMBER = r"(\d+(?:\.\d+)?|NaN)"
_FIGURES = {
    "etcd_writes_per_s": re.compile(r"Throughput (?:is|too low:) (\d+) writes/s"),
    "etcd_write_slowest_s": re.compile(rf"Slowest request took (?:too long: )?{_NUMBER}s"),
    "etcd_write_stddev_s": re.compile(rf"Stddev (?:is|too high:) {_NUMBER}s"),
}
_ERROR = re.compile(r"^FAIL: ERROR\((.*)\) -> (\d{1,18})\d*$", re.MULTILINE)
# Older ones draw their progress into the same lines.
_WORD = re.compile(r"(PASS|FAIL)$", re.MULTILINE)
_REASON = re.compile(r"^(?:Error|stressor): *(.+)$", re.MULTILINE)
_ENDED = {0: "PASS", 1: "FAIL"}
_EXIT_WORDS = {
    0: "its output says something else",
    1: "etcdctl failed",
    2: "etcdctl could not connect",
    3: "there are keys below its prefix",
    78: "not started",
    124: "ended by its own time limit",
    137: "killed (SIGKILL)",
    143: "terminated (SIGTERM)",
}
_CHECKS: Mapping[str, Check] = {
    "load": one_of(*LOADS),
    "defrag": yes_or_no,
    "client": one_of(ETCDCTL, GATEWAY),
}
_OWN_LOADS = ("s", "m")
"""Each client is a thread of the process that has to stop the run in time."""


def mistakes(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """What is wrong with a step's merged parameters; each names its parameter in backticks."""
    found = tuple(text for _, text in complaints(params, _CHECKS))
    if not found and by_gateway(params) and load_of(params) not in _OWN_LOADS:
        return (f"`load` must be s or m with client gateway, more needs etcdctl: {params['load']!r}",)
    return found


def default_gates() -> tuple[Gate, ...]:
    """None of its own: the safety gates watch etcd, which is what it loads."""
    return ()


def needs(params: Mapping[str, ParamValue]) -> Needs:
    """No pod at all."""
    return Needs(on_host=True, from_here=by_gateway(params))


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """What is asked of etcdctl. Where it lies, how it reaches its etcd and the prefix of the run
    come in on the host. It writes for 60 s, whatever `hold_s` says."""
    return () if by_gateway(params) else ("etcdctl", "check", "perf", f"--load={load_of(params)}")


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """The result in etcdctl's output and its exit code.

    PASS: it wrote for its whole time and told all of its figures, good or bad. They are printed at
    the end only; what ended early has none, but for an interrupt, which the time tells.
    """
    problems = tuple(_problems(stdout, exit_code))
    verdict = Verdict.UNKNOWN if problems else Verdict.PASS
    return LoadResult(node, verdict, dict(_metrics(stdout)), problems)


def _metrics(text: str) -> Iterator[tuple[str, float]]:
    for name, pattern in _FIGURES.items():
        match = pattern.search(text)
        value = math.nan if match is None else float(match[1])
        if name == "etcd_writes_per_s":
            # It prints the whole number above the rate: 135 stands for 134.0 to 134.99.
            value -= 1
        # Where no write at all succeeded, there is nothing to take a deviation of.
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
        told = _EXIT_WORDS.get(exit_code, "not one of etcdctl")
        yield f"exit code {exit_code}: {told}" + (f": {reason[1]}" if reason else "")
    if not all(pattern.search(text) for pattern in _FIGURES.values()):
        yield "the output is missing or cut: not all figures of `check perf`"
