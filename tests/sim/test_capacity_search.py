"""Capacity searches under the real controller, on API models whose true capacity is known."""

import os
import random
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from functools import partial
from itertools import product

import pytest

from stressor.controller import step_end
from stressor.errors import ExitCode
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.simulation.api_models import API_MODELS, ApiModel, Curve
from stressor.lab.simulation.capacity import KNEE_CORES, create_capacity_search
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import (
    CONTROL_PLANE,
    KNEE_RANGES,
    SHORT_HOLD_S,
    create_model_search,
    make_capacity_plan,
    make_cpu_search,
    make_short_plan,
)
from stressor.model import Verdict
from stressor.report.builder import build_report
from tests.sim.test_search import to_journal
from tests.support.capacity_models import list_unmet_criteria, run_search, simulate_search, summarize_outcomes
from tests.support.checkpoints import load_checkpoint, save_checkpoint


@pytest.mark.parametrize("cores", [2, 128])
@pytest.mark.parametrize("model", API_MODELS)
def test_short_search_fires_no_gate_and_answers_on_a_quiet_cluster(model, cores):
    api = replace(API_MODELS[model], knee=0.7)
    plan = make_capacity_plan(make_cpu_search(cores, 2 * SHORT_HOLD_S, start="60%"), servers=CONTROL_PLANE[:1])
    outcome = run_search(CapacityCluster(cores, random.Random(cores), plan, api=api))
    assert not outcome.has_gate_fired
    assert outcome.has_answer or not api.is_quiet
    assert outcome.share is None or 0.75 <= outcome.share <= 1.05


@pytest.mark.slow
@pytest.mark.parametrize(
    ("model", "resource", "lowest_share"),
    [
        ("sharp knee", "cpu", 0.9),
        ("sharp knee", "memory", 0.5),
        ("soft knee", "cpu", 0.7),
        ("no knee", "memory", 1.0),
        ("80 ms link", "cpu", 0.9),
        ("stall every five minutes", "cpu", 0.7),
    ],
)
def test_answer_is_near_the_true_capacity_and_no_gate_fires(model, resource, lowest_share):
    outcome = simulate_search(model, resource, seed=1)
    assert (outcome.has_answer, outcome.has_gate_fired) == (True, False)
    assert lowest_share <= outcome.share <= 1.05


@pytest.mark.parametrize("model", [pytest.param("stall every minute", marks=pytest.mark.slow), "unhealthy at idle"])
def test_i12_cluster_without_capacity_gets_no_answer(model):
    outcome = simulate_search(model, "memory", seed=2)
    assert (outcome.has_answer, outcome.has_gate_fired) == (False, False)


@pytest.mark.slow
def test_i12_lower_level_is_not_confirmed_between_two_stalls():
    """With this seed, stalls fail four confirmations, and the fifth has none."""
    assert not simulate_search("stall every minute", "api", seed=6).has_answer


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
    """On the same commit, the next call resumes after the last finished row."""
    seeds = range(int(os.environ["STRESSOR_SIM_COUNT"]))
    folder, name = resolve_lab_paths().cache / "evidence", f"capacity-sim-{len(seeds)}"
    done = load_checkpoint(folder, name)
    with ProcessPoolExecutor() as pool:
        for resource, model in product(KNEE_RANGES, API_MODELS):
            if f"{resource}, {model}" not in done:
                outcomes = list(pool.map(partial(simulate_search, model, resource), seeds))
                done[f"{resource}, {model}"] = summarize_outcomes(model, resource, outcomes)
                save_checkpoint(folder, name, done)
    rows = list(done.values())
    record({"rows": rows})
    assert [unmet for row in rows for unmet in list_unmet_criteria(row)] == []
