"""One trial of a capacity search: when it ends early, how it is judged, and what may follow."""

import threading
from dataclasses import replace

import pytest

from stressor.base.common.search_results import TrialOutcome
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import LoadLimit, RampStopReason
from stressor.base.model.signals import Comparison
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.capacity.state import QUIET_LIMIT_S, QUIET_S
from stressor.engine.controller.gate_margin import READY_SIGNAL
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL
from stressor.engine.controller.state import Stage
from stressor.lab.simulation.scenarios import FSYNC_GATE
from stressor.measure.workloads.base.driver import RequestGrants
from tests.support.capacity_plans import make_api_search
from tests.support.capacity_scenario import HOLD_S, NODE, make_search, start_scenario


def start_rise(**plan_changes):
    return start_scenario(make_search(start="50%"), **plan_changes).start_load().run_seconds(2)


def judge_step(scenario):
    return scenario.run_until(Stage.STARTING, Stage.CLEANING).list_trials()[1]


EARLY_ENDS = {
    "miss": (lambda run: run.run_seconds(1, timeouts=1), TrialOutcome.MISSED, "1 write to cp-1 failed"),
    "slow writes": (lambda run: run.run_seconds(4, latency_s=0.6), TrialOutcome.MARGIN, "over 500 ms for 4 s"),
    "near a gate": (lambda run: run.send_sample(0.08, source=NODE).tick(), TrialOutcome.MARGIN, FSYNC_GATE.signal),
    "unanswered readiness": (
        lambda run: run.run_seconds(4, unanswered={READY_SIGNAL}).tick(),
        TrialOutcome.MARGIN,
        "cp-1 did not answer /readyz for 4.0 s, and the gate stops the run after 6 s",
    ),
    "election": (lambda run: run.send_sample(1, LEADER_CHANGES_SIGNAL, NODE).tick(), TrialOutcome.MARGIN, "leader"),
    "load's own miss": (
        lambda run: run.send_events(ev.LoadMissed(run.at_s, 0, "a pod took 6 s")).tick(),
        TrialOutcome.MISSED,
        "a pod took 6 s",
    ),
    "harm by the load": (
        lambda run: run.send_events(ev.LoadMissed(run.at_s, 0, "a node is not ready", is_margin=True)).tick(),
        TrialOutcome.MARGIN,
        "a node is not ready",
    ),
}


@pytest.mark.parametrize("name", EARLY_ENDS)
def test_step_that_can_no_longer_be_good_ends_at_once_and_only_a_miss_or_a_stall_is_repeated(name):
    cause, outcome, detail = EARLY_ENDS[name]
    scenario = cause(start_rise())
    ended_s, (end,) = scenario.at_s, scenario.list_effects(fx.EndStep)
    trial = judge_step(scenario.prove_early_end())
    assert detail in end.reason
    assert (trial.outcome, trial.detail, trial.to_s) == (outcome, end.reason, ended_s)
    assert scenario.at_s - ended_s >= QUIET_S
    if name in ("miss", "load's own miss", "unanswered readiness"):
        assert scenario.state.search.level == trial.level
    else:
        assert scenario.state.search.level < trial.level


def test_election_is_recorded_as_the_signal_of_the_margin():
    scenario = start_rise().send_sample(1, LEADER_CHANGES_SIGNAL, NODE).tick().prove_early_end()
    assert judge_step(scenario).margin_signal == LEADER_CHANGES_SIGNAL


def test_brief_gaps_in_readiness_do_not_end_a_step():
    scenario = start_scenario().start_load()
    for _ in range(3):
        scenario.run_seconds(3, unanswered={READY_SIGNAL}).run_seconds(1)
    assert (scenario.stage, scenario.list_effects(fx.EndStep)) == (Stage.LOADING, [])


@pytest.mark.parametrize(("seconds", "outcome"), [(2, TrialOutcome.MISSED), (3, TrialOutcome.MARGIN)])
def test_server_that_stays_silent_after_the_load_turns_a_miss_into_a_margin(seconds, outcome):
    scenario = start_rise().run_seconds(1, timeouts=1, unanswered={READY_SIGNAL}).prove_early_end()
    trial = judge_step(scenario.run_seconds(seconds, unanswered={READY_SIGNAL}))
    assert trial.outcome is outcome
    assert (trial.margin_signal == READY_SIGNAL) == (outcome is TrialOutcome.MARGIN)


@pytest.mark.parametrize(("earlier_latency_s", "is_stall"), [(0.01, True), (0.7, False)])
def test_silent_server_gets_another_try_after_a_stall_but_not_after_a_queue(earlier_latency_s, is_stall):
    scenario = start_rise().run_seconds(1, latency_s=earlier_latency_s)
    scenario.run_seconds(1, timeouts=3, unanswered={READY_SIGNAL}).prove_early_end()
    trial = judge_step(scenario.run_seconds(3, unanswered={READY_SIGNAL}))
    assert (trial.outcome, trial.has_stall) == (TrialOutcome.MARGIN, is_stall)
    assert (scenario.state.search.level == trial.level) is is_stall


def test_i11_silence_after_slow_writes_does_not_make_their_margin_transient():
    scenario = start_rise().run_seconds(4, latency_s=0.6).prove_early_end()
    trial = judge_step(scenario.run_seconds(4, unanswered={READY_SIGNAL}))
    assert (trial.margin_signal, trial.is_transient) == (READY_SIGNAL, False)


def test_early_end_leaves_nothing_behind_for_the_next_step():
    scenario = start_rise().run_seconds(1, timeouts=1).prove_early_end().start_load()
    scenario.send_events(ev.LoadMissed(scenario.at_s, 0, "late report of the ended step"))
    trial = scenario.finish_load().run_until(Stage.STARTING).list_trials()[-1]
    assert (trial.outcome, trial.held_s, trial.missed) == (TrialOutcome.GOOD, 8.0, 0)


def test_i2_short_trial_has_a_shorter_deadline():
    scenario = start_rise()
    assert (scenario.state.step.hold_s, scenario.state.step.deadline_s) == (8.0, scenario.plan.steps[0].deadline_s - 8)


def test_read_only_probe_is_judged_on_its_reads():
    scenario = start_rise(probe_write_phases=()).run_seconds(1, errors=2)
    assert "2 reads to cp-1" in judge_step(scenario.prove_early_end()).detail
    assert not any(grant.may_write for grant in scenario.list_effects(fx.GrantProbe))


def test_i4_dead_probe_ends_the_step_and_the_search():
    scenario = start_scenario().start_load().run_seconds(8, is_probe_alive=False)
    scenario.report_finished(NODE, verdict=Verdict.FAIL).prove_early_end().finish_run(is_probe_alive=False)
    trial = scenario.list_trials()[-1]
    assert (trial.outcome, scenario.exit_code) == (TrialOutcome.INVALID, ExitCode.INCONCLUSIVE)
    assert "probe reported no request to cp-1" in trial.detail
    assert scenario.count_effects(fx.StartLoad) == 1


@pytest.mark.parametrize("changes", [{"skipped": 1}, {"verdict": Verdict.UNKNOWN}])
def test_i4_confirmation_without_enough_evidence_is_repeated(changes):
    scenario = start_scenario().start_load().finish_load(**changes)
    trial = judge_step(scenario)
    assert (trial.outcome, scenario.state.search.level) == (TrialOutcome.INVALID, trial.level)
    assert trial.unknown == changes.get("skipped", 0) * HOLD_S


def test_i4_load_that_ended_too_soon_confirms_nothing():
    scenario = start_scenario().start_load().run_seconds(10).report_finished(NODE).report_proofs()
    assert "for only 9 of 16 s" in judge_step(scenario).detail


def test_i4_run_with_load_that_no_guard_saw_does_not_pass():
    scenario = start_scenario().run_until(Stage.STARTING).report_created().report_finished(NODE)
    while scenario.state.arrivals_until_s is not None:
        scenario.run_seconds(1)
    scenario.report_proofs().finish_search().finish_run()
    assert scenario.exit_code == ExitCode.INCONCLUSIVE


def test_margin_before_the_load_appears_does_not_cost_the_answer():
    scenario = start_scenario().run_until(Stage.STARTING).report_created()
    scenario.run_seconds(4, unanswered={READY_SIGNAL}).tick()
    while scenario.state.arrivals_until_s is not None:
        scenario.report_proofs(NODE).run_seconds(1)
    scenario.prove_early_end().finish_search().finish_run()
    assert scenario.list_trials()[1].outcome is TrialOutcome.MARGIN
    assert scenario.exit_code == ExitCode.PASS


@pytest.mark.parametrize(
    ("metrics", "outcome"),
    [({"p99_s": 0.005}, TrialOutcome.GOOD), ({"p99_s": 0.02}, TrialOutcome.MISSED), ({}, TrialOutcome.INVALID)],
)
def test_i4_limit_of_the_load_is_met_only_by_a_measured_value(metrics, outcome):
    phase = make_search(start="50%")
    rules = replace(phase.ramp.rules, limits=(LoadLimit("p99_s", "sync p99", Comparison.ABOVE, 0.01),))
    scenario = start_scenario(replace(phase, ramp=replace(phase.ramp, rules=rules))).start_load().run_seconds(9)
    scenario.send_events(ev.LoadFinished(scenario.at_s, 0, LoadResult(NODE, Verdict.PASS, metrics=metrics)))
    assert judge_step(scenario.report_proofs()).outcome is outcome


def test_api_that_does_not_recover_ends_the_search_without_an_answer():
    scenario = start_rise().run_seconds(1, errors=1).prove_early_end()
    ended_s = scenario.at_s
    scenario.finish_run(errors=1)
    assert scenario.list_effects(fx.RecordDecision)[-1].stop.reason is RampStopReason.NOT_RECOVERED
    assert (scenario.at_s - ended_s, scenario.exit_code) == (QUIET_LIMIT_S, ExitCode.INCONCLUSIVE)


@pytest.mark.parametrize(
    ("stop", "code"),
    [
        (lambda run: run.request_stop(), ExitCode.INTERRUPTED),
        (lambda run: run.send_sample(1.0, source=NODE), ExitCode.BREACH),
    ],
)
def test_i3_stop_during_an_early_end_kills_everywhere_and_ends_the_search(stop, code):
    scenario = start_rise().run_seconds(1, timeouts=1)
    assert scenario.stage is Stage.ENDING
    assert any(isinstance(effect, fx.StopLoad) for effect in stop(scenario).last_effects)
    scenario.run_seconds(1).report_proofs(took_s=2.0)
    assert scenario.stage is Stage.ABORTING, "an answer to the step's end is no proof of the stop"
    scenario.report_proofs().run_seconds(15).report_cleaned()
    assert (scenario.count_effects(fx.StartLoad), len(scenario.list_trials()), scenario.exit_code) == (1, 1, code)


def test_i2_early_end_withdraws_the_requests_that_are_already_granted():
    scenario = start_scenario(replace(make_api_search(HOLD_S), kind="api")).start_load().run_seconds(2)
    scenario.run_seconds(1, timeouts=1)
    *_, last_grant, withdrawal = scenario.list_effects(fx.GrantRequests)
    grants = RequestGrants(lambda: last_grant.until_s - 0.5, threading.Event(), end_s=1e9)
    grants.add_grant(last_grant)
    assert (last_grant.count, grants.acquire_request()) == (98, 0)
    grants.add_grant(withdrawal)
    assert grants.acquire_request() is None
    assert scenario.prove_early_end().run_seconds(5).list_effects(fx.GrantRequests)[-1] is withdrawal
