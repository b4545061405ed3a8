"""The steps that a plan holds for a search and for a repeat after a stall, and plans that could exceed them."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from stressor.base.model.plans import Plan, RampLevel
from stressor.engine.controller.schedule import validate_plan
from stressor.lab.simulation.capacity_runs import make_cpu_search
from stressor.measure.registry import TRAITS_BY_KIND
from tests.support.capacity_plans import make_repeating_phase, make_short_plan

SEARCH = make_cpu_search(4)
RAMP = SEARCH.ramp


def test_i2_plan_has_every_step_at_the_ceiling() -> None:
    plan = make_short_plan(SEARCH)
    assert [step.params for step in plan.steps] == [RAMP.levels[-1].params] * RAMP.max_steps
    assert validate_plan(plan, TRAITS_BY_KIND) == ()


def test_i2_plan_has_a_spare_for_each_step_that_may_be_repeated() -> None:
    plan = make_short_plan(make_repeating_phase())
    steps = [(step.params["path"], step.is_spare) for step in plan.steps]
    assert steps == [("host", False), ("host", True), ("pod", False), ("pod", True)]
    assert validate_plan(plan, TRAITS_BY_KIND) == ()
    assert "does not cover" in validate_plan(replace(plan, deadline_s=plan.deadline_s - 5.0), TRAITS_BY_KIND)[0]


def replace_lowest_level(plan: Plan, **params) -> Plan:
    lowest = RampLevel(0.1, {**RAMP.levels[0].params, **params})
    return replace(plan, ramps={"cpu": replace(RAMP, levels=(lowest, *RAMP.levels[1:]))})


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda plan: replace(plan, ramps={"cpu": replace(RAMP, levels=())}), "at least one level"),
        (lambda plan: replace(plan, ramps={"cpu": replace(RAMP, stride=0)}), "stride of at least 1"),
        (lambda plan: replace(plan, ramps={"cpu": replace(RAMP, levels=RAMP.levels[::-1])}), "ascending"),
        (lambda plan: replace(plan, ramps={"cpu": replace(RAMP, rules=None)}), "no capacity search"),
        (lambda plan: replace(plan, ramps={"cpu": make_cpu_search(64).ramp}), "parameters of its ceiling"),
        (lambda plan: replace(plan, ramps={"other": RAMP}), "has no step to repeat"),
        (lambda plan: replace_lowest_level(plan, workers=64, load="5%"), "exceed or differ"),
        (lambda plan: replace_lowest_level(plan, workers=4, load="5%", bytes="1GiB"), "exceed or differ"),
        (lambda plan: replace(plan, steps=plan.steps[:3]), f"needs {RAMP.max_steps} planned steps"),
        (lambda plan: replace(plan, deadline_s=600.0), "does not cover"),
    ],
)
def test_damaged_search_in_a_plan_is_refused(damage: Callable[[Plan], Plan], message: str) -> None:
    assert message in "; ".join(validate_plan(damage(make_short_plan(SEARCH)), TRAITS_BY_KIND))
