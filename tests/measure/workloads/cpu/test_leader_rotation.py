"""The same load on one node, while that node leads etcd and while another does."""

from dataclasses import replace

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import schedule
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, TimeWindow
from stressor.measure.workloads.cpu.analysis import evaluate_placement
from tests.support.phase_evidence import BASELINE_S, GAP_S, HOLD_S, build_phase, build_series, build_step

LOADED_NODE, OTHERS = "n1", ("n2", "n3")
PERIOD_S, IDLE_S = HOLD_S + GAP_S, 5.0


def build_steps(blocks: int) -> list[StepEvidence]:
    """Build steps as planned: the other leader alternates between blocks."""
    order = [
        LOADED_NODE if beside else OTHERS[number % 2]
        for number, block in enumerate(schedule.order_arms((True, False), blocks, seed=3))
        for beside in block
    ]
    return [_build_step(index, leader) for index, leader in enumerate(order)]


def _build_step(index: int, leader: str) -> StepEvidence:
    metrics = {"cpu_time_s": HOLD_S * 3, "wall_s": HOLD_S}
    base = build_step(index, (LOADED_NODE,), {"workers": 3}, metrics)
    return replace(base, leader=leader, idle=TimeWindow(base.ordered_s - IDLE_S, base.ordered_s))


def build_rotation(blocks: int, loaded: float = 1.59, idle: float = 1.0) -> PhaseEvidence:
    """Build a phase. The factors are the slowdown while the loaded node leads, with and without load. Leadership moves
    IDLE_S before each step."""
    steps = build_steps(blocks)
    seconds = [float(at) for at in range(int(2 * BASELINE_S + len(steps) * PERIOD_S))]

    def find_step(second: float) -> tuple[StepEvidence, bool]:
        index, after_s = divmod(second - BASELINE_S + IDLE_S, PERIOD_S)
        return steps[min(max(0, int(index)), len(steps) - 1)], after_s >= IDLE_S

    def latency_s(second: float) -> float:
        current, busy = find_step(second)
        if second >= BASELINE_S + len(steps) * PERIOD_S:
            return 0.1
        if current.leader != LOADED_NODE:
            return 0.2 if busy else 0.1
        return 0.2 * loaded if busy else 0.1 * idle

    members = [
        build_series("etcd_is_leader", node, {s: float(find_step(s)[0].leader == node) for s in seconds})
        for node in (LOADED_NODE, *OTHERS)
    ]
    latencies = [
        build_series("apiserver_readyz_s", node, {s: factor * latency_s(s) for s in seconds})
        for node, factor in zip((LOADED_NODE, *OTHERS), (1.0, 1.1, 0.9), strict=True)
    ]
    return build_phase("cpu", steps, [*members, *latencies])


def get_ratio(result: PhaseResult, prefix: str = "") -> float | None:
    name = f"{prefix}leader_against_follower_ratio"
    (value,) = [measurement.value for measurement in result.measurements if measurement.name == name]
    return value


def test_a_busy_leader_is_slower_than_a_busy_follower() -> None:
    result = evaluate_placement(build_rotation(6))
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert result.measured.startswith("load on the etcd leader gives 1.59 (1.59 to 1.59) times")
    assert (get_ratio(result), get_ratio(result, "without_load_")) == pytest.approx((1.59, 1.0))
    first, second = result.findings
    assert "the load stayed on n1 while leadership moved to n2, n3 and back" in first.text
    assert first.advice
    assert second.text.startswith("without load, leader against follower: 1.00 times")
    assert result.bottleneck == "CPU on the etcd leader"


def test_a_member_that_is_slow_without_load_too_gives_no_advice() -> None:
    result = evaluate_placement(build_rotation(6, idle=1.5))
    assert [finding.advice for finding in result.findings] == ["", ""]
    assert result.findings[1].text.endswith("the member itself may be slow, regardless of the load")
    assert result.bottleneck == ""


def test_i4_missing_idle_window_gives_no_advice() -> None:
    evidence = build_rotation(6)
    result = evaluate_placement(replace(evidence, steps=tuple(replace(step, idle=None) for step in evidence.steps)))
    assert (result.verdict, result.bottleneck) == (Verdict.PASS, "")
    assert [finding.severity for finding in result.findings] == [Verdict.PASS, Verdict.UNKNOWN]
    assert result.findings[0].advice == ""


def test_no_difference_passes_without_advice() -> None:
    result = evaluate_placement(build_rotation(6, loaded=1.0))
    assert (result.verdict, result.bottleneck, result.findings[0].advice) == (Verdict.PASS, "", "")


def test_too_few_blocks_give_unknown() -> None:
    result = evaluate_placement(build_rotation(2))
    assert (result.verdict, result.findings) == (Verdict.UNKNOWN, ())
    assert result.reasons[-1].endswith("too few blocks for p below 0.5: 6 are needed")


def test_unplanned_leader_change_invalidates_its_step() -> None:
    """Planned transfers happen between steps, and invalidate none."""
    evidence = build_rotation(7)
    second = evidence.steps[5]
    assert second.held is not None
    moved_s = second.held.from_s + 3.0
    leader_series = {key: signal for key, signal in evidence.series.items() if key[0] == "etcd_is_leader"}
    for key, signal in leader_series.items():
        values = tuple(
            (0.0 if value else value) if moved_s <= at <= second.held.to_s else value
            for at, value in zip(signal.at_s, signal.values, strict=True)
        )
        leader_series[key] = replace(signal, values=values)
    result = evaluate_placement(replace(evidence, series={**evidence.series, **leader_series}))
    assert result.reasons == ("step 5: etcd's leader moved",)
    assert (result.verdict, result.measurements[0].n, result.measurements[0].expected) == (Verdict.PASS, 6, 7)


def test_wrong_leader_invalidates_step() -> None:
    evidence = build_rotation(7)
    wrong = replace(evidence.steps[0], leader="n3" if evidence.steps[0].leader == "n2" else "n2")
    result = evaluate_placement(replace(evidence, steps=(wrong, *evidence.steps[1:])))
    assert result.reasons == (f"step 0: {wrong.leader} was not confirmed as the etcd leader",)
    assert result.measurements[0].n == 6


def test_unknown_leader_invalidates_every_step() -> None:
    evidence = build_rotation(6)
    remaining = {key: signal for key, signal in evidence.series.items() if key[0] != "etcd_is_leader"}
    result = evaluate_placement(replace(evidence, series=remaining))
    assert (result.verdict, get_ratio(result), len(result.reasons)) == (Verdict.UNKNOWN, None, 24 + 1)
