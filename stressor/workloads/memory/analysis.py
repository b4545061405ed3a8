"""Evaluate a memory phase: OOM kills, evictions, and API latency while the memory is held."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from statistics import median

from stressor.common.results import Finding, Measurement, PhaseResult
from stressor.common.units import format_number
from stressor.common.verdict import merge_verdicts
from stressor.model import Verdict
from stressor.stats.knee import SLO_RATIO, InconclusiveRamp, Knee, RampStep, find_knee
from stressor.workloads.base import api_latency
from stressor.workloads.base.analysis import (
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    SignalSeries,
    StepEvidence,
    TimeWindow,
    describe_missing_readings,
    find_invalid_reasons,
    format_step_reasons,
    get_number,
    sort_findings,
)
from stressor.workloads.base.api_latency import LatencyRecoveryState
from stressor.workloads.memory import parse
from stressor.workloads.memory.parse import SETUP_TOPIC, CollectionPoint, get_node_state

LIMIT_WITHOUT_LATENCY = "no OOM kill or eviction"
LIMIT_WITH_LATENCY = f"no OOM kill or eviction, API below {SLO_RATIO:g}x"
_SEED = 7
_SETUP_KEYS = ("severity", "reason", "fix")
_VERDICT_BY_SEVERITY = {"serious": Verdict.FAIL, "unknown": Verdict.UNKNOWN}
_GIB, _MIB = 2**30, 2**20


@dataclass(frozen=True, slots=True)
class _ServerLatency:
    """One API server's latency against its baseline. `slowdown` describes a proven slowdown, if any. `unknown_reasons`
    says what could not be determined."""

    source: str
    slowdown: str = ""
    unknown_reasons: tuple[str, ...] = ()
    ratio: float | None = None


def evaluate_memory_phase(phase: PhaseEvidence) -> PhaseResult:
    """FAIL if memory ran out or the API slowed down. UNKNOWN if the load was incomplete, or kills and evictions could
    not be determined."""
    exhaustions = [
        f"step {step.index}: {reason}" for step in phase.steps for reason in parse.describe_memory_exhaustion(step)
    ]
    invalid = {
        step.index: find_invalid_reasons(phase, step) or tuple(_find_incomplete_reasons(step)) for step in phase.steps
    }
    valid_steps = [step for step in phase.steps if not invalid[step.index]]
    compare = bool(valid_steps) and is_latency_compared(phase)
    latencies = (
        tuple(_evaluate_latency(phase, series, valid_steps) for series in phase.get_series(READYZ_LATENCY_SIGNAL))
        if compare
        else ()
    )
    reasons = [*format_step_reasons(invalid)]
    reasons += [f"{latency.source}: {reason}" for latency in latencies for reason in latency.unknown_reasons]
    if compare and not latencies:
        reasons.append("API latency was not measured")
    slow = [latency.slowdown for latency in latencies if latency.slowdown]
    verdicts = (
        *((Verdict.FAIL,) if exhaustions or slow else ()),
        Verdict.UNKNOWN if reasons or not valid_steps else Verdict.PASS,
    )
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge_verdicts(verdicts),
        measured=_summarize_load(valid_steps, len(phase.steps)),
        limit=LIMIT_WITH_LATENCY if is_latency_compared(phase) else LIMIT_WITHOUT_LATENCY,
        bottleneck="memory" if exhaustions else "",
        confidence=_format_confidence(latencies),
        measurements=tuple(_collect_measurements(phase, valid_steps, latencies)),
        reasons=tuple(reasons),
        findings=sort_findings(_collect_findings(phase, exhaustions, slow)),
    )


def is_latency_compared(phase: PhaseEvidence) -> bool:
    """Return whether API latency is part of the verdict: it is unless every step opts out."""
    return any(step.params.get("compare_latency", True) for step in phase.steps)


def _find_incomplete_reasons(step: StepEvidence) -> Iterator[str]:
    """Yield why it is unknown whether all memory was held, or what that caused."""
    requested = parse.get_requested_bytes(step)
    if requested is None:
        yield "the requested amount of memory is unknown"
    for result in step.results:
        written = result.metrics.get("written_bytes", 0.0)
        # One bogo operation is a whole MiB.
        if requested is not None and result.verdict is Verdict.PASS and written < requested - _MIB:
            yield f"{result.node}: only {_format_size(written)} of {_format_size(requested)} were written"
    yield from find_oom_uncertainties(step)


def find_oom_uncertainties(step: StepEvidence) -> Iterator[str]:
    """Yield why it is unknown whether anything was OOM-killed or evicted."""
    yield from parse.describe_missing_memory_facts(step)
    for node in step.nodes:
        unidentified = (parse.count_oom_kills(step, node) or 0) - len(parse.list_oom_victims(step, node))
        if unidentified > 0:
            yield f"{node}: the kernel OOM-killed {unidentified} unidentified processes"


def _evaluate_latency(phase: PhaseEvidence, series: SignalSeries, steps: Sequence[StepEvidence]) -> _ServerLatency:
    """Test each step in two halves: a slowdown in only one has another cause."""
    if phase.before is None:
        return _ServerLatency(series.source, unknown_reasons=("no baseline before the load",))
    loads = [_build_load_step(0.0, series, phase.before)]
    for step in steps:
        halves = () if step.held is None else _split_window(step.held)
        loads += [_build_load_step(parse.get_requested_bytes(step) or 0.0, series, half) for half in halves]
    outcome = find_knee(loads, seed=_SEED, format_load=lambda size: f"{_format_size(size)} held")
    reasons = tuple(_check_recovery(phase, series, steps[-1]))
    if isinstance(outcome, InconclusiveRamp):
        return _ServerLatency(series.source, unknown_reasons=(*outcome.reasons, *reasons))
    slow = ""
    if isinstance(outcome, Knee):
        held = f"while {_format_size(outcome.load)} are held"
        slow = f"requests to {series.source} take {format_number(outcome.ratio, 2)} times as long {held}"
    return _ServerLatency(series.source, slow, reasons, outcome.ratio)


def _build_load_step(load: float, series: SignalSeries, window: TimeWindow) -> RampStep:
    return RampStep(load, series.get_samples(window), tuple(filter(None, (describe_missing_readings(series, window),))))


def _split_window(window: TimeWindow) -> tuple[TimeWindow, TimeWindow]:
    middle_s = (window.from_s + window.to_s) / 2
    return TimeWindow(window.from_s, middle_s), TimeWindow(middle_s, window.to_s)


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
        reason = f"could not confirm that latency returned to baseline: {recovery.reason}"
        yield f"{reason}; try a longer cool_down"


def _summarize_load(valid_steps: Sequence[StepEvidence], steps: int) -> str:
    if not valid_steps:
        return f"0 of {steps} steps completed"
    largest = max(valid_steps, key=lambda step: parse.get_requested_bytes(step) or 0.0)
    held_s = 0.0 if largest.held is None else largest.held.length_s
    nodes = f"{len(largest.nodes)} node{'s' if len(largest.nodes) != 1 else ''}"
    return f"{_format_size(parse.get_requested_bytes(largest) or 0.0)} held on {nodes} for {held_s:.0f} s"


def _format_confidence(latencies: Sequence[_ServerLatency]) -> str:
    ratios = [latency.ratio for latency in latencies if latency.ratio is not None]
    return f"{len(ratios)} of {len(latencies)} API servers compared" if latencies else ""


def _collect_measurements(
    phase: PhaseEvidence, valid_steps: Sequence[StepEvidence], latencies: Sequence[_ServerLatency]
) -> Iterator[Measurement]:
    for step in valid_steps:
        yield from _measure_step(step)
    for latency in latencies:
        yield Measurement("apiserver_readyz_ratio", latency.ratio, f"a client of {latency.source}")
    for series in phase.get_series(READYZ_LATENCY_SIGNAL):
        yield _measure_latency("quiet", series, phase.before)
        yield from (_measure_latency(_format_step_label(step), series, step.held) for step in valid_steps)


def _measure_step(step: StepEvidence) -> Iterator[Measurement]:
    nodes, label = len(step.nodes), _format_step_label(step)
    held_s = None if step.held is None else step.held.length_s
    yield Measurement(f"{label}: held_s", held_s, "guards", nodes, nodes)
    written = [result.metrics.get("written_bytes", 0.0) for result in step.results]
    smallest = min(written, default=None)
    yield Measurement(f"{label}: written_bytes", smallest, "stress-ng", len(written), nodes)
    kills = [parse.count_oom_kills(step, node) for node in step.nodes]
    counts = [value for value in kills if value is not None]
    killed = sum(counts) if counts else None
    yield Measurement(f"{label}: oom_kills_count", killed, "/proc/vmstat", len(counts), nodes)
    yield Measurement(f"{label}: evictions_count", parse.count_evictions(step), "events of the API")
    for when in CollectionPoint:
        # Report the node that had the least.
        values = [get_number(get_node_state(step, node, when), "available_bytes") for node in step.nodes]
        free = [value for value in values if value is not None]
        name = f"{label}: available_{when}_bytes"
        yield Measurement(name, min(free, default=None), "/proc/meminfo", len(free), nodes)


def _format_step_label(step: StepEvidence) -> str:
    return f"at {_format_size(parse.get_requested_bytes(step) or 0.0)}"


def _measure_latency(label: str, series: SignalSeries, window: TimeWindow | None) -> Measurement:
    readings = series.get_values(window)
    expected = 0 if window is None else int(window.length_s / series.period_s)
    value, source = median(readings) if readings else None, f"a client of {series.source}"
    return Measurement(f"{label}: apiserver_readyz_p50_s", value, source, len(readings), expected)


def _collect_findings(phase: PhaseEvidence, exhaustions: Iterable[str], slow: Iterable[str]) -> Iterator[Finding]:
    for text in exhaustions:
        advice = "schedule less on this node, or give it more memory"
        yield Finding(Verdict.FAIL, text, advice, code="node-out-of-memory")
    for text in slow:
        advice = "keep workloads that use this much memory off control-plane nodes"
        yield Finding(Verdict.FAIL, text, advice, code="memory-load-slows-api")
    yield from _report_eviction_config(phase)
    for step in phase.steps:
        for node in step.nodes:
            for victim in parse.list_oom_victims(step, node):
                if victim.startswith("own "):
                    text = f"{node}: {victim.removeprefix('own ')} was OOM-killed at its memory limit"
                    yield Finding(Verdict.PASS, text, "raise the limit if the pod is yours", code="cgroup-oom-kill")


def _report_eviction_config(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report each node's eviction settings. Nodes with equal settings share a finding."""
    nodes: dict[tuple[str, ...], list[str]] = {}
    for data in (data for step in phase.steps for data in step.get_facts(SETUP_TOPIC)):
        group = nodes.setdefault(tuple(str(data.get(key)) for key in _SETUP_KEYS), [])
        if data.get("node") not in group:
            group.append(str(data.get("node")))
    for (severity, reason, fix), names in nodes.items():
        level = _VERDICT_BY_SEVERITY.get(severity, Verdict.PASS)
        prefix = "could not determine the out-of-memory behaviour: " if level is Verdict.UNKNOWN else ""
        yield Finding(level, f"{', '.join(names)}: {prefix}{reason}", fix, code="node-eviction-config")


def _format_size(size_bytes: float) -> str:
    unit, unit_name = (_GIB, "GiB") if size_bytes >= _GIB else (_MIB, "MiB")
    return f"{format_number(size_bytes / unit, 3)} {unit_name}"
