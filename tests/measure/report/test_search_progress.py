"""What a capacity search shows while it runs: the live screen, `status`, the progress lines and the live metrics."""

import io
from dataclasses import replace

import pytest

from stressor.base.common.search_results import IDLE_LEVEL, SearchTrial, TrialOutcome, TrialPurpose
from stressor.base.model.plans import RampStop, RampStopReason
from stressor.engine.controller import effects as fx
from stressor.engine.controller.capacity.duration import estimate_search_s, estimate_trial_s
from stressor.engine.controller.machine import handle_event, start_run
from stressor.engine.journal.records import JournalRecord
from stressor.engine.journal.writer import encode_value
from stressor.load.run.progress import MissReporter, ProgressPrinter
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.live.duration import ENDING_S
from stressor.measure.report.live.requests import LiveRequests
from stressor.measure.report.live.tui.render import Viewport, render_frame
from stressor.measure.report.live.tui.state import DashboardState
from stressor.measure.report.replay.searches import SearchTracker
from stressor.measure.report.results.search.progress import describe_answer
from stressor.track.exporter.families import MetricFamilies
from stressor.track.exporter.request_metrics import add_live_request_metrics, add_phase_request_metrics
from tests.support.fitting_cluster import FittingCluster
from tests.support.journals import HEADER
from tests.support.search_runs import build_search_journal, build_search_report, list_records, simulate
from tests.support.status import render_status


def list_records_until(at_s):
    return [record for record in list_records("limited") if record.t <= at_s]


def replay_dashboard(at_s):
    dashboard = DashboardState()
    dashboard.apply_records(list_records_until(at_s))
    return dashboard


def render_screen(at_s):
    return "\n".join(line.text for line in render_frame(HEADER, replay_dashboard(at_s), at_s, Viewport()))


def replay_progress(scenario):
    cluster, output, miss_lines = simulate(scenario), io.StringIO(), []
    observers = (ProgressPrinter(0.0, screen=output), MissReporter(LiveRequests(), 0.0, miss_lines.append))
    state, _ = start_run(cluster.plan, TRAITS_BY_KIND)
    for family, event in cluster.history:
        if family == "event":
            state, effects = handle_event(state, event)
            for observer in observers:
                observer.observe_event(state, event, effects)
    return output.getvalue().splitlines(), miss_lines


def sum_by_result(families):
    totals = {}
    for family in families.collect():
        for sample in family.samples:
            result = sample.labels.get("result", "worst period")
            totals[result] = totals.get(result, 0) + sample.value
    return totals


@pytest.mark.slow
def test_screen_shows_the_idle_check_the_range_and_earlier_answers():
    cpu, memory = (phase.capacity for phase in build_search_report("limited").phases)
    confirmation = cpu.search.trials[-1]
    assert "PHASE 1/2 cpu  checking the idle cluster" in render_screen(8.0)
    confirming = render_screen(confirmation.to_s - 1)
    assert f"confirming {confirmation.value:g} cores" in confirming
    assert f"bad at {cpu.exceeded:g} cores" in confirming
    assert "MISSED" not in confirming
    assert f"done  cpu {cpu.carried:g} cores" in render_screen(memory.search.trials[1].to_s)


@pytest.mark.parametrize("at_s", [8.0, 50.0, 90.0])
def test_remaining_time_is_near_the_real_one_and_far_below_the_plan(at_s):
    """The estimate counts on one fill, so this run has no memory search that must retreat."""
    cluster, dashboard = simulate("reads"), DashboardState()
    dashboard.apply_records([record for record in list_records("reads") if record.t <= at_s])
    estimate_s = dashboard.estimate_remaining(at_s).run_s - ENDING_S  # The simulator ends at once.
    assert 0.4 < estimate_s / (cluster.ended_s - at_s) < 2.5
    assert estimate_s < sum(step.warm_up_s + step.hold_s for step in cluster.plan.steps) / 3


def test_time_left_counts_no_idle_check_that_searches_share():
    plan = simulate("limited").plan
    dashboard = replay_dashboard(8.0)
    cpu, memory = dashboard.searches.searches.values()
    alone_s = cpu.estimate_remaining_s(8.0) + estimate_search_s(memory.ramp, memory.step)
    check_s = estimate_trial_s(plan.ramps["memory"], memory.step, TrialPurpose.IDLE_BEFORE, IDLE_LEVEL)
    assert dashboard.estimate_remaining(8.0).run_s == pytest.approx(alone_s - check_s + ENDING_S)


def test_time_left_before_a_search_begins_is_the_plans_estimate():
    plan = simulate("limited").plan
    for phase, search in replay_dashboard(0.0).searches.searches.items():
        first = next(step for step in plan.steps if step.phase == phase)
        assert search.estimate_remaining_s(0.0) == pytest.approx(estimate_search_s(plan.ramps[phase], first))


@pytest.mark.slow
@pytest.mark.parametrize("has_vegeta", [True, False])
def test_every_kind_has_a_provisional_answer_from_its_journal_records(tmp_path, monkeypatch, has_vegeta):
    cluster = FittingCluster(tmp_path).install(monkeypatch)
    if not has_vegeta:
        del cluster.tools["vegeta"]
    plan, tracker = cluster.fit().source.plan, SearchTracker()
    tracker.set_plan(plan)
    # A fill's answer needs its start times too; test_start_rate.py covers it.
    del tracker.searches["pod-starts"]
    for phase, search in tracker.searches.items():
        level, step = len(search.ramp.levels) - 1, search.step
        value = search.ramp.levels[level].value
        trial = SearchTrial(TrialPurpose.CONFIRM, level, value, TrialOutcome.GOOD, achieved=value, step=step.index)
        idle = SearchTrial(TrialPurpose.IDLE_AFTER, IDLE_LEVEL, 0.0, TrialOutcome.GOOD)
        tracker.apply_record(JournalRecord(0.0, "effect.StartLoad", {"step": encode_value(step)}))
        assert search.started_steps[0].params == step.params
        stop = RampStop(RampStopReason.CEILING, "it reached its ceiling", level)
        tracker.apply_effect(fx.RecordDecision(phase, "", stop=stop, trial=trial), 1.0)
        tracker.apply_effect(fx.RecordDecision(phase, "", trial=idle), 2.0)
        is_capped = phase == "api" and not has_vegeta
        at_ceiling = "all the CPU that was free" if phase == "cpu" else "stressor's ceiling ended the search"
        assert ("could not produce more" if is_capped else at_ceiling) in describe_answer(search)


def test_status_shows_the_trial_and_not_the_spare_steps():
    journal = build_search_journal("limited", records=list_records_until(35.0))
    text = " ".join(render_status(journal, 35.0).split())
    assert "cpu: trial 2: rising to 3.92 cores; good at 3.12 cores, ceiling 8 cores; about" in text
    assert "at most" not in text
    assert not build_search_report("limited").search_status


def test_progress_has_few_lines_and_each_answer_before_the_next_search():
    lines, miss_lines = replay_progress("limited")
    cpu, memory = (phase.capacity for phase in build_search_report("limited").phases)
    answer = next(n for n, line in enumerate(lines) if f"ANSWER cpu (provisional): {cpu.carried:g} cores" in line)
    assert not any("search memory" in line for line in lines[:answer])
    # One line for each trial, one for its early end, and at most eight around each search.
    trials = (*cpu.search.trials, *memory.search.trials)
    assert len(lines) <= len(trials) + sum(not trial.is_good for trial in trials) + 2 * 8
    assert not miss_lines


def test_i12_progress_reports_an_outage_and_the_proofs_of_a_stop():
    assert replay_progress("outage")[1]
    lines, _ = replay_progress("gate")
    assert {line.split()[3] for line in lines if "  proof  " in line} == {"cp-1", "cp-2", "cp-3"}
    assert not any("ANSWER" in line for line in lines)


@pytest.mark.parametrize(("scenario", "is_incident"), [("limited", False), ("outage", True), ("unhealthy", True)])
def test_live_counters_never_fall_and_count_only_incidents_as_misses(scenario, is_incident):
    requests, previous = LiveRequests(), {}
    for record in list_records(scenario):
        requests.apply_record(record)
        if record.kind == "event.ProbeMeasured":
            families = MetricFamilies()
            add_live_request_metrics(families, {}, requests, 0.0)
            totals = sum_by_result(families)
            assert all(totals[name] >= count for name, count in previous.items() if name != "worst period")
            previous = totals
    assert (previous["failed"] + previous["slow"] > 0) is is_incident
    assert ("worst period" in previous) is is_incident
    assert ("expected" in previous) is not is_incident


def test_finished_run_exports_the_searches_misses_as_expected():
    families = MetricFamilies()
    add_phase_request_metrics(families, {}, build_search_report("limited").phases)
    totals = sum_by_result(families)
    assert totals["expected"] > 0 == totals["failed"] + totals["slow"]


def test_time_left_counts_the_time_that_a_level_takes_to_wind_down():
    plan = simulate("limited").plan
    ramp = replace(
        plan.ramps["cpu"], levels=tuple(replace(level, wind_down_s=30.0) for level in plan.ramps["cpu"].levels)
    )
    tracker = SearchTracker()
    tracker.apply_record(JournalRecord(0.0, "note.Plan", encode_value(replace(plan, ramps={"cpu": ramp}))))
    assert tracker.searches["cpu"].estimate_remaining_s(0.0) == pytest.approx(
        estimate_search_s(ramp, plan.steps[0], is_alone=True)
    )
