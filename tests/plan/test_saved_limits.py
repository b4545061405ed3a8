"""A plan of 0.2 runs with today's search, within its saved steps. Any other difference is still drift."""

from dataclasses import replace

import pytest

from stressor.errors import ConfigError, Refused
from stressor.plan import levels
from stressor.plan.plan_file import read_plan, write_plan
from stressor.plan.service import PlanOptions, load_plan_source, restrict_to_phases
from tests.compat.workspace import THIRD_RELEASE, open_workspace

pytestmark = pytest.mark.slow
OPTIONS = PlanOptions(inventory=str(THIRD_RELEASE / "inventory.yaml"))


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    with open_workspace(tmp_path_factory.mktemp("work"), release=THIRD_RELEASE) as workspace:
        plan = read_plan(workspace.path / "plans" / "capacity-sized.plan")
    return replace(plan, phasefile=str(THIRD_RELEASE / "phases" / "capacity.yaml"))


@pytest.fixture
def load_plan(released, tmp_path):
    def load(**changes):
        path = tmp_path / "saved.plan"
        write_plan(path, replace(released, inputs=replace(released.inputs, **changes)), force=True)
        return load_plan_source(path, OPTIONS, {})

    return load


def test_unchanged_phase_file_is_not_reported_as_changed(load_plan):
    (note,) = load_plan().notes

    assert "its searches run within the saved ceilings and deadlines" in note


def test_pods_keep_their_saved_deadline_when_the_run_plans_again(load_plan):
    plan = restrict_to_phases(load_plan(), ("pods-held",)).plan

    assert {(step.warm_up_s, step.deadline_s) for step in plan.steps} == {(196.0, 612.0)}


def test_search_gets_no_more_steps_than_were_saved(load_plan, released, monkeypatch):
    monkeypatch.setattr(levels, "count_search_steps", lambda *_: 100)

    steps = load_plan().plan.steps

    assert [replace(step, params={}) for step in steps] == [replace(step, params={}) for step in released.inputs.steps]


def test_plan_that_is_saved_again_keeps_its_limits(load_plan):
    first = load_plan()

    second = load_plan(suite=first.inputs.suite, steps=first.inputs.steps)

    assert second.plan == first.plan
    assert len(second.notes) == 1


@pytest.mark.parametrize(
    ("phase", "changes", "difference"),
    [
        ("pod-starts", {"params": {"starts_per_s": 2.0}}, "starts_per_s 2 -> 3"),
        ("pods-held", {"deadline_s": 600.0}, "deadline_s 600 -> 612"),
        ("memory", {"warm_up_s": 10.0, "deadline_s": 188.0}, "warm_up_s 10 -> 16"),
        ("api", {"nodes": ("worker-b",)}, "nodes worker-b -> worker-a"),
        ("disk", {"gates": ()}, "gates 0 absent -> present"),
    ],
)
def test_other_differences_in_a_search_are_refused(load_plan, released, phase, changes, difference):
    steps = tuple(replace(step, **changes) if step.phase == phase else step for step in released.inputs.steps)

    with pytest.raises(Refused, match=difference):
        load_plan(steps=steps)


@pytest.mark.parametrize("limit", [{"max_steps": 0}, {"max_warm_up_s": -1.0}])
def test_impossible_limit_is_rejected(load_plan, released, limit):
    suite = released.inputs.suite

    with pytest.raises(ConfigError, match="damaged plan file"):
        load_plan(suite=replace(suite, phases=(replace(suite.phases[0], **limit),)))
