"""The watch of the idle cluster before, during and after a capacity search."""

import pytest

from stressor.base.common.search_results import TrialOutcome, TrialPurpose
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective
from stressor.engine.controller import effects as fx
from stressor.engine.controller.state import Stage
from tests.support.capacity_plans import make_fixed_phase
from tests.support.capacity_scenario import make_search, start_scenario

BASELINE_S = 6


def list_outcomes(scenario, purpose):
    return [trial.outcome for trial in scenario.list_trials() if trial.purpose is purpose]


def count_checks(scenario):
    return sum(decision.text.startswith("checking") for decision in scenario.list_effects(fx.RecordDecision))


def test_healthy_search_passes_between_two_checks():
    scenario = start_scenario().finish_search().finish_run()
    purposes = [trial.purpose for trial in scenario.list_trials()]
    assert purposes == [TrialPurpose.IDLE_BEFORE, *[TrialPurpose.CONFIRM] * 3, TrialPurpose.IDLE_AFTER]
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
    assert list_outcomes(scenario, TrialPurpose.IDLE_BEFORE) == [outcome]
    assert (scenario.count_effects(fx.StartLoad), scenario.exit_code) == (0, code)


def test_one_burst_of_errors_only_makes_the_watch_longer():
    (watch,) = start_scenario().run_seconds(BASELINE_S + 3).run_seconds(1, errors=5).start_load().list_trials()
    assert (watch.outcome, watch.held_s) == (TrialOutcome.GOOD, 8 + 91)
    assert [stall.length_s for stall in watch.stalls] == [1.0]


def test_i12_cluster_that_neither_earns_credit_nor_gets_into_debt_is_inconclusive():
    scenario = start_scenario()
    while not scenario.list_trials():
        scenario.run_seconds(BASELINE_S + 3).run_seconds(1, errors=1).run_seconds(5)
    (watch,) = scenario.finish_run().list_trials()
    assert (watch.outcome, watch.held_s, scenario.exit_code) == (TrialOutcome.INVALID, 160, ExitCode.INCONCLUSIVE)


def test_failed_check_skips_the_phases_that_need_the_search():
    scenario = start_scenario(make_search(), make_fixed_phase("next", ("cpu",))).finish_run(errors=1)
    skips = [(skip.phase, skip.has_failed) for skip in scenario.list_effects(fx.SkipPhase)]
    assert (skips, scenario.exit_code) == ([("cpu", True), ("next", False)], ExitCode.FAILED)


@pytest.mark.parametrize("loaded_steps", [0, 3])
def test_phase_without_an_idle_check_gets_no_load_after_a_failed_one(loaded_steps):
    scenario = start_scenario(make_search(), make_fixed_phase("next"))
    if loaded_steps:
        scenario.finish_search().run_seconds(2)
    skip = scenario.finish_run(errors=1).list_effects(fx.SkipPhase)[-1]
    assert (skip.phase, scenario.count_effects(fx.StartLoad)) == ("next", loaded_steps)
    assert "not well without load" in skip.reason


def test_i12_next_search_does_not_start_on_the_debt_of_the_first():
    scenario = start_scenario(make_search(), make_search("second")).run_until(Stage.COOLING, errors=1).finish_run()
    assert (scenario.count_effects(fx.StartLoad), scenario.exit_code) == (0, ExitCode.FAILED)


def test_i12_cluster_that_is_unwell_afterwards_has_no_answer_for_later_phases():
    scenario = start_scenario(make_search(), make_fixed_phase("next", ("cpu",))).finish_search()
    scenario.run_seconds(2).finish_run(errors=1)
    assert list_outcomes(scenario, TrialPurpose.IDLE_AFTER) == [TrialOutcome.MISSED]
    assert [skip.phase for skip in scenario.list_effects(fx.SkipPhase)] == ["next"]
    assert (scenario.count_effects(fx.StartLoad), scenario.exit_code) == (3, ExitCode.FAILED)


@pytest.mark.parametrize(("errors", "steps", "code"), [(0, 4, ExitCode.PASS), (1, 1, ExitCode.FAILED)])
def test_i12_lower_level_follows_a_miss_only_if_the_idle_cluster_does_not_miss(errors, steps, code):
    scenario = start_scenario().start_load().run_seconds(3).run_seconds(1, errors=6).prove_early_end().run_seconds(13)
    assert scenario.state.capacity.is_checking_idle
    scenario.run_seconds(40, errors=errors)
    if not errors:
        assert scenario.finish_search().state.search.level < scenario.list_trials()[1].level
    assert (scenario.finish_run().exit_code, scenario.count_effects(fx.StartLoad)) == (code, steps)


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
    scenario = start_scenario(*phases, probe_write_phases=write_phases).finish_search().start_load()
    assert (scenario.state.step.phase, count_checks(scenario)) == ("next", checks)


def test_answer_waits_for_a_later_watch_only_while_the_run_lacks_credit():
    scenario = start_scenario(*(make_search(name) for name in "abcd"))
    for _ in range(4):
        scenario.finish_search()
    decisions = scenario.finish_run().list_effects(fx.RecordDecision)
    assert [decision.stop.skips_idle_check for decision in decisions if decision.stop] == [True, True, False, False]
    assert (list_outcomes(scenario, TrialPurpose.IDLE_AFTER), scenario.exit_code) == ([TrialOutcome.GOOD] * 2, 0)


def test_last_search_is_checked_also_without_an_answer():
    scenario = start_scenario(make_search(), make_search("second")).finish_search()
    while scenario.count_search_ends() < 2:
        scenario.start_load().finish_load(Verdict.FAIL).run_seconds(3)
    assert list_outcomes(scenario.finish_run(), TrialPurpose.IDLE_AFTER) == [TrialOutcome.GOOD]


def test_i12_harm_that_shows_only_at_the_end_is_no_pass():
    scenario = start_scenario(make_search(), make_search("second"))
    scenario.finish_search().finish_search().run_seconds(2)
    assert scenario.finish_run(errors=1).exit_code == ExitCode.FAILED


def test_samples_right_after_a_search_do_not_move_the_next_ones_margins():
    scenario = start_scenario(make_search(), make_search("second"), baseline_s=2.0).start_load()
    idle_values = scenario.state.search.idle_values
    scenario.finish_load().start_load()
    assert scenario.state.search.idle_values is idle_values


def test_i10_read_only_phase_after_a_search_gets_a_baseline_without_writes():
    scenario = start_scenario(make_search(), make_fixed_phase("next"), probe_write_phases=("cpu",))
    scenario.finish_search().start_load()
    assert list_outcomes(scenario, TrialPurpose.IDLE_AFTER) == [TrialOutcome.GOOD]
    assert not any(grant.may_write for grant in scenario.list_effects(fx.GrantProbe)[-BASELINE_S:])


def test_i3_stop_during_the_last_check_is_no_pass():
    scenario = start_scenario().finish_search().run_seconds(4)
    assert scenario.state.capacity.is_checking_idle
    scenario.request_stop().report_proofs().run_seconds(12).report_cleaned()
    assert (list_outcomes(scenario, TrialPurpose.IDLE_AFTER), scenario.exit_code) == ([], ExitCode.INTERRUPTED)
