"""Add the reason why a ramp ended to its phase's result. The analyses see only the levels that ran."""

from dataclasses import replace

from stressor.base.common.results import Finding, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampStopReason
from stressor.measure.workloads.base.analysis import PhaseEvidence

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


def add_ramp_stop(phase: PhaseEvidence, result: PhaseResult) -> PhaseResult:
    """Add a note if the ramp ended before it reached its ceiling or narrowed down a bad level. Without a bad level,
    that reason is also what limits the capacity."""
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
