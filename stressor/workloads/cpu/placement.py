"""Compare API latency with the same CPU load on the etcd leader, on a follower, and spread over all members.

When the load rotates between nodes, the leader is unknown at planning time, so steps are classified afterwards by each
loaded node's etcd.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from statistics import fmean, median

from stressor.common.results import Finding, Measurement, PhaseResult
from stressor.controller.arms import ArmComparison, ArmSample, compare_arms, format_arm_comparison
from stressor.model import Verdict
from stressor.stats.inference import count_pairs_needed
from stressor.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence, TimeWindow, find_etcd_leaders

MIN_READINGS = 3
"""Per server and step: the median of three tolerates one outlier."""

PLACEMENT_ADVICE = (
    "keep CPU-heavy pods off the etcd leader's node, and preferably off all etcd nodes, "
    "since any member can become leader"
)


class PlacementArm(StrEnum):
    """Where a step's load ran. ELSEWHERE: on a node without etcd."""

    LEADER = "leader"
    FOLLOWER = "follower"
    SPREAD = "spread"
    ELSEWHERE = "elsewhere"


@dataclass(frozen=True, slots=True)
class _StepLatency:
    """One step's latency. `arm` is None if it is unknown whether the node was leader. `reason` says why the step is
    invalid, if it is."""

    arm: PlacementArm | None
    latency_s: float | None
    reason: str = ""


StepValidator = Callable[[StepEvidence], Sequence[str]]
"""Returns the reasons why a step is invalid."""


def evaluate_node_rotation(phase: PhaseEvidence, signal: str, validate_step: StepValidator) -> PhaseResult:
    """Compare latency (`signal`, in seconds) under load on the leader with spread load, and with load on a follower.
    PASS if there were enough blocks to detect a difference, whether or not there is one."""
    latencies = [_measure_step(phase, step, signal, validate_step) for step in phase.steps]
    blocks = _group_into_blocks(phase, latencies)
    spread = compare_arms(blocks, PlacementArm.LEADER, PlacementArm.SPREAD)
    follower = compare_arms(blocks, PlacementArm.LEADER, PlacementArm.FOLLOWER)
    invalid = tuple(
        f"step {step.index}: {step_latency.reason}"
        for step, step_latency in zip(phase.steps, latencies, strict=True)
        if step_latency.reason
    )
    ratio = spread.ratio
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.PASS if has_enough_blocks(spread) else Verdict.UNKNOWN,
        measured=_summarize_node_rotation(spread),
        bottleneck="CPU on the etcd leader" if is_significantly_slower(spread) else "",
        confidence="" if ratio is None else f"p = {ratio.p:.2g} of {ratio.pairs} blocks",
        measurements=tuple(map(measure_contrast, (spread, follower))),
        reasons=invalid if has_enough_blocks(spread) else (*invalid, format_arm_comparison(spread)),
        findings=tuple(_report_node_rotation(spread, follower)),
    )


def _measure_step(phase: PhaseEvidence, step: StepEvidence, signal: str, validate_step: StepValidator) -> _StepLatency:
    reason, held = "; ".join(validate_step(step)), step.held
    arm = PlacementArm.SPREAD if len(step.nodes) > 1 else None
    if held is None:
        return _StepLatency(arm, None, reason)
    arm = arm or _classify_node(phase, step.nodes[0], held)
    if reason or arm is None or not find_etcd_leaders(phase, held):
        return _StepLatency(arm, None, reason or "the etcd leader is unknown")
    return _StepLatency(arm, *compute_mean_latency(phase.get_series(signal), held))


def _classify_node(phase: PhaseEvidence, node: str, held: TimeWindow) -> PlacementArm | None:
    """Classify load on a single node by what its etcd reported."""
    series = phase.series.get(("etcd_is_leader", node))
    if series is None:
        return PlacementArm.ELSEWHERE
    values = {value for _, value in series.get_readings(held) if value is not None}
    if len(values) != 1:
        return None
    return PlacementArm.LEADER if values == {1.0} else PlacementArm.FOLLOWER


def compute_mean_latency(servers: Sequence[SignalSeries], held: TimeWindow) -> tuple[float | None, str]:
    """Return the geometric mean of the servers' medians, which weights them equally, or None and a reason. A timeout
    counts as infinitely slow."""
    medians = []
    for server in servers:
        readings = [math.inf if value is None else value for _, value in server.get_readings(held)]
        median_s = median(readings) if len(readings) >= MIN_READINGS else math.inf
        if not 0.0 < median_s < math.inf:
            return None, f"{server.signal} of {server.source} has too few readings"
        medians.append(median_s)
    return (_compute_geometric_mean(medians), "") if medians else (None, "API latency was not measured")


def _compute_geometric_mean(latencies_s: Sequence[float]) -> float:
    return math.exp(fmean(map(math.log, latencies_s)))


def _group_into_blocks(phase: PhaseEvidence, latencies: Sequence[_StepLatency]) -> list[list[ArmSample]]:
    """Group steps as the schedule plans them: each node alone and all together, then in reverse."""
    size = len({node for step in phase.steps for node in step.nodes}) + 1
    halves = [tuple(_merge_half_block(latencies[start : start + size])) for start in range(0, len(latencies), size)]
    return [[turn for half in halves[start : start + 2] for turn in half] for start in range(0, len(halves), 2)]


def _merge_half_block(half: Sequence[_StepLatency]) -> Iterator[ArmSample]:
    """Yield one turn per arm, merging followers. An unclassified step invalidates both leader and follower."""
    by_arm: dict[PlacementArm, list[float | None]] = defaultdict(list)
    for step_latency in half:
        for arm in (PlacementArm.LEADER, PlacementArm.FOLLOWER) if step_latency.arm is None else (step_latency.arm,):
            by_arm[arm].append(step_latency.latency_s)
    for arm, latencies_s in by_arm.items():
        valid = [latency_s for latency_s in latencies_s if latency_s is not None]
        yield ArmSample(arm, _compute_geometric_mean(valid) if len(valid) == len(latencies_s) else None)


def has_enough_blocks(comparison: ArmComparison) -> bool:
    """Whether there were enough blocks to detect a difference."""
    return comparison.ratio is not None and comparison.ratio.pairs >= count_pairs_needed()


def is_significantly_slower(comparison: ArmComparison) -> bool:
    """Whether the first arm is significantly slower."""
    return comparison.is_significant and comparison.ratio is not None and comparison.ratio.ratio > 1.0


def _summarize_node_rotation(spread: ArmComparison) -> str:
    ratio = spread.ratio
    if ratio is None:
        return "effect of load placement: unknown"
    times = f"{ratio.ratio:.2f} ({ratio.low:.2f} to {ratio.high:.2f}) times"
    return f"load on the etcd leader gives {times} the latency of spread load"


def measure_contrast(comparison: ArmComparison, prefix: str = "") -> Measurement:
    """Measure the ratio, with its interval and number of blocks."""
    ratio = comparison.ratio
    pairs = 0 if ratio is None else ratio.pairs
    return Measurement(
        name=f"{prefix}{comparison.arm}_against_{comparison.reference}_ratio",
        value=None if ratio is None else ratio.ratio,
        source="a client of each API server, in blocks",
        n=pairs,
        expected=pairs + comparison.invalid_blocks,
        low=None if ratio is None else ratio.low,
        high=None if ratio is None else ratio.high,
    )


def _report_node_rotation(spread: ArmComparison, follower: ArmComparison) -> Iterator[Finding]:
    """Give advice only for a significant result. The second comparison only explains the first, because multiple
    comparisons produce false positives."""
    if not has_enough_blocks(spread):
        return
    yield Finding(
        Verdict.PASS,
        format_arm_comparison(spread),
        PLACEMENT_ADVICE if is_significantly_slower(spread) else "",
        code="cpu-leader-vs-spread",
    )
    yield Finding(
        Verdict.PASS if has_enough_blocks(follower) else Verdict.UNKNOWN,
        format_arm_comparison(follower),
        code="cpu-leader-vs-follower",
    )


# Leader rotation: the load stays on one node and leadership moves. A member that is simply a slow leader would look
# like one with a busy node, so the idle time before each step is compared too.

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
