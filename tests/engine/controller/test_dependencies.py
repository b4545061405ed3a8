"""Phase dependencies, within a run and across a resume."""

from dataclasses import replace

import pytest

from stressor.base.common.results import PhaseResult
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Phase, Plan
from stressor.engine.controller import effects as fx
from stressor.engine.controller.dependencies import describe_unmet_needs, list_remaining_phases, select_runnable_phases
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.scenarios import make_plan, make_step
from tests.support.controller_scenario import LOAD_GATE, ControllerScenario

PASS, FAIL, UNKNOWN = Verdict.PASS, Verdict.FAIL, Verdict.UNKNOWN


def build_plan(*phases: str, **needs: tuple[str, ...]) -> Plan:
    """One step per name. A repeated name is a phase with several steps."""
    steps = (make_step(index, phase=name) for index, name in enumerate(phases))
    return make_plan(*steps, needs=needs)


def complete_step(scenario: ControllerScenario, index: int, verdict: Verdict = PASS) -> ControllerScenario:
    """Run a step to the end of its cool-down."""
    scenario.report_created(index).report_load_seen().report_finished(index=index, verdict=verdict)
    return scenario.report_proofs().run_healthy(2.5)


def list_started(scenario: ControllerScenario) -> list[str]:
    return [effect.step.phase for effect in scenario.effects if isinstance(effect, fx.StartLoad)]


def list_skipped(scenario: ControllerScenario) -> list[str]:
    return [f"{e.phase}: {e.reason}" for e in scenario.effects if isinstance(e, fx.SkipPhase)]


@pytest.mark.parametrize(("verdict", "reason"), [(UNKNOWN, "a was not valid"), (FAIL, "a failed")])
def test_phase_is_skipped_if_a_dependency_did_not_pass(verdict: Verdict, reason: str) -> None:
    scenario = ControllerScenario(build_plan("a", "b", "b", "c", b=("a",))).advance_to_starting()
    complete_step(scenario, 0, verdict)
    assert (list_started(scenario), list_skipped(scenario)) == (["a", "c"], [f"b: {reason}"])
    complete_step(scenario, 3).report_cleaned()
    assert scenario.is_at(Stage.ENDED)
    assert scenario.exit_code == (ExitCode.FAILED if verdict is FAIL else ExitCode.INCONCLUSIVE)


def test_phase_runs_if_its_dependencies_passed() -> None:
    scenario = ControllerScenario(build_plan("a", "a", "b", b=("a",))).advance_to_starting()
    for index in range(3):
        complete_step(scenario, index)
    assert (list_started(scenario), list_skipped(scenario)) == (["a", "a", "b"], [])
    assert scenario.report_cleaned().exit_code == ExitCode.PASS


def test_one_bad_step_skips_dependants_transitively() -> None:
    scenario = ControllerScenario(build_plan("a", "a", "b", "c", b=("a",), c=("b",))).advance_to_starting()
    complete_step(complete_step(scenario, 0, UNKNOWN), 1)
    assert list_skipped(scenario) == ["b: a was not valid", "c: b was not valid"]
    assert list_started(scenario) == ["a", "a"]
    assert scenario.report_cleaned().exit_code == ExitCode.INCONCLUSIVE


def test_cooldown_monitors_gates_of_the_next_unskipped_step() -> None:
    plan = build_plan("a", "b", "c", b=("a",))
    last = replace(plan.steps[2], gates=(*plan.steps[2].gates, LOAD_GATE))
    scenario = ControllerScenario(replace(plan, steps=(*plan.steps[:2], last))).advance_to_starting()
    scenario.report_created().report_load_seen().report_finished(verdict=UNKNOWN).report_proofs()
    assert LOAD_GATE in {monitor.gate for monitor in scenario.state.monitors}


def test_deselected_dependency_is_ignored() -> None:
    assert describe_unmet_needs(("a", "b"), {"b": PASS}) == ""
    assert describe_unmet_needs(("a", "b"), {"a": UNKNOWN, "b": FAIL}) == "a was not valid, b failed"


def test_remaining_phases_follow_the_last_started_one() -> None:
    phases = [PhaseResult(name, "cpu", UNKNOWN, "") for name in "abcd"]
    assert list_remaining_phases(phases, {"a", "c"}) == ("d",)
    assert list_remaining_phases(phases, ()) == ("a", "b", "c", "d")
    assert list_remaining_phases(phases, {"d"}) == ()


def test_resumed_run_uses_earlier_verdicts() -> None:
    needs_by_phase = {"c": ("a",), "d": ("c",), "e": ("b",), "f": ()}
    phases = [Phase(name, "cpu", ("n",), 1.0, 9.0, needs=needs) for name, needs in needs_by_phase.items()]
    runnable, skips = select_runnable_phases(phases, {"a": FAIL, "b": PASS})
    assert runnable == ("e", "f")
    assert [(skip.phase, skip.reason) for skip in skips] == [("c", "a failed"), ("d", "c was not valid")]
