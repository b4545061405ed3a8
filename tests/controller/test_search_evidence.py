"""Evaluating a finished step of a ramp."""

import pytest

from stressor.controller.ramps.evidence import evaluate_step
from stressor.controller.ramps.state import SearchState
from stressor.controller.state import RunState, Stage
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.model import LoadResult, Verdict
from stressor.workloads.registry import TRAITS_BY_KIND


@pytest.mark.parametrize(("problem", "is_overload"), [("the pod was OOMKilled", True), ("no output", False)])
def test_leader_change_does_not_hide_an_oom_kill(problem: str, is_overload: bool) -> None:
    state = RunState(
        make_plan(make_step(nodes=("n1",))),
        Stage.COOLING,
        0.0,
        TRAITS_BY_KIND,
        finished=(LoadResult("n1", Verdict.UNKNOWN, problems=(problem,)),),
        search=SearchState(has_leader_changed=True),
    )
    trial = evaluate_step(state, {})
    assert (bool(trial.overload), bool(trial.invalid)) == (is_overload, not is_overload)
