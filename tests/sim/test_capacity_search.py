"""Capacity searches under the real controller, on API models whose true capacity is known."""

import os
import random
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from functools import partial
from itertools import product

import pytest

from scripts.pages.simulated_searches import (
    DISTURBANCES,
    MAX_FALSE_PASS_SHARES,
    compute_answer_bounds,
    list_unmet_criteria,
)
from stressor.base.common.search_results import TrialOutcome
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import step_end
from stressor.engine.controller.capacity import rule as capacity_rule
from stressor.engine.controller.capacity import search as capacity_search
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.simulation.api_models import API_MODELS, ApiModel, Curve
from stressor.lab.simulation.capacity import KNEE_CORES, create_capacity_search
from stressor.lab.simulation.capacity_cluster import CapacityCluster, Interruption
from stressor.lab.simulation.capacity_runs import CONTROL_PLANE, make_capacity_plan, make_cpu_search
from stressor.lab.simulation.cluster import InvariantViolation
from stressor.measure.report.builder import build_report
from tests.support.capacity_models import (
    create_disturbed_search,
    run_search,
    simulate_disturbances,
    simulate_search,
    summarize_disturbance,
    summarize_outcomes,
)
from tests.support.capacity_plans import KNEE_RANGES, SHORT_HOLD_S, create_model_search, make_short_plan
from tests.support.checkpoints import load_checkpoint, save_checkpoint
from tests.support.seeded_clusters import to_journal

HEALTHY_MODELS = [name for name, model in API_MODELS.items() if model.has_capacity and not model.stalls_above_knee]


@pytest.mark.parametrize("cores", [2, 128])
@pytest.mark.parametrize("model", [name for name, model in API_MODELS.items() if model.is_quiet])
def test_short_search_fires_no_gate_and_answers_on_a_quiet_cluster(model, cores):
    api = replace(API_MODELS[model], knee=0.7)
    plan = make_capacity_plan(make_cpu_search(cores, 2 * SHORT_HOLD_S, start="60%"), servers=CONTROL_PLANE[:1])
    outcome = run_search(CapacityCluster(cores, random.Random(cores), plan, api=api))
    assert (outcome.has_answer, outcome.has_gate_fired) == (True, False)
    lowest, highest = compute_answer_bounds(model, "cpu")
    assert lowest <= outcome.share <= highest


@pytest.mark.slow
@pytest.mark.parametrize("resource", KNEE_RANGES)
@pytest.mark.parametrize("model", HEALTHY_MODELS)
def test_answer_is_near_the_true_capacity_and_no_gate_fires(model, resource):
    outcome = simulate_search(model, resource, seed=1)
    assert (outcome.has_answer, outcome.has_gate_fired) == (True, False)
    lowest, highest = compute_answer_bounds(model, resource)
    assert lowest <= outcome.share <= highest


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "resource"), list(enumerate(KNEE_RANGES)))
@pytest.mark.parametrize("model", MAX_FALSE_PASS_SHARES)
def test_i12_cluster_without_capacity_gets_no_answer(model, resource, seed):
    outcome = simulate_search(model, resource, seed)
    assert (outcome.has_answer, outcome.has_gate_fired) == (False, False)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, 4, 5])
def test_one_stall_or_slow_fsync_changes_the_answer_and_the_duration_little(seed):
    for disturbance, outcome in simulate_disturbances(seed).items():
        assert outcome.is_unaffected, disturbance


@pytest.mark.slow
@pytest.mark.parametrize(("disturbance", "length_s"), [("stall", 4.5), ("slow fsync", 0.4)])
def test_disturbance_under_load_reaches_a_margin_and_the_level_gets_another_try(disturbance, length_s):
    sim = create_disturbed_search(disturbance, seed=17, duration_s=0.0)
    sim.single_stall = Interruption(100.0, length_s)
    assert run_search(sim).share == 1.0
    trials = [item.trial for _, item in sim.history if isinstance(item, fx.RecordDecision) and item.trial]
    assert [trial.outcome for trial in trials if not trial.is_good] == [TrialOutcome.MARGIN]


def test_simulation_catches_a_rule_that_always_repeats_a_margin(monkeypatch):
    monkeypatch.setattr(capacity_rule._Search, "_allow_repeat_of_margin", lambda *_: True)
    with pytest.raises(InvariantViolation, match="had reached a safety margin"):
        simulate_search("sharp knee", "memory", seed=2)


def test_simulation_catches_a_backlog_of_two_seconds(monkeypatch):
    monkeypatch.setattr(capacity_search, "compute_max_in_flight", lambda rate_per_s, *_: round(2 * rate_per_s))
    with pytest.raises(InvariantViolation, match="requests in flight"):
        simulate_search("sharp knee", "api", seed=0)


def test_i12_report_fails_a_cluster_that_is_unhealthy_at_idle():
    sim = create_model_search(API_MODELS["unhealthy at idle"], "cpu", 1)
    assert sim.run() == ExitCode.FAILED
    report = build_report(to_journal(sim))
    assert (report.exit_code, [phase.verdict for phase in report.phases]) == (ExitCode.FAILED, [Verdict.FAIL])


def simulate_overload():
    plan = make_short_plan(make_cpu_search(4, 4 * SHORT_HOLD_S, start="100%"))
    return CapacityCluster(1, random.Random(1), plan, api=ApiModel(Curve.SHARP, knee=0.8)).run()


@pytest.mark.slow
def test_overload_fires_a_gate_only_without_the_early_end(monkeypatch):
    assert simulate_overload() == ExitCode.PASS
    monkeypatch.setattr(step_end, "end_step", lambda state, at_s, reason: (state, ()))
    assert simulate_overload() == ExitCode.BREACH


@pytest.mark.slow
def test_report_of_the_demo_passes_with_the_knee_between_its_bounds():
    sim = create_capacity_search("r1")
    assert sim.run() == ExitCode.PASS
    report = build_report(to_journal(sim))
    capacity = report.phases[0].capacity
    assert (report.exit_code, bool(sim.ended_steps)) == (ExitCode.PASS, True)
    assert 0.9 * KNEE_CORES < capacity.carried <= KNEE_CORES < capacity.exceeded


@pytest.mark.evidence
@pytest.mark.timeout(0)
def test_evidence_capacity_sim(record):
    """On the same commit, the next call resumes after the last finished row.

    STRESSOR_SIM_COUNT is the seeds for each resource. Models without stalls or faults get a quarter.
    """
    count = int(os.environ["STRESSOR_SIM_COUNT"])
    folder, name = resolve_lab_paths().cache / "evidence", f"capacity-sim-{count}"
    done = load_checkpoint(folder, name)
    with ProcessPoolExecutor() as pool:
        for (number, resource), model in product(enumerate(KNEE_RANGES), API_MODELS):
            if f"{resource}, {model}" not in done:
                # With the same seeds, all resources would have the same stalls and errors in their idle checks.
                seeds = range(number * count, (number + 1) * count, 4 if API_MODELS[model].is_quiet else 1)
                outcomes = list(pool.map(partial(simulate_search, model, resource), seeds))
                done[f"{resource}, {model}"] = summarize_outcomes(model, resource, outcomes)
                save_checkpoint(folder, name, done)
        searches = list(pool.map(simulate_disturbances, range(count)))
    result = {"rows": list(done.values()), "disturbances": []}
    for disturbance in DISTURBANCES:
        result["disturbances"].append(summarize_disturbance(disturbance, [search[disturbance] for search in searches]))
    record(result)
    assert list(list_unmet_criteria(result)) == []
