"""The same load on the etcd leader, on a follower and spread: known ratios and invalid steps."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import schedule
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence
from stressor.measure.workloads.cpu.analysis import evaluate_placement
from tests.support.phase_evidence import BASELINE_S, GAP_S, HOLD_S, build_phase, build_series, build_step

NODES = ("n1", "n2", "n3")
LEADER = "n2"
PERIOD_S = HOLD_S + GAP_S


def build_steps(blocks: int) -> list[StepEvidence]:
    """Build steps as planned: three workers on one node, or one on each of three."""
    placements = [*((node,) for node in NODES), NODES]
    order = [nodes for block in schedule.order_arms(placements, blocks, seed=3) for nodes in block]
    return [
        build_step(
            index, nodes, {"workers": 3 // len(nodes)}, {"cpu_time_s": HOLD_S * 3 / len(nodes), "wall_s": HOLD_S}
        )
        for index, nodes in enumerate(order)
    ]


def build_rotation(
    blocks: int,
    leader_s: float = 0.159,
    follower_s: float = 0.1,
    leader_at: Callable[[float], str] = lambda _: LEADER,
    n3_s: float | None = None,
) -> PhaseEvidence:
    """Build a phase in which spread load gives 0.1 s. `leader_at` returns the leader at a time. A bystander always
    leads its cluster."""
    steps = build_steps(blocks)
    seconds = [float(at) for at in range(int(2 * BASELINE_S + len(steps) * PERIOD_S))]

    def latency_s(at: float) -> float:
        index = int((at - BASELINE_S) // PERIOD_S)
        nodes = steps[index].nodes if 0 <= index < len(steps) else NODES
        if len(nodes) > 1:
            return 0.1
        if nodes == ("n3",) and n3_s is not None:
            return n3_s
        return leader_s if nodes == (leader_at(at),) else follower_s

    members = [
        build_series("etcd_is_leader", node, {at: float(leader_at(at) == node) for at in seconds}) for node in NODES
    ]
    other = build_series("etcd_is_leader", "bystander", dict.fromkeys(seconds, 1.0))
    latencies = [
        build_series("apiserver_readyz_s", node, {at: factor * latency_s(at) for at in seconds})
        for node, factor in zip(NODES, (1.0, 1.1, 0.9), strict=True)
    ]
    return build_phase("cpu", steps, [*members, other, *latencies])


def get_ratio(result: PhaseResult, against: str) -> float | None:
    name = f"leader_against_{against}_ratio"
    (value,) = [measurement.value for measurement in result.measurements if measurement.name == name]
    return value


def test_slower_load_on_leader_is_reported() -> None:
    result = evaluate_placement(build_rotation(6))
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert result.measured == ("load on the etcd leader gives 1.59 (1.59 to 1.59) times the latency of spread load")
    assert get_ratio(result, "spread") == pytest.approx(1.59)
    assert get_ratio(result, "follower") == pytest.approx(1.59)
    first, second = result.findings
    assert first.code == "cpu-leader-vs-spread"
    assert second.text.startswith("leader against follower: 1.59 times")
    assert result.bottleneck == "CPU on the etcd leader"


@pytest.mark.parametrize("leader_s", [0.1, 0.08])
def test_no_advice_where_the_leader_is_no_worse(leader_s: float) -> None:
    result = evaluate_placement(build_rotation(6, leader_s))
    assert result.verdict is Verdict.PASS
    assert [finding.advice for finding in result.findings] == ["", ""]
    assert result.bottleneck == ""


def test_too_few_blocks_give_unknown() -> None:
    result = evaluate_placement(build_rotation(2))
    assert result.verdict is Verdict.UNKNOWN
    assert get_ratio(result, "spread") == pytest.approx(1.59)
    assert result.reasons[-1].endswith("too few blocks for p below 0.5: 6 are needed")
    assert result.findings == ()


@pytest.mark.parametrize(("turn", "spread", "follower"), [(2, 6, 7), (1, 6, 6)])
def test_leader_change_invalidates_its_step(turn: int, spread: int, follower: int) -> None:
    """The leader moves permanently in mid-step: under spread load, or under single-node load, which invalidates both
    arms."""
    assert [len(entry.nodes) for entry in build_rotation(7).steps[:3]] == [1, 1, 3]
    moves_s = BASELINE_S + turn * PERIOD_S + HOLD_S / 2
    result = evaluate_placement(build_rotation(7, leader_at=lambda at: "n1" if at < moves_s else "n3"))
    assert result.reasons == (f"step {turn}: etcd's leader moved between n1 and n3",)
    assert result.verdict is Verdict.PASS
    assert get_ratio(result, "spread") == pytest.approx(1.59)
    assert [(entry.n, entry.expected) for entry in result.measurements[:2]] == [(spread, 7), (follower, 7)]


def test_unknown_leader_invalidates_every_step() -> None:
    evidence = build_rotation(6)
    remaining = {key: entry for key, entry in evidence.series.items() if key[0] != "etcd_is_leader"}
    result = evaluate_placement(replace(evidence, series=remaining))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[0] == "step 0: the etcd leader is unknown"
    assert result.reasons[-1] == "leader against spread: unknown, no valid block; 6 invalid"
    assert len(result.reasons) == 48 + 1


@pytest.mark.parametrize(("node", "spread"), [(LEADER, 6), ("n1", 7)])
def test_starved_step_is_invalid(node: str, spread: int) -> None:
    evidence = build_rotation(7)
    steps = list(evidence.steps)
    at = next(index for index, each in enumerate(steps) if each.nodes == (node,))
    (original,) = steps[at].results
    starved = replace(original, metrics={"cpu_time_s": 1.2 * HOLD_S, "wall_s": HOLD_S})
    steps[at] = replace(steps[at], results=(starved,))
    result = evaluate_placement(replace(evidence, steps=tuple(steps)))
    reason = f"step {at}: the load got 1.2 of the 3 requested cores per node"
    assert result.reasons == (reason,)
    assert [evidence.n for evidence in result.measurements[:2]] == [spread, 6]


def test_timeouts_invalidate_step() -> None:
    evidence = build_rotation(6)
    key = ("apiserver_readyz_s", "n1")
    lost = replace(evidence.series[key], values=(None,) * len(evidence.series[key].values))
    result = evaluate_placement(replace(evidence, series={**evidence.series, key: lost}))
    assert result.reasons[0] == "step 0: apiserver_readyz_s of n1 has too few readings"
    assert get_ratio(result, "spread") is None


def test_run_ended_mid_block_uses_complete_blocks() -> None:
    evidence = build_rotation(7)
    result = evaluate_placement(replace(evidence, steps=evidence.steps[:-3]))
    assert result.verdict is Verdict.PASS
    assert {entry.n for entry in result.measurements[:2]} <= {6, 7}
    assert evaluate_placement(replace(evidence, steps=evidence.steps[:3])).verdict is Verdict.UNKNOWN


def test_a_node_without_etcd_is_no_follower() -> None:
    evidence = build_rotation(6, n3_s=5.0)
    assert get_ratio(evaluate_placement(evidence), "follower") == pytest.approx(0.159 / (0.1 * 5.0) ** 0.5)
    remaining = {key: entry for key, entry in evidence.series.items() if key != ("etcd_is_leader", "n3")}
    assert get_ratio(evaluate_placement(replace(evidence, series=remaining)), "follower") == pytest.approx(1.59)


def test_i12_without_the_probe_placement_is_not_judged() -> None:
    result = evaluate_phase(build_rotation(6))
    assert (result.verdict, result.measured, result.bottleneck) == (Verdict.UNKNOWN, "API latency not judged", "")
    assert [finding.code for finding in result.findings] == ["latency-not-judged"]


def test_stored_placement_keeps_its_ratios_and_its_verdict() -> None:
    result = evaluate_phase(replace(build_rotation(6), has_readyz_figures=True))
    assert result.verdict is Verdict.PASS
    assert [entry.value for entry in result.measurements if "against" in entry.name] == pytest.approx([1.59, 1.59])
