"""Evaluating a finished step of a search."""

import pytest

from stressor.base.model.outcomes import LoadResult, Termination, Verdict
from stressor.engine.controller.capacity.trial import _is_margin_transient, describe_margin
from stressor.engine.controller.state import RunState, Stage
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.registry import TRAITS_BY_KIND


@pytest.mark.parametrize(
    ("termination", "cause"),
    [
        (Termination.OOM_KILL, "ran out of memory"),
        (Termination.MEMORY_EVICTION, "ran out of memory"),
        (Termination.OTHER_EVICTION, "was evicted"),
    ],
)
def test_every_termination_bars_the_level_and_names_its_own_cause(termination: Termination, cause: str) -> None:
    result = LoadResult("n1", Verdict.UNKNOWN, {}, ("the kubelet's message",), termination)
    state = RunState(make_plan(make_step(nodes=("n1",))), Stage.COOLING, 0.0, TRAITS_BY_KIND, finished=(result,))
    assert describe_margin(state) == f"the load on n1 {cause}: the kubelet's message"
    assert not _is_margin_transient(state)
