"""The proving stage, and which of a host's reports counts."""

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import HostState, StopReason
from stressor.engine.controller import effects as fx
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.scenarios import make_plan, make_step
from tests.support.controller_scenario import ControllerScenario


def finish_near_deadline() -> ControllerScenario:
    """The API reports the load as ended half a second before its deadline."""
    scenario = ControllerScenario().advance_to_loading().run_healthy(59.25).report_finished().report_proofs("cp", "n2")
    assert scenario.is_at(Stage.PROVING)
    return scenario


def list_stop_reasons(scenario: ControllerScenario) -> list[StopReason]:
    return [effect.reason for effect in scenario.effects if isinstance(effect, fx.StopLoad)]


def test_i2_survivors_are_killed_at_the_deadline() -> None:
    scenario = finish_near_deadline().report_proofs("n1", state=HostState.SURVIVORS)
    assert list_stop_reasons(scenario.run_healthy(0.25)) == []
    assert list_stop_reasons(scenario.run_healthy(0.75)) == [StopReason.LEFTOVERS]


def test_i2_silent_host_gets_little_time_past_the_deadline() -> None:
    scenario = finish_near_deadline()
    assert list_stop_reasons(scenario.run_healthy(3.0)) == []
    assert list_stop_reasons(scenario.run_healthy(1.0)) == [StopReason.LEFTOVERS]


def test_a_proof_may_come_after_the_deadline() -> None:
    assert finish_near_deadline().run_healthy(2.0).report_proofs("n1").is_at(Stage.COOLING)


def test_host_first_asked_after_the_deadline_gets_the_full_limit() -> None:
    scenario = ControllerScenario().advance_to_starting().report_created().report_finished().run_healthy(63.0)
    assert scenario.state.arrivals_until_s is None
    assert scenario.run_healthy(8.0).report_proofs().is_at(Stage.COOLING)


@pytest.mark.parametrize("between", [HostState.SURVIVORS, HostState.UNREACHABLE])
def test_i5_delayed_proof_does_not_replace_later_survivors(between: HostState) -> None:
    scenario = ControllerScenario().advance_to_loading().request_stop().report_proofs("cp", "n2").tick(5.0)
    scenario.report_proofs("n1", state=HostState.SURVIVORS, took_s=1.0).report_proofs("n1", state=between, took_s=1)
    assert scenario.report_proofs("n1", took_s=5.0).is_at(Stage.ABORTING)
    assert scenario.tick(30.0).report_cleaned().exit_code == ExitCode.NOT_PROVEN_DEAD


def test_outdated_proof_is_requested_again_immediately() -> None:
    """A guard's own kill, reported over a stalled channel, looks like the answer to a later request."""
    scenario = ControllerScenario().advance_to_loading().request_stop().report_proofs("cp", "n2").tick(6.0)
    scenario.report_proofs("n1", state=HostState.SURVIVORS, took_s=0.3).report_proofs("n1", took_s=0.9)
    assert scenario.last_effects == (fx.ProveClean(("n1",)),)
    scenario.tick(0.5).report_proofs("n1", took_s=0.5)
    assert scenario.report_cleaned().exit_code == ExitCode.INTERRUPTED


def test_later_scan_of_the_same_kill_proves_survivors_dead() -> None:
    scenario = ControllerScenario().advance_to_loading().tick(0.25).request_stop().report_proofs("cp", "n2").tick(0.25)
    scenario.report_proofs("n1", state=HostState.SURVIVORS, took_s=0.2, uptime_s=900.2).tick(0.75)
    scenario.report_proofs("n1", took_s=1.0, uptime_s=900.9)
    assert scenario.report_cleaned().exit_code == ExitCode.INTERRUPTED


def test_i5_delayed_proof_does_not_start_the_next_step() -> None:
    scenario = ControllerScenario().advance_to_loading().report_finished().report_proofs("cp", "n2").run_healthy(3.0)
    scenario.report_proofs("n1", state=HostState.SURVIVORS, took_s=1.0)
    assert scenario.report_proofs("n1", took_s=3.0).is_at(Stage.PROVING)


def test_i2_empty_scans_are_not_trusted_at_the_deadline() -> None:
    """The API reports load as ended that no guard saw, so the controller waits for late pods."""
    scenario = (
        ControllerScenario(make_plan(make_step(deadline_s=20.0)))
        .advance_to_starting()
        .report_created()
        .report_finished()
    )
    assert scenario.run_healthy(19.0).count_effects(fx.ProveClean) == 0
    assert scenario.run_healthy(2.0).count_effects(fx.ProveClean) > 0
    assert scenario.report_proofs("n2").run_healthy(1.0).is_at(Stage.PROVING)
    assert list_stop_reasons(scenario.report_proofs("n1", state=HostState.SURVIVORS)) == [StopReason.LEFTOVERS]
