"""Compare API latency with the same CPU load on the etcd leader, on a follower, and spread over all members.

When the load rotates between nodes, the leader is unknown at planning time, so steps are classified afterwards by each
loaded node's etcd.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from statistics import geometric_mean, median

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, Measurement, PhaseResult
from stressor.base.common.series_names import format_step_reason
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.inference import count_pairs_needed
from stressor.base.stats.latency import list_latencies_s
from stressor.engine.controller.arms import ArmComparison, ArmSample, compare_arms, format_arm_comparison
from stressor.measure.workloads.base.analysis import (
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    StepEvidence,
    TimeWindow,
    find_etcd_leaders,
)
from stressor.measure.workloads.base.metric import HIGHER, OTHER, Metric
from stressor.measure.workloads.base.probe_latency import (
    PROBE_SOURCE,
    ProbedServer,
    drop_unbounded,
    list_probed_servers,
)

MIN_READINGS = 3
"""Per server and step: the median of three tolerates one outlier."""
_READYZ_SOURCE, _PROBE_SOURCE = "a client of each API server, in blocks", f"{PROBE_SOURCE}, in blocks"
BOTTLENECK = "CPU on the etcd leader"
PLACEMENT_ADVICE = (
    "keep CPU-heavy pods off the etcd leader's node, and preferably off all etcd nodes, "
    "since any member can become leader"
)
AGAINST_SPREAD = Metric("leader_against_spread_ratio", HIGHER, OTHER, decides=True)
AGAINST_FOLLOWER = Metric("leader_against_follower_ratio", HIGHER, OTHER, decides=True)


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


def evaluate_node_rotation(phase: PhaseEvidence, validate_step: StepValidator) -> PhaseResult:
    """Compare API latency under load on the leader with spread load, and with load on a follower.
    PASS if there were enough blocks to detect a difference, whether or not there is one."""
    servers = list_probed_servers(phase)
    source = _PROBE_SOURCE if servers else _READYZ_SOURCE
    latencies = [_measure_step(phase, servers, step, validate_step) for step in phase.steps]
    blocks = _group_into_blocks(phase, latencies)
    spread = compare_arms(blocks, PlacementArm.LEADER, PlacementArm.SPREAD)
    follower = compare_arms(blocks, PlacementArm.LEADER, PlacementArm.FOLLOWER)
    return replace(
        _build_result(phase, spread, "spread load", [latency.reason for latency in latencies]),
        bottleneck=BOTTLENECK if is_significantly_slower(spread) else "",
        measurements=(
            measure_contrast(AGAINST_SPREAD.name, spread, source),
            measure_contrast(AGAINST_FOLLOWER.name, follower, source),
        ),
        findings=tuple(_report_node_rotation(spread, follower)),
    )


def _build_result(phase: PhaseEvidence, main: ArmComparison, reference: str, reasons: Sequence[str]) -> PhaseResult:
    """Build a result from the comparison that decides the verdict. `reasons` has one entry per step, empty if valid."""
    invalid = tuple(
        format_step_reason(step.index, reason) for step, reason in zip(phase.steps, reasons, strict=True) if reason
    )
    measured, confidence = "effect of load placement: unknown", ""
    if ratio := main.ratio:
        times = f"{ratio.ratio:.2f} ({ratio.low:.2f} to {ratio.high:.2f}) times"
        measured = f"load on the etcd leader gives {times} the latency of {reference}"
        confidence = f"p = {ratio.p:.2g} of {ratio.pairs} blocks"
    verdict = Verdict.PASS if has_enough_blocks(main) else Verdict.UNKNOWN
    invalid += () if has_enough_blocks(main) else (format_arm_comparison(main),)
    return PhaseResult(phase.phase, phase.kind, verdict, measured, confidence=confidence, reasons=invalid)


def _measure_step(
    phase: PhaseEvidence, servers: Sequence[ProbedServer], step: StepEvidence, validate_step: StepValidator
) -> _StepLatency:
    reason, held = "; ".join(validate_step(step)), step.held
    arm = PlacementArm.SPREAD if len(step.nodes) > 1 else None
    if held is None:
        return _StepLatency(arm, None, reason)
    arm = arm or classify_node(phase, step.nodes[0], held)
    if reason or arm is None or not find_etcd_leaders(phase, held):
        return _StepLatency(arm, None, reason or "the etcd leader is unknown")
    return _StepLatency(arm, *_compute_mean_latency(phase, servers, held))


def classify_node(phase: PhaseEvidence, node: str, held: TimeWindow) -> PlacementArm | None:
    """Classify load on a single node by what its etcd reported."""
    series = phase.series.get(("etcd_is_leader", node))
    if series is None:
        return PlacementArm.ELSEWHERE
    values = set(series.get_values(held))
    if len(values) != 1:
        return None
    return PlacementArm.LEADER if values == {1.0} else PlacementArm.FOLLOWER


def measure_server_medians(
    phase: PhaseEvidence, servers: Sequence[ProbedServer], held: TimeWindow
) -> dict[str, float | None]:
    """Return each server's median latency from the probe, or in a run with `has_readyz_figures` from /readyz. A failed
    request counts as infinitely slow. None: too few were answered."""
    readings = {server.name: list_latencies_s(server.get_covering_windows(held)) for server in servers} or {
        series.source: [math.inf if value is None else value for value in series.get_samples(held)]
        for series in phase.get_series(READYZ_LATENCY_SIGNAL)
    }
    medians_s = {name: median(values) if len(values) >= MIN_READINGS else 0.0 for name, values in readings.items()}
    return {name: drop_unbounded(median_s) for name, median_s in medians_s.items()}


def _compute_mean_latency(
    phase: PhaseEvidence, servers: Sequence[ProbedServer], held: TimeWindow
) -> tuple[float | None, str]:
    """Return the geometric mean of the servers' medians, which weights them equally, or None and a reason."""
    medians_s = measure_server_medians(phase, servers, held)
    for name, median_s in medians_s.items():
        if median_s is None:
            return None, f"{PROBE_SOURCE if servers else READYZ_LATENCY_SIGNAL} of {name} has too few readings"
    known_s = list(filter(None, medians_s.values()))
    return (geometric_mean(known_s), "") if known_s else (None, "API latency was not measured")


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
        yield ArmSample(arm, geometric_mean(valid) if len(valid) == len(latencies_s) else None)


def has_enough_blocks(comparison: ArmComparison) -> bool:
    """Return whether there were enough blocks to detect a difference."""
    return comparison.ratio is not None and comparison.ratio.pairs >= count_pairs_needed()


def is_significantly_slower(comparison: ArmComparison) -> bool:
    """Return whether the first arm is significantly slower."""
    return comparison.is_significant and comparison.ratio is not None and comparison.ratio.ratio > 1.0


def measure_contrast(name: str, comparison: ArmComparison, source: str) -> Measurement:
    """Measure the ratio, with its interval and number of blocks."""
    ratio = comparison.ratio
    pairs = 0 if ratio is None else ratio.pairs
    return Measurement(
        name=name,
        value=None if ratio is None else ratio.ratio,
        source=source,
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
        code=Code.CPU_LEADER_VS_SPREAD,
    )
    yield Finding(
        Verdict.PASS if has_enough_blocks(follower) else Verdict.UNKNOWN,
        format_arm_comparison(follower),
        code=Code.CPU_LEADER_VS_FOLLOWER,
    )


# Leader rotation: the load stays on one node and leadership moves. A member that is simply a slow leader would look
# like one with a busy node, so the idle time before each step is compared too.

TURNS_PER_BLOCK = 4
"""Each arm once, then in reverse."""


def evaluate_leader_rotation(phase: PhaseEvidence, validate_step: StepValidator) -> PhaseResult:
    """Compare API latency when the loaded node leads etcd with when another does. PASS if there were
    enough blocks to detect a difference, whether or not there is one."""
    servers = list_probed_servers(phase)
    source = _PROBE_SOURCE if servers else _READYZ_SOURCE
    latencies = [_measure_loaded_latency(phase, servers, step, validate_step) for step in phase.steps]
    loaded = _compare_leader_with_follower(phase.steps, [latency_s for latency_s, _ in latencies])
    idle = _compare_leader_with_follower(
        phase.steps, [_measure_idle_latency(phase, servers, step) for step in phase.steps]
    )
    return replace(
        _build_result(phase, loaded, "load on a follower", [reason for _, reason in latencies]),
        bottleneck=BOTTLENECK if is_significantly_slower(loaded) and _has_equal_idle_latency(idle) else "",
        measurements=(
            measure_contrast(AGAINST_FOLLOWER.name, loaded, source),
            measure_contrast(f"without_load_{AGAINST_FOLLOWER.name}", idle, source),
        ),
        findings=tuple(_report_leader_rotation(phase, loaded, idle)),
    )


def _measure_loaded_latency(
    phase: PhaseEvidence, servers: Sequence[ProbedServer], step: StepEvidence, validate_step: StepValidator
) -> tuple[float | None, str]:
    """Return the latency under load, or None and the reason why the step is invalid."""
    reason = "; ".join(validate_step(step))
    if reason or step.held is None:
        return None, reason or "no load was held"
    series = phase.series.get(("etcd_is_leader", step.leader))
    if series is None or set(series.get_values(step.held)) != {1.0}:
        return None, f"{step.leader} was not confirmed as the etcd leader"
    return _compute_mean_latency(phase, servers, step.held)


def _measure_idle_latency(phase: PhaseEvidence, servers: Sequence[ProbedServer], step: StepEvidence) -> float | None:
    """Return the latency before the load, under the same leader."""
    return None if step.idle is None else _compute_mean_latency(phase, servers, step.idle)[0]


def _compare_leader_with_follower(steps: Sequence[StepEvidence], latencies_s: Sequence[float | None]) -> ArmComparison:
    turns = [
        ArmSample(PlacementArm.LEADER if step.leader in step.nodes else PlacementArm.FOLLOWER, latency_s)
        for step, latency_s in zip(steps, latencies_s, strict=True)
    ]
    blocks = [turns[start : start + TURNS_PER_BLOCK] for start in range(0, len(turns), TURNS_PER_BLOCK)]
    return compare_arms(blocks, PlacementArm.LEADER, PlacementArm.FOLLOWER)


def _has_equal_idle_latency(idle: ArmComparison) -> bool:
    """Return whether no difference between the leaders was detected without load."""
    return has_enough_blocks(idle) and not is_significantly_slower(idle)


def _report_leader_rotation(phase: PhaseEvidence, loaded: ArmComparison, idle: ArmComparison) -> Iterator[Finding]:
    """Give advice only for a significant result that a slow member does not explain."""
    if not has_enough_blocks(loaded):
        return
    nodes = phase.steps[0].nodes
    others = sorted({step.leader for step in phase.steps} - {*nodes})
    method = f"the load stayed on {', '.join(nodes)} while leadership moved to {', '.join(others)}"
    advice = PLACEMENT_ADVICE if is_significantly_slower(loaded) and _has_equal_idle_latency(idle) else ""
    yield Finding(
        Verdict.PASS, f"{format_arm_comparison(loaded)}; {method} and back", advice, code=Code.CPU_LEADER_VS_FOLLOWER
    )
    text = f"without load, {format_arm_comparison(idle)}"
    if is_significantly_slower(loaded) and not _has_equal_idle_latency(idle):
        text = f"{text}: the member itself may be slow, regardless of the load"
    yield Finding(Verdict.PASS if has_enough_blocks(idle) else Verdict.UNKNOWN, text, code="idle-leader-vs-follower")
