"""The one estimate of a run's duration, before the run and during it."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import StepPart
from stressor.engine.controller.capacity.duration import USUAL_STEP_OVERHEAD_S
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.report.live.duration import (
    ENDING_S,
    PREPARATION_S,
    RemainingTime,
    estimate_phases_s,
    estimate_remaining,
    estimate_run_s,
)
from stressor.measure.report.replay.searches import SearchTracker
from tests.support.controller_scenario import ControllerScenario

PLAN = make_plan(make_step(phase="a"), make_step(1, phase="a"), make_step(2, phase="b"))
"""Each step: no warm-up, 30 s hold, 2 s cool-down; 2 s of baseline before the first."""
STEP_S = USUAL_STEP_OVERHEAD_S + 32.0


def estimate(scenario: ControllerScenario) -> RemainingTime | None:
    return estimate_remaining(scenario.state, SearchTracker(), scenario.at_s)


def expect_in_first_step(step_s: float) -> RemainingTime:
    return RemainingTime(step_s + STEP_S, step_s + 2 * STEP_S + ENDING_S)


def estimate_step_s(**changes) -> float:
    return estimate_phases_s(make_plan(replace(make_step(phase="a"), **changes)))["a"]


def test_remaining_time_decreases_through_the_stages() -> None:
    scenario = ControllerScenario(PLAN)
    assert estimate(scenario) is None
    assert estimate(scenario.arm_guards()) == expect_in_first_step(2.0 + STEP_S)
    assert estimate(scenario.run_healthy(2.25)).run_s == pytest.approx(3 * STEP_S + ENDING_S, abs=0.3)
    assert estimate(scenario.report_created().report_load_seen().run_healthy(10.0)) == expect_in_first_step(22.0)
    assert estimate(scenario.report_finished()) == expect_in_first_step(2.0)
    assert estimate(scenario.report_proofs().run_healthy(1.0)) == expect_in_first_step(1.0)


def test_first_remaining_time_is_the_plans_total_with_its_follow_up() -> None:
    plan = replace(PLAN, follow_up_s=600.0)
    assert estimate_run_s(plan) == estimate_run_s(PLAN) + 600.0
    assert estimate(ControllerScenario(plan).arm_guards()).run_s == estimate_run_s(plan) - PREPARATION_S


def test_overrunning_load_does_not_reduce_later_steps() -> None:
    scenario = ControllerScenario(PLAN).advance_to_loading().run_healthy(45.0)
    assert estimate(scenario) == expect_in_first_step(2.0)


def test_skipped_steps_take_no_time_and_stopped_run_has_no_estimate() -> None:
    plan = make_plan(*PLAN.steps, needs={"b": ("a",)})
    scenario = ControllerScenario(plan).advance_to_starting()
    for index in range(2):
        scenario.report_created(index).report_load_seen().report_finished(
            index=index, verdict=Verdict.UNKNOWN
        ).report_proofs()
        assert estimate(scenario) == (expect_in_first_step(2.0) if index == 0 else RemainingTime(2.0, 2.0 + ENDING_S))
        scenario.run_healthy(2.25 if index == 0 else 0.0)
    assert estimate(ControllerScenario(PLAN).advance_to_loading().request_stop()) is None


def test_fill_takes_the_time_of_its_pods_and_not_its_longest_warm_up() -> None:
    fill = {"kind": "pod_rate", "nodes": ("w1",), "warm_up_s": 372.0, "hold_s": 10.0, "cool_down_s": 0.0}
    # On the lab, this step took 78 to 119 s.
    assert 100 < estimate_step_s(params={"fill_pods": 88}, **fill) < 140
    assert estimate_step_s(params={"fill_pods": 88, "starts_per_s": 1.0}, **fill) > 2 * 88


def test_idle_pods_of_a_soak_add_their_fill_and_their_drain() -> None:
    pods = StepPart("pods_held", ("w1", "w2"), {"held_pods": 44}, 600.0, fill_s=196.0, drain_s=100.0)
    assert estimate_step_s(parts=(pods,)) - STEP_S == pytest.approx(2 * 44, abs=10)


def test_burst_of_pods_takes_longer_than_one_pod() -> None:
    assert estimate_step_s(kind="density", params={"pods": 20}) > estimate_step_s(kind="density", params={"pods": 2})


@pytest.mark.parametrize("changes", [{"kind": "future"}, {"kind": "pods_held", "params": {"held_pods": "many"}}])
def test_step_that_this_version_cannot_read_counts_as_planned(changes) -> None:
    assert estimate_step_s(**changes) == STEP_S
