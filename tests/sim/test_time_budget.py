"""A capacity search ends when it has used its time, and the run's deadline relies on that."""

import random
from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampStopReason
from stressor.engine.controller import effects as fx
from stressor.lab.simulation.api_models import ApiModel, Curve
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import make_cpu_search
from stressor.measure.report.builder import build_report
from tests.support.capacity_plans import make_short_plan
from tests.support.seeded_clusters import to_journal


def limit_time(phase, budget_s):
    return replace(phase, ramp=replace(phase.ramp, rules=replace(phase.ramp.rules, time_budget_s=budget_s)))


def test_i2_search_that_runs_out_of_time_is_inconclusive_and_the_next_one_runs():
    slow = limit_time(make_cpu_search(4, 12.0, "slow"), 20.0)
    plan = make_short_plan(slow, make_cpu_search(4, 12.0, "next", start="100%"))
    sim = CapacityCluster(1, random.Random(1), plan, api=ApiModel(Curve.FLAT, error_share=0.0))
    assert sim.run() == ExitCode.INCONCLUSIVE
    starts = [item for _, item in sim.history if isinstance(item, fx.StartLoad) and item.step.phase == "slow"]
    assert 0 < starts[-1].issued_at_s - starts[0].issued_at_s <= 20.0 + 1.0
    first, second = build_report(to_journal(sim)).phases
    assert (first.verdict, second.verdict) == (Verdict.UNKNOWN, Verdict.PASS)
    assert first.capacity.search.stop_reason is RampStopReason.STEP_LIMIT
    assert first.reasons[0].endswith("(limit 0.3 min)")


def test_i2_deadline_covers_the_budget_and_one_whole_step_after_it():
    phase = make_cpu_search(4, 12.0)
    short, long = (make_short_plan(limit_time(phase, budget_s)) for budget_s in (100.0, 400.0))
    assert long.deadline_s - short.deadline_s == pytest.approx(300.0)
    first, last = short.steps[0], short.steps[-1]
    assert short.deadline_s > first.max_extension_s + 100.0 + last.deadline_s + last.max_extension_s
    assert long.deadline_s < make_short_plan(limit_time(phase, None)).deadline_s
