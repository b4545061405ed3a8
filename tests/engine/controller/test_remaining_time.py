"""Estimates of the remaining time of a phase and a run."""

from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.state import RemainingTime, estimate_remaining_time
from stressor.lab.simulation.scenarios import make_plan, make_step
from tests.support.controller_scenario import ControllerScenario

PLAN = make_plan(make_step(phase="a"), make_step(1, phase="a"), make_step(2, phase="b"))
"""Each step: no warm-up, 30 s hold, 2 s cool-down; 2 s of baseline before the first."""


def estimate(scenario: ControllerScenario) -> RemainingTime | None:
    return estimate_remaining_time(scenario.state, scenario.at_s)


def test_remaining_time_decreases_through_the_stages() -> None:
    scenario = ControllerScenario(PLAN)
    assert estimate(scenario) is None
    assert estimate(scenario.arm_guards()) == RemainingTime(66.0, 98.0)
    assert estimate(scenario.run_healthy(2.25)) == RemainingTime(64.0, 96.0)
    assert estimate(scenario.report_created().report_load_seen().run_healthy(10.0)) == RemainingTime(54.0, 86.0)
    assert estimate(scenario.report_finished()) == RemainingTime(34.0, 66.0)
    assert estimate(scenario.report_proofs().run_healthy(1.0)) == RemainingTime(33.0, 65.0)


def test_overrunning_load_does_not_reduce_later_steps() -> None:
    scenario = ControllerScenario(PLAN).advance_to_loading().run_healthy(45.0)
    assert estimate(scenario) == RemainingTime(34.0, 66.0)


def test_skipped_steps_take_no_time_and_stopped_run_has_no_estimate() -> None:
    plan = make_plan(*PLAN.steps, needs={"b": ("a",)})
    scenario = ControllerScenario(plan).advance_to_starting()
    for index in range(2):
        scenario.report_created(index).report_load_seen().report_finished(
            index=index, verdict=Verdict.UNKNOWN
        ).report_proofs()
        assert estimate(scenario) == (RemainingTime(34.0, 66.0) if index == 0 else RemainingTime(2.0, 2.0))
        scenario.run_healthy(2.25 if index == 0 else 0.0)
    assert estimate(ControllerScenario(PLAN).advance_to_loading().request_stop()) is None
