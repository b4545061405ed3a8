"""Find where latency starts to rise in a CPU ramp, with the probe. Loads are the cores that stress-ng really got."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from statistics import fmean

from stressor.base.common.codes import Code
from stressor.base.common.results import Capacity, Finding, Measurement, PhaseResult
from stressor.base.common.units import format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.knee import SLO_RATIO
from stressor.measure.workloads.base import api_latency, capacity
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    describe_leader_change,
    format_step_reasons,
)
from stressor.measure.workloads.base.capacity import CapacityRange, KneeEstimate, LoadLevel
from stressor.measure.workloads.base.metric import BASELINE_LABEL
from stressor.measure.workloads.base.probe_latency import (
    PROBE_SOURCE,
    ProbedServer,
    measure_slowest_median,
    report_long_round_trip,
)
from stressor.measure.workloads.base.readyz_figures import KNEE_CORES
from stressor.measure.workloads.base.requests import describe_first_outage
from stressor.measure.workloads.base.slowdown import append_latency_change
from stressor.measure.workloads.cpu.cores import (
    find_ramp_invalid_reasons,
    format_cores,
    measure_busy_cores,
    round_cores,
)

RESOURCE, UNIT = "CPU", "cores"


def evaluate_probed_ramp(phase: PhaseEvidence, servers: Sequence[ProbedServer]) -> PhaseResult:
    """PASS if a level is decided or there is a knee, and nothing but the load explains it."""
    invalid = {step.index: find_ramp_invalid_reasons(phase, step) for step in phase.steps}
    steps_by_cores = _group_valid_steps(phase, invalid)
    bounds = capacity.find_capacity_range(servers, _list_levels(phase, steps_by_cores))
    recoveries = api_latency.evaluate_recoveries(phase)
    estimate = capacity.estimate_knee(bounds)
    doubts = (*_find_gaps(phase, bounds, estimate, invalid), *_find_other_cause(bounds, estimate, recoveries))
    knee = None if doubts else estimate
    no_knee_up_to_cores = None
    # A ramp that ended in an outage has no knee either, but its highest load is no safe base for a soak.
    if not doubts and knee is None and bounds.exceeded is None:
        no_knee_up_to_cores = round_cores(bounds.carried.level.load if bounds.carried else 0.0)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.UNKNOWN if doubts else Verdict.PASS,
        measured="knee: inconclusive" if doubts else _summarize_ramp(bounds, knee),
        limit=f"{SLO_RATIO:g} times the baseline latency",
        bottleneck="" if knee is None else RESOURCE,
        confidence=f"{sum(map(len, steps_by_cores.values()))} of {len(phase.steps)} steps, {len(servers)} API servers",
        measurements=(
            *_measure_knee(bounds, knee),
            *api_latency.measure_recovery_time(recoveries),
            *_measure_latencies(phase, servers, steps_by_cores),
        ),
        reasons=(*format_step_reasons(invalid), *doubts),
        findings=(
            *api_latency.report_recovery(phase, recoveries),
            *_report_knee(phase, bounds, knee),
            *capacity.report_capacity_notes(phase, bounds, format_cores),
            *report_long_round_trip(phase, servers),
        ),
        capacity=None if doubts else _build_capacity(phase, bounds),
        curve=capacity.build_curve(phase, bounds),
        curve_gaps=capacity.find_curve_gaps(phase, bounds),
        no_knee_up_to_cores=no_knee_up_to_cores,
    )


def find_single_load_capacity(phase: PhaseEvidence, servers: Sequence[ProbedServer]) -> Capacity | None:
    """Return one bound from a phase with a single load, if the probe decides it."""
    invalid = {step.index: find_ramp_invalid_reasons(phase, step) for step in phase.steps}
    levels = _list_levels(phase, _group_valid_steps(phase, invalid))
    return _build_capacity(phase, capacity.find_capacity_range(servers, levels)) if servers else None


def _build_capacity(phase: PhaseEvidence, bounds: CapacityRange) -> Capacity | None:
    available = None if phase.ramp is None else phase.ramp.available
    return bounds.build_capacity(RESOURCE, UNIT, capacity.describe_node_scope(phase), available)


def _group_valid_steps(phase: PhaseEvidence, invalid: Mapping[int, Sequence[str]]) -> dict[float, list[StepEvidence]]:
    """Group steps by requested cores, in ascending order."""
    groups = defaultdict[float, list[StepEvidence]](list)
    for step in phase.steps:
        if not invalid[step.index]:
            groups[measure_busy_cores(step).requested].append(step)
    return dict(sorted(groups.items()))


def _list_levels(phase: PhaseEvidence, valid_by_cores: Mapping[float, Sequence[StepEvidence]]) -> Iterator[LoadLevel]:
    """Yield the levels in ascending order. An outage makes a level bad even if it also made the step invalid."""
    all_by_cores = defaultdict[float, list[StepEvidence]](list)
    for step in phase.steps:
        all_by_cores[measure_busy_cores(step).requested].append(step)
    for cores, steps in sorted(all_by_cores.items()):
        outage = describe_first_outage(phase, steps)
        if cores in valid_by_cores:
            yield _build_level(valid_by_cores[cores], outage)
        elif outage:
            yield LoadLevel(cores, (), outage)


def _build_level(steps: Sequence[StepEvidence], outage: str) -> LoadLevel:
    cores = [busy.requested if busy.achieved is None else busy.achieved for busy in map(measure_busy_cores, steps)]
    return LoadLevel(fmean(cores), tuple(step.held for step in steps if step.held is not None), outage)


def _find_gaps(
    phase: PhaseEvidence, bounds: CapacityRange, knee: KneeEstimate | None, invalid: Mapping[int, Sequence[str]]
) -> Iterator[str]:
    """Yield what is missing to answer the ramp's main question."""
    if phase.before is not None and (change := describe_leader_change(phase, phase.before)):
        yield f"{change} during the baseline: run the phase again"
    if knee is not None:
        return
    highest = max(phase.steps, key=lambda step: (measure_busy_cores(step).requested, not invalid[step.index]))
    if not bounds.is_known:
        yield from capacity.describe_undecided_levels(bounds.results, format_cores)
        yield "no load level could be decided"
    elif invalid[highest.index] and bounds.exceeded is None:
        yield "no knee was seen, but the highest load has no valid step"


def _find_other_cause(
    bounds: CapacityRange, knee: KneeEstimate | None, recoveries: Mapping[str, api_latency.LatencyRecovery]
) -> Iterator[str]:
    """A lasting slowdown with another cause looks like a knee, unless a good level ran after the slow ones began."""
    if knee is None:
        return
    slow = [span.from_s for result in bounds.results if result.level.load >= knee.load for span in result.level.spans]
    good = [span.from_s for result in bounds.results if result.is_good for span in result.level.spans]
    if max(good, default=0.0) <= min(slow, default=0.0):
        yield from api_latency.describe_unrecovered_servers({knee.server.name: recoveries[knee.server.name]})


def _summarize_ramp(bounds: CapacityRange, knee: KneeEstimate | None) -> str:
    if knee is None and bounds.exceeded is not None:
        return f"knee: none before an API outage; {capacity.describe_bounds(bounds, format_cores)}"
    if knee is None:
        highest = format_cores(bounds.carried.level.load if bounds.carried else 0.0)
        return append_latency_change(f"no knee up to {highest}", bounds.latency)
    if bounds.is_known:
        return f"{capacity.describe_bounds(bounds, format_cores)}; knee at {format_number(knee.load, 2)} cores"
    return append_latency_change(f"latency starts to rise at about {format_cores(knee.load)}", bounds.latency)


def _measure_knee(bounds: CapacityRange, knee: KneeEstimate | None) -> Iterator[Measurement]:
    if knee is not None:
        low, high = (None if entry is None else entry.level.load for entry in (bounds.carried, bounds.exceeded))
        yield Measurement(KNEE_CORES.name, knee.load, PROBE_SOURCE, low=low or 0.0, high=high)


def _measure_latencies(
    phase: PhaseEvidence, servers: Sequence[ProbedServer], steps_by_cores: Mapping[float, Sequence[StepEvidence]]
) -> Iterator[Measurement]:
    yield measure_slowest_median(BASELINE_LABEL, servers, phase.before)
    if phase.ramp is not None:
        yield measure_slowest_median(capacity.FIRST_LEVEL, servers, phase.steps[0].held)
        return
    for cores, steps in steps_by_cores.items():
        yield measure_slowest_median(f"at {cores:.3g} cores", servers, *(step.held for step in steps))


def _report_knee(phase: PhaseEvidence, bounds: CapacityRange, knee: KneeEstimate | None) -> Iterator[Finding]:
    if knee is None:
        return
    evidence = append_latency_change("the rise is significant, but no level is proven above that ratio", bounds.latency)
    if bounds.exceeded is not None:
        evidence = f"at {format_number(bounds.exceeded.level.load, 2)}, {bounds.describe_limit()}"
    subject = f"{knee.server.requests} through {knee.server.name}"
    text = f"{subject} reach {SLO_RATIO:g} times their idle latency at about {format_cores(knee.load)}; {evidence}"
    advice = f"keep pod CPU usage on {', '.join(phase.steps[0].nodes)} below that, with CPU limits, a quota or a taint"
    yield Finding(Verdict.PASS, text, advice, code=Code.CPU_KNEE_FOUND)
