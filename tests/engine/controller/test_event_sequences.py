"""Regression tests for unlucky or misleading event sequences."""

import math

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import HostState, StopReason, Verdict
from stressor.base.model.plans import Plan
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import STARTING_LIMIT_S
from stressor.engine.controller.state import Stage
from stressor.engine.controller.stop import ABORT_BUDGET_S, START_BY_S
from stressor.lab.simulation.scenarios import FSYNC_GATE, NODES, make_plan, make_step
from tests.support.controller_scenario import LOAD_GATE, ControllerScenario


def test_unconfirmed_start_times_out() -> None:
    scenario = ControllerScenario().advance_to_starting()
    assert scenario.is_at(Stage.STARTING)
    scenario.run_healthy(STARTING_LIMIT_S + 0.5)
    assert scenario.is_at(Stage.ABORTING)
    assert scenario.state.stop is not None
    assert scenario.state.stop.reason is StopReason.START_FAILED


def test_unconfirmed_start_is_bounded_by_the_step_deadline() -> None:
    scenario = ControllerScenario(make_plan(make_step(deadline_s=5.0))).advance_to_starting().run_healthy(5.5)
    assert scenario.state.stop is not None
    assert scenario.state.stop.reason is StopReason.DEADLINE


def test_unplanned_host_does_not_count_as_armed() -> None:
    scenario = ControllerScenario().arm_guards("cp", "stranger").run_healthy(5.0)
    assert scenario.is_at(Stage.ARMING)
    assert scenario.arm_guards("n1", "n2").is_at(Stage.BASELINE)


def test_result_from_foreign_node_does_not_end_the_step() -> None:
    scenario = ControllerScenario().advance_to_loading().report_finished("n1", "stranger")
    assert scenario.is_at(Stage.LOADING)
    assert scenario.report_finished("n2").is_at(Stage.PROVING)


def test_load_finished_before_creation_event_is_unknown() -> None:
    scenario = ControllerScenario().advance_to_starting().report_finished().report_created()
    assert scenario.is_at(Stage.PROVING)
    assert scenario.state.verdicts == (Verdict.UNKNOWN,)


def test_events_of_another_step_are_ignored() -> None:
    scenario = ControllerScenario().advance_to_starting().report_created(index=7)
    scenario.send_events(ev.StartDropped(scenario.at_s, 7, "old", 0))
    assert scenario.is_at(Stage.STARTING)


def test_abort_proceeds_without_ticks() -> None:
    """The loop sends StopRequested in place of every tick while the journal's disk stalls."""
    scenario = ControllerScenario().advance_to_loading().request_stop(StopReason.LATE_JOURNAL)
    for _ in range(200):
        scenario.at_s += 0.25
        scenario.request_stop(StopReason.LATE_JOURNAL)
    assert scenario.count_effects(fx.KillOverSsh) >= 3
    scenario.at_s += 50.0
    assert scenario.request_stop().exit_code == ExitCode.NOT_PROVEN_DEAD


def test_a_proof_from_before_the_stop_proves_nothing() -> None:
    scenario = ControllerScenario().advance_to_loading().request_stop()
    scenario.at_s += 0.1
    assert scenario.report_proofs(took_s=4.0).is_at(Stage.ABORTING)
    assert scenario.report_proofs(took_s=0.05).is_at(Stage.CLEANING)


def test_proof_without_a_duration_proves_nothing() -> None:
    assert ControllerScenario().advance_to_loading().request_stop().report_proofs(took_s=None).is_at(Stage.ABORTING)


def test_a_proof_from_an_earlier_step_does_not_end_this_one() -> None:
    scenario = ControllerScenario().advance_to_loading().run_healthy(5.0).report_finished()
    scenario.at_s += 0.1
    assert scenario.report_proofs(took_s=3.0).is_at(Stage.PROVING)
    assert scenario.report_proofs(took_s=0.05).is_at(Stage.COOLING)


def test_survivors_that_show_up_after_the_proof_stop_the_run() -> None:
    scenario = (
        ControllerScenario()
        .advance_to_loading()
        .report_finished()
        .report_proofs()
        .report_proofs("n1", state=HostState.SURVIVORS)
    )
    assert scenario.is_at(Stage.ABORTING)
    assert scenario.state.stop is not None
    assert scenario.state.stop.reason is StopReason.LEFTOVERS


def test_survivors_during_cleanup_prevent_a_pass() -> None:
    scenario = ControllerScenario().advance_to_loading().report_finished().report_proofs().run_healthy(2.5)
    assert scenario.is_at(Stage.CLEANING)
    scenario.report_proofs("n2", state=HostState.SURVIVORS).report_cleaned()
    assert scenario.exit_code == ExitCode.NOT_PROVEN_DEAD


def test_guards_stay_armed_if_death_is_not_proven() -> None:
    scenario = (
        ControllerScenario().advance_to_loading().request_stop().run_healthy(ABORT_BUDGET_S + 1.0).report_cleaned()
    )
    assert scenario.exit_code == ExitCode.NOT_PROVEN_DEAD
    assert scenario.count_effects(fx.Disarm) == 0


def test_an_early_stop_waits_for_pods_that_may_still_start() -> None:
    """Clean hosts prove nothing while accepted Jobs may still reach their kubelets."""
    scenario = ControllerScenario().advance_to_starting().report_created().request_stop()
    assert fx.CleanUp(suspend_only=True) in scenario.last_effects
    scenario.report_proofs()
    assert scenario.is_at(Stage.ABORTING)
    scenario.run_healthy(START_BY_S - 1.0)
    assert (scenario.stage, scenario.count_effects(fx.ProveClean)) == (Stage.ABORTING, 0)
    scenario.run_healthy(2.0)
    assert fx.ProveClean(NODES) in scenario.effects
    assert scenario.report_proofs(*NODES).report_cleaned().exit_code == ExitCode.INTERRUPTED


def test_an_early_stop_without_a_second_proof_is_not_proven() -> None:
    scenario = ControllerScenario().advance_to_starting().report_created().request_stop().report_proofs()
    scenario.run_healthy(START_BY_S + ABORT_BUDGET_S + 2.0).report_cleaned()
    assert scenario.exit_code == ExitCode.NOT_PROVEN_DEAD


def test_early_stop_does_not_wait_for_fully_dropped_start() -> None:
    scenario = ControllerScenario().advance_to_starting().request_stop().report_proofs()
    assert scenario.is_at(Stage.ABORTING)
    assert scenario.send_events(ev.StartDropped(scenario.at_s, 0, "stopped", 0)).is_at(Stage.CLEANING)


def test_early_stop_waits_for_partly_dropped_start() -> None:
    scenario = ControllerScenario().advance_to_starting().request_stop().report_proofs()
    assert scenario.send_events(ev.StartDropped(scenario.at_s, 0, "stopped", 1)).is_at(Stage.ABORTING)


def test_nan_is_not_a_valid_sample() -> None:
    scenario = ControllerScenario().arm_guards()
    for _ in range(20):
        scenario.send_sample(math.nan).send_events(
            *(_build_heartbeat_ack(scenario, h) for h in scenario.plan.guarded)
        ).tick()
    assert scenario.exit_code == ExitCode.REFUSED
    assert scenario.count_effects(fx.StartLoad) == 0


def test_later_step_waits_for_samples_of_its_gates() -> None:
    plan = make_plan(make_step(), make_step(1, gates=(LOAD_GATE,)))
    scenario = ControllerScenario(plan).advance_to_loading().report_finished().report_proofs()
    assert scenario.is_at(Stage.COOLING)
    for _ in range(10):
        scenario.send_events(*(_build_heartbeat_ack(scenario, h) for h in plan.guarded)).send_sample(0.005).tick()
    assert (scenario.stage, scenario.count_effects(fx.StartLoad)) == (Stage.COOLING, 1)
    assert scenario.send_sample(1.0, "load_1m", "n1").tick().count_effects(fx.StartLoad) == 2


@pytest.mark.parametrize(
    ("plan", "expected_text"),
    [
        (make_plan(steps=()), "no steps"),
        (make_plan(guarded=("cp", "n1")), "n2"),
        (make_plan(make_step(nodes=())), "no node"),
        (make_plan(sources={"fsync_p99_s": ()}), "fsync_p99_s"),
        (make_plan(sources={}), "fsync_p99_s"),
        (make_plan(periods_s={}), "fsync_p99_s"),
        (make_plan(make_step(), make_step(1, gates=(LOAD_GATE,)), sources={"fsync_p99_s": ("cp",)}), "load"),
        (make_plan(make_step(gates=())), "gate"),
        (make_plan(make_step(index=3)), "index"),
    ],
)
def test_unmonitorable_plan_is_refused_before_arming(plan: Plan, expected_text: str) -> None:
    scenario = ControllerScenario(plan)
    assert (scenario.exit_code, scenario.count_effects(fx.ArmGuards)) == (ExitCode.REFUSED, 0)
    (finish,) = (e for e in scenario.effects if isinstance(e, fx.Finish))
    assert expected_text in finish.summary
    assert scenario.tick().last_effects == ()


def test_a_deadline_counts_from_a_start_at_time_zero() -> None:
    scenario = (
        ControllerScenario(make_plan(baseline_s=0.0))
        .arm_guards()
        .send_sample(0.005)
        .tick(0.0)
        .report_created()
        .report_load_seen()
    )
    assert scenario.state.load_since_s == 0.0
    scenario.run_healthy(60.5)
    assert scenario.state.stop is not None
    assert scenario.state.stop.reason is StopReason.DEADLINE


def test_worst_result_of_a_node_is_kept() -> None:
    scenario = (
        ControllerScenario()
        .advance_to_loading()
        .report_finished("n1", verdict=Verdict.FAIL)
        .report_finished("n1", "n2")
    )
    assert scenario.state.verdicts == (Verdict.FAIL,)


@pytest.mark.parametrize("stage", [Stage.STARTING, Stage.LOADING, Stage.PROVING, Stage.COOLING])
def test_complaint_07_nothing_starts_after_an_abort(stage: Stage) -> None:
    """Not even the next step, which these events would otherwise trigger."""
    scenario = ControllerScenario(make_plan(make_step(), make_step(1))).advance_to_starting()
    for advance in (
        scenario.report_created,
        scenario.report_load_seen,
        scenario.report_finished,
        scenario.report_proofs,
    ):
        if not scenario.is_at(stage):
            advance()
    assert scenario.request_stop().is_at(Stage.ABORTING)
    scenario.report_created().report_load_seen().report_finished().report_proofs().run_healthy(START_BY_S + 1.0)
    scenario.report_proofs().run_healthy(5.0).report_cleaned().run_healthy(5.0)
    assert (scenario.stage, scenario.count_effects(fx.StartLoad)) == (Stage.ENDED, 1)


def test_complaint_20_finished_job_is_not_proof_of_dead_load() -> None:
    scenario = ControllerScenario().advance_to_loading().report_finished().report_proofs("cp", "n2")
    while scenario.is_at(Stage.PROVING):
        scenario.report_proofs("n1", state=HostState.SURVIVORS).run_healthy(0.25)
    assert scenario.state.stop is not None
    assert (scenario.state.stop.reason, scenario.count_effects(fx.StopLoad)) == (StopReason.LEFTOVERS, 1)
    assert scenario.run_healthy(ABORT_BUDGET_S + 1.0).report_cleaned().exit_code == ExitCode.NOT_PROVEN_DEAD


def _build_heartbeat_ack(scenario: ControllerScenario, host: str) -> ev.Event:
    return ev.GuardAcknowledged(scenario.at_s, host, "beat", 0.01)


def test_default_story_gate_is_a_stopping_gate() -> None:
    assert ControllerScenario().advance_to_loading().send_sample(FSYNC_GATE.limit * 2).is_at(Stage.ABORTING)
