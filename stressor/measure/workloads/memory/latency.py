"""API latency while memory is held."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from statistics import median

from stressor.base.common.results import Finding, Measurement
from stressor.base.common.units import format_number
from stressor.base.stats.sequential import LatencyDecision
from stressor.measure.workloads.base import api_latency, capacity, host_memory
from stressor.measure.workloads.base.analysis import (
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    SignalSeries,
    StepEvidence,
    TimeWindow,
    find_invalid_reasons,
)
from stressor.measure.workloads.base.capacity import CapacityRange, LoadLevel
from stressor.measure.workloads.base.metric import BASELINE_LABEL, QUIET_LABEL
from stressor.measure.workloads.base.probe_latency import ProbedServer, measure_slowest_median, report_long_round_trip
from stressor.measure.workloads.base.readyz_figures import READYZ_MEDIAN
from stressor.measure.workloads.base.requests import describe_outage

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
        size = host_memory.get_requested_bytes(step)
        failure = next(iter(host_memory.describe_memory_exhaustion(step)), "") or describe_outage(phase, step)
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
    measured = set(map(host_memory.get_requested_bytes, valid_steps))
    for step in phase.steps:
        if host_memory.get_requested_bytes(step) in measured or find_invalid_reasons(phase, step):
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
    yield measure_slowest_median(BASELINE_LABEL, servers, phase.before)
    if phase.ramp is not None:
        yield measure_slowest_median(capacity.FIRST_LEVEL, servers, phase.steps[0].held)
        return
    for level in levels:
        yield measure_slowest_median(f"at {format_size(level.load)}", servers, *level.spans)


def measure_readyz_latencies(
    phase: PhaseEvidence, labelled: Sequence[tuple[str, StepEvidence]]
) -> Iterator[Measurement]:
    """Yield each server's median /readyz latency at baseline and in each step."""
    for series in phase.get_series(READYZ_LATENCY_SIGNAL):
        yield _measure_latency(QUIET_LABEL, series, phase.before)
        yield from (_measure_latency(label, series, step.held) for label, step in labelled)


def _measure_latency(label: str, series: SignalSeries, window: TimeWindow | None) -> Measurement:
    readings = series.get_values(window)
    expected = 0 if window is None else int(window.length_s / series.period_s)
    value, source = median(readings) if readings else None, f"a client of {series.source}"
    return Measurement(f"{label}: {READYZ_MEDIAN.name}", value, source, len(readings), expected)


def format_size(size_bytes: float) -> str:
    """Format a size in MiB or GiB. Measurement names contain the result, so its format must not change."""
    unit, unit_name = (_GIB, "GiB") if size_bytes >= _GIB else (_MIB, "MiB")
    return f"{format_number(size_bytes / unit, 3)} {unit_name}"
