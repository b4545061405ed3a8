"""The same load on the etcd leader, on a follower and spread: known ratios and invalid steps."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from stressor.core import arms
from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.findings import PhaseResult
from stressor.findings import judge
from stressor.model import Verdict
from tests.findings.phases import GAP_S, HOLD_S, QUIET_S, phase, series, step

NODES = ("n1", "n2", "n3")
LEADER = "n2"
PERIOD_S = HOLD_S + GAP_S


def turns(blocks: int) -> list[StepEvidence]:
    """Build steps as planned: three workers on one node, or one on each of three."""
    placements = [*((node,) for node in NODES), NODES]
    order = [nodes for block in arms.plan(placements, blocks, seed=3) for nodes in block]
    return [
        step(
            index,
            nodes,
            {"workers": 3 // len(nodes)},
            {"cpu_time_s": HOLD_S * 3 / len(nodes), "wall_s": HOLD_S},
        )
        for index, nodes in enumerate(order)
    ]


def placed(
    blocks: int,
    leader_s: float = 0.159,
    follower_s: float = 0.1,
    led: Callable[[float], str] = lambda _: LEADER,
    n3_s: float | None = None,
) -> PhaseEvidence:
    """Build a phase in which spread load gives 0.1 s. `leader_at` returns the leader at a time. A bystander always
    leads its cluster."""
    steps = turns(blocks)
    seconds = [float(at) for at in range(int(2 * QUIET_S + len(steps) * PERIOD_S))]

    def latency_s(at: float) -> float:
        index = int((at - QUIET_S) // PERIOD_S)
        nodes = steps[index].nodes if 0 <= index < len(steps) else NODES
        if len(nodes) > 1:
            return 0.1
        if nodes == ("n3",) and n3_s is not None:
            return n3_s
        return leader_s if nodes == (led(at),) else follower_s

    members = [series("etcd_is_leader", node, {at: float(led(at) == node) for at in seconds}) for node in NODES]
    other = series("etcd_is_leader", "bystander", dict.fromkeys(seconds, 1.0))
    found = [
        series("apiserver_readyz_s", node, {at: factor * latency_s(at) for at in seconds})
        for node, factor in zip(NODES, (1.0, 1.1, 0.9), strict=True)
    ]
    return phase("cpu", steps, [*members, other, *found])


def ratio(result: PhaseResult, against: str) -> float | None:
    name = f"leader_against_{against}_ratio"
    (value,) = [one.value for one in result.figures if one.name == name]
    return value


def test_load_beside_the_leader_is_worse_than_spread() -> None:
    result = judge(placed(6))
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert result.measured == ("load on the etcd leader gives 1.59 (1.59 to 1.59) times the latency of spread load")
    assert ratio(result, "spread") == pytest.approx(1.59)
    assert ratio(result, "follower") == pytest.approx(1.59)
    first, second = result.findings
    assert first.code == "cpu-leader-vs-spread"
    assert first.advice.startswith("keep CPU-heavy pods off the etcd leader's node")
    assert second.text.startswith("leader against follower: 1.59 times")
    assert result.binds == "CPU on the etcd leader"


@pytest.mark.parametrize("leader_s", [0.1, 0.08])
def test_no_advice_where_the_leader_is_no_worse(leader_s: float) -> None:
    result = judge(placed(6, leader_s))
    assert result.verdict is Verdict.PASS
    assert [finding.advice for finding in result.findings] == ["", ""]
    assert result.binds == ""


def test_too_few_blocks_are_said_as_such() -> None:
    result = judge(placed(2))
    assert result.verdict is Verdict.UNKNOWN
    assert ratio(result, "spread") == pytest.approx(1.59)
    assert result.reasons[-1].endswith("so few blocks cannot show p below 0.5: 6 are needed")
    assert result.findings == ()


@pytest.mark.parametrize(("turn", "spread", "follower"), [(2, 6, 7), (1, 6, 6)])
def test_a_turn_in_which_the_leader_moves_is_void(turn: int, spread: int, follower: int) -> None:
    """The leader moves permanently in mid-step: under spread load, or under single-node load, which invalidates both
    arms."""
    assert [len(one.nodes) for one in placed(7).steps[:3]] == [1, 1, 3]
    moves_s = QUIET_S + turn * PERIOD_S + HOLD_S / 2
    result = judge(placed(7, led=lambda at: "n1" if at < moves_s else "n3"))
    assert result.reasons == (f"step {turn}: etcd's leader moved between n1 and n3",)
    assert result.verdict is Verdict.PASS
    assert ratio(result, "spread") == pytest.approx(1.59)
    assert [(one.n, one.expected) for one in result.figures[:2]] == [(spread, 7), (follower, 7)]


def test_a_leader_that_nobody_knows_voids_every_turn() -> None:
    one = placed(6)
    kept = {key: found for key, found in one.series.items() if key[0] != "etcd_is_leader"}
    result = judge(replace(one, series=kept))
    assert result.verdict is Verdict.UNKNOWN
    assert result.reasons[0] == "step 0: the etcd leader is unknown"
    assert result.reasons[-1] == "leader against spread: unknown, no whole block; 6 void"
    assert len(result.reasons) == 48 + 1


@pytest.mark.parametrize(("node", "spread"), [(LEADER, 6), ("n1", 7)])
def test_a_turn_whose_load_was_starved_is_void(node: str, spread: int) -> None:
    one = placed(7)
    steps = list(one.steps)
    at = next(index for index, each in enumerate(steps) if each.nodes == (node,))
    (whole,) = steps[at].results
    starved = replace(whole, metrics={"cpu_time_s": 1.2 * HOLD_S, "wall_s": HOLD_S})
    steps[at] = replace(steps[at], results=(starved,))
    result = judge(replace(one, steps=tuple(steps)))
    told = f"step {at}: the load got 1.2 of the 3 requested cores per node"
    assert result.reasons == (told,)
    assert [one.n for one in result.figures[:2]] == [spread, 6]


def test_answers_that_did_not_come_void_a_turn() -> None:
    one = placed(6)
    key = ("apiserver_readyz_s", "n1")
    lost = replace(one.series[key], values=(None,) * len(one.series[key].values))
    result = judge(replace(one, series={**one.series, key: lost}))
    assert result.reasons[0] == "step 0: apiserver_readyz_s of n1 has too few readings"
    assert ratio(result, "spread") is None


def test_a_run_that_ended_in_a_block_has_the_others() -> None:
    one = placed(7)
    result = judge(replace(one, steps=one.steps[:-3]))
    assert result.verdict is Verdict.PASS
    assert {found.n for found in result.figures[:2]} <= {6, 7}
    assert judge(replace(one, steps=one.steps[:3])).verdict is Verdict.UNKNOWN


def test_a_node_without_etcd_is_no_follower() -> None:
    one = placed(6, n3_s=5.0)
    assert ratio(judge(one), "follower") == pytest.approx(0.159 / (0.1 * 5.0) ** 0.5)
    kept = {key: found for key, found in one.series.items() if key != ("etcd_is_leader", "n3")}
    assert ratio(judge(replace(one, series=kept)), "follower") == pytest.approx(1.59)
