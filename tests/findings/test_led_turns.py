"""The same load on one node, while that node leads etcd and while another does."""

from dataclasses import replace

import pytest

from stressor.core import arms
from stressor.core.evidence import PhaseEvidence, StepEvidence, Window
from stressor.core.findings import PhaseResult
from stressor.findings import judge
from stressor.model import Verdict
from tests.findings.phases import GAP_S, HOLD_S, QUIET_S, phase, series, step

OWN, OTHERS = "n1", ("n2", "n3")
PERIOD_S, CALM_S = HOLD_S + GAP_S, 5.0


def turns(blocks: int) -> list[StepEvidence]:
    """Build steps as planned: the other leader alternates between blocks."""
    order = [
        OWN if beside else OTHERS[number % 2]
        for number, block in enumerate(arms.plan((True, False), blocks, seed=3))
        for beside in block
    ]
    return [_turn(index, leader) for index, leader in enumerate(order)]


def _turn(index: int, leader: str) -> StepEvidence:
    metrics = {"cpu_time_s": HOLD_S * 3, "wall_s": HOLD_S}
    found = step(index, (OWN,), {"workers": 3}, metrics)
    return replace(found, leader=leader, calm=Window(found.ordered_s - CALM_S, found.ordered_s))


def led(blocks: int, loaded: float = 1.59, calm: float = 1.0) -> PhaseEvidence:
    """Build a phase. The factors are the slowdown while the loaded node leads, with and without load. Leadership moves
    IDLE_S before each step."""
    steps = turns(blocks)
    seconds = [float(at) for at in range(int(2 * QUIET_S + len(steps) * PERIOD_S))]

    def at(second: float) -> tuple[StepEvidence, bool]:
        index, after_s = divmod(second - QUIET_S + CALM_S, PERIOD_S)
        return steps[min(max(0, int(index)), len(steps) - 1)], after_s >= CALM_S

    def latency_s(second: float) -> float:
        one, busy = at(second)
        if second >= QUIET_S + len(steps) * PERIOD_S:
            return 0.1
        if one.leader != OWN:
            return 0.2 if busy else 0.1
        return 0.2 * loaded if busy else 0.1 * calm

    members = [
        series("etcd_is_leader", node, {s: float(at(s)[0].leader == node) for s in seconds}) for node in (OWN, *OTHERS)
    ]
    found = [
        series("apiserver_readyz_s", node, {s: factor * latency_s(s) for s in seconds})
        for node, factor in zip((OWN, *OTHERS), (1.0, 1.1, 0.9), strict=True)
    ]
    return phase("cpu", steps, [*members, *found])


def ratio(result: PhaseResult, prefix: str = "") -> float | None:
    name = f"{prefix}leader_against_follower_ratio"
    (value,) = [one.value for one in result.figures if one.name == name]
    return value


def test_a_busy_leader_is_slower_than_a_busy_follower() -> None:
    result = judge(led(6))
    assert (result.verdict, result.reasons) == (Verdict.PASS, ())
    assert result.measured.startswith("load on the etcd leader gives 1.59 (1.59 to 1.59) times")
    assert (ratio(result), ratio(result, "without_load_")) == pytest.approx((1.59, 1.0))
    first, second = result.findings
    assert "the load stayed on n1 while leadership moved to n2, n3 and back" in first.text
    assert first.advice.startswith("keep CPU-heavy pods off the etcd leader's node")
    assert second.text.startswith("without load, leader against follower: 1.00 times")
    assert result.binds == "CPU on the etcd leader"


def test_a_member_that_is_slow_without_load_too_gives_no_advice() -> None:
    result = judge(led(6, calm=1.5))
    assert [one.advice for one in result.findings] == ["", ""]
    assert result.findings[1].text.endswith("the member itself may be slow, regardless of the load")
    assert result.binds == ""


def test_i4_without_a_calm_time_nobody_knows_which_it_is() -> None:
    one = led(6)
    result = judge(replace(one, steps=tuple(replace(step, calm=None) for step in one.steps)))
    assert (result.verdict, result.binds) == (Verdict.PASS, "")
    assert [found.severity for found in result.findings] == [Verdict.PASS, Verdict.UNKNOWN]
    assert result.findings[0].advice == ""


def test_no_difference_is_an_answer_too() -> None:
    result = judge(led(6, loaded=1.0))
    assert (result.verdict, result.binds, result.findings[0].advice) == (Verdict.PASS, "", "")


def test_too_few_blocks_are_said_as_such() -> None:
    result = judge(led(2))
    assert (result.verdict, result.findings) == (Verdict.UNKNOWN, ())
    assert result.reasons[-1].endswith("so few blocks cannot show p below 0.5: 6 are needed")


def test_another_change_of_leader_voids_its_turn() -> None:
    """Planned transfers happen between steps, and invalidate none."""
    one = led(7)
    second = one.steps[5]
    assert second.held is not None
    moved_s = second.held.from_s + 3.0
    known = {key: found for key, found in one.series.items() if key[0] == "etcd_is_leader"}
    for key, found in known.items():
        values = tuple(
            (0.0 if value else value) if moved_s <= at <= second.held.to_s else value
            for at, value in zip(found.at_s, found.values, strict=True)
        )
        known[key] = replace(found, values=values)
    result = judge(replace(one, series={**one.series, **known}))
    assert result.reasons == ("step 5: etcd's leader moved",)
    assert (result.verdict, result.figures[0].n, result.figures[0].expected) == (Verdict.PASS, 6, 7)


def test_a_leader_that_is_not_the_one_of_the_turn_voids_it() -> None:
    one = led(7)
    wrong = replace(one.steps[0], leader="n3" if one.steps[0].leader == "n2" else "n2")
    result = judge(replace(one, steps=(wrong, *one.steps[1:])))
    assert result.reasons == (f"step 0: {wrong.leader} was not confirmed as the etcd leader",)
    assert result.figures[0].n == 6


def test_a_leader_that_nobody_knows_voids_every_turn() -> None:
    one = led(6)
    kept = {key: found for key, found in one.series.items() if key[0] != "etcd_is_leader"}
    result = judge(replace(one, series=kept))
    assert (result.verdict, ratio(result), len(result.reasons)) == (Verdict.UNKNOWN, None, 24 + 1)
