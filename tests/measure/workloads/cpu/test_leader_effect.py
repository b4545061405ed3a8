"""The effect of load beside the etcd leader on the other API servers, on synthetic rounds."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from stressor.base.common.results import Measurement, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.arms import order_arms
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence
from tests.support.phase_evidence import build_phase, build_series, build_step
from tests.support.probe_windows import SERVERS, add_probe, shorten_hold

LEADER = "cp-b"
SECONDS = [float(second) for second in range(0, 1500, 2)]


def saturate(server: str, step: StepEvidence) -> float:
    return 3.0 if server in step.nodes else 2.0 if LEADER in step.nodes else 1.0


def build_rounds(
    get_ratio: Callable[[str, StepEvidence], float], seed: int = 1, blocks: int = 2, *, spread: bool = False
) -> PhaseEvidence:
    """Build the built-in suite's steps. The load gets 0.8 of the 2 cores that it requests, unless it is also spread."""
    arms = [*((node,) for node in SERVERS), *((SERVERS,) if spread else ())]
    order = [nodes for block in order_arms(arms, blocks, seed) for nodes in block]
    metrics = {"cpu_time_s": 10.0 if spread else 4.0, "wall_s": 5.0}
    steps = [shorten_hold(build_step(index, nodes, {"workers": 2}, metrics), 4) for index, nodes in enumerate(order)]
    roles = [build_series("etcd_is_leader", node, dict.fromkeys(SECONDS, float(node == LEADER))) for node in SERVERS]
    return add_probe(build_phase("cpu", steps, roles), get_ratio, seed=seed)


def get_ratio(result: PhaseResult) -> Measurement:
    return next(entry for entry in result.measurements if entry.name == "leader_against_follower_ratio")


@pytest.mark.parametrize("seed", range(5))
def test_load_beside_the_leader_slows_the_other_servers(seed: int) -> None:
    result = evaluate_phase(build_rounds(saturate, seed))
    ratio = get_ratio(result)
    assert (result.verdict, result.bottleneck) == (Verdict.PASS, "CPU on the etcd leader")
    assert 1.3 < (ratio.low or 0.0) < 2.0 < (ratio.high or 0.0)
    assert [finding.code for finding in result.findings] == ["cpu-leader-slows-other-servers", "cpu-load-starved"]


@pytest.mark.parametrize(("factor", "has_advice"), [(1.0, False), (20.0, True)])
def test_placement_advice_needs_writes_near_the_objective(factor: float, has_advice: bool) -> None:
    result = evaluate_phase(build_rounds(lambda server, step: factor * saturate(server, step)))
    assert result.findings[0].code == "cpu-leader-slows-other-servers"
    assert result.findings[0].advice.startswith("keep CPU-heavy pods off") is has_advice


@pytest.mark.parametrize(
    "get_latency",
    [
        lambda server, step: 1.0,
        lambda server, step: 0.5 if server == LEADER else 1.0,
        lambda server, step: 3.0 if server in step.nodes and server == LEADER else 1.0,
        lambda server, step: 1.05**step.index,
    ],
    ids=["negligible load", "the leader's server is faster", "only the loaded server slows", "drift"],
)
def test_other_causes_are_not_taken_for_the_leaders_effect(get_latency: Callable[[str, StepEvidence], float]) -> None:
    for seed in range(5):
        result = evaluate_phase(build_rounds(get_latency, seed))
        ratio = get_ratio(result)
        assert (result.verdict, result.findings[0].code) == (Verdict.PASS, "cpu-leader-effect-not-found")
        assert (ratio.low or 0.0) < 1.0 < (ratio.high or 0.0)


def test_one_invalid_leader_step_costs_one_round() -> None:
    phase = build_rounds(saturate)
    lost = next(step for step in phase.steps if LEADER in step.nodes)
    result = evaluate_phase(replace(phase, steps=tuple(replace(s, seen={}) if s is lost else s for s in phase.steps)))
    assert (result.verdict, result.confidence) == (Verdict.PASS, "3 of 4 rounds")


def test_two_rounds_are_inconclusive() -> None:
    result = evaluate_phase(build_rounds(saturate, blocks=1))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[0].startswith("2 rounds could be compared (minimum 3)")
    assert result.findings[0].settings == ("placement.turns=6",)


def test_stored_run_without_the_probe_keeps_its_ratio_in_a_series_of_its_own() -> None:
    phase = build_rounds(saturate)
    readings = {second / 2: 0.05 for second in map(float, range(1000))}
    readyz = {("apiserver_readyz_s", node): build_series("apiserver_readyz_s", node, readings) for node in SERVERS}
    result = evaluate_phase(replace(phase, probe=(), series={**phase.series, **readyz}, has_readyz_figures=True))
    assert result.verdict is Verdict.PASS
    assert get_ratio(result).source != get_ratio(evaluate_phase(phase)).source


def test_turns_with_spread_load_use_the_probe_for_their_own_comparison() -> None:
    result = evaluate_phase(build_rounds(lambda _, step: 2.0 if step.nodes == (LEADER,) else 1.0, 1, 6, spread=True))
    spread = result.measurements[0]
    assert (spread.name, spread.source) == ("leader_against_spread_ratio", "the latency probe, in blocks")
    assert spread.value == pytest.approx(2.0, rel=0.1)
