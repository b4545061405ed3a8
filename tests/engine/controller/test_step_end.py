"""A memory phase whose node runs out of memory: its step is ended early, and no level follows."""

from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import HostState, StopReason
from stressor.base.model.plans import Phase, Ramp, RampLevel, RampStopReason, SearchRules
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.memory_check import MEMORY_CHECK_WAIT_S
from stressor.engine.controller.proving import PROVING_LIMIT_S, SLOW_PROOF_LIMIT_S
from stressor.engine.controller.state import Stage
from stressor.engine.controller.stop import START_BY_S
from stressor.lab.simulation.capacity_runs import make_capacity_plan
from stressor.lab.simulation.scenarios import FSYNC_GATE, HOSTS, NODES, make_plan, make_step
from tests.support.capacity_scenario import CapacityScenario
from tests.support.controller_scenario import ControllerScenario

VICTIM = "pod shop/web-0 was evicted from n1"
PRESSURE = "n1 is under MemoryPressure"
LEVELS = (RampLevel(1.0, {"bytes": "1GiB"}, warm_up_s=2.0), RampLevel(2.0, {"bytes": "2GiB"}))


def start_ramp(levels=LEVELS):
    """Start a search of the lower level, once the idle cluster has passed its check."""
    ramp = Ramp("bytes", levels, 1, 2, fills_memory=True, rules=SearchRules(0.25))
    search = Phase("memory", "memory", NODES, 30.0, 120.0, warm_up_s=4.0, cool_down_s=2.0, ramp=ramp)
    later = Phase("next", "disk", NODES, 30.0, 60.0, needs=("memory",))
    plan = make_capacity_plan(search, later, signals=(FSYNC_GATE.signal,), servers=("cp",))
    scenario = CapacityScenario(replace(plan, guarded=HOSTS))
    return scenario.arm_guards().run_until(Stage.STARTING)


def report_memory(scenario, *faults, **fields):
    return scenario.send_events(ev.MemoryChecked(scenario.at_s, 0, faults, **fields))


def end_loaded_step():
    return report_memory(start_ramp().report_created().report_load_seen(), PRESSURE).tick()


def list_effects(scenario, kind):
    return [effect for effect in scenario.effects if isinstance(effect, kind)]


def test_first_fault_ends_the_step_and_the_ramp_and_names_the_victim():
    scenario = end_loaded_step()
    assert list_effects(scenario, fx.EndStep) == [fx.EndStep(0, NODES, PRESSURE)]
    scenario.report_proofs(*NODES, state=HostState.STOPPED)
    assert scenario.last_effects == (fx.ProveClean(scenario.plan.guarded),)
    scenario.report_proofs().run_healthy(3.0)
    report_memory(scenario, VICTIM, PRESSURE, is_final=True).run_healthy(5.0).report_cleaned()
    stop = list_effects(scenario, fx.RecordDecision)[-1].stop
    assert (stop.reason, stop.detail) == (RampStopReason.OUT_OF_MEMORY, f"{VICTIM}; {PRESSURE}")
    assert [skip.phase for skip in list_effects(scenario, fx.SkipPhase)] == ["next"]
    assert (scenario.count_effects(fx.StartLoad), scenario.count_effects(fx.StopLoad)) == (1, 0)
    assert scenario.exit_code == ExitCode.INCONCLUSIVE


def start_written_steps():
    step = make_step(phase="memory", kind="memory", params={"bytes": "1GiB"}, deadline_s=120.0)
    plan = make_plan(step, replace(step, index=1), make_step(2, phase="next"), deadline_s=700.0)
    return ControllerScenario(plan).advance_to_starting().report_created().report_load_seen()


def list_started_steps(scenario):
    return [start.step.index for start in list_effects(scenario, fx.StartLoad)]


def test_fault_ends_written_steps_but_not_the_next_phase():
    scenario = report_memory(start_written_steps(), PRESSURE).tick()
    scenario.report_proofs(*NODES, state=HostState.STOPPED).report_proofs().run_healthy(10.0)
    report_memory(scenario, VICTIM, is_final=True).run_healthy(5.0)
    scenario.report_created().report_load_seen().run_healthy(1.0)
    (decision,) = list_effects(scenario, fx.RecordDecision)
    assert decision.text == f"the phase ends: {VICTIM}; {PRESSURE}"
    assert list_effects(scenario, fx.EndStep) == [fx.EndStep(0, NODES, PRESSURE)]
    assert list_started_steps(scenario) == [0, 2]


@pytest.mark.parametrize(("faults", "started"), [((), [0, 1]), ((VICTIM,), [0, 2])])
def test_fault_that_shows_after_a_written_step_ends_its_phase(faults, started):
    scenario = start_written_steps().report_finished().report_proofs()
    assert list_started_steps(report_memory(scenario, *faults, is_final=True).run_healthy(10.0)) == started


def test_i5_answers_to_the_end_do_not_replace_the_proofs_of_the_step():
    scenario = end_loaded_step().report_proofs(*NODES, state=HostState.STOPPED)
    assert scenario.report_proofs("cp").is_at(Stage.PROVING)
    assert scenario.report_proofs(*NODES).is_at(Stage.COOLING)


def test_i5_neither_the_api_nor_an_old_proof_completes_the_end():
    scenario = end_loaded_step().report_finished().report_proofs(took_s=5.0)
    assert scenario.is_at(Stage.ENDING)


@pytest.mark.parametrize(
    ("state", "limit_s"), [(HostState.SURVIVORS, PROVING_LIMIT_S), (HostState.UNVERIFIED, SLOW_PROOF_LIMIT_S)]
)
def test_i5_end_without_proof_is_repeated_and_then_stops_the_run(state, limit_s):
    scenario = end_loaded_step().report_proofs("n2").report_proofs("n1", state=state).run_healthy(limit_s)
    assert (scenario.stage, list_effects(scenario, fx.EndStep)[-1]) == (Stage.ENDING, fx.EndStep(0, ("n1",)))
    assert scenario.run_healthy(0.5).state.stop.reason is StopReason.LEFTOVERS


def test_end_waits_for_the_last_job_and_kills_pods_until_none_can_start():
    scenario = report_memory(start_ramp(), PRESSURE).run_healthy(1.0)
    assert (scenario.stage, scenario.count_effects(fx.EndStep)) == (Stage.STARTING, 0)
    scenario.report_created().tick()
    while scenario.state.arrivals_until_s is not None:
        scenario.report_proofs(*NODES).run_healthy(1.0)
    assert scenario.is_at(Stage.ENDING)
    assert scenario.count_effects(fx.EndStep) == pytest.approx(START_BY_S, abs=3)
    assert {effect.hosts for effect in list_effects(scenario, fx.EndStep)} == {NODES}
    assert scenario.report_proofs(*NODES, took_s=2.0).is_at(Stage.ENDING)
    assert scenario.report_proofs(*NODES).is_at(Stage.PROVING)


def test_i3_breach_or_abort_during_the_end_stops_the_run():
    assert end_loaded_step().send_sample(2 * FSYNC_GATE.limit).count_effects(fx.StopLoad) == 1
    scenario = end_loaded_step().request_stop().report_proofs().report_cleaned()
    assert scenario.exit_code == ExitCode.INTERRUPTED


@pytest.mark.parametrize(
    ("fields", "reason", "detail"),
    [
        (None, RampStopReason.INVALID_STEP, "did not finish within 20 s"),
        ({"unknowns": ("no answer from n2",)}, RampStopReason.INVALID_STEP, "no answer from n2"),
        ({"faults": (VICTIM,)}, RampStopReason.OUT_OF_MEMORY, VICTIM),
    ],
)
def test_i4_step_without_a_clean_final_check_is_the_last(fields, reason, detail):
    scenario = start_ramp().report_created().report_load_seen().report_finished().report_proofs()
    scenario.run_healthy(MEMORY_CHECK_WAIT_S - 1.0)
    assert scenario.is_at(Stage.COOLING)
    if fields is not None:
        scenario.send_events(ev.MemoryChecked(scenario.at_s, 0, is_final=True, **fields))
    stop = list_effects(scenario.run_healthy(3.0), fx.RecordDecision)[-1].stop
    assert (stop.reason, scenario.count_effects(fx.StartLoad)) == (reason, 1)
    assert detail in stop.detail


@pytest.mark.parametrize(("level_s", "expected_s"), [(2.0, 2.0), (None, 4.0), (500.0, 4.0)])
def test_i2_level_may_only_shorten_the_planned_warm_up(level_s, expected_s):
    (start,) = list_effects(start_ramp((replace(LEVELS[0], warm_up_s=level_s), LEVELS[1])), fx.StartLoad)
    assert start.step.warm_up_s == expected_s
