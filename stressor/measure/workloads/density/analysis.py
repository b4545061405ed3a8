"""Evaluate a `density` phase: pod startup latency in a burst, by stage.

Measurements come from one level, so that they mean the same in every run: the largest of written steps. Stored runs
may have a ramp, which is measured at its first level.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from stressor.base.common.results import Capacity, Finding, PhaseResult
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.analysis import PhaseEvidence, format_step_reasons, sort_findings
from stressor.measure.workloads.base.readiness import evaluate_readiness
from stressor.measure.workloads.base.slowdown import append_latency_change
from stressor.measure.workloads.base.startup_timeline import WATCH_STATUS_TOPIC
from stressor.measure.workloads.density.burst import (
    Burst,
    describe_image_pulls,
    evaluate_timestamps,
    read_burst,
    report_nodes,
    select_largest_burst,
)
from stressor.measure.workloads.density.levels import (
    DensityLevel,
    build_curve,
    evaluate_levels,
    find_capacity,
    find_curve_gaps,
    get_ramp_limit_s,
)


def evaluate_density_phase(phase: PhaseEvidence) -> PhaseResult:
    """Written steps FAIL if the largest starts too slowly. For a searched ramp, any burst size is a PASS."""
    bursts = [read_burst(phase, step) for step in phase.steps]
    if not bursts:
        return PhaseResult(phase.phase, phase.kind, Verdict.UNKNOWN, "no steps ran")
    invalid = format_step_reasons({burst.step.index: burst.invalid_reasons for burst in bursts})
    if not any(step.get_facts(WATCH_STATUS_TOPIC) for step in phase.steps):
        return _evaluate_without_watch(phase, select_largest_burst(bursts), invalid)
    levels = evaluate_levels(phase, bursts)
    reference, capacity = levels[0 if phase.ramp else -1], find_capacity(levels)
    if phase.ramp:
        result = _summarize_ramp(phase, levels, capacity, invalid)
    elif reference.is_valid:
        result = reference.startup
    else:
        result = replace(reference.startup, verdict=Verdict.UNKNOWN, reasons=(*invalid, *reference.startup.reasons))
    if phase.ramp and not reference.is_valid:
        unknown = (replace(item, value=None, low=None, high=None) for item in result.measurements)
        result = replace(result, measurements=tuple(unknown))
    ready = evaluate_readiness(phase)
    tracked_steps = tuple(burst.step for burst in reference.bursts) if phase.ramp else phase.steps
    pulls = dict.fromkeys(filter(None, map(describe_image_pulls, phase.steps)))
    doubts = (reason for reason in (*invalid, *pulls, *ready.reasons) if reason not in result.reasons)
    side_findings = (*ready.findings, *report_nodes(reference.bursts[0]), *_report_watch_problems(levels))
    notes = (*_downgrade_doubts(side_findings), *(Finding(Verdict.PASS, text, code="density-doubt") for text in doubts))
    return replace(
        result,
        verdict=Verdict.FAIL if ready.verdict is Verdict.FAIL else result.verdict,
        measurements=(*result.measurements, *evaluate_readiness(replace(phase, steps=tracked_steps)).measurements),
        findings=sort_findings((*result.findings, *notes)),
        burst=result.burst if reference.is_valid and not phase.ramp else None,
        capacity=capacity,
        curve=tuple(build_curve(levels)),
        curve_gaps=tuple(find_curve_gaps(levels)),
    )


def _evaluate_without_watch(phase: PhaseEvidence, burst: Burst, invalid: Sequence[str]) -> PhaseResult:
    """Evaluate a journal from a release without the watch as that release did."""
    result, ready = evaluate_timestamps(phase, burst), evaluate_readiness(phase)
    return replace(
        result,
        verdict=Verdict.UNKNOWN if burst.invalid_reasons else merge_verdicts((ready.verdict, result.verdict)),
        measurements=(*result.measurements, *ready.measurements),
        reasons=(*invalid, *result.reasons, *ready.reasons),
        findings=(*result.findings, *ready.findings, *report_nodes(burst)),
        burst=None if burst.invalid_reasons else result.burst,
    )


def _summarize_ramp(
    phase: PhaseEvidence, levels: Sequence[DensityLevel], capacity: Capacity | None, invalid: Sequence[str]
) -> PhaseResult:
    first, limit_s = levels[0], get_ramp_limit_s(phase)
    limit = "every pod starts" if limit_s is None else f"every pod starts, p99 under {limit_s:g} s"
    result = replace(first.startup, limit=limit, startup_limit_s=limit_s, reasons=(), findings=())
    if capacity is None:
        pulls = dict.fromkeys(describe_image_pulls(step) for step in phase.steps)
        reasons = (*invalid, *filter(None, pulls)) or ("no level has a result from its pods",)
        return replace(result, verdict=Verdict.UNKNOWN, reasons=reasons)
    return replace(
        result,
        verdict=Verdict.PASS,
        measured=f"{_describe_burst(capacity)}; at {first.pods}: {first.startup.measured}",
        bottleneck=capacity.limited_by or result.bottleneck,
    )


def _describe_burst(capacity: Capacity) -> str:
    if capacity.exceeded is None:
        size = f"at least {capacity.carried:g}"
    elif capacity.carried is None:
        size = f"fewer than {capacity.exceeded:g}"
    else:
        size = f"between {capacity.carried:g} and {capacity.exceeded:g}"
    burst = f"a burst of {size} pods started at once per node"
    if capacity.latency is None:
        return burst
    return append_latency_change(f"latency starts to rise at {burst}", capacity.latency)


def _downgrade_doubts(findings: Iterable[Finding]) -> Iterator[Finding]:
    return (replace(item, severity=Verdict.PASS) if item.severity is Verdict.UNKNOWN else item for item in findings)


def _report_watch_problems(levels: Sequence[DensityLevel]) -> Iterator[Finding]:
    affected = [level.watched for level in levels if level.watched.unknown and level.is_valid]
    if not affected:
        return
    unknown, expected = sum(pods.unknown for pods in affected), sum(level.watched.expected for level in levels)
    cause = next((pods.problem for pods in affected if pods.problem), "its events arrived late or not at all")
    advice = "run stressor on an idle machine, with no proxy that buffers responses"
    if not any(pods.was_opened for pods in affected):
        advice = "allow `watch` on pods, as the role from `stressor manifests rbac` does, also in any proxy"
    text = (
        f"the watch did not time {unknown} of {expected} pods ({cause}); where that matters, the result is from API"
        " timestamps, which are good to 3 s"
    )
    yield Finding(Verdict.PASS, text, advice, code="pod-watch-incomplete")
