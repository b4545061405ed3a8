"""Evaluate a memory phase: OOM kills, evictions, and API latency while the memory is held."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampStopReason
from stressor.base.stats.knee import SLO_RATIO
from stressor.measure.workloads.base import capacity, host_memory, readyz_figures
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    find_invalid_reasons,
    format_step_reasons,
    get_number,
    sort_findings,
)
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence, find_latency_gaps
from stressor.measure.workloads.base.host_memory import (
    SETUP_TOPIC,
    UNIDENTIFIED_OOM_KILL,
    CollectionPoint,
    describe_unidentified_kills,
    find_oom_uncertainties,
    get_node_state,
    report_node_failures,
)
from stressor.measure.workloads.base.kernel_log import CONTROL_PLANE_PROGRAMS, OomLimit
from stressor.measure.workloads.base.metric import EITHER, HIGHER, LOWER, OTHER, TIME, Metric
from stressor.measure.workloads.base.probe_latency import (
    PROBE_MEDIAN,
    UNJUDGED_SCOPE,
    ProbedServer,
    list_probed_servers,
    report_unjudged_latency,
)
from stressor.measure.workloads.base.slowdown import review_slowdown_advice
from stressor.measure.workloads.memory import latency
from stressor.measure.workloads.memory.latency import MemoryLatency, format_size

LIMIT_WITHOUT_LATENCY = "no OOM kill or eviction"
LIMIT_WITH_LATENCY = f"no OOM kill or eviction, API below {SLO_RATIO:g}x"
_SETUP_KEYS = ("severity", "reason", "fix")
_MIB = 2**20
_CODES_BY_SETUP_SEVERITY = {
    "serious": Code.NODE_EVICTION_CONFIG,
    "minor": "node-eviction-threshold-low",
    "unknown": "node-eviction-unknown",
}
HOLD_TIME, WRITTEN_BYTES = Metric("held_s", EITHER, TIME), Metric("written_bytes", EITHER, OTHER)
"""The load's duration and volume should stay as requested."""
OOM_KILLS = Metric("oom_kills_count", HIGHER, OTHER, decides=True)
EVICTIONS = Metric("evictions_count", HIGHER, OTHER, decides=True)
AVAILABLE_BYTES = {
    when: Metric(f"available_{when}_bytes", LOWER, OTHER, decides=when is CollectionPoint.HELD)
    for when in CollectionPoint
}
METRICS = (
    PROBE_MEDIAN,
    readyz_figures.READYZ_MEDIAN,
    HOLD_TIME,
    WRITTEN_BYTES,
    OOM_KILLS,
    EVICTIONS,
    *AVAILABLE_BYTES.values(),
)


def evaluate_memory_phase(phase: PhaseEvidence) -> PhaseResult:
    """FAIL if memory ran out, or if the API slowed down at a written step; in a search, a slowdown only bounds the
    capacity. UNKNOWN if the load was incomplete, or kills and evictions could not be determined."""
    failures = list(report_node_failures(phase))
    is_exhausted = any(finding.code == Code.NODE_OUT_OF_MEMORY for finding in failures)
    invalid = {
        step.index: find_invalid_reasons(phase, step) or tuple(_find_incomplete_reasons(step)) for step in phase.steps
    }
    valid_steps = [step for step in phase.steps if not invalid[step.index]]
    servers = list_probed_servers(phase) if is_latency_compared(phase) else ()
    result = _evaluate_latency(phase, servers, valid_steps)
    bounds, is_search = result.bounds, phase.ramp is not None
    # A search's bounds rest on its valid steps, whatever became of the others.
    is_known = bool(valid_steps) and not result.reasons and (is_search or not any(invalid.values()))
    unexplained = _describe_unexplained_stop(phase, is_exhausted)
    is_known = is_known and not unexplained
    verdict = Verdict.PASS if is_known else Verdict.UNKNOWN
    available = None if phase.ramp is None else phase.ramp.available
    scope = capacity.describe_node_scope(phase)
    notes = capacity.report_capacity_notes(phase, bounds, format_size) if is_known else ()
    answer = None if result.reasons or unexplained else bounds.build_capacity("memory", "bytes", scope, available)
    if is_latency_judged(phase) and not servers and valid_steps:
        loads = [
            readyz_figures.HeldLoad(host_memory.get_requested_bytes(step) or 0.0, step.held) for step in valid_steps
        ]
        ratios, answer, has_knee, is_conclusive = readyz_figures.measure_memory_steps(phase, loads, answer)
        result = replace(result, measurements=ratios, slowdowns=("/readyz slowed down",) if has_knee else ())
        if not is_conclusive:
            verdict, result = Verdict.UNKNOWN, replace(result, reasons=("/readyz was not shown to stay fast",))
    evaluated = PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.FAIL if failures or (result.slowdowns and not is_search) else verdict,
        measured=capacity.describe_bounds(bounds, format_size)
        if is_search and is_known
        else _summarize_load(valid_steps, len(phase.steps)),
        limit=LIMIT_WITH_LATENCY if is_latency_judged(phase) else LIMIT_WITHOUT_LATENCY,
        bottleneck="memory" if is_exhausted or (is_search and result.slowdowns) else "",
        confidence=result.confidence,
        measurements=tuple(_collect_measurements(phase, valid_steps, result)),
        reasons=(*unexplained, *format_step_reasons(invalid), *result.reasons),
        findings=sort_findings((*failures, *_collect_findings(phase, result.slowdowns), *result.findings, *notes)),
        capacity=answer,
        curve=capacity.build_curve(phase, bounds) if len(bounds.results) > 1 else (),
        curve_gaps=capacity.find_curve_gaps(phase, bounds) if len(bounds.results) > 1 else (),
    )
    is_unjudged = is_latency_compared(phase) and not is_latency_judged(phase)
    return _add_unjudged_scope(evaluated) if is_unjudged else evaluated


def _add_unjudged_scope(result: PhaseResult) -> PhaseResult:
    """Without the probe, the verdict covers only OOM kills and evictions."""
    note = report_unjudged_latency(Verdict.PASS)
    return replace(result, measured=f"{result.measured}, {UNJUDGED_SCOPE}", findings=(*result.findings, note))


def _describe_unexplained_stop(phase: PhaseEvidence, is_exhausted: bool) -> tuple[str, ...]:
    """Describe a fault that ended the phase, but that no step's facts show, such as one between two steps."""
    stop = phase.ramp_stop
    if stop is None or stop.reason is not RampStopReason.OUT_OF_MEMORY or is_exhausted:
        return ()
    return (f"{stop.detail}; it is unknown which level caused that, if any",)


def _evaluate_latency(
    phase: PhaseEvidence, servers: Sequence[ProbedServer], valid_steps: Sequence[StepEvidence]
) -> MemoryLatency:
    levels = latency.list_levels(phase, valid_steps)
    if not valid_steps or not levels or not servers:
        return MemoryLatency(capacity.find_capacity_range((), levels))
    slow_steps = () if phase.ramp is None else latency.find_slow_incomplete_steps(phase, servers, valid_steps)
    return latency.evaluate_probed_latency(phase, servers, latency.list_levels(phase, (*valid_steps, *slow_steps)))


def is_latency_judged(phase: PhaseEvidence) -> bool:
    return is_latency_compared(phase) and (phase.has_readyz_figures or bool(list_probed_servers(phase)))


def is_latency_compared(phase: PhaseEvidence) -> bool:
    """Return whether API latency is to be part of the verdict: it is unless every step opts out."""
    return any(step.params.get("compare_latency", True) for step in phase.steps)


def _find_incomplete_reasons(step: StepEvidence) -> Iterator[str]:
    """Yield why it is unknown whether all memory was held, or what that caused."""
    requested = host_memory.get_requested_bytes(step)
    if requested is None:
        yield "the requested amount of memory is unknown"
    for result in step.results:
        written = result.metrics.get("written_bytes", 0.0)
        # Runs before 0.6.0 counted whole MiB, rounded down.
        if requested is not None and result.verdict is Verdict.PASS and written < requested - _MIB:
            yield f"{result.node}: only {format_size(written)} of {format_size(requested)} were written"
    yield from find_oom_uncertainties(step)


def _summarize_load(valid_steps: Sequence[StepEvidence], steps: int) -> str:
    if not valid_steps:
        return f"0 of {steps} steps completed"
    largest = max(valid_steps, key=lambda step: host_memory.get_requested_bytes(step) or 0.0)
    held_s = 0.0 if largest.held is None else largest.held.length_s
    nodes = f"{len(largest.nodes)} node{'s' if len(largest.nodes) != 1 else ''}"
    return f"{format_size(host_memory.get_requested_bytes(largest) or 0.0)} held on {nodes} for {held_s:.0f} s"


def _collect_measurements(
    phase: PhaseEvidence, valid_steps: Sequence[StepEvidence], result: MemoryLatency
) -> Iterator[Measurement]:
    labelled = [(f"at {format_size(host_memory.get_requested_bytes(step) or 0.0)}", step) for step in valid_steps]
    if phase.ramp is not None:
        labelled = [(capacity.FIRST_LEVEL, step) for step in valid_steps if step is phase.steps[0]]
    for label, step in labelled:
        yield from _measure_step(label, step)
    yield from result.measurements
    yield from latency.measure_readyz_latencies(phase, labelled)


def _measure_step(label: str, step: StepEvidence) -> Iterator[Measurement]:
    nodes = len(step.nodes)
    held_s = None if step.held is None else step.held.length_s
    yield Measurement(f"{label}: {HOLD_TIME.name}", held_s, "guards", nodes, nodes)
    written = [result.metrics.get("written_bytes", 0.0) for result in step.results]
    smallest = min(written, default=None)
    yield Measurement(f"{label}: {WRITTEN_BYTES.name}", smallest, "stress-ng", len(written), nodes)
    kills = [host_memory.count_oom_kills(step, node) for node in step.nodes]
    counts = [value for value in kills if value is not None]
    killed = sum(counts) if counts else None
    yield Measurement(f"{label}: {OOM_KILLS.name}", killed, "/proc/vmstat", len(counts), nodes)
    yield Measurement(f"{label}: {EVICTIONS.name}", host_memory.count_evictions(step), "events of the API")
    for when in CollectionPoint:
        # Report the node that had the least.
        values = [get_number(get_node_state(step, node, when), "available_bytes") for node in step.nodes]
        free = [value for value in values if value is not None]
        name = f"{label}: {AVAILABLE_BYTES[when].name}"
        yield Measurement(name, min(free, default=None), "/proc/meminfo", len(free), nodes)


def _collect_findings(phase: PhaseEvidence, slow: Iterable[str]) -> Iterator[Finding]:
    for text in slow:
        advice = "keep workloads that use this much memory off control-plane nodes"
        finding = Finding(Verdict.PASS if phase.ramp else Verdict.FAIL, text, advice, code=Code.MEMORY_LOAD_SLOWS_API)
        yield review_slowdown_advice(phase, finding)
    yield from report_notes(phase)


def report_notes(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report the nodes' eviction settings, and the OOM kills that do not show a node without memory."""
    yield from _report_eviction_config(phase)
    control_plane = {*phase.etcd_members, *(series.source for series in phase.get_tested_series("apiserver_ready"))}
    for step in phase.steps:
        for node in step.nodes:
            for victim in dict.fromkeys(host_memory.list_oom_victims(step, node)):
                limit, process = host_memory.parse_oom_victim(victim)
                if limit is not OomLimit.OWN:
                    continue
                text = f"{node}: {process} was OOM-killed at its memory limit"
                # On a worker, these names are those of applications.
                if node in control_plane and process.partition("[")[0] in CONTROL_PLANE_PROGRAMS:
                    yield Finding(Verdict.FAIL, text, "raise its memory limit", code=Code.CONTROL_PLANE_OOM_KILL)
                else:
                    yield Finding(Verdict.PASS, text, "raise the limit if the pod is yours", code=Code.CGROUP_OOM_KILL)
            for text in describe_unidentified_kills(step, node):
                yield Finding(Verdict.UNKNOWN, text, "run `journalctl -k` on the host", code=UNIDENTIFIED_OOM_KILL)


def _report_eviction_config(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report each node's eviction settings. Nodes with equal settings share a finding."""
    nodes: dict[tuple[str, ...], list[str]] = {}
    for data in (data for step in phase.steps for data in step.get_facts(SETUP_TOPIC)):
        group = nodes.setdefault(tuple(str(data.get(key)) for key in _SETUP_KEYS), [])
        if data.get("node") not in group:
            group.append(str(data.get("node")))
    for (severity, reason, fix), names in nodes.items():
        level = Verdict.FAIL if severity == "serious" else Verdict.PASS
        prefix = "could not determine the out-of-memory behaviour: " if severity == "unknown" else ""
        code = _CODES_BY_SETUP_SEVERITY.get(severity, "node-eviction-checked")
        yield Finding(level, f"{', '.join(names)}: {prefix}{reason}", fix, code=code)


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    if any(params.get("compare_latency", True) for params in planned.list_step_params()):
        yield from find_latency_gaps(planned)
