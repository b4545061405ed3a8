"""Simulated soaks in stages. The seeds of tests/sim/test_many_seeds.py include more of them."""

import random

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import soak_stages
from stressor.lab.simulation.cluster import InvariantViolation, SimFault
from tests.support.silent_soak import make_soak_plan
from tests.support.simulated_services import add_churn, add_health_check
from tests.support.simulated_stages import StagedSoak, add_stages, create_staged_soak
from tests.support.simulations import run_seed

PASS, FAIL, UNKNOWN = Verdict.PASS, Verdict.FAIL, Verdict.UNKNOWN


def create_soak(**options):
    plan = add_stages(add_health_check(add_churn(make_soak_plan(None, probe_rate_per_s=10.0), 0.2)))
    return StagedSoak(1, random.Random(1), plan, **options)


def list_effects(sim, kind):
    return [item for _, item in sim.history if isinstance(item, kind)]


@pytest.mark.parametrize(
    ("verdicts", "started", "exit_code", "reason"),
    [
        ((PASS, PASS, None), 3, 0, None),
        ((PASS, FAIL, PASS), 2, 7, "this one failed: planted"),
        ((UNKNOWN, PASS, PASS), 1, 6, "this one could not be judged: planted"),
        ((None, PASS, PASS), 1, 6, "no verdict arrived within 124 s"),
    ],
)
def test_i11_a_higher_stage_starts_only_after_a_pass(verdicts, started, exit_code, reason):
    sim = create_soak(verdicts=verdicts)
    assert sim.run() == exit_code
    assert [start.step.index for start in list_effects(sim, fx.StartLoad)] == list(range(started))
    assert [reason in skip.reason for skip in list_effects(sim, fx.SkipPhase)] == ([True] if reason else [])


def test_i3_a_pass_that_arrives_after_a_stop_starts_nothing():
    sim = create_soak()
    sim.run()
    index = next(index for index, (_, item) in enumerate(sim.history) if isinstance(item, fx.JudgeStage))
    asked_s = next(item.at_s for kind, item in reversed(sim.history[:index]) if kind == "event")
    sim = create_soak(faults={SimFault.OPERATOR_STOPS: asked_s + 0.15})
    assert sim.run() == 130
    assert (len(list_effects(sim, fx.JudgeStage)), len(list_effects(sim, fx.StartLoad))) == (1, 1)


def test_i5_a_start_that_is_dropped_after_the_fill_is_no_refusal(monkeypatch):
    faults = {SimFault.API_REFUSES: 7.0}
    sim = create_soak(faults=faults)
    assert (sim.run(), len(list_effects(sim, fx.AddLoad))) == (99, 1)
    monkeypatch.setattr(soak_stages, "count_filled_nodes", lambda _state, event: event)
    with pytest.raises(InvariantViolation, match="I5"):
        create_soak(faults=faults).run()


def test_the_checker_catches_a_controller_that_waits_for_no_verdict(monkeypatch):
    monkeypatch.setattr(soak_stages, "is_verdict_awaited", lambda _state: False)
    with pytest.raises(InvariantViolation, match="a higher stage started"):
        create_soak().run()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_seeds_keep_the_invariants(seed):
    run_seed(seed, create_staged_soak(seed))
