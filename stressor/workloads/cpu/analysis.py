"""Evaluate a CPU phase: the load at which the API slows down (a ramp), or the effect of load placement.

The verdict uses the latency probe, or without one the client-side /readyz latency, polled once a second. Server-side
latency, etcd fsyncs and CPU pressure are reported beside it.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from statistics import median

from stressor.common.results import Capacity, Finding, LatencyChange, Measurement, PhaseResult
from stressor.common.series_names import format_cores_prefix, format_step_reason, parse_cores
from stressor.common.units import format_number
from stressor.model import Verdict
from stressor.stats.knee import MIN_SAMPLES, SLO_RATIO, InconclusiveRamp, Knee, NoKnee, RampStep, find_knee
from stressor.workloads.base import api_latency, slowdown
from stressor.workloads.base.analysis import (
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    SignalSeries,
    StepEvidence,
    TimeWindow,
    describe_leader_change,
    describe_missing_readings,
    evaluate_load_only_phase,
    find_highest_median,
    find_invalid_reasons,
)
from stressor.workloads.base.capacity import describe_latency_bounds, describe_node_scope
from stressor.workloads.base.probe_latency import ProbedServer, list_probed_servers
from stressor.workloads.base.requests import describe_first_outage
from stressor.workloads.cpu import knee, leader_effect, placement
from stressor.workloads.cpu.cores import (
    BusyCores,
    find_ramp_invalid_reasons,
    format_cores,
    measure_busy_cores,
    round_cores,
)

CPU_PRESSURE_SIGNAL = "psi_cpu_some_ratio"
RAMP_SIGNALS: Mapping[str, tuple[str, str]] = {
    READYZ_LATENCY_SIGNAL: ("apiserver_readyz_p50_s", "a client of {}"),
    "apiserver_read_p99_s": ("apiserver_read_p99_s", "the API server of {} itself"),
    "apiserver_write_p99_s": ("apiserver_write_p99_s", "the API server of {} itself"),
    "etcd_wal_fsync_p99_s": ("etcd_wal_fsync_p99_s", "the etcd of {}"),
    CPU_PRESSURE_SIGNAL: (CPU_PRESSURE_SIGNAL, "the kernel of {}"),
}
"""By signal, the name and source of the measurement that is reported at each load."""
HINGE_SEED = 1
"""Fixed, so that a journal always gives the same hinge interval."""

KNEE_CORES, HINGE_CORES = knee.KNEE_CORES, "hinge_cores"
_CLIENT_LATENCY_NAME = RAMP_SIGNALS[READYZ_LATENCY_SIGNAL][0]

RampOutcome = Knee | NoKnee | InconclusiveRamp


def evaluate_cpu_phase(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate a ramp, a leader rotation or a node rotation. A single load is only checked for having run."""
    result = _evaluate_steps(phase)
    findings = tuple(slowdown.review_slowdown_advice(phase, finding) for finding in result.findings)
    return replace(result, findings=findings)


def _evaluate_steps(phase: PhaseEvidence) -> PhaseResult:
    servers = list_probed_servers(phase)
    if is_ramp(phase):
        result = _evaluate_probed_ramp(phase, servers) if servers else _evaluate_ramp(phase)
        return replace(result, is_cpu_ramp=True)
    if any(step.leader for step in phase.steps):
        return placement.evaluate_leader_rotation(phase, partial(_find_rotation_invalid_reasons, phase))
    placements = {step.nodes for step in phase.steps}
    if len(placements) > 1 and all(len(nodes) == 1 for nodes in placements):
        result = leader_effect.evaluate_leader_effect(phase)
        return replace(result, findings=(*result.findings, *_report_achieved_load(phase)))
    if len(placements) > 1:
        return placement.evaluate_node_rotation(phase, partial(_find_rotation_invalid_reasons, phase))
    capacity = knee.find_single_load_capacity(phase, servers)
    return replace(evaluate_load_only_phase(phase), findings=tuple(_report_starvation(phase)), capacity=capacity)


def is_ramp(phase: PhaseEvidence) -> bool:
    """Return whether the load, and nothing else, changes between steps."""
    steps = phase.steps
    same = len({step.nodes for step in steps}) == 1 and not any(step.leader for step in steps)
    return same and (phase.ramp is not None or len({measure_busy_cores(step).requested for step in steps}) > 1)


def _find_rotation_invalid_reasons(phase: PhaseEvidence, step: StepEvidence) -> tuple[str, ...]:
    """A step that got too little CPU is not comparable with the others."""
    busy = measure_busy_cores(step)
    return (*find_invalid_reasons(phase, step), *((str(busy),) if busy.is_starved else ()))


def _evaluate_probed_ramp(phase: PhaseEvidence, servers: Sequence[ProbedServer]) -> PhaseResult:
    """Add the other signals at each written level. A search's levels differ between runs, so they form no series."""
    result = knee.evaluate_probed_ramp(phase, servers)
    signals = _measure_signals(phase, _map_achieved_cores(phase)) if phase.ramp is None else ()
    return replace(
        result,
        measurements=(*result.measurements, *signals),
        findings=(*result.findings, *_report_starvation(phase), *_report_workers_only(phase)),
    )


def _evaluate_ramp(phase: PhaseEvidence) -> PhaseResult:
    """Find a knee in the /readyz latency of each API server. The lowest counts."""
    servers = phase.get_series(READYZ_LATENCY_SIGNAL)
    outcomes = {
        entry.source: find_knee(tuple(_build_load_steps(phase, entry)), seed=HINGE_SEED, format_load=format_cores)
        for entry in servers
    }
    achieved = _map_achieved_cores(phase)
    server, outcome = _combine_outcomes(
        {name: _restate_in_achieved_cores(entry, achieved) for name, entry in outcomes.items()}
    )
    if outage := describe_first_outage(phase, phase.steps):
        # The probe has too little data for a comparison, but /readyz can stay fast while every write fails.
        outcome = InconclusiveRamp((outage,), None)
    recoveries = api_latency.evaluate_recoveries(phase)
    unrecovered = tuple(api_latency.describe_unrecovered_servers(recoveries))
    invalid = (
        format_step_reason(step.index, reason)
        for step in phase.steps
        for reason in find_ramp_invalid_reasons(phase, step)
    )
    valid = not isinstance(outcome, InconclusiveRamp) and not unrecovered
    change = _measure_readyz_change(phase, server, outcome)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.PASS if valid else Verdict.UNKNOWN,
        measured=_summarize_ramp(outcome, change),
        limit=f"{SLO_RATIO:g} times the baseline latency",
        bottleneck="CPU" if isinstance(outcome, Knee) else "",
        confidence=_format_confidence(phase),
        no_knee_up_to_cores=round_cores(outcome.up_to) if isinstance(outcome, NoKnee) else None,
        measurements=(
            *_measure_knee(outcome, server),
            *api_latency.measure_recovery_time(recoveries),
            *_measure_signals(phase, achieved),
        ),
        reasons=(*(outcome.reasons if isinstance(outcome, InconclusiveRamp) else invalid), *unrecovered),
        findings=(
            *_report_knee(phase, outcome, change),
            *_report_starvation(phase),
            *api_latency.report_unconfirmed_recovery(recoveries),
            *_report_workers_only(phase),
        ),
        capacity=_build_capacity(phase, outcome, change) if valid else None,
    )


def _measure_readyz_change(phase: PhaseEvidence, server: str, outcome: RampOutcome) -> LatencyChange | None:
    """Measure the latency at the knee, or without one at the highest valid load."""
    if isinstance(outcome, Knee):
        return slowdown.convert_readyz_knee(server, outcome)
    valid_steps = [step for step in phase.steps if not find_ramp_invalid_reasons(phase, step)]
    if isinstance(outcome, InconclusiveRamp) or not valid_steps:
        return None
    valid_steps.sort(key=lambda step: measure_busy_cores(step).requested)
    # Without idle time, the lowest load is the baseline.
    return slowdown.measure_steady_readyz(phase, phase.before or valid_steps[0].held, valid_steps[-1].held)


def _build_capacity(phase: PhaseEvidence, outcome: RampOutcome, change: LatencyChange | None) -> Capacity | None:
    available = None if phase.ramp is None else phase.ramp.available
    capacity = Capacity(knee.RESOURCE, knee.UNIT, describe_node_scope(phase), None, None, available, latency=change)
    if isinstance(outcome, Knee):
        limit = "" if change is None else slowdown.describe_latency_change(change)
        return replace(capacity, carried=outcome.flat_up_to or None, exceeded=outcome.load, limited_by=limit)
    return replace(capacity, carried=outcome.up_to) if isinstance(outcome, NoKnee) else None


def _report_workers_only(phase: PhaseEvidence) -> Iterator[Finding]:
    if phase.workers_only:
        text = "the load ran on workers, which host no API server: this does not test CPU load on the control plane"
        yield Finding(Verdict.PASS, text, code="control-plane-not-loaded")


def _build_load_steps(phase: PhaseEvidence, server: SignalSeries) -> Iterator[RampStep]:
    """Yield the steps, with the baseline as load 0 if it has enough samples."""
    if phase.before is not None and not describe_leader_change(phase, phase.before):
        baseline = server.get_samples(phase.before)
        if len(baseline) >= MIN_SAMPLES:
            yield RampStep(0.0, baseline)
    for step in phase.steps:
        reasons, latencies_s = find_ramp_invalid_reasons(phase, step), server.get_samples(step.held)
        if step.held is not None and (gap := describe_missing_readings(server, step.held)):
            reasons = (*reasons, gap)
        yield RampStep(measure_busy_cores(step).requested, latencies_s, reasons)


def _combine_outcomes(outcomes: Mapping[str, RampOutcome]) -> tuple[str, RampOutcome]:
    """Return the outcome of the whole ramp, and the server that had the knee, if any."""
    knees = [(outcome.load, -outcome.ratio, name) for name, outcome in outcomes.items() if isinstance(outcome, Knee)]
    if knees:
        name = min(knees)[2]
        return name, outcomes[name]
    inconclusive = {name: outcome for name, outcome in outcomes.items() if isinstance(outcome, InconclusiveRamp)}
    without_knee = [outcome for outcome in outcomes.values() if isinstance(outcome, NoKnee)]
    if without_knee and not inconclusive:
        return "", min(without_knee, key=lambda outcome: (outcome.up_to, -outcome.ratio))
    sustained = [outcome.flat_up_to for outcome in inconclusive.values() if outcome.flat_up_to is not None]
    is_complete = bool(sustained) and len(sustained) == len(inconclusive)
    lowest = min((*sustained, *(outcome.up_to for outcome in without_knee))) if is_complete else None
    return "", InconclusiveRamp(tuple(_merge_reasons(inconclusive)) or ("API latency was not measured",), lowest)


def _merge_reasons(inconclusive: Mapping[str, InconclusiveRamp]) -> dict[str, None]:
    """Deduplicate reasons, and prefix the server's name unless all servers share the reason."""
    return dict.fromkeys(
        reason if all(reason in other.reasons for other in inconclusive.values()) else f"{name}: {reason}"
        for name, outcome in inconclusive.items()
        for reason in outcome.reasons
    )


def _map_achieved_cores(phase: PhaseEvidence) -> Mapping[float | None, float]:
    """Map requested cores to achieved cores, where those were much fewer."""
    per_step = [measure_busy_cores(step) for step in phase.steps]
    return {busy.requested: busy.achieved for busy in per_step if busy.is_starved and busy.achieved is not None}


def _restate_in_achieved_cores(outcome: RampOutcome, achieved: Mapping[float | None, float]) -> RampOutcome:
    """Restate the outcome in achieved rather than requested cores."""
    match outcome:
        case Knee(load=load, flat_up_to=sustained):
            sustained = achieved.get(sustained, sustained)
            return replace(outcome, load=achieved.get(load, load), flat_up_to=sustained)
        case NoKnee(up_to=up_to):
            return replace(outcome, up_to=achieved.get(up_to, up_to))
        case InconclusiveRamp(flat_up_to=last_sustained):
            return replace(outcome, flat_up_to=achieved.get(last_sustained, last_sustained))


def _summarize_ramp(outcome: RampOutcome, change: LatencyChange | None) -> str:
    match outcome:
        case Knee():
            lower = format_cores(outcome.flat_up_to) if outcome.flat_up_to else ""
            rise = describe_latency_bounds(lower, format_cores(outcome.load), has_risen=True)
            return slowdown.append_latency_change(rise, change)
        case NoKnee():
            return slowdown.append_latency_change(f"no knee up to {format_cores(outcome.up_to)}", change)
        case InconclusiveRamp(flat_up_to=None):
            return "knee: inconclusive"
        case InconclusiveRamp():
            return f"knee: inconclusive above {format_number(outcome.flat_up_to, 2)} busy cores per node"


def _format_confidence(phase: PhaseEvidence) -> str:
    valid = sum(not find_ramp_invalid_reasons(phase, step) for step in phase.steps)
    return f"{valid} of {len(phase.steps)} steps, {len(phase.get_series(READYZ_LATENCY_SIGNAL))} API servers"


def get_ramp_latencies_s(result: PhaseResult) -> tuple[tuple[float, float], ...]:
    """Return (busy cores, client latency) from a ramp's measurements, in ascending order."""
    points = []
    for measurement in result.measurements:
        cores = parse_cores(measurement.name, _CLIENT_LATENCY_NAME)
        if cores is not None and measurement.value is not None:
            points.append((cores, measurement.value))
    return tuple(sorted(points))


def list_unmeasured_cores(result: PhaseResult) -> list[float]:
    """Return the busy cores of a ramp's levels whose client latency is unknown."""
    unmeasured = []
    for measurement in result.measurements:
        cores = parse_cores(measurement.name, _CLIENT_LATENCY_NAME)
        if cores is not None and measurement.value is None:
            unmeasured.append(cores)
    return unmeasured


def _measure_knee(outcome: RampOutcome, server: str) -> Iterator[Measurement]:
    if not isinstance(outcome, Knee):
        return
    source = RAMP_SIGNALS[READYZ_LATENCY_SIGNAL][1].format(server)
    yield Measurement(KNEE_CORES, outcome.load, source, low=outcome.flat_up_to, high=outcome.load)
    if outcome.hinge is not None:
        hinge = outcome.hinge
        yield Measurement(HINGE_CORES, hinge.at, source, low=hinge.low, high=hinge.high)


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


def _report_knee(phase: PhaseEvidence, outcome: RampOutcome, change: LatencyChange | None) -> Iterator[Finding]:
    """/readyz only reads, so its knee gets no advice."""
    if not isinstance(outcome, Knee):
        return
    yield Finding(Verdict.PASS, _summarize_ramp(outcome, change), code="cpu-knee-found")


def _report_achieved_load(phase: PhaseEvidence) -> Iterator[Finding]:
    """A saturating load never gets all that it requests, so one note covers all steps."""
    per_step = [measure_busy_cores(step) for step in phase.steps]
    achieved = [busy.achieved for busy in per_step if busy.achieved is not None]
    if any(busy.is_starved for busy in per_step):
        cores = f"{format_number(min(achieved), 2)} to {format_number(max(achieved), 2)}"
        text = f"the load got {cores} of the {format_number(per_step[0].requested, 2)} requested cores per node"
        yield Finding(Verdict.PASS, text, code="cpu-load-starved")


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
            code="cpu-load-starved",
        )


def _explain_starvation(busy: BusyCores, pressure: Sequence[float]) -> str:
    if not pressure or busy.achieved is None:
        return "the cause is unknown"
    detail = f"tasks waited for a CPU {median(pressure):.0%} of the time"
    if median(pressure) < (1 - busy.achieved / busy.requested) / 2:
        return f"{detail}, so it was not other work: stress-ng itself fell short"
    return f"{detail}: other work used the rest"
