"""Evaluate a CPU phase: the load at which the API slows down (a ramp), or the effect of load placement.

The verdict uses the latency probe. /readyz, server-side latency, etcd fsyncs and CPU pressure are reported beside it.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from statistics import median

from stressor.base.common.codes import Code
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Capacity, Finding, Measurement, PhaseResult
from stressor.base.common.series_names import format_cores_prefix
from stressor.base.common.units import format_number
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.inference import count_pairs_needed
from stressor.measure.workloads.base import api_latency, cpu_stress, readyz_figures, slowdown
from stressor.measure.workloads.base.analysis import (
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    SignalSeries,
    StepEvidence,
    TimeWindow,
    evaluate_load_only_phase,
    find_highest_median,
    find_invalid_reasons,
    format_step_reasons,
)
from stressor.measure.workloads.base.capacity import describe_latency_bounds, describe_node_scope
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence, find_latency_gaps
from stressor.measure.workloads.base.probe_latency import (
    UNJUDGED_SCOPE,
    ProbedServer,
    list_probed_servers,
    report_unjudged_latency,
)
from stressor.measure.workloads.base.readyz_figures import READYZ_MEDIAN
from stressor.measure.workloads.base.requests import describe_first_outage
from stressor.measure.workloads.cpu import knee, leader_effect, placement
from stressor.measure.workloads.cpu.cores import (
    BusyCores,
    find_ramp_invalid_reasons,
    format_cores,
    measure_busy_cores,
    round_cores,
)

CPU_PRESSURE_SIGNAL = "psi_cpu_some_ratio"
RAMP_SIGNALS: Mapping[str, tuple[str, str]] = {
    READYZ_LATENCY_SIGNAL: (READYZ_MEDIAN.name, "a client of {}"),
    "apiserver_read_p99_s": ("apiserver_read_p99_s", "the API server of {} itself"),
    "apiserver_write_p99_s": ("apiserver_write_p99_s", "the API server of {} itself"),
    "etcd_wal_fsync_p99_s": ("etcd_wal_fsync_p99_s", "the etcd of {}"),
    CPU_PRESSURE_SIGNAL: (CPU_PRESSURE_SIGNAL, "the kernel of {}"),
}
"""By signal, the name and source of the measurement that is reported at each load."""


def evaluate_cpu_phase(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate a ramp, a leader rotation or a node rotation. A single load is only checked for having run."""
    result = _evaluate_steps(phase)
    findings = tuple(slowdown.review_slowdown_advice(phase, finding) for finding in result.findings)
    return replace(result, findings=findings)


def _evaluate_steps(phase: PhaseEvidence) -> PhaseResult:
    servers = list_probed_servers(phase)
    if is_ramp(phase):
        return _evaluate_ramp(phase, servers)
    if any(step.leader for step in phase.steps) or len({step.nodes for step in phase.steps}) > 1:
        if servers or phase.has_readyz_figures:
            return evaluate_placement(phase)
        return _build_unjudged_result(phase, partial(_find_rotation_invalid_reasons, phase))
    capacity = knee.find_single_load_capacity(phase, servers)
    return replace(evaluate_load_only_phase(phase), findings=tuple(_report_starvation(phase)), capacity=capacity)


def evaluate_placement(phase: PhaseEvidence) -> PhaseResult:
    """Compare the placements of one load."""
    if any(step.leader for step in phase.steps):
        return placement.evaluate_leader_rotation(phase, partial(_find_rotation_invalid_reasons, phase))
    if all(len(step.nodes) == 1 for step in phase.steps):
        result = leader_effect.evaluate_leader_effect(phase)
        return replace(result, findings=(*result.findings, *_report_achieved_load(phase)))
    return placement.evaluate_node_rotation(phase, partial(_find_rotation_invalid_reasons, phase))


def is_ramp(phase: PhaseEvidence) -> bool:
    """Return whether the load, and nothing else, changes between steps."""
    steps = phase.steps
    same = len({step.nodes for step in steps}) == 1 and not any(step.leader for step in steps)
    return same and (phase.ramp is not None or len({measure_busy_cores(step).requested for step in steps}) > 1)


def _find_rotation_invalid_reasons(phase: PhaseEvidence, step: StepEvidence) -> tuple[str, ...]:
    """A step that got too little CPU is not comparable with the others."""
    busy = measure_busy_cores(step)
    return (*find_invalid_reasons(phase, step), *((str(busy),) if busy.is_starved else ()))


def _evaluate_ramp(phase: PhaseEvidence, servers: Sequence[ProbedServer]) -> PhaseResult:
    """Add the other signals at each level. A probed search's levels differ between runs, so they form no series."""
    result = knee.evaluate_probed_ramp(phase, servers) if servers else _evaluate_unprobed_ramp(phase)
    signals = () if phase.ramp is not None and servers else _measure_signals(phase, _map_achieved_cores(phase))
    return replace(
        result,
        measurements=(*result.measurements, *signals),
        findings=(*result.findings, *_report_starvation(phase), *_report_workers_only(phase)),
        is_cpu_ramp=True,
    )


def _evaluate_unprobed_ramp(phase: PhaseEvidence) -> PhaseResult:
    figures = readyz_figures.ReadyzFigures()
    # /readyz can stay fast while every write fails.
    if phase.has_readyz_figures and not describe_first_outage(phase, phase.steps):
        loads = []
        for step in phase.steps:
            held = None if find_ramp_invalid_reasons(phase, step) else step.held
            loads.append(readyz_figures.HeldLoad(measure_busy_cores(step).requested, held))
        available = None if phase.ramp is None else phase.ramp.available
        capacity = Capacity(knee.RESOURCE, knee.UNIT, describe_node_scope(phase), None, None, available)
        figures = readyz_figures.measure_cpu_ramp(phase, loads, _map_achieved_cores(phase), capacity)
    recoveries = api_latency.evaluate_recoveries(phase)
    result = _build_unjudged_result(phase, partial(find_ramp_invalid_reasons, phase))
    if figures.capacity is not None and not any(api_latency.describe_unrecovered_servers(recoveries)):
        result = _build_readyz_result(phase, figures.capacity)
    return replace(
        result,
        measurements=(*figures.measurements, *api_latency.measure_recovery_time(recoveries)),
        findings=(*result.findings, *api_latency.report_recovery(phase, recoveries)),
        capacity=figures.capacity,
    )


def _build_readyz_result(phase: PhaseEvidence, capacity: Capacity) -> PhaseResult:
    """A stored ramp passed if /readyz showed a knee, or that there was none."""
    lower, upper = (format_cores(cores) if cores else "" for cores in (capacity.carried, capacity.exceeded))
    measured = describe_latency_bounds(lower, upper, has_risen=bool(upper))
    reasons = format_step_reasons({step.index: find_ramp_invalid_reasons(phase, step) for step in phase.steps})
    result = PhaseResult(phase.phase, phase.kind, Verdict.PASS, measured, reasons=tuple(reasons))
    if upper:
        return replace(result, bottleneck="CPU")
    return replace(result, no_knee_up_to_cores=round_cores(capacity.carried or 0.0))


def _build_unjudged_result(phase: PhaseEvidence, validate_step: placement.StepValidator) -> PhaseResult:
    """Latency is the phase's only question, so without the probe it has no answer."""
    finding = report_unjudged_latency(Verdict.UNKNOWN)
    reasons = (finding.text, *format_step_reasons({step.index: validate_step(step) for step in phase.steps}))
    return PhaseResult(phase.phase, phase.kind, Verdict.UNKNOWN, UNJUDGED_SCOPE, reasons=reasons, findings=(finding,))


def _report_workers_only(phase: PhaseEvidence) -> Iterator[Finding]:
    if phase.workers_only:
        text = "the load ran on workers, which host no API server: this does not test CPU load on the control plane"
        yield Finding(Verdict.PASS, text, code="control-plane-not-loaded")


def _map_achieved_cores(phase: PhaseEvidence) -> Mapping[float | None, float]:
    """Map requested cores to achieved cores, where those were much fewer."""
    per_step = [measure_busy_cores(step) for step in phase.steps]
    return {busy.requested: busy.achieved for busy in per_step if busy.is_starved and busy.achieved is not None}


def _measure_signals(phase: PhaseEvidence, achieved: Mapping[float | None, float]) -> Iterator[Measurement]:
    """Yield each signal at each load for the worst host, then latencies by verb."""
    spans: dict[float, list[TimeWindow]] = {} if phase.before is None else {0.0: [phase.before]}
    for step in phase.steps:
        if step.held is not None:
            spans.setdefault(measure_busy_cores(step).requested, []).append(step.held)
    hosts = {series.source for series in phase.get_series(READYZ_LATENCY_SIGNAL)}.union(
        *(step.nodes for step in phase.steps)
    )
    for load, windows in sorted(spans.items()):
        for signal in RAMP_SIGNALS:
            matching = [series for series in phase.get_series(signal) if series.source in hosts]
            if matching:
                yield _measure_worst_host(achieved.get(load, load), windows, matching)
        yield from api_latency.measure_verb_latencies(
            phase, windows, name_prefix=format_cores_prefix(achieved.get(load, load))
        )


def _measure_worst_host(load: float, windows: Sequence[TimeWindow], candidates: Sequence[SignalSeries]) -> Measurement:
    """Measure the highest per-host median."""
    name, source = RAMP_SIGNALS[candidates[0].signal]
    host, value, count = find_highest_median(candidates, *windows)
    expected = sum(int(window.length_s / candidates[0].period_s) for window in windows)
    name = format_cores_prefix(load) + name
    return Measurement(name, value, source.format(host or candidates[0].source), count, expected)


def _report_achieved_load(phase: PhaseEvidence) -> Iterator[Finding]:
    """A saturating load never gets all that it requests, so one note covers all steps."""
    per_step = [measure_busy_cores(step) for step in phase.steps]
    achieved = [busy.achieved for busy in per_step if busy.achieved is not None]
    if any(busy.is_starved for busy in per_step):
        cores = f"{format_number(min(achieved), 2)} to {format_number(max(achieved), 2)}"
        text = f"the load got {cores} of the {format_number(per_step[0].requested, 2)} requested cores per node"
        yield Finding(Verdict.PASS, text, code=Code.CPU_LOAD_STARVED)


def _report_starvation(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report steps that got much less CPU than requested. If other work took it, tasks waited for at least the missing
    share of the time."""
    for step in phase.steps:
        busy = measure_busy_cores(step)
        if phase.ramp is not None and phase.ramp.available:
            # The ceiling requests more than the node has, on purpose.
            busy = replace(busy, requested=min(busy.requested, phase.ramp.available))
        if not busy.is_starved or busy.achieved is None or step.held is None:
            continue
        pressures = [series for series in phase.get_series(CPU_PRESSURE_SIGNAL) if series.source in step.nodes]
        pressure = [v for series in pressures for v in series.get_values(step.held)]
        yield Finding(
            Verdict.PASS,
            f"step {step.index}: {busy}; {_explain_starvation(busy, pressure)}",
            code=Code.CPU_LOAD_STARVED,
        )


def _explain_starvation(busy: BusyCores, pressure: Sequence[float]) -> str:
    if not pressure or busy.achieved is None:
        return "the cause is unknown"
    detail = f"tasks waited for a CPU {median(pressure):.0%} of the time"
    if median(pressure) < (1 - busy.achieved / busy.requested) / 2:
        return f"{detail}, so it was not other work: stress-ng itself fell short"
    return f"{detail}: other work used the rest"


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    """A phase with a single load is only checked for having run, so it has no gaps."""
    phase = planned.phase
    loads = {(params.get("cpu"), cpu_stress.build_command(params, 0.0)) for params in planned.list_step_params()}
    if not planned.probe_per_s and (phase.turns is not None or len(loads) > 1):
        yield EvidenceGap("it compares latencies, but the latency probe is off; see `stressor docs capacity-method`")
    if phase.turns is not None:
        needed = count_pairs_needed() if phase.turns.spread else leader_effect.MIN_BLOCKS
        if not phase.turns.spread and 0 < len(phase.nodes) < leader_effect.MIN_NODES:
            yield EvidenceGap(
                f"it has {len(phase.nodes)} nodes, but `spread: false` needs {leader_effect.MIN_NODES} etcd hosts"
            )
        if phase.turns.blocks < needed:
            text = f"`turns` is {phase.turns.blocks}, too few blocks to show a difference: use {needed} or more"
            yield EvidenceGap(text, PhaseChange(phase.name, (f"placement.turns={needed}",)))
        return
    if len(loads) > 1:
        yield from find_latency_gaps(planned)
