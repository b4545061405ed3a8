"""The controller's response to pods that Kubernetes cannot start."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import HostState, PendingPod, StopReason
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import APPEARING_LIMIT_S
from stressor.engine.controller.state import Stage
from stressor.engine.controller.stop import START_BY_S
from stressor.lab.simulation.scenarios import make_plan, make_step
from tests.support.controller_scenario import ControllerScenario

TAINTED = PendingPod("n2", "Unschedulable", "untolerated taint.", "tolerate it", blocked=True)


def report_for(scenario, seconds, *pods, step=0):
    for _ in range(seconds):
        scenario.send_events(ev.PodsPending(scenario.at_s, step, pods)).run_healthy(1.0)
    return scenario


def start_step():
    return ControllerScenario().advance_to_starting().report_created().report_load_seen("n1")


def test_blocked_pod_stops_the_run_after_the_grace_period():
    scenario = report_for(start_step(), 10, TAINTED)
    assert scenario.is_at(Stage.APPEARING)
    report_for(scenario, 1, TAINTED, replace(TAINTED, node="n1"))
    detail = "pod cannot start on n2: Unschedulable: untolerated taint. To fix: tolerate it"
    assert fx.StopLoad(StopReason.START_FAILED, detail) in scenario.effects


def test_blocked_server_pod_stops_the_run_before_all_jobs_exist():
    scenario = report_for(ControllerScenario().advance_to_starting(), 11, TAINTED, replace(TAINTED, node="n1"))
    assert scenario.state.stop.detail.endswith("Also blocked: n1 (Unschedulable)")


def test_grace_period_restarts_when_the_pod_makes_progress():
    scenario = report_for(report_for(start_step(), 9, TAINTED), 1)
    assert report_for(scenario, 9, TAINTED).report_load_seen("n2").is_at(Stage.LOADING)


def test_grace_period_does_not_carry_over_to_the_next_step():
    scenario = ControllerScenario(make_plan(make_step(), make_step(1))).advance_to_starting().report_created()
    report_for(scenario, 9, TAINTED).report_load_seen().report_finished().report_proofs().run_healthy(
        2.5
    ).report_created(1)
    assert report_for(scenario, 9, TAINTED, step=1).is_at(Stage.APPEARING)


@pytest.mark.parametrize(("node", "step"), [("n1", 0), ("other", 0), ("n2", 7)])
def test_report_about_a_loaded_node_or_another_step_is_ignored(node, step):
    scenario = report_for(start_step(), 20, replace(TAINTED, node=node), step=step)
    assert scenario.is_at(Stage.APPEARING)


@pytest.mark.parametrize(("reports", "blocked"), [(1, True), (40, False)])
def test_silent_api_and_slow_pod_keep_the_normal_limit(reports, blocked):
    scenario = report_for(start_step(), reports, replace(TAINTED, blocked=blocked))
    assert scenario.run_healthy(APPEARING_LIMIT_S - reports).is_at(Stage.APPEARING)
    detail = scenario.run_healthy(0.5).state.stop.detail
    assert detail.startswith("no load process appeared on n2 within 45 s; last status on n2: Unsch")


def test_i5_blocked_node_needs_a_proof_from_after_the_last_possible_start():
    scenario = report_for(start_step(), 11, TAINTED).report_proofs().run_healthy(START_BY_S - 12.0)
    assert scenario.is_at(Stage.ABORTING)
    assert scenario.count_effects(fx.Disarm) == 0
    assert fx.ProveClean(("n2",)) in scenario.run_healthy(1.5).effects
    assert scenario.report_proofs("n2", state=HostState.SURVIVORS).run_healthy(1.0).exit_code is None
    assert fx.KillOverSsh("n2") in scenario.effects
    assert scenario.report_proofs("n2", state=HostState.STOPPED).report_cleaned().exit_code == 99
