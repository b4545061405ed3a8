"""The checks of the idle cluster before and after a capacity search."""

import pytest

from stressor.base.common.search_results import TrialOutcome, TrialPurpose
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.engine.controller import effects as fx
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.capacity_runs import make_cpu_search
from tests.support.capacity_plans import make_fixed_phase
from tests.support.capacity_scenario import make_search, start_scenario

BASELINE_S = 6


def list_outcomes(scenario, purpose):
    return [trial.outcome for trial in scenario.list_trials() if trial.purpose is purpose]


def count_checks(scenario):
    return sum(decision.text.startswith("checking") for decision in scenario.list_effects(fx.RecordDecision))


def test_healthy_search_passes_between_two_checks():
    scenario = start_scenario().start_load().finish_load().finish_run()
    purposes = [trial.purpose for trial in scenario.list_trials()]
    assert purposes == [TrialPurpose.IDLE_BEFORE, TrialPurpose.CONFIRM, TrialPurpose.IDLE_AFTER]
    assert scenario.exit_code == ExitCode.PASS


@pytest.mark.parametrize(
    ("probe", "outcome", "code"),
    [
        ({"errors": 1}, TrialOutcome.MISSED, ExitCode.FAILED),
        ({"skipped": 1}, TrialOutcome.INVALID, ExitCode.INCONCLUSIVE),
        ({"is_probe_alive": False}, TrialOutcome.INVALID, ExitCode.INCONCLUSIVE),
    ],
)
def test_i4_cluster_that_is_not_known_to_be_well_gets_no_load(probe, outcome, code):
    scenario = start_scenario().finish_run(**probe)
    assert list_outcomes(scenario, TrialPurpose.IDLE_BEFORE) == [outcome, outcome]
    assert (scenario.count_effects(fx.StartLoad), scenario.exit_code) == (0, code)


def test_one_burst_of_errors_fails_only_the_first_try():
    scenario = start_scenario().run_seconds(BASELINE_S + 3).run_seconds(5, errors=1).start_load()
    assert list_outcomes(scenario, TrialPurpose.IDLE_BEFORE) == [TrialOutcome.MISSED, TrialOutcome.GOOD]


def test_failed_check_skips_the_phases_that_need_the_search():
    scenario = start_scenario(make_search(), make_fixed_phase("next", ("cpu",))).finish_run(errors=1)
    skips = [(skip.phase, skip.has_failed) for skip in scenario.list_effects(fx.SkipPhase)]
    assert (skips, scenario.exit_code) == ([("cpu", True), ("next", False)], ExitCode.FAILED)


@pytest.mark.parametrize("loaded_steps", [0, 1])
def test_phase_without_an_idle_check_gets_no_load_after_a_failed_one(loaded_steps):
    scenario = start_scenario(make_search(), make_fixed_phase("next"))
    if loaded_steps:
        scenario.start_load().finish_load().run_seconds(2)
    skip = scenario.finish_run(errors=1).list_effects(fx.SkipPhase)[-1]
    assert (skip.phase, scenario.count_effects(fx.StartLoad)) == ("next", loaded_steps)
    assert "not well without load" in skip.reason


def test_search_that_finds_the_cluster_well_again_lets_later_phases_run():
    scenario = start_scenario(make_search(), make_search("second"), make_fixed_phase("next"))
    scenario.run_until(Stage.COOLING, errors=1).start_load().finish_load().start_load()
    assert scenario.state.step.phase == "next"


def test_i12_cluster_that_is_unwell_afterwards_has_no_answer_for_later_phases():
    scenario = start_scenario(make_search(), make_fixed_phase("next", ("cpu",))).start_load().finish_load()
    scenario.run_seconds(2).finish_run(errors=1)
    assert list_outcomes(scenario, TrialPurpose.IDLE_AFTER) == [TrialOutcome.MISSED] * 2
    assert [skip.phase for skip in scenario.list_effects(fx.SkipPhase)] == ["next"]
    assert (scenario.count_effects(fx.StartLoad), scenario.exit_code) == (1, ExitCode.INCONCLUSIVE)


@pytest.mark.parametrize(
    ("has_earlier_stall", "second_try_s", "code"), [(False, 30, ExitCode.PASS), (True, 90, ExitCode.INCONCLUSIVE)]
)
def test_i12_recurring_stalls_need_a_long_check_after_the_search(has_earlier_stall, second_try_s, code):
    def finish_confirmation():
        scenario = start_scenario(make_cpu_search(4, 120.0, start="100%"))
        if has_earlier_stall:
            scenario.run_seconds(BASELINE_S + 3).run_seconds(1, errors=6)
        return scenario.start_load().finish_load().run_seconds(10)

    stalled_once = finish_confirmation().run_seconds(1, errors=6).finish_run()
    assert (stalled_once.list_trials()[-1].held_s, stalled_once.exit_code) == (second_try_s, ExitCode.PASS)
    stalled_each_minute = finish_confirmation().run_seconds(1, errors=6).run_seconds(60).run_seconds(1, errors=6)
    assert stalled_each_minute.finish_run().exit_code == code


@pytest.mark.parametrize(
    ("objective", "write_phases", "checks"),
    [
        (Objective(), ("cpu", "next"), 1),
        (Objective(), ("cpu",), 2),
        (Objective(), ("next",), 3),
        (Objective(0.5, 0.99), ("cpu", "next"), 3),
    ],
)
def test_check_after_a_search_serves_the_next_unless_that_is_stricter(objective, write_phases, checks):
    phases = make_search(), make_search("next", objective=objective)
    scenario = start_scenario(*phases, probe_write_phases=write_phases).start_load().finish_load().start_load()
    assert (scenario.state.step.phase, count_checks(scenario)) == ("next", checks)


def test_searches_without_a_miss_are_checked_only_before_the_first_and_after_the_last():
    scenario = start_scenario(make_search(), make_search("second"), make_search("third"))
    for _ in range(3):
        scenario.start_load().finish_load()
    assert (scenario.finish_run().exit_code, count_checks(scenario)) == (ExitCode.PASS, 2)
    assert list_outcomes(scenario, TrialPurpose.IDLE_AFTER) == [TrialOutcome.GOOD]


def test_search_with_a_miss_is_checked_before_the_next_one():
    scenario = start_scenario(make_search(), make_search("second"))
    scenario.start_load().run_seconds(3).run_seconds(1, errors=6).prove_early_end()
    scenario.start_load().finish_load().start_load()
    assert scenario.state.step.phase == "second"
    assert list_outcomes(scenario, TrialPurpose.IDLE_AFTER) == [TrialOutcome.GOOD]


def test_last_search_is_checked_also_without_an_answer():
    scenario = start_scenario(make_search(), make_search("second")).start_load().finish_load()
    while scenario.state.capacity.passed_idle or scenario.state.upcoming_steps:
        scenario.start_load().finish_load(Verdict.FAIL).run_seconds(3)
    assert list_outcomes(scenario.finish_run(), TrialPurpose.IDLE_AFTER) == [TrialOutcome.GOOD]


def test_i12_harm_that_shows_only_at_the_end_is_no_pass():
    scenario = start_scenario(make_search(), make_search("second"))
    scenario.start_load().finish_load().start_load().finish_load().run_seconds(2)
    assert scenario.finish_run(errors=1).exit_code == ExitCode.INCONCLUSIVE


def test_samples_right_after_a_search_do_not_move_the_next_ones_margins():
    scenario = start_scenario(make_search(), make_search("second"), baseline_s=2.0).start_load()
    idle_values = scenario.state.search.idle_values
    scenario.finish_load().start_load()
    assert scenario.state.search.idle_values is idle_values


def test_i10_read_only_phase_after_a_search_gets_a_baseline_without_writes():
    scenario = start_scenario(make_search(), make_fixed_phase("next"), probe_write_phases=("cpu",))
    scenario.start_load().finish_load().start_load()
    assert list_outcomes(scenario, TrialPurpose.IDLE_AFTER) == [TrialOutcome.GOOD]
    assert not any(grant.may_write for grant in scenario.list_effects(fx.GrantProbe)[-BASELINE_S:])


def test_i3_stop_during_the_last_check_is_no_pass():
    scenario = start_scenario().start_load().finish_load().run_seconds(4)
    assert scenario.state.capacity.is_checking_idle
    scenario.request_stop().report_proofs().run_seconds(12).report_cleaned()
    assert (list_outcomes(scenario, TrialPurpose.IDLE_AFTER), scenario.exit_code) == ([], ExitCode.INTERRUPTED)
