"""The pod start rate against simulated nodes whose true rate is known."""

import random
from dataclasses import replace
from itertools import pairwise

import pytest

from stressor.base.common.search_results import SearchLimit, TrialOutcome
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampRange
from stressor.engine.controller.schedule import validate_plan
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.replay.searches import SearchTracker
from stressor.measure.report.results.search.headline import build_resource_line, describe_limit
from stressor.measure.report.results.search.progress import describe_answer
from tests.support import paced_cluster
from tests.support.journals import build_journal
from tests.support.paced_cluster import ClusterModel, PacedRun, plan_paced_phase

SEARCH = {"hold_s": 120.0, "deadline_s": 240.0, "ramp_range": RampRange(), "nodes": ("n1",)}
RATES = (0.2, 1.0, 2.0)


def build_unsteady_node(rate, seed):
    """Set-up times vary by 20%, and one pod in 40 takes 2 to 3 s longer."""
    rng = random.Random(seed)

    class Node(ClusterModel):
        def __getattribute__(self, name):
            if name == "setups_per_s":
                return rate / rng.lognormvariate(-0.02, 0.2)
            if name == "start_s":
                return rng.uniform(0.5, 1.5) + (rng.uniform(2, 3) if rng.random() < 1 / 40 else 0)
            return super().__getattribute__(name)

    return Node()


def start_search(model, **changes):
    return PacedRun("pod_rate", model, **{**SEARCH, **changes})


def finish(run):
    result = run.run_to_end().evaluate()
    assert (run.finish.exit_code, result.verdict) == (0, Verdict.PASS), result.reasons
    return result


def measure_fill(model):
    """Return the rate when the fill ends. The pod lists and the drain take most of a simulation's time."""
    run = start_search(model)
    run.has_lists = False
    run.run_until(lambda: run.steps and run.steps[0].ledger.filled_s is not None)
    step = run.steps[0]
    return step.pacing.build_metrics(step.ledger, "n1")["pod_starts_per_s"]


def describe_row(result):
    line = build_resource_line(result)
    return f"{line.amount} {line.detail}"


def count_load_trials(result):
    return sum(trial.step is not None for trial in result.capacity.search.trials)


@pytest.mark.slow
@pytest.mark.parametrize("rate", RATES)
def test_one_fill_finds_the_rate_of_an_unsteady_node(rate):
    result = finish(start_search(build_unsteady_node(rate, seed=1)))
    assert result.capacity.carried == pytest.approx(rate, rel=0.15)
    assert count_load_trials(result) == 1


@pytest.mark.evidence
@pytest.mark.timeout(900)
@pytest.mark.parametrize("rate", RATES)
def test_evidence_95_of_100_answers_are_within_15_percent(rate):
    answers = [measure_fill(build_unsteady_node(rate, seed)) for seed in range(100)]
    accurate = sum(abs(answer / rate - 1) <= 0.15 for answer in answers)
    print(f"{rate:g} pods/s: {accurate} of 100 within 15%, from {min(answers):g} to {max(answers):g}")
    assert accurate >= 95


@pytest.mark.slow
def test_node_with_a_queue_is_the_limit_and_its_start_times_are_given():
    result = finish(start_search(ClusterModel(setups_per_s=0.5), params={"ready_within_s": 4}))
    assert result.capacity.search.ended_by is SearchLimit.SATURATED
    assert describe_row(result).startswith("0.5 pods/s on n1 (this node only); the node starts no more; median start 7")
    times = result.capacity.search.start_times
    # The four lone pods, and the first that has no queue before it.
    assert (times.timely_pods, times.limit_s) == (5, 4.0)
    assert "network plug-in" in describe_limit(result)
    assert "(scheduler: 0 " in describe_limit(result)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("model", "ceiling", "low", "high", "cause"),
    [
        (ClusterModel(setups_per_s=10.0, start_s=0.5), None, 2.7, 3.0, "stressor's ceiling ended the search"),
        (ClusterModel(setups_per_s=10.0, start_s=2.0), None, 1.4, 2.0, "limited by the pods in flight"),
        (ClusterModel(creations_per_s=1.0, start_s=0.5), None, 0.9, 1.0, "limited by the Job controller"),
        (ClusterModel(bindings_per_s=0.5, start_s=0.5), None, 0.45, 0.55, "limited by scheduler"),
        (ClusterModel(), 0.5, 0.45, 0.5, "stressor's ceiling ended the search"),
    ],
)
def test_fast_node_gives_at_least_and_names_the_limit(model, ceiling, low, high, cause):
    result = finish(start_search(model, ramp_range=RampRange(0.2, ceiling)))
    assert low <= result.capacity.carried <= high
    assert describe_row(result).startswith("at least ")
    assert cause in describe_row(result)


@pytest.mark.slow
def test_provisional_answer_is_that_of_the_report():
    run = start_search(ClusterModel(setups_per_s=1.0, slots=30))
    capacity, tracker = finish(run).capacity, SearchTracker()
    for record in build_journal(run.items).digest.records:
        tracker.apply_record(record)
    assert describe_answer(tracker.searches["p"]).startswith(f"{capacity.carried:g} pods/s; the node starts no more")


@pytest.mark.slow
def test_one_stuck_pod_decides_nothing():
    delays_s = iter([1.0, 60.0])

    class Node(ClusterModel):
        def __getattribute__(self, name):
            return next(delays_s, 1.0) if name == "start_s" else super().__getattribute__(name)

    result = finish(start_search(Node(setups_per_s=1.0)))
    assert result.capacity.carried == pytest.approx(1.0, rel=0.05)
    assert "slowest over 20 s" in describe_row(result)


@pytest.mark.slow
def test_pods_beyond_the_nodes_addresses_are_no_starts():
    result = finish(start_search(ClusterModel(setups_per_s=1.0, addresses=40)))
    assert result.capacity.carried == pytest.approx(1.0, rel=0.1)
    times = result.search.start_times
    assert (times.pods, times.timely_pods, times.slowest_s is None) == (40, 40, False)
    assert result.has_finding("pod-addresses-exhausted")
    assert not result.has_finding("fill-limited")


@pytest.mark.slow
def test_pods_whose_sandbox_fails_for_another_reason_are_late(monkeypatch):
    monkeypatch.setattr(paced_cluster, "NO_ADDRESS_EVENT", "Failed to create pod sandbox: too many open files")
    result = finish(start_search(ClusterModel(setups_per_s=1.0, addresses=12)))
    assert (result.search.start_times.slowest_s, result.first_failure.code) == (None, "pods-not-started")


@pytest.mark.slow
def test_pod_that_was_stuck_before_the_addresses_ran_out_is_late():
    delays_s = iter([1.0, 60.0])

    class Node(ClusterModel):
        def __getattribute__(self, name):
            return next(delays_s, 1.0) if name == "start_s" else super().__getattribute__(name)

    times = finish(start_search(Node(setups_per_s=1.0, addresses=12))).search.start_times
    assert (times.pods - times.timely_pods, times.slowest_s) == (1, None)


def test_node_that_starts_no_pod_fails():
    result = start_search(ClusterModel(addresses=0)).run_to_end().evaluate()
    assert (result.verdict, result.capacity.carried) == (Verdict.FAIL, None)
    assert "network plug-in" in result.findings[0].advice


def test_full_node_gets_no_answer_and_says_why():
    result = start_search(ClusterModel(slots=1)).run_to_end().evaluate()
    assert result.verdict is Verdict.UNKNOWN
    assert "no free pod slots" in result.reasons[0]


@pytest.mark.slow
def test_fill_is_repeated_more_slowly_if_the_api_misses_its_objective():
    run = start_search(ClusterModel(setups_per_s=2.0))

    def miss_above_one_start_a_second():
        now_s = run.clock.now_s()
        is_overloaded = sum(now_s - 10 < at_s for at_s in run.api.starts_s) > 12 and now_s % 4 < 1
        run.writes_s = [0.015] * 5 + [1.5 if is_overloaded else 0.015]

    result = finish(run.run_until(miss_above_one_start_a_second))
    capacity = result.capacity
    assert capacity.search.trials[1].outcome is TrialOutcome.MISSED
    assert 0.7 <= capacity.carried <= 1.25 < capacity.exceeded <= 2.0
    assert "limited by the API" in describe_limit(result)


@pytest.mark.slow
def test_two_misses_repeat_a_fill_that_is_too_short_for_them():
    run = start_search(ClusterModel(slots=40))
    for pods in (8, 20):
        run.run_until(lambda pods=pods: len(run.api.starts_s) >= pods and run.clock.now_s() % 1 == 0)
        run.writes_s = [1.5] + [0.015] * 5
        run.run_for(1.0).writes_s = [0.015] * 6
    fills = [trial for trial in finish(run).capacity.search.trials if trial.step is not None]
    assert [(fill.total_missed, fill.level) for fill in fills] == [(2, fills[0].level), (0, fills[0].level)]


@pytest.mark.slow
@pytest.mark.parametrize(("rate", "pods"), [(2.0, 88), (0.5, 61)])
def test_fill_stops_at_four_fifths_of_the_slots_or_after_its_hold(rate, pods):
    run = start_search(ClusterModel(setups_per_s=rate))
    finish(run)
    assert run.api.most_on_a_node == pytest.approx(pods, rel=0.03)
    assert run.api.created_jobs[-1][0] - run.api.created_jobs[0][0] <= 120


@pytest.mark.slow
@pytest.mark.parametrize("rate", [0.3, 3.0])
@pytest.mark.parametrize("deadline_s", [195.0, 240.0])
def test_pods_end_in_turn_before_the_deadline_if_nothing_deletes_them(rate, deadline_s):
    run = start_search(ClusterModel(setups_per_s=rate), deadline_s=deadline_s)
    run.run_until(lambda: run.steps and run.steps[0].ledger.filled_s is not None)
    ends_s = sorted(pod.end_s for pod in run.api.pods)
    assert ends_s[-1] <= run.state.load_since_s + deadline_s - 25
    assert ends_s[-1] - ends_s[0] >= 40
    assert max(later - earlier for earlier, later in pairwise(ends_s)) < 5


@pytest.mark.slow
def test_two_workers_give_their_total():
    result = finish(start_search(ClusterModel(setups_per_s=0.5), nodes=("n1", "n2")))
    assert result.capacity.carried == pytest.approx(1.0, rel=0.1)
    assert describe_row(result).split()[2:5] == ["on", "n1,", "n2;"]


@pytest.mark.parametrize(("ceiling", "highest"), [(None, 3.0), (20, 3.0), (1.5, 1.5), (0.1, 0.1)])
def test_released_ceiling_caps_the_rate(ceiling, highest):
    plan = plan_paced_phase("pod_rate", **{**SEARCH, "ramp_range": replace(SEARCH["ramp_range"], ceiling=ceiling)})
    assert validate_plan(plan, TRAITS_BY_KIND) == ()
    ramp = plan.ramps["p"]
    assert (ramp.levels[0].value, ramp.levels[ramp.rules.first_level].value) == (0.1, highest)
    assert {step.deadline_s for step in plan.steps} == {240.0}
