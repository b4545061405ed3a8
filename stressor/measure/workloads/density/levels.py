"""Decide for each number of pods per node whether they start well at once, and find the largest such burst."""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from stressor.base.common.results import BurstStage, Capacity, CurveGap, CurvePoint, Finding, LatencyChange, PhaseResult
from stressor.base.common.units import format_duration
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.sequential import LatencyDecision
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, get_number
from stressor.measure.workloads.base.capacity import describe_slowdown
from stressor.measure.workloads.base.probe_latency import ProbedServer, list_probed_servers
from stressor.measure.workloads.base.requests import describe_first_outage
from stressor.measure.workloads.base.slowdown import measure_latency_change
from stressor.measure.workloads.base.startup_timeline import NOT_STARTED_METRIC, WATCH_ERROR_S
from stressor.measure.workloads.density import spec
from stressor.measure.workloads.density.burst import (
    ADVICE,
    COMPONENTS,
    Burst,
    describe_image_pulls,
    evaluate_timestamps,
    name_slow_stages,
    read_capacities,
)
from stressor.measure.workloads.density.startup_latency import MAX_CLOCK_OFFSET_S
from stressor.measure.workloads.density.watched_stages import (
    QUANTILES,
    WatchedPods,
    WatchedStage,
    measure_watched_stages,
    read_watched_pods,
)

STARTUP_P99_METRIC = "pod_startup_p99_s"
"""Only stored ramps have it."""


@dataclass(frozen=True, slots=True)
class DensityLevel:
    """The valid bursts with `pods` pods per node, or all of them if none is valid.

    `startup` is the evaluation of their startup latency. `is_carried` is None if unknown; if False, `limited_by` says
    why. `latency` is set if the only reason is that API latency rose.
    """

    pods: int
    bursts: tuple[Burst, ...]
    watched: WatchedPods
    startup: PhaseResult
    is_carried: bool | None
    limited_by: str
    latency: LatencyChange | None = None

    @property
    def is_valid(self) -> bool:
        return not self.bursts[0].invalid_reasons


def evaluate_levels(phase: PhaseEvidence, bursts: Sequence[Burst]) -> tuple[DensityLevel, ...]:
    """Return the levels in ascending order. Steps that differ in other parameters are separate levels."""
    groups: dict[tuple[int, str], list[Burst]] = defaultdict(list)
    for burst in bursts:
        groups[_count_pods_per_node(burst), repr(sorted(burst.step.params.items()))].append(burst)
    return tuple(_evaluate_level(phase, pods, groups[pods, params]) for pods, params in sorted(groups))


def _count_pods_per_node(burst: Burst) -> int:
    recorded = burst.expected // max(1, len(burst.step.nodes))
    return recorded or int(get_number({**spec.DEFAULTS, **burst.step.params}, "pods") or 0)


def _evaluate_level(phase: PhaseEvidence, pods: int, candidates: Sequence[Burst]) -> DensityLevel:
    bursts = tuple(burst for burst in candidates if not burst.invalid_reasons) or tuple(candidates)
    steps = [burst.step for burst in bursts]
    expected = pods * sum(len(step.nodes) for step in steps)
    watched = read_watched_pods(steps, pods) or WatchedPods((), expected, expected, False, "no Job was created")
    pull = next(filter(None, map(describe_image_pulls, steps)), "")
    startup = _evaluate_startup(phase, bursts[0], watched, pull)
    is_carried: bool | None = None
    latency: LatencyChange | None = None
    limited_by = _describe_missing_pods(steps, expected)
    # An outage makes a level bad even if it also made the burst invalid.
    if outage := describe_first_outage(phase, [burst.step for burst in candidates]):
        is_carried, limited_by = False, outage
    elif bursts[0].invalid_reasons:
        limited_by = ""
    elif limited_by and phase.ramp:
        is_carried = False
    elif limited_by and startup.verdict is not Verdict.FAIL:
        is_carried, startup = False, _report_waiting_pods(startup, bursts, limited_by, pull)
    elif phase.ramp is not None:
        is_carried, limited_by = _apply_ramp_limits(phase, steps, watched, may_include_pull=bool(pull))
        if is_carried and (server := _find_slow_server(phase, steps)):
            latency = measure_latency_change(server, *(step.held for step in steps), has_risen=True)
            is_carried, limited_by = False, describe_slowdown(server, latency)
    elif startup.verdict is not Verdict.UNKNOWN:
        is_carried = startup.verdict is Verdict.PASS
        slow_stages = [item.text for item in startup.findings if item.severity is Verdict.FAIL]
        limited_by = "; ".join(filter(None, (*slow_stages, limited_by)))
    return DensityLevel(pods, bursts, watched, startup, is_carried, limited_by, latency)


def _evaluate_startup(phase: PhaseEvidence, burst: Burst, watched: WatchedPods, pull: str) -> PhaseResult:
    """Evaluate the watch's timings, or the timestamps if pods without a timing leave the verdict open."""
    stamped = evaluate_timestamps(phase, burst)
    if watched.was_opened:
        measured = measure_watched_stages(watched, may_include_pull=bool(pull))
        stamped = replace(stamped, measurements=(*measured, *stamped.measurements))
    stages = [watched.measure_stage(name) for name in COMPONENTS]
    outcomes = {stage.name: _evaluate_stage(stage, watched, burst.limit_s, pull) for stage in stages}
    verdicts = {name: verdict for name, (verdict, _) in outcomes.items()}
    verdict = merge_verdicts(verdicts.values())
    if watched.unknown and verdict is Verdict.UNKNOWN:
        return stamped
    started = sum(pod.running_s is not None for pod in watched.timings)
    scheduler, kubelet = (BurstStage(verdicts[stage.name], stage.get_quantile(0.5)) for stage in stages)
    assert stamped.burst is not None
    return replace(
        stamped,
        verdict=verdict,
        measured=", ".join(f"{stage.name} p50 {_format_median(stage)}" for stage in stages),
        bottleneck=name_slow_stages(verdicts),
        burst=replace(stamped.burst, scheduler=scheduler, kubelet=replace(kubelet, p50_s=None) if pull else kubelet),
        confidence=f"{started} of {watched.expected} pods, to {WATCH_ERROR_S:g} s",
        reasons=tuple(text for verdict, text in outcomes.values() if verdict is Verdict.UNKNOWN),
        findings=tuple(
            Finding(verdict, text, ADVICE[name], code=f"{name}-startup-slow")
            for name, (verdict, text) in outcomes.items()
            if verdict is Verdict.FAIL
        ),
    )


def _evaluate_stage(stage: WatchedStage, pods: WatchedPods, limit_s: float, pull: str) -> tuple[Verdict, str]:
    """Return the verdict on a stage's median, and the text for FAIL or UNKNOWN. A pull only adds time."""
    low_s, high_s = stage.get_bounds_s(0.5)
    component = COMPONENTS[stage.name]
    if high_s + WATCH_ERROR_S <= limit_s:
        return Verdict.PASS, ""
    if pull and stage.name == "kubelet":
        return Verdict.UNKNOWN, pull
    if stage.get_lowest_median_s() - WATCH_ERROR_S > limit_s:
        return Verdict.FAIL, f"{component}: p50 {_format_median(stage)} (limit {limit_s:g} s)"
    if math.isinf(low_s):
        found_node_full = stage.name == "scheduler" and any(pod.was_unschedulable for pod in pods.timings)
        text = f"{len(stage.durations_s)} of {stage.expected} pods got past {component}"
        return (Verdict.FAIL, f"{text}: the rest were unschedulable") if found_node_full else (Verdict.UNKNOWN, text)
    took = f"p50 for {component} is {_format_median(stage)}, give or take {WATCH_ERROR_S:g} s"
    return Verdict.UNKNOWN, f"{took}: too close to the limit of {limit_s:g} s to decide"


def _format_median(stage: WatchedStage) -> str:
    low_s, high_s = stage.get_lowest_median_s(), stage.get_bounds_s(0.5)[1]
    if (median_s := stage.get_quantile(0.5)) is not None:
        return format_duration(median_s)
    if math.isfinite(high_s):
        return f"{format_duration(low_s)} to {format_duration(high_s)}"
    return f"over {format_duration(low_s)}" if low_s else "unknown"


def _list_metric(steps: Sequence[StepEvidence], name: str) -> list[float]:
    return [result.metrics[name] for step in steps for result in step.results if name in result.metrics]


def _describe_missing_pods(steps: Sequence[StepEvidence], expected: int) -> str:
    missing = sum(_list_metric(steps, NOT_STARTED_METRIC))
    return f"{missing:.0f} of {expected} pods found their node full or never started" if missing else ""


def _report_waiting_pods(startup: PhaseResult, bursts: Sequence[Burst], missing: str, pull: str) -> PhaseResult:
    """A good median must not hide pods that never started (I12). Name the stage in which they waited."""
    pods = [pod for burst in bursts for pod in burst.pods]
    has_waited_for_kubelet = any(pod.scheduled_s is not None and pod.started_s is None for pod in pods)
    verdict = Verdict.UNKNOWN if has_waited_for_kubelet and pull else Verdict.FAIL
    assert startup.burst is not None
    if has_waited_for_kubelet:
        stage, timed = "kubelet", replace(startup.burst, kubelet=replace(startup.burst.kubelet, verdict=verdict))
    else:
        stage, timed = "scheduler", replace(startup.burst, scheduler=replace(startup.burst.scheduler, verdict=verdict))
    startup = replace(startup, verdict=verdict, burst=timed)
    if verdict is Verdict.UNKNOWN:
        return replace(startup, reasons=(pull,))
    finding = Finding(Verdict.FAIL, f"{COMPONENTS[stage]}: {missing}", ADVICE[stage], code=f"{stage}-startup-slow")
    return replace(startup, bottleneck=COMPONENTS[stage], reasons=(), findings=(finding,))


def _apply_ramp_limits(
    phase: PhaseEvidence, steps: Sequence[StepEvidence], watched: WatchedPods, *, may_include_pull: bool
) -> tuple[bool | None, str]:
    """Apply the rules on pod startup by which a stored ramp chose its next level."""
    limit_s = get_ramp_limit_s(phase)
    p99_s = max(_list_metric(steps, STARTUP_P99_METRIC), default=None)
    if p99_s is None:
        return None, ""
    if limit_s is not None and p99_s > limit_s:
        precision = " by API timestamps" if watched.unknown else ""
        text = f"pod startup p99 {format_duration(p99_s)}{precision} (limit {limit_s:g} s)"
        return (None, "") if may_include_pull else (False, text)
    for result in (result for step in steps for result in step.results if result.verdict is Verdict.FAIL):
        return False, f"{result.node}: {'; '.join(result.problems)}"
    return True, ""


def _find_slow_server(phase: PhaseEvidence, steps: Sequence[StepEvidence]) -> ProbedServer | None:
    for server in list_probed_servers(phase):
        if server.compare_with_baseline(*(step.held for step in steps)).decision is LatencyDecision.ABOVE:
            return server
    return None


def get_ramp_limit_s(phase: PhaseEvidence) -> float | None:
    """Return the limit of the startup p99 in a searched ramp, if it has one."""
    return phase.ramp.limits.get(STARTUP_P99_METRIC) if phase.ramp else None


def find_capacity(levels: Sequence[DensityLevel]) -> Capacity | None:
    """Return the lowest level that is not carried, and the highest below it that is. None if no level is decided."""
    exceeded = next((level for level in levels if level.is_carried is False), None)
    carried = [level.pods for level in levels if level.is_carried and (exceeded is None or level.pods < exceeded.pods)]
    if exceeded is None and not carried:
        return None
    room = read_capacities(levels[0].bursts[0].step).values()
    return Capacity(
        resource="Pod startup",
        unit="pods",
        scope="started at once per node",
        carried=float(max(carried)) if carried else None,
        exceeded=None if exceeded is None else float(exceeded.pods),
        available=min((float(pods) for pods, _ in room), default=None),
        limited_by="" if exceeded is None else exceeded.limited_by,
        latency=None if exceeded is None else exceeded.latency,
        is_burst=True,
        burst_nodes=levels[0].bursts[0].step.nodes if len(levels) == 1 else (),
    )


def find_curve_gaps(levels: Sequence[DensityLevel]) -> Iterator[CurveGap]:
    """Yield the levels that a line of the curve has no point for."""
    drawn = {(point.series, point.load) for point in build_curve(levels)}
    for series in sorted({series for series, _ in drawn}):
        for level in levels:
            if (series, level.pods) not in drawn:
                yield CurveGap(series, float(level.pods))


def build_curve(levels: Sequence[DensityLevel]) -> Iterator[CurvePoint]:
    """Yield the p50 and p99 from creation to running at each valid level."""
    for label in ("p50", "p99"):
        for level in levels:
            is_usable = level.is_valid and not any(describe_image_pulls(burst.step) for burst in level.bursts)
            if is_usable and (estimate := _estimate_total_s(level, QUANTILES[label])):
                value_s, error_s = estimate
                low_s, high_s = round(max(0.0, value_s - error_s), 3), round(value_s + error_s, 3)
                yield CurvePoint(f"pod startup {label}", float(level.pods), value_s, low_s, high_s)


def _estimate_total_s(level: DensityLevel, share: float) -> tuple[float, float] | None:
    """Return a quantile and its error, from the watch or else from API timestamps."""
    stage = level.watched.measure_stage("total")
    if (value_s := stage.get_quantile(share)) is not None:
        return value_s, WATCH_ERROR_S + stage.get_bounds_s(share)[1] - value_s
    pairs = ((pod.created_s, pod.started_s) for burst in level.bursts for pod in burst.pods)
    durations_s = sorted(max(0.0, end - begin) for begin, end in pairs if begin is not None and end is not None)
    rank = max(1, math.ceil(share * stage.expected))
    return (durations_s[rank - 1], 1.0 + MAX_CLOCK_OFFSET_S) if rank <= len(durations_s) else None
