"""Find a phase's highest good load level and its lowest bad one.

A level is bad if it failed, or if latency rose to 1.5 times that of the baseline. Such a rise is information, and no
limit of the cluster: messages must not call it capacity.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, takewhile

from stressor.base.common.codes import Code
from stressor.base.common.results import Capacity, CurveGap, CurvePoint, Finding, LatencyChange, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampStopReason
from stressor.base.objective.misses import count_misses
from stressor.base.stats.knee import SLO_RATIO, interpolate_crossing
from stressor.base.stats.sequential import LatencyComparison, LatencyDecision, estimate_median
from stressor.measure.workloads.base.analysis import READYZ_LATENCY_SIGNAL, PhaseEvidence, TimeWindow
from stressor.measure.workloads.base.probe_latency import ProbedServer, drop_unbounded
from stressor.measure.workloads.base.slowdown import (
    append_latency_change,
    describe_latency_change,
    measure_latency_change,
    select_largest_change,
)

LoadFormatter = Callable[[float], str]
"""Formats a load with its unit."""
FIRST_LEVEL = "first level"
"""The label of a search's measurements. Only its first level is the same in every run, so only that forms a series."""
_SUMMARY_AND_ADVICE = {
    RampStopReason.NEAR_GATE: (
        "stopped before a gate",
        "find out why that signal rises with the load; more load would probably stop the run",
    ),
    RampStopReason.NOT_RECOVERED: (
        "stopped because latency stayed high",
        "run `stressor diagnose` and check that host for other work, then run the phase again",
    ),
    RampStopReason.OUT_OF_MEMORY: (
        "stopped because a node ran out of memory",
        "check that the node and its pods have recovered before you run the phase again",
    ),
    RampStopReason.INVALID_STEP: ("stopped at an invalid step", "remove the cause, then run the phase again"),
    RampStopReason.STEP_LIMIT: (
        "ran out of steps",
        "hold each level for longer, so that fewer steps have to be repeated",
    ),
}


@dataclass(frozen=True, slots=True)
class LoadLevel:
    """The valid steps with the same parameters. `load` is what they achieved, and `spans` are their measured windows.
    `failure` says why the level is bad whatever the latency, if it is."""

    load: float
    spans: tuple[TimeWindow, ...]
    failure: str = ""


@dataclass(frozen=True, slots=True)
class LevelResult:
    """A level with each server's latency against its baseline. Without servers, only a failure makes it bad."""

    level: LoadLevel
    comparisons: Mapping[str, LatencyComparison]

    @property
    def slow_server(self) -> str:
        """The slowest of the servers that are proven to be above the limit, or an empty string."""
        above = [name for name, entry in self.comparisons.items() if entry.decision is LatencyDecision.ABOVE]
        return max(above, key=lambda name: self.comparisons[name].ratio or 0.0, default="")

    @property
    def is_bad(self) -> bool:
        return bool(self.level.failure or self.slow_server)

    @property
    def is_good(self) -> bool:
        is_within = all(entry.decision is LatencyDecision.WITHIN for entry in self.comparisons.values())
        return is_within and not self.level.failure


@dataclass(frozen=True, slots=True)
class CapacityRange:
    """All levels in ascending order, with the highest good one and the lowest bad one.

    `latency` is set if latency decided those two. It is None if the bad level failed, or latency was not compared.
    """

    servers: Sequence[ProbedServer]
    results: tuple[LevelResult, ...]
    carried: LevelResult | None
    exceeded: LevelResult | None
    latency: LatencyChange | None = None

    @property
    def is_known(self) -> bool:
        return self.carried is not None or self.exceeded is not None

    def describe_limit(self) -> str:
        """Describe what happened at the lowest bad level, or return an empty string."""
        if self.exceeded is None:
            return ""
        if self.exceeded.level.failure:
            return self.exceeded.level.failure
        server = next(server for server in self.servers if server.name == self.exceeded.slow_server)
        return describe_slowdown(server, self.latency)

    def build_capacity(self, resource: str, unit: str, scope: str, available: float | None = None) -> Capacity | None:
        """Return the capacity, or None if no level was decided."""
        if not self.is_known:
            return None
        carried, exceeded = (None if entry is None else entry.level.load for entry in (self.carried, self.exceeded))
        return Capacity(resource, unit, scope, carried, exceeded, available, self.describe_limit(), self.latency)


@dataclass(frozen=True, slots=True)
class KneeEstimate:
    """The load at which a server's latency reaches the limit."""

    load: float
    server: ProbedServer


def find_capacity_range(servers: Sequence[ProbedServer], levels: Iterable[LoadLevel]) -> CapacityRange:
    """Evaluate levels in ascending order of the requested load.

    A slow level below a good one had another cause than the load, so it bounds nothing. A failure always does.
    """
    ordered = tuple(levels)
    # A saturated node may give a higher level slightly less than a lower one.
    loads = accumulate((level.load for level in ordered), max)
    results = tuple(
        _evaluate_level(servers, replace(level, load=load)) for level, load in zip(ordered, loads, strict=True)
    )
    below_failure = takewhile(lambda result: not result.level.failure, results)
    last_good = max((index for index, result in enumerate(below_failure) if result.is_good), default=-1)
    above = results[last_good + 1 :]
    exceeded = next((result for result in above if result.is_bad), None) or _pool_highest_levels(servers, above)
    carried = _pool_lowest_levels(servers, tuple(takewhile(lambda result: not result.is_bad, above)))
    bounds = CapacityRange(servers, results, carried or (results[last_good] if last_good >= 0 else None), exceeded)
    return replace(bounds, latency=_measure_deciding_latency(bounds))


def _measure_deciding_latency(bounds: CapacityRange) -> LatencyChange | None:
    """Measure the lowest bad level; without one, the highest level beyond a knee, or else the highest good level."""
    if bounds.exceeded is not None:
        if bounds.exceeded.level.failure:
            return None
        server = next(server for server in bounds.servers if server.name == bounds.exceeded.slow_server)
        return measure_latency_change(server, *bounds.exceeded.level.spans, has_risen=True)
    if knee := estimate_knee(bounds):
        return measure_latency_change(knee.server, *bounds.results[-1].level.spans, has_risen=True)
    if bounds.carried is None:
        return None
    spans = bounds.carried.level.spans
    return select_largest_change(measure_latency_change(server, *spans, has_risen=False) for server in bounds.servers)


def _evaluate_level(servers: Sequence[ProbedServer], level: LoadLevel) -> LevelResult:
    return LevelResult(level, {server.name: server.compare_with_baseline(*level.spans) for server in servers})


def _pool_highest_levels(servers: Sequence[ProbedServer], undecided: Sequence[LevelResult]) -> LevelResult | None:
    """Return the highest level as bad if it is proven slow together with the undecided levels just below it. The median
    of pooled levels is above the limit only if that of one of them is."""
    for first in reversed(range(len(undecided) - 1)):
        spans = tuple(span for result in undecided[first:] for span in result.level.spans)
        pooled = _evaluate_level(servers, LoadLevel(undecided[-1].level.load, spans))
        if pooled.is_bad:
            return pooled
    return None


def _pool_lowest_levels(servers: Sequence[ProbedServer], undecided: Sequence[LevelResult]) -> LevelResult | None:
    """Return the highest level that is proven good together with the undecided levels just above it. If it were slow,
    they would be too, and so would their pooled median."""
    for first in reversed(range(len(undecided) - 1)):
        spans = undecided[first].level.spans
        if any(entry.ratio is None for entry in undecided[first].comparisons.values()):
            continue
        for result in undecided[first + 1 :]:
            spans += result.level.spans
            if _evaluate_level(servers, LoadLevel(result.level.load, spans)).is_good:
                return undecided[first]
    return None


def describe_node_scope(phase: PhaseEvidence) -> str:
    """Describe the loaded nodes for an answer, such as "per control-plane node"."""
    nodes = {node for step in phase.steps for node in step.nodes}
    control_plane = {series.source for series in phase.get_series(READYZ_LATENCY_SIGNAL)}
    return "per control-plane node" if nodes <= control_plane else "per node" if nodes & control_plane else "per worker"


def describe_slowdown(server: ProbedServer, change: LatencyChange | None) -> str:
    """Describe a server that is proven slow. Its median has no value only if most of its requests failed."""
    if change is None:
        return f"most {server.requests} through {server.name} failed or timed out"
    return describe_latency_change(change)


def estimate_knee(bounds: CapacityRange) -> KneeEstimate | None:
    """Return where the first server's fitted latency reaches the limit, or None if none does.

    Every level contributes, including undecided ones, so this varies less between runs than the bounds do.
    """
    estimates = filter(None, (_estimate_server_knee(bounds, server) for server in bounds.servers))
    return min(estimates, key=lambda estimate: estimate.load, default=None)


def _estimate_server_knee(bounds: CapacityRange, server: ProbedServer) -> KneeEstimate | None:
    """A search stays close to the knee, where levels may remain undecided. A proven rise there is enough."""
    crossing = _find_crossing(bounds, server, (result.level.load for result in bounds.results))
    lowest = 0.0 if bounds.carried is None else bounds.carried.level.load
    highest = math.inf if bounds.exceeded is None else bounds.exceeded.level.load
    if bounds.exceeded is not None and bounds.exceeded.slow_server == server.name:
        return KneeEstimate(highest if crossing is None else min(max(crossing, lowest), highest), server)
    if crossing is None or crossing > highest:
        return None
    # A saturated node gives several levels the same load, so only their rank says which are beyond the knee.
    rank = _find_crossing(bounds, server, range(1, len(bounds.results) + 1)) or math.inf
    carried_rank = 0 if bounds.carried is None else bounds.results.index(bounds.carried) + 1
    beyond = (result for n, result in enumerate(bounds.results, 1) if n >= rank and n > carried_rank)
    has_risen = server.compare_with_baseline(*(span for result in beyond for span in result.level.spans)).low > 1.0
    return KneeEstimate(max(crossing, lowest), server) if has_risen else None


def _find_crossing(bounds: CapacityRange, server: ProbedServer, positions: Iterable[float]) -> float | None:
    """Return where the server's fitted latency reaches the limit, on an axis with one position for each level."""
    return interpolate_crossing(
        (position, ratio, sum(span.length_s for span in result.level.spans))
        for position, result in zip(positions, bounds.results, strict=True)
        if (ratio := result.comparisons[server.name].ratio) is not None
    )


def build_curve(phase: PhaseEvidence, bounds: CapacityRange) -> tuple[CurvePoint, ...]:
    """Return each server's median latency without load and at each level, except where most requests failed."""
    return tuple(
        point
        for server in bounds.servers
        for load, spans in _list_curve_levels(phase, bounds)
        for point in build_curve_point(server.name, load, server, spans)
    )


def find_curve_gaps(phase: PhaseEvidence, bounds: CapacityRange) -> tuple[CurveGap, ...]:
    """Return the levels at which a server missed requests or has no point on the curve."""
    gaps = []
    for server in bounds.servers:
        for load, spans in _list_curve_levels(phase, bounds):
            counts = [count_misses(window, phase.objective) for window in server.get_windows(*spans)]
            missed = sum(count.missed for count in counts)
            has_point = any(build_curve_point(server.name, load, server, spans))
            # A suite may have no baseline, so a curve without an idle point has no gap there.
            if missed or (load > 0 and not has_point):
                gaps.append(CurveGap(server.name, load, missed))
    return tuple(gaps)


def _list_curve_levels(phase: PhaseEvidence, bounds: CapacityRange) -> list[tuple[float, Sequence[TimeWindow | None]]]:
    return [(0.0, (phase.before,)), *((result.level.load, result.level.spans) for result in bounds.results)]


def build_curve_point(
    series: str, load: float, server: ProbedServer, spans: Sequence[TimeWindow | None]
) -> Iterator[CurvePoint]:
    """Yield the server's median latency in the spans, if it is known and finite."""
    estimate = estimate_median(server.get_covering_windows(*spans))
    if estimate is not None and math.isfinite(estimate.value_s):
        yield CurvePoint(series, load, estimate.value_s, *map(drop_unbounded, (estimate.low_s, estimate.high_s)))


def describe_bounds(bounds: CapacityRange, format_load: LoadFormatter, scope: str = "") -> str:
    """Say what the bounds mean, such as "latency starts to rise between 0.4 and 0.5 cores; median write from ..."."""
    lower = "" if bounds.carried is None else format_load(bounds.carried.level.load)
    upper = "" if bounds.exceeded is None else format_load(bounds.exceeded.level.load)
    if not lower and not upper:
        return "no load level could be decided"
    if bounds.latency is not None:
        text = describe_latency_bounds(lower, upper, has_risen=bounds.latency.has_risen)
    elif upper:
        text = f"the limit is {_format_range(lower, upper)}"
    else:
        text = f"no failure up to {lower}"
    return append_latency_change(f"{text} {scope}".rstrip(), bounds.latency)


def describe_latency_bounds(lower: str, upper: str, *, has_risen: bool) -> str:
    """Say where latency starts to rise. `lower` and `upper` are formatted loads, and one of them may be empty."""
    if has_risen:
        return f"latency starts to rise {_format_range(lower, upper)}"
    return f"latency is steady up to {lower}"


def _format_range(lower: str, upper: str) -> str:
    if not upper:
        return f"above {lower}"
    if not lower:
        return f"below {upper}"
    number, _, unit = lower.partition(" ")
    has_same_unit = upper.partition(" ")[2] == unit
    return f"between {number if has_same_unit else lower} and {upper}"


def describe_undecided_levels(results: Iterable[LevelResult], format_load: LoadFormatter) -> Iterator[str]:
    """Yield the least favourable server of each level that is neither good nor bad."""
    for result in results:
        if result.is_good or result.is_bad:
            continue
        name, comparison = max(result.comparisons.items(), key=lambda entry: entry[1].high)
        detail = f"the probe has too few results for {name}"
        if comparison.ratio is not None and math.isfinite(comparison.high):
            interval = f"{comparison.low:.2f} to {comparison.high:.2f}"
            detail = f"the latency of {name} is {interval} times its baseline (limit {SLO_RATIO:g})"
        yield f"{format_load(result.level.load)}: {detail}"


def report_capacity_notes(phase: PhaseEvidence, bounds: CapacityRange, format_load: LoadFormatter) -> Iterator[Finding]:
    """Note a bad level below a good one, and why no level was bad."""
    if bounds.carried is None:
        return
    position = bounds.results.index(bounds.carried)
    for result in bounds.results[:position]:
        if result.slow_server:
            text = (
                f"{result.slow_server} was slow at {format_load(result.level.load)} but not at"
                f" {format_load(bounds.carried.level.load)}, so other work probably slowed it"
            )
            yield Finding(Verdict.PASS, text, code="ramp-level-disturbed")
    if bounds.exceeded is not None:
        return
    for text in describe_undecided_levels(bounds.results[position + 1 :], format_load):
        yield Finding(Verdict.PASS, f"undecided at {text}", "measure for longer", code=Code.RAMP_LEVEL_UNDECIDED)
    if phase.ramp_stop is not None and phase.ramp_stop.reason is RampStopReason.CEILING:
        ceiling = format_load(bounds.results[-1].level.load)
        text = f"the ramp reached its ceiling at {ceiling}: no higher load was tested"
        yield Finding(Verdict.PASS, text, code="ramp-ceiling-reached")


def add_ramp_stop(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    """Add a note if the ramp ended before it reached its ceiling or narrowed down a bad level. Without a bad level,
    that reason is also what limits the capacity. The analyses see only the levels that ran."""
    stop = phase.ramp_stop
    if stop is None or stop.reason not in _SUMMARY_AND_ADVICE:
        return result
    summary, advice = _SUMMARY_AND_ADVICE[stop.reason]
    subject = "the phase" if phase.ramp is None else "the ramp"
    text, capacity = f"{subject} {summary}: {stop.detail}", result.capacity
    if capacity is not None and capacity.exceeded is None:
        capacity = replace(capacity, limited_by=text)
    settings: tuple[str, ...] = ()
    holds_s = [step.held.length_s for step in phase.steps if step.held is not None]
    if stop.reason is RampStopReason.STEP_LIMIT and holds_s:
        settings = (f"hold={max(60.0, 2 * max(holds_s)):.0f}s",)
    note = Finding(Verdict.PASS, text, advice, code="ramp-stopped-early", settings=settings)
    return replace(result, capacity=capacity, findings=(*result.findings, note))
