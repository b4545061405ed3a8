"""The `control_plane` workload: etcd writes by `etcdctl check perf` on a member's host.

It runs on the host, so etcd's certificates never leave it. If etcd is too slow, etcdctl exits with 1 and prints all its
metrics, which is still a valid measurement. With `client: gateway`, stressor makes the same writes itself.

This module also has the limits of `check perf`, which apply to both clients, and the records of database sizes.
"""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean, pstdev

from stressor.access.kube.job import LoadRequirements
from stressor.base import wire
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.engine.controller.rate_limit import ETCDCTL, GATEWAY, PERF_LOADS, get_load_name, is_gateway_client
from stressor.measure.workloads.base.spec import (
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    require_choice,
    validate_bool,
)

KIND = "control_plane"
DEFAULTS: Params = {"load": "s", "defrag": False, "client": ETCDCTL}
"""`defrag`: compact and defragment etcd at the end of the run."""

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


def validate_params(params: Params) -> tuple[ParamError, ...]:
    errors = tuple(find_param_errors(params, _CHECKS).values())
    if not errors and is_gateway_client(params) and get_load_name(params) not in _GATEWAY_LOADS:
        return (
            ParamError(
                f"`load` must be s or m with client gateway (larger loads need etcdctl): {params['load']!r}", ("load",)
            ),
        )
    return errors


def get_requirements(params: Params) -> LoadRequirements:
    """Require no pod."""
    return LoadRequirements(on_host=True, from_here=is_gateway_client(params))


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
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


# Rates, client counts and limits of `etcdctl check perf` (etcd v3.6, etcdctl/ctlv3/command/check.go; unchanged since
# v3.3). Each client waits for its response before it writes again.

PERF_DURATION_S = 60.0
MIN_THROUGHPUT_RATIO = 0.9
"""The share of the target rate that etcd must sustain."""
MAX_WRITE_LATENCY_S = 0.5
"""The limit for the slowest write: half of etcd's default election timeout."""
MAX_WRITE_STDDEV_S = 0.1
KEY_BYTES, VALUE_BYTES = 256, 1024
"""Per write, not counting the prefix."""
ECHO_PERIOD_S = 0.1
"""The interval between round-trip probes to the gateway. A stall this short may be missed."""


@dataclass(frozen=True, slots=True)
class WritePerf:
    """The result of one run. `writes_per_s` is rounded down, as etcdctl reports it. None means unknown."""

    load: str
    writes_per_s: float | None
    slowest_s: float | None
    stddev_s: float | None
    error_count: float | None

    @classmethod
    def from_metrics(cls, load: str, metrics: Mapping[str, float]) -> WritePerf:
        names = ("etcd_writes_per_s", "etcd_write_slowest_s", "etcd_write_stddev_s")
        return cls(load, *(metrics.get(name) for name in (*names, "etcd_write_error_count")))

    @property
    def target_per_s(self) -> int:
        return PERF_LOADS[self.load].writes_per_s

    @property
    def ratio(self) -> float | None:
        """The achieved share of the target rate."""
        return None if self.writes_per_s is None else self.writes_per_s / self.target_per_s


def describe_missed_limits(perf: WritePerf) -> tuple[str, ...]:
    """Return a message for each limit that was missed."""
    lines = []
    if perf.error_count:
        lines.append(f"{perf.error_count:.0f} writes failed")
    if perf.ratio is not None and perf.ratio < MIN_THROUGHPUT_RATIO:
        minimum = MIN_THROUGHPUT_RATIO * perf.target_per_s
        lines.append(f"{perf.writes_per_s:.0f} writes/s (minimum {minimum:.0f})")
    if perf.slowest_s is not None and perf.slowest_s > MAX_WRITE_LATENCY_S:
        lines.append(f"slowest write {perf.slowest_s:.2f} s (limit {MAX_WRITE_LATENCY_S:g} s)")
    if perf.stddev_s is not None and perf.stddev_s > MAX_WRITE_STDDEV_S:
        text = f"standard deviation {format_duration(perf.stddev_s)}"
        lines.append(f"{text} (limit {format_duration(MAX_WRITE_STDDEV_S)})")
    return tuple(lines)


@dataclass(frozen=True, slots=True)
class WriteTimings:
    """Timings of the built-in client over `span_s`: successful writes, the number that etcd rejected, and round-trip
    probes on the same route."""

    writes_s: tuple[float, ...]
    rejected: int
    span_s: float
    echoes_s: tuple[float, ...]

    @property
    def metrics(self) -> Mapping[str, float]:
        """The metrics of `check perf`, computed in the same way, and the latency of the SSH hop."""
        values = {
            "etcd_writes_per_s": float(math.floor(len(self.writes_s) / self.span_s)),
            "etcd_write_count": float(len(self.writes_s)),
            "etcd_write_error_count": float(self.rejected),
        }
        if self.writes_s:
            values["etcd_write_slowest_s"] = max(self.writes_s)
            values["etcd_write_stddev_s"] = pstdev(self.writes_s)
        if self.echoes_s:
            values["hop_mean_s"], values["hop_slowest_s"] = fmean(self.echoes_s), max(self.echoes_s)
        return values


def explain_client_bottleneck(load: str, timings: WriteTimings) -> str:
    """Return why a missed limit may be the client's fault. Return an empty string if none was missed, or etcd misses
    one even after subtracting the worst case for the route and this machine."""
    lines = describe_missed_limits(WritePerf.from_metrics(load, timings.metrics))
    if not lines or timings.rejected:
        return ""
    if timings.writes_s and any(timings.echoes_s) and describe_missed_limits(_estimate_best_case(load, timings)):
        return ""
    hop = f"took up to {format_duration(max(timings.echoes_s))}" if timings.echoes_s else "was not timed"
    return f"this machine or the SSH hop may have been the limit: {'; '.join(lines)}; the hop {hop}"


def _estimate_best_case(load: str, timings: WriteTimings) -> WritePerf:
    """Estimate etcd's best case without the route.

    The rate is clients divided by the mean write time (Little's law). A stall hits one probe but many writes, so probes
    are weighted by their duration. Values between 0 and a maximum deviate by at most half of it.
    """
    slowest_echo_s = max(timings.echoes_s)
    route_s = sum(echo_s * echo_s for echo_s in timings.echoes_s) / sum(timings.echoes_s)
    etcd_s = fmean(timings.writes_s) - route_s
    rate = PERF_LOADS[load].clients / etcd_s if etcd_s > 0 else None
    slowest_s = max(timings.writes_s) - slowest_echo_s - ECHO_PERIOD_S
    return WritePerf(load, rate, slowest_s, pstdev(timings.writes_s) - slowest_echo_s / 2, 0.0)


@wire.names()
@dataclass(frozen=True, slots=True)
class DbSize:
    """The size of one member's database file, and the part that is in use."""

    member: str
    size_bytes: int
    in_use_bytes: int | None = None


@dataclass(frozen=True, slots=True)
class DbGrowth:
    """One member's database size before and after the load, and roughly how much compaction and defragmentation would
    reclaim."""

    member: str
    before_bytes: int
    after_bytes: int
    reclaimable_bytes: int


def compute_db_growth(before: Sequence[DbSize], after: Sequence[DbSize]) -> tuple[DbGrowth, ...]:
    """Compare members that were measured both times. What was in use before the load is what would remain."""
    previous = {size.member: size for size in before}
    growths = []
    for new in after:
        if old := previous.get(new.member):
            reclaimable_bytes = max(0, new.size_bytes - (old.in_use_bytes or old.size_bytes))
            growths.append(DbGrowth(new.member, old.size_bytes, new.size_bytes, reclaimable_bytes))
    return tuple(growths)
