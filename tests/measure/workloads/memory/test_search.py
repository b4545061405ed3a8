"""The capacity search of a node's memory."""

from dataclasses import replace

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import RampStop, RampStopReason
from stressor.engine.controller.capacity.rule import list_rises
from stressor.measure.registry import evaluate_phase
from stressor.measure.workloads.base import memory_stress
from stressor.measure.workloads.base.analysis import StepFact
from tests.load.plan.test_levels import GIB, plan_phase, size_nodes  # noqa: F401
from tests.support.search_evidence import RISE_STEP, build_search, change_step

PHASE = "name: p, kind: memory, placement: {role: worker, count: 1}, warm_up: 2s, hold: 120s, deadline: 180s"
SEARCH = build_search("memory", "w1")


def test_answer_names_its_node():
    result = evaluate_phase(SEARCH)
    assert (result.verdict, result.capacity.carried, result.capacity.scope) == (Verdict.PASS, 200, "on w1")


def test_fault_that_ended_the_search_fails_it_with_its_victim():
    stop = RampStop(RampStopReason.OUT_OF_MEMORY, "pod shop/web was evicted from w1")
    result = evaluate_phase(replace(SEARCH, ramp_stop=stop))
    assert (result.verdict, result.capacity.carried) == (Verdict.FAIL, None)
    assert [finding.text for finding in result.findings] == [stop.detail]


@pytest.mark.parametrize("phase", [SEARCH, replace(SEARCH, ramp_stop=None)])
def test_i12_kill_that_only_the_facts_show_fails_the_search(phase):
    fact = StepFact(51.0, "node", {"node": "w1", "when": "after", "killed": ["node java[7]"]})
    result = evaluate_phase(change_step(phase, RISE_STEP, facts=(fact,)))
    assert (result.verdict, result.capacity.carried, result.measurements) == (Verdict.FAIL, None, ())
    assert "java[7]" in result.findings[0].text


def test_large_node_is_filled_by_several_workers_only_in_a_search(plan_phase):  # noqa: F811
    nodes = size_nodes(memory_bytes=440 * GIB)
    _, plan = plan_phase(f"{PHASE}, ramp: {{growth: 25%}}", nodes)
    ramp, step = plan.ramps["p"], plan.steps[0]
    assert sum(ramp.levels[index].warm_up_s or step.warm_up_s for index in list_rises(ramp)) < 10 * 60
    assert f"--vm 4 --vm-bytes {330 * GIB}b " in " ".join(memory_stress.build_command(step.params, step.hold_s))
    assert memory_stress.get_requirements(step.params).cpu_limit_cores == 4
    _, written = plan_phase(f"{PHASE}, params: {{bytes: 75%}}", nodes)
    assert "--vm 1 " in " ".join(memory_stress.build_command(written.steps[0].params, step.hold_s))
