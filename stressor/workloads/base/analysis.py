"""Inputs and helpers shared by the analyses of all workloads.

Evidence is read from the journal after the load, so an old run can be evaluated again by newer rules. Times are seconds
since the run's anchor.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.common.results import MIN_READINGS_RATIO, Finding, Measurement, PhaseResult
from stressor.common.units import format_duration, format_number
from stressor.model import LoadResult, Verdict


@dataclass(frozen=True, slots=True)
class TimeWindow:
    """A time interval, including both ends."""

    from_s: float
    to_s: float

    @property
    def length_s(self) -> float:
        return self.to_s - self.from_s


@dataclass(frozen=True, slots=True)
class SignalSeries:
    """The readings of one signal at one source, in time order. None is a failed reading. One good value is expected
    every `period_s`."""

    signal: str
    source: str
    period_s: float
    at_s: Sequence[float]
    values: Sequence[float | None]

    def get_readings(self, window: TimeWindow) -> tuple[tuple[float, float | None], ...]:
        """Return (time, value) for each reading in the window."""
        first = bisect_left(self.at_s, window.from_s)
        end = bisect_right(self.at_s, window.to_s)
        return tuple(zip(self.at_s[first:end], self.values[first:end], strict=True))


@dataclass(frozen=True, slots=True)
class StepFact:
    """A record collected during a step. `topic` identifies the format of `data`."""

    at_s: float
    topic: str
    data: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class StepEvidence:
    """The evidence of one step.

    `held` is the measured window, from the end of the warm-up until the first node's load ended. `seen` is the peak
    number of marked processes that each node's guard saw. `stopped`: the run was stopped during the step. If etcd
    leadership was transferred for the step, `leader` is the new leader's host and `idle` the window from the transfer
    until the load.
    """

    index: int
    nodes: tuple[str, ...]
    params: Mapping[str, object]
    ordered_s: float
    held: TimeWindow | None
    results: tuple[LoadResult, ...] = ()
    seen: Mapping[str, int] = field(default_factory=dict)
    facts: tuple[StepFact, ...] = ()
    stopped: bool = False
    leader: str = ""
    idle: TimeWindow | None = None


@dataclass(frozen=True, slots=True)
class PhaseEvidence:
    """The evidence of one phase. `before` and `after` are the idle windows around it, if any. `series` covers the whole
    run, by signal and source. `isolation_proofs` says, by etcd host, why no load shares its storage."""

    phase: str
    kind: str
    steps: tuple[StepEvidence, ...]
    series: Mapping[tuple[str, str], SignalSeries]
    before: TimeWindow | None = None
    after: TimeWindow | None = None
    isolation_proofs: Mapping[str, str] = field(default_factory=dict)

    def get_series(self, signal: str) -> tuple[SignalSeries, ...]:
        """Return the series of a signal at all sources."""
        return tuple(series for (name, _), series in self.series.items() if name == signal)


# Any step is invalid if its load was missing, the etcd leader changed, or signals have gaps.


def find_invalid_reasons(phase: PhaseEvidence, step: StepEvidence, *, guard_visible: bool = True) -> tuple[str, ...]:
    """Return the reasons why a step is invalid. `guard_visible`: guards can see this kind of load."""
    return tuple(_iter_invalid_reasons(phase, step, guard_visible))


def find_etcd_leaders(phase: PhaseEvidence, window: TimeWindow) -> frozenset[str]:
    """Return the hosts whose etcd was leader in the window, including leaders of bystander clusters."""
    return frozenset(
        series.source
        for series in phase.get_series("etcd_is_leader")
        if any(value == 1.0 for _, value in series.get_readings(window))
    )


def describe_leader_change(phase: PhaseEvidence, window: TimeWindow) -> str:
    """Describe a leader change in the window, or return an empty string."""
    members = phase.get_series("etcd_is_leader")
    values_by_host = {series.source: {value for _, value in series.get_readings(window)} for series in members}
    hosts = sorted(host for host, values in values_by_host.items() if values >= {0.0, 1.0})
    if hosts:
        between = f" between {' and '.join(hosts)}" if len(hosts) > 1 else ""
        return f"etcd's leader moved{between}"
    changes = (series.get_readings(window) for series in phase.get_series("etcd_leader_changes_count"))
    if any(value for readings in changes for _, value in readings):
        return "etcd's leader changed"
    return ""


def describe_missing_readings(series: SignalSeries, window: TimeWindow) -> str:
    """Describe a shortage of readings in the window, or return an empty string."""
    expected = int(window.length_s / series.period_s)
    received = sum(value is not None for _, value in series.get_readings(window))
    if received >= max(1.0, MIN_READINGS_RATIO * expected):
        return ""
    return f"{series.signal} of {series.source}: {received} of {expected} readings"


def _iter_invalid_reasons(phase: PhaseEvidence, step: StepEvidence, guard_visible: bool) -> Iterator[str]:
    if step.stopped:
        # A short or missing result is expected after a stop.
        yield "the run was stopped during this step"
    else:
        yield from _check_load_results(step, guard_visible)
    if step.held is None:
        yield "no load was held"
    elif change := describe_leader_change(phase, step.held):
        yield change


def _check_load_results(step: StepEvidence, guard_visible: bool) -> Iterator[str]:
    """Report each node that has no result, whose tool failed, or whose guard never saw the load."""
    by_node = {result.node: result for result in step.results}
    for node in step.nodes:
        result = by_node.get(node)
        if result is None:
            yield f"no result from {node}"
        elif result.verdict is not Verdict.PASS:
            yield f"{node}: {'; '.join(result.problems) or result.verdict}"
        elif guard_visible and not step.seen.get(node):
            yield f"{node}: no guard saw the load"


_SEVERITY_ORDER = (Verdict.FAIL, Verdict.UNKNOWN, Verdict.PASS)


def sort_findings(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Sort by severity, most severe first, keeping the order of equal findings."""
    return tuple(sorted(findings, key=lambda finding: _SEVERITY_ORDER.index(finding.severity)))


def format_step_reasons(invalid: Mapping[int, Iterable[str]]) -> tuple[str, ...]:
    """Prefix each reason with its step index."""
    return tuple(f"step {index}: {reason}" for index, reasons in invalid.items() for reason in reasons)


@dataclass(frozen=True, slots=True)
class NodeStepResult:
    """The evaluation of one step on one node. Among those with the same `label`, the scorecard shows the lowest
    `per_s`.

    `reason` explains UNKNOWN. `pace_per_s` is a rate limit that was reached, so the disk can do more; it is None if the
    disk was the limit.
    """

    label: str
    verdict: Verdict
    per_s: float
    measured: str
    measurements: tuple[Measurement, ...]
    findings: tuple[Finding, ...] = ()
    reason: str = ""
    pace_per_s: int | None = None


def format_latency(time_s: float) -> str:
    """Format a latency: `43 ms`, `1.26 s`."""
    return format_duration(time_s)


def format_step_rate(per_s: float) -> str:
    """Format a rate to two significant digits: `23`, `1900`, `0.8`."""
    return format_number(per_s, 2) if per_s < 10 else f"{float(f'{per_s:.2g}'):.0f}"


def evaluate_load_only_phase(phase: PhaseEvidence) -> PhaseResult:
    """PASS if every step ran its load at the requested size and duration. There is no other limit."""
    invalid = {step.index: reasons for step in phase.steps if (reasons := find_invalid_reasons(phase, step))}
    steps = len(phase.steps)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.UNKNOWN if invalid or not steps else Verdict.PASS,
        measured=f"{steps - len(invalid)} of {steps} steps completed",
        reasons=format_step_reasons(invalid),
    )
