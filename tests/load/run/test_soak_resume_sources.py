"""A soak resumes at its load, wherever its plan came from. The runs are imitated."""

import pytest

from stressor.base.common.run_options import RunOptions
from stressor.engine.controller.dependencies import SustainedLoad
from stressor.load.plan import service
from stressor.load.plan.plan_file import write_plan
from stressor.load.plan.preview import build_plan_file
from stressor.load.plan.resume import resume_soak
from stressor.load.plan.suites import PHASE_FILE as PHASE_FILE_ARGUMENT
from stressor.load.run.soak_resume import find_stopped_soak
from tests.support.soak_parts import CUT, PHASE_FILE, ImitatedSoak

MEMORY_PHASE = """\
follow_up: true
phases:
  - {name: memory, kind: memory, placement: {nodes: [n1]}, hold: 60s, deadline: 90s, params: {bytes: 512MiB}}
"""
SUSTAINED = SustainedLoad("r1", "memory", "memory", ("n1",), 2**28, "it passed")


@pytest.fixture
def soak(tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    return ImitatedSoak(tmp_path)


def test_saved_plan_resumes(soak):
    path = soak.folder / "plan.json"
    write_plan(path, build_plan_file(soak.plan(soak_for="3m")[0], None), force=False)
    soak.run(soak_for="3m", end=CUT, after_s=22)
    source = service.load_plan_source(path, RunOptions(), {})
    source, _ = resume_soak(find_stopped_soak("r1").latest, source)
    assert [step.hold_s for step in source.plan.steps] == [160]


def test_levels_from_carries_over(soak, monkeypatch):
    monkeypatch.setattr(service, "list_sustained_loads", lambda _: (SUSTAINED,))
    soak.run(soak_for="1m")
    first = soak.run(soak_for="3m", levels_from=("r1",), end=CUT, after_s=22)
    (step,) = soak.plan("r2")[0].plan.steps
    assert (step.hold_s, step.params) == (160, first.steps[0].params)
    assert step.params["bytes"] != "128MiB"


def test_stopped_follow_up_resumes_from_either_run(soak, monkeypatch):
    (soak.folder / "soak.yaml").write_text(PHASE_FILE.replace("phases:\n", MEMORY_PHASE) + "    stands_on: [memory]\n")
    soak.run(soak_for="3m")
    with monkeypatch.context() as patch:
        patch.setattr("stressor.load.plan.resume.list_sustained_loads", lambda _: (SUSTAINED,))
        follow_up = soak.run("r1", end=CUT, after_s=22)
    for run in ("r1", "r2"):
        source, _, resumed = soak.plan(run)
        (step,) = source.plan.steps
        assert (resumed.run, step.hold_s, step.params) == ("r2", 160, follow_up.steps[0].params)
        assert step.params["bytes"] != "128MiB"


def test_soak_full_resumes_with_all_its_loads(soak):
    (soak.folder / "soak.yaml").write_text(PHASE_FILE_ARGUMENT.convert("soak-full", None, None).read_text())
    overrides = ("soak.placement={nodes: [n1, n2]}",)
    first = soak.run(soak_for="3m", overrides=overrides, end=CUT, after_s=62)
    (step,) = soak.plan("r1")[0].plan.steps
    assert step.params == first.steps[0].params
    assert step.hold_s == 180 - first.phases[0].soak.loaded_s
