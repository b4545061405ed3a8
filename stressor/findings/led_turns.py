"""Leader rotation: the load stays on one node and leadership moves. A member that is simply a slow leader would look
like one with a busy node, so the idle time before each step is compared too."""

from collections.abc import Iterator, Sequence

from stressor.common.results import Finding, PhaseResult
from stressor.controller.schedule import ArmComparison, ArmSample, compare_arms, format_arm_comparison
from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.findings.turns import (
    PLACEMENT_ADVICE,
    PlacementArm,
    StepValidator,
    compute_mean_latency,
    has_enough_blocks,
    is_significantly_slower,
    measure_contrast,
)
from stressor.model import Verdict

TURNS_PER_BLOCK = 4
"""Each arm once, then in reverse."""


def evaluate_leader_rotation(phase: PhaseEvidence, signal: str, validate_step: StepValidator) -> PhaseResult:
    """Compare latency (`signal`, in seconds) when the loaded node leads etcd with when another does. PASS if there were
    enough blocks to detect a difference, whether or not there is one."""
    latencies = [_measure_loaded_latency(phase, step, signal, validate_step) for step in phase.steps]
    loaded = _compare_leader_with_follower(phase.steps, [latency_s for latency_s, _ in latencies])
    idle = _compare_leader_with_follower(
        phase.steps, [_measure_idle_latency(phase, step, signal) for step in phase.steps]
    )
    pairs = zip(phase.steps, latencies, strict=True)
    invalid = tuple(f"step {step.index}: {reason}" for step, (_, reason) in pairs if reason)
    ratio = loaded.ratio
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.PASS if has_enough_blocks(loaded) else Verdict.UNKNOWN,
        measured=_summarize_leader_rotation(loaded),
        bottleneck="CPU on the etcd leader"
        if is_significantly_slower(loaded) and _has_equal_idle_latency(idle)
        else "",
        confidence="" if ratio is None else f"p = {ratio.p:.2g} of {ratio.pairs} blocks",
        measurements=(measure_contrast(loaded), measure_contrast(idle, "without_load_")),
        reasons=invalid if has_enough_blocks(loaded) else (*invalid, format_arm_comparison(loaded)),
        findings=tuple(_report_leader_rotation(phase, loaded, idle)),
    )


def _measure_loaded_latency(
    phase: PhaseEvidence, step: StepEvidence, signal: str, validate_step: StepValidator
) -> tuple[float | None, str]:
    """Return the latency under load, or None and the reason why the step is invalid."""
    reason = "; ".join(validate_step(step))
    if reason or step.held is None:
        return None, reason or "no load was held"
    series = phase.series.get(("etcd_is_leader", step.leader))
    values = {value for _, value in series.get_readings(step.held)} if series else set()
    if values - {None} != {1.0}:
        return None, f"{step.leader} was not confirmed as the etcd leader"
    return compute_mean_latency(phase.get_series(signal), step.held)


def _measure_idle_latency(phase: PhaseEvidence, step: StepEvidence, signal: str) -> float | None:
    """Return the latency before the load, under the same leader."""
    return None if step.idle is None else compute_mean_latency(phase.get_series(signal), step.idle)[0]


def _compare_leader_with_follower(steps: Sequence[StepEvidence], latencies_s: Sequence[float | None]) -> ArmComparison:
    turns = [
        ArmSample(PlacementArm.LEADER if step.leader in step.nodes else PlacementArm.FOLLOWER, latency_s)
        for step, latency_s in zip(steps, latencies_s, strict=True)
    ]
    blocks = [turns[start : start + TURNS_PER_BLOCK] for start in range(0, len(turns), TURNS_PER_BLOCK)]
    return compare_arms(blocks, PlacementArm.LEADER, PlacementArm.FOLLOWER)


def _has_equal_idle_latency(idle: ArmComparison) -> bool:
    """Whether no difference between the leaders was detected without load."""
    return has_enough_blocks(idle) and not is_significantly_slower(idle)


def _summarize_leader_rotation(loaded: ArmComparison) -> str:
    ratio = loaded.ratio
    if ratio is None:
        return "effect of load placement: unknown"
    times = f"{ratio.ratio:.2f} ({ratio.low:.2f} to {ratio.high:.2f}) times"
    return f"load on the etcd leader gives {times} the latency of load on a follower"


def _report_leader_rotation(phase: PhaseEvidence, loaded: ArmComparison, idle: ArmComparison) -> Iterator[Finding]:
    """Give advice only for a significant result that a slow member does not explain."""
    if not has_enough_blocks(loaded):
        return
    nodes = phase.steps[0].nodes
    others = sorted({step.leader for step in phase.steps} - {*nodes})
    method = f"the load stayed on {', '.join(nodes)} while leadership moved to {', '.join(others)}"
    advice = PLACEMENT_ADVICE if is_significantly_slower(loaded) and _has_equal_idle_latency(idle) else ""
    yield Finding(
        Verdict.PASS, f"{format_arm_comparison(loaded)}; {method} and back", advice, code="cpu-leader-vs-follower"
    )
    text = f"without load, {format_arm_comparison(idle)}"
    if is_significantly_slower(loaded) and not _has_equal_idle_latency(idle):
        text = f"{text}: the member itself may be slow, regardless of the load"
    yield Finding(Verdict.PASS if has_enough_blocks(idle) else Verdict.UNKNOWN, text, code="idle-leader-vs-follower")
