"""One fill answers both `pods-held` and `pod-starts`, against planted limits and a healthy control."""

from dataclasses import replace

import pytest

from stressor.base.common.search_results import SearchLimit, TrialOutcome
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import Objective, Phase, RampRange, RampStopReason
from stressor.base.model.signals import Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.capacity.shared_fill import find_rate_step
from stressor.engine.signals.etcd import DB_SIZE_SIGNAL
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.replay.searches import SearchTracker
from stressor.measure.report.results.phases import evaluate_phases
from stressor.measure.report.results.search.progress import build_answer
from stressor.measure.workloads.pod_rate.spec import fit_to_etcd_space
from tests.support.journals import build_journal
from tests.support.paced_cluster import ClusterModel, PacedRun, plan_paced_phases

HELD = Phase("held", "pods_held", ("n1",), 20.0, 140.0, ramp_range=RampRange(ceiling="80%", growth="25%"))
STARTS = Phase("starts", "pod_rate", ("n1",), 20.0, 140.0, ramp_range=RampRange(growth="25%"))
SLOTS, PODS = 35, 28
MISS_S = 2.0
QUOTA_BYTES = 2**31


class SharedRun(PacedRun):
    def __init__(self, slots=SLOTS, plan=None, **model):
        self._start_plan(plan or plan_paced_phases((HELD, STARTS), slots), ClusterModel(slots=slots, **model), ("n1",))

    def list_loaded_phases(self):
        return [start.step.phase for _, start in self.list_effects(fx.StartLoad)]

    def evaluate_both(self):
        held, starts = evaluate_phases(build_journal(self.run_to_end().items))
        assert (self.finish.exit_code, held.verdict, starts.verdict) == (0, Verdict.PASS, Verdict.PASS)
        return held.capacity, starts.capacity

    def list_live_answers(self):
        tracker = SearchTracker()
        for record in build_journal(self.items).digest.records:
            tracker.apply_record(record)
        return [build_answer(search).carried for search in tracker.searches.values()]

    def run_with_slow_writes(self, count, is_reached, took_s=MISS_S):
        healthy_s = self.writes_s
        self.writes_s = [took_s] * count + healthy_s[count:]
        self.run_until(is_reached)
        self.writes_s = healthy_s


@pytest.mark.slow
@pytest.mark.parametrize("rate_per_s", [0.3, 0.45, 1.5])
def test_one_fill_gives_both_answers(rate_per_s):
    run = SharedRun(setups_per_s=rate_per_s, start_s=0.5)
    held, starts = run.evaluate_both()
    assert (held.carried, held.search.confirmed_s) == (PODS, pytest.approx(20.0))
    assert starts.carried == pytest.approx(rate_per_s, rel=0.05)
    assert starts.search.ended_by is SearchLimit.SATURATED
    assert (run.list_loaded_phases(), len(run.api.created_jobs)) == (["held"], PODS)
    assert run.list_live_answers() == [PODS, starts.carried]


def test_node_that_outruns_stressor_blames_no_component():
    _, starts = SharedRun(setups_per_s=12.0, start_s=0.25).evaluate_both()
    assert (starts.exceeded, starts.search.ended_by, starts.search.component) == (None, SearchLimit.CEILING, "")


@pytest.mark.slow
@pytest.mark.parametrize(("addresses", "loaded"), [(25, ["held"]), (8, ["held", "starts"])])
def test_answer_is_the_ready_count_if_addresses_run_out(addresses, loaded):
    run = SharedRun(addresses=addresses, setups_per_s=1.5)
    held, _ = run.evaluate_both()
    assert (held.carried, held.exceeded, run.list_loaded_phases()) == (addresses, addresses + 1, loaded)


@pytest.mark.parametrize(
    ("count", "took_s", "outcome"), [(3, MISS_S, TrialOutcome.MISSED), (6, 0.8, TrialOutcome.MARGIN)]
)
def test_i12_failure_of_the_fast_fill_is_no_limit_of_pods_held(count, took_s, outcome):
    run = SharedRun(setups_per_s=2.0)
    run.run_until(lambda: len(run.api.starts_s) >= 6)
    run.run_with_slow_writes(count, lambda: run.state.capacity.early_end_s is not None, took_s)
    held, _ = run.evaluate_both()
    assert next(trial.outcome for trial in held.search.trials if trial.step is not None) is outcome
    assert (held.carried, held.search.ended_by) == (PODS, SearchLimit.CEILING)
    assert run.list_loaded_phases()[-1] == "starts"
    assert (run.steps[0].ledger.schedule.jobs_per_s, run.steps[1].ledger.schedule.jobs_per_s) == (3, 1)


@pytest.mark.slow
def test_margin_while_the_pods_are_held_lowers_the_level():
    run = SharedRun(setups_per_s=2.0)
    run.run_until(lambda: run.state.filled_s is not None).run_for(5.0)
    run.run_with_slow_writes(6, lambda: run.state.capacity.early_end_s is not None, 0.8)
    held, _ = run.evaluate_both()
    assert held.carried < PODS


def list_paces(run):
    return [step.ledger.schedule.jobs_per_s for step in run.steps]


@pytest.mark.slow
def test_misses_while_the_pods_are_held_lower_the_level():
    run = SharedRun(setups_per_s=2.0)
    run.run_until(lambda: run.state.filled_s is not None).run_for(2.0)
    run.run_with_slow_writes(3, lambda: run.state.capacity.early_end_s is not None)
    held, _ = run.evaluate_both()
    assert held.carried < PODS
    assert not any(trial.is_pace_suspected for trial in held.search.trials)


@pytest.mark.slow
def test_level_is_not_repeated_after_a_leader_change_in_the_fill():
    run = SharedRun(setups_per_s=2.0)
    run.run_until(lambda: len(run.api.starts_s) >= 6)
    run.run_with_slow_writes(6, lambda: run.state.capacity.early_end_s is not None, 0.8)
    run.state = replace(run.state, search=replace(run.state.search, has_leader_changed=True))
    held, _ = run.evaluate_both()
    assert held.carried < PODS
    assert max(list_paces(run)[1:]) < 3


@pytest.mark.slow
def test_no_fill_repeats_the_pace_that_reached_a_margin():
    run = SharedRun(setups_per_s=2.0)
    run.run_until(lambda: len(run.api.starts_s) >= 6)
    run.run_with_slow_writes(6, lambda: run.state.capacity.early_end_s is not None, 0.8)
    _, starts = run.evaluate_both()
    assert max(list_paces(run)[1:]) < 3
    assert next(trial.outcome for trial in starts.search.trials if trial.step is not None) is TrialOutcome.MARGIN
    assert run.list_live_answers() == [PODS, starts.carried]


@pytest.mark.parametrize(("grown_mib", "has_answers"), [(34, True), (36, False)])
def test_shared_fill_ends_both_searches_at_half_of_etcds_free_quota(grown_mib, has_answers):
    size_bytes = QUOTA_BYTES - 70 * 2**20
    plan = plan_paced_phases((HELD, fit_to_etcd_space(STARTS, size_bytes, QUOTA_BYTES)), SLOTS)
    sources, periods_s = {**plan.sources, DB_SIZE_SIGNAL: ("cp",)}, {**plan.periods_s, DB_SIZE_SIGNAL: 1.0}
    run = SharedRun(plan=replace(plan, sources=sources, periods_s=periods_s), setups_per_s=2.0)
    run.run_until(lambda: len(run.api.starts_s) >= 6)
    at_s = run.clock.now_s()
    run.events.put(ev.SampleTaken(at_s, Sample(at_s, DB_SIZE_SIGNAL, "cp", size_bytes + grown_mib * 2**20)))
    results = evaluate_phases(build_journal(run.run_to_end().items))
    reasons = [decision.stop.reason for _, decision in run.list_effects(fx.RecordDecision) if decision.stop]
    assert [reason is RampStopReason.ETCD_SPACE for reason in reasons] == [not has_answers] * 2
    assert [result.verdict is Verdict.PASS for result in results] == [has_answers] * 2
    assert run.list_loaded_phases() == ["held"]


def test_i12_fill_with_more_misses_than_the_objective_allows_gives_no_rate():
    run = SharedRun(setups_per_s=2.0)
    run.state = replace(run.state, plan=replace(run.plan, search_probe_rate_per_s=9.2))
    run.run_until(lambda: len(run.api.starts_s) >= 6)
    until_s = run.clock.now_s() + 1.0
    run.run_with_slow_writes(1, lambda: run.clock.now_s() >= until_s)
    run.evaluate_both()
    assert run.list_loaded_phases()[-1] == "starts"


def test_i12_bad_idle_check_after_the_fill_withdraws_both_answers():
    run = SharedRun(setups_per_s=2.0)
    run.run_until(lambda: any(decision.stop for _, decision in run.list_effects(fx.RecordDecision)))
    run.run_with_slow_writes(2, lambda: False)
    assert [result.verdict for result in evaluate_phases(build_journal(run.items))] == [Verdict.FAIL] * 2


def test_watch_that_ends_during_the_hold_costs_no_answer():
    run = SharedRun(setups_per_s=2.0)
    run.run_until(lambda: run.state.filled_s is not None)
    run.pacer._follow_step(run.steps[0], (chunk for chunk in ()))
    run.evaluate_both()
    assert run.list_loaded_phases() == ["held"]


@pytest.mark.parametrize(
    "changes",
    [
        {"nodes": ("n2",)},
        {"needs": ("held",)},
        {"objective": Objective(0.5, 0.99)},
        {"ramp_range": RampRange(ceiling=0.5, growth="25%")},
        {"ramp_range": None},
    ],
)
def test_fill_is_slow_unless_the_next_search_allows_its_pace(changes):
    assert find_rate_step(plan_paced_phases((HELD, STARTS)), TRAITS_BY_KIND, "held").phase == "starts"
    assert find_rate_step(plan_paced_phases((HELD,)), TRAITS_BY_KIND, "held") is None
    assert find_rate_step(plan_paced_phases((HELD, replace(STARTS, **changes))), TRAITS_BY_KIND, "held") is None
