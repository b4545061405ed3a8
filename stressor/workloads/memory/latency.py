"""API latency while memory is held, from the latency probe or else from /readyz."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from statistics import median

from stressor.common.results import Finding, LatencyChange, Measurement
from stressor.common.units import format_number
from stressor.stats.knee import InconclusiveRamp, Knee, RampStep, find_knee
from stressor.stats.sequential import LatencyDecision
from stressor.workloads.base import api_latency, capacity, slowdown
from stressor.workloads.base.analysis import (
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    SignalSeries,
    StepEvidence,
    TimeWindow,
    describe_missing_readings,
    find_invalid_reasons,
)
from stressor.workloads.base.api_latency import LatencyRecoveryState
from stressor.workloads.base.capacity import CapacityRange, LoadLevel
from stressor.workloads.base.probe_latency import ProbedServer, measure_slowest_median, report_long_round_trip
from stressor.workloads.base.requests import describe_outage
from stressor.workloads.memory import parse

_SEED = 7
_GIB, _MIB = 2**30, 2**20


@dataclass(frozen=True, slots=True)
class MemoryLatency:
    """`slowdowns` describes each proven slowdown, and `reasons` why it is unknown whether there was one."""

    bounds: CapacityRange
    slowdowns: tuple[str, ...] = ()
    reasons: tuple[str, ...] = ()
    confidence: str = ""
    measurements: tuple[Measurement, ...] = ()
    findings: tuple[Finding, ...] = ()


def list_levels(phase: PhaseEvidence, valid_steps: Sequence[StepEvidence]) -> list[LoadLevel]:
    """Group steps by size, in ascending order. A step in which memory ran out, or the API had an outage, counts even if
    it is invalid."""
    groups = defaultdict[float, list[StepEvidence]](list)
    failures: dict[float, str] = {}
    for step in phase.steps:
        size = parse.get_requested_bytes(step)
        failure = next(iter(parse.describe_memory_exhaustion(step)), "") or describe_outage(phase, step)
        if size and (failure or step in valid_steps):
            groups[size].append(step)
            failures[size] = failures.get(size) or failure
    return [
        LoadLevel(size, tuple(step.held for step in steps if step.held is not None), failures[size])
        for size, steps in sorted(groups.items())
    ]


def find_slow_incomplete_steps(
    phase: PhaseEvidence, servers: Sequence[ProbedServer], valid_steps: Sequence[StepEvidence]
) -> Iterator[StepEvidence]:
    """Yield the steps that slowed the API although their load was incomplete, at sizes without a valid step. Such a
    step cannot show that its size is carried, but it does show that it is not."""
    measured = set(map(parse.get_requested_bytes, valid_steps))
    for step in phase.steps:
        if parse.get_requested_bytes(step) in measured or find_invalid_reasons(phase, step):
            continue
        if any(server.compare_with_baseline(step.held).decision is LatencyDecision.ABOVE for server in servers):
            yield step


def evaluate_probed_latency(
    phase: PhaseEvidence, servers: Sequence[ProbedServer], levels: Sequence[LoadLevel]
) -> MemoryLatency:
    """A search needs one decided level. Written steps ask whether their largest is carried, so that must be decided."""
    bounds = capacity.find_capacity_range(servers, levels)
    slowdowns: tuple[str, ...] = ()
    if bounds.exceeded is not None and bounds.exceeded.slow_server and not bounds.exceeded.level.failure:
        slowdowns = (_describe_rise(bounds.exceeded.level.load, bounds.describe_limit()),)
    is_decided = bounds.is_known if phase.ramp else bounds.exceeded is not None or bounds.results[-1].is_good
    recoveries = api_latency.evaluate_recoveries(phase)
    return MemoryLatency(
        bounds,
        slowdowns,
        reasons=() if is_decided else tuple(capacity.describe_undecided_levels(bounds.results, format_size)),
        confidence=f"{len(servers)} API servers compared",
        measurements=(
            *_measure_probed_levels(phase, servers, levels),
            *api_latency.measure_recovery_time(recoveries),
        ),
        findings=(*api_latency.report_recovery(phase, recoveries), *report_long_round_trip(phase, servers)),
    )


def _describe_rise(size_bytes: float, detail: str) -> str:
    return f"latency is higher while {format_size(size_bytes)} are held; {detail}"


def _measure_probed_levels(
    phase: PhaseEvidence, servers: Sequence[ProbedServer], levels: Sequence[LoadLevel]
) -> Iterator[Measurement]:
    yield measure_slowest_median("baseline", servers, phase.before)
    if phase.ramp is not None:
        yield measure_slowest_median(capacity.FIRST_LEVEL, servers, phase.steps[0].held)
        return
    for level in levels:
        yield measure_slowest_median(f"at {format_size(level.load)}", servers, *level.spans)


def evaluate_readyz_latency(
    phase: PhaseEvidence, valid_steps: Sequence[StepEvidence], levels: Sequence[LoadLevel]
) -> MemoryLatency:
    """Look for a knee at each API server."""
    servers = [_evaluate_server(phase, series, valid_steps) for series in phase.get_series(READYZ_LATENCY_SIGNAL)]
    reasons = tuple(f"{server.source}: {reason}" for server in servers for reason in server.unknown_reasons)
    compared = sum(server.ratio is not None for server in servers)
    return MemoryLatency(
        _find_readyz_bounds(phase, servers, levels),
        tuple(server.slowdown for server in servers if server.slowdown),
        reasons if servers else ("API latency was not measured",),
        f"{compared} of {len(servers)} API servers compared" if servers else "",
        tuple(Measurement("apiserver_readyz_ratio", s.ratio, f"a client of {s.source}") for s in servers),
    )


@dataclass(frozen=True, slots=True)
class _ServerLatency:
    """One API server's /readyz latency against its baseline. `slowdown` describes a proven slowdown, if any.
    `unknown_reasons` says what could not be determined."""

    source: str
    slowdown: str = ""
    unknown_reasons: tuple[str, ...] = ()
    ratio: float | None = None
    slow_from_bytes: float = 0.0
    change: LatencyChange | None = None


def _find_readyz_bounds(
    phase: PhaseEvidence, servers: Sequence[_ServerLatency], levels: Sequence[LoadLevel]
) -> CapacityRange:
    """Count every level as bad from the first server's knee on."""
    bounds = capacity.find_capacity_range((), levels)
    slow_servers = [server for server in servers if server.slowdown]
    if not slow_servers:
        if bounds.carried is None or bounds.exceeded is not None:
            return bounds
        return replace(bounds, latency=slowdown.measure_steady_readyz(phase, phase.before, *bounds.carried.level.spans))
    first = min(slow_servers, key=lambda server: (server.slow_from_bytes, server.source))
    if bounds.exceeded is not None and bounds.exceeded.level.load <= first.slow_from_bytes:
        # A failure came first, and must not be reported as a mere rise in latency.
        return bounds
    marked = []
    for level in levels:
        is_slow = level.load >= first.slow_from_bytes
        marked.append(replace(level, failure=level.failure or first.slowdown) if is_slow else level)
    return replace(capacity.find_capacity_range((), marked), latency=first.change)


def _evaluate_server(phase: PhaseEvidence, series: SignalSeries, steps: Sequence[StepEvidence]) -> _ServerLatency:
    """Test each step in two halves: a slowdown in only one has another cause."""
    if phase.before is None:
        return _ServerLatency(series.source, unknown_reasons=("no baseline before the load",))
    loads = [_build_load_step(0.0, series, phase.before)]
    for step in steps:
        halves = () if step.held is None else _split_window(step.held)
        loads += [_build_load_step(parse.get_requested_bytes(step) or 0.0, series, half) for half in halves]
    outcome = find_knee(loads, seed=_SEED, format_load=lambda size: f"{format_size(size)} held")
    reasons = tuple(_check_recovery(phase, series, steps[-1]))
    if isinstance(outcome, InconclusiveRamp):
        return _ServerLatency(series.source, unknown_reasons=(*outcome.reasons, *reasons))
    if not isinstance(outcome, Knee):
        return _ServerLatency(series.source, "", reasons, outcome.ratio)
    change = slowdown.convert_readyz_knee(series.source, outcome)
    text = _describe_rise(outcome.load, slowdown.describe_latency_change(change))
    return _ServerLatency(series.source, text, reasons, outcome.ratio, outcome.load, change)


def _check_recovery(phase: PhaseEvidence, series: SignalSeries, last: StepEvidence) -> Iterator[str]:
    """Yield why recovery to the baseline latency is not confirmed."""
    if phase.after is None or last.held is None:
        yield "no cool-down after the load"
        return
    recovery = api_latency.evaluate_server_recovery(phase, series, last.held.to_s)
    if recovery.state is LatencyRecoveryState.NOT_RECOVERED:
        # As in a CPU phase, lasting damage cannot be distinguished from other work.
        end_s = phase.after.to_s - last.held.to_s
        still = f"requests take {format_number(recovery.ratio, 2)} times as long {end_s:.0f} s after the load"
        yield f"{still}: it has not recovered, or other work is slowing it"
    elif recovery.state is LatencyRecoveryState.UNKNOWN:
        yield f"could not confirm that latency returned to baseline: {recovery.reason}"


def _build_load_step(load: float, series: SignalSeries, window: TimeWindow) -> RampStep:
    return RampStep(load, series.get_samples(window), tuple(filter(None, (describe_missing_readings(series, window),))))


def _split_window(window: TimeWindow) -> tuple[TimeWindow, TimeWindow]:
    middle_s = (window.from_s + window.to_s) / 2
    return TimeWindow(window.from_s, middle_s), TimeWindow(middle_s, window.to_s)


def measure_readyz_latencies(
    phase: PhaseEvidence, labelled: Sequence[tuple[str, StepEvidence]]
) -> Iterator[Measurement]:
    """Yield each server's median /readyz latency at baseline and in each step."""
    for series in phase.get_series(READYZ_LATENCY_SIGNAL):
        yield _measure_latency("quiet", series, phase.before)
        yield from (_measure_latency(label, series, step.held) for label, step in labelled)


def _measure_latency(label: str, series: SignalSeries, window: TimeWindow | None) -> Measurement:
    readings = series.get_values(window)
    expected = 0 if window is None else int(window.length_s / series.period_s)
    value, source = median(readings) if readings else None, f"a client of {series.source}"
    return Measurement(f"{label}: apiserver_readyz_p50_s", value, source, len(readings), expected)


def format_size(size_bytes: float) -> str:
    """Format a size in MiB or GiB. Measurement names contain the result, so its format must not change."""
    unit, unit_name = (_GIB, "GiB") if size_bytes >= _GIB else (_MIB, "MiB")
    return f"{format_number(size_bytes / unit, 3)} {unit_name}"
