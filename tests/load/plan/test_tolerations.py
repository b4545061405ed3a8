"""`tolerations` in phase files and plan files."""

import json
from dataclasses import replace

import pytest

from stressor.base.common.run_options import RunOptions
from stressor.base.errors import ConfigError
from stressor.base.model.signals import Toleration
from stressor.engine.journal.writer import encode_value
from stressor.load.plan.phase_file import load_suite
from stressor.load.plan.plan_file import PlanFile, read_plan, write_plan
from stressor.load.plan.render import PlanPreview, render_plan_json, render_plan_text
from stressor.load.plan.service import load_plan_source
from stressor.track.history.ingest import hash_plan

SUITE = """\
suite: s
phases:
  - name: a
    kind: cpu
    placement: {{role: {role}, count: 1}}
    hold: 5s
    deadline: 30s
    tolerations:
      [{tolerations}]
"""


def write_suite(tmp_path, tolerations="", role="worker"):
    path = tmp_path / "p.yaml"
    path.write_text(SUITE.format(role=role, tolerations=tolerations) + "probe: off\n")
    return path


def plan_suite(path):
    options = RunOptions(inventory="inventories/example.yaml", image="load:1")
    return load_plan_source(path, options, {"HOME": str(path.parent)})


def save_plan(source, path):
    plan = PlanFile(0.0, source.phasefile, source.inventory_path, (), None, source.inputs)
    write_plan(path, plan)
    return path


@pytest.mark.parametrize(
    ("toleration", "message"),
    [
        ("{operator: Exists}", "without a `key` would tolerate every taint"),
        ("{key: '', operator: Exists}", "without a `key` would tolerate every taint"),
        ("{key: node.kubernetes.io/not-ready}", "cannot be tolerated"),
        ("{key: a/b/c}", "`key` is `a/b/c`"),
        ("{key: /b}", "`key` is `/b`"),
        ("{key: Example.com/b}", "`key` is `Example.com/b`"),
        ("{key: 'dedicated=db'}", "`key` is `dedicated=db`"),
        (f"{{key: {'k' * 64}}}", "at most 63"),
        ("{key: k, operator: exists}", "use Equal or Exists"),
        ("{key: k, operator: Exists, value: v}", "remove `value`"),
        ("{key: k, value: 'a b'}", "`value` is `a b`"),
        ("{key: k, value: true}", "`value` must be text (put it in quotes"),
        ("{key: k, effect: NoRun}", "use one of NoSchedule, PreferNoSchedule, NoExecute"),
        ("{key: k, efect: NoSchedule}", "did you mean `effect`"),
        ("dedicated", "must be a mapping"),
    ],
)
def test_invalid_toleration_is_refused_with_file_and_line(tmp_path, toleration, message):
    path = write_suite(tmp_path, toleration)
    with pytest.raises(ConfigError) as raised:
        load_suite(path, inventory=None)
    (error,) = raised.value.problems
    assert error.startswith(f"{path}:9: ")
    assert message in error


def test_from_inherits_tolerations_and_can_replace_them(tmp_path):
    write_suite(tmp_path, "{key: example.com/a, value: b}")
    path = tmp_path / "suite.yaml"
    path.write_text(
        "suite: s\nphases:\n  - {from: p.yaml}\n"
        "  - {from: p.yaml, name: b, tolerations: [{key: c, operator: Exists}]}\n"
    )
    assert [phase.tolerations for phase in load_suite(path, inventory=None).phases] == [
        (Toleration("example.com/a", "Equal", "b"),),
        (Toleration("c", "Exists"),),
    ]


@pytest.mark.parametrize(("tolerations", "role"), [("", "worker"), ("{key: k}", "worker"), ("", "control_plane")])
def test_plan_file_keeps_tolerations_without_drift(tmp_path, tolerations, role):
    source = plan_suite(write_suite(tmp_path, tolerations, role))
    path = save_plan(source, tmp_path / "plan.json")
    reopened = load_plan_source(path, RunOptions(), {})
    assert (reopened.plan.steps, reopened.notes) == (source.plan.steps, ())


def test_plan_file_may_not_tolerate_what_a_phase_file_may_not(tmp_path):
    inputs = plan_suite(write_suite(tmp_path)).inputs
    phase = replace(inputs.suite.phases[0], tolerations=(Toleration("", "Exists"),))
    inputs = replace(inputs, suite=replace(inputs.suite, phases=(phase,)))
    write_plan(tmp_path / "plan.json", PlanFile(0.0, "/p", "/i", (), None, inputs))
    with pytest.raises(ConfigError, match="would tolerate every taint"):
        read_plan(tmp_path / "plan.json")


def test_tolerations_do_not_split_the_history_of_a_suite(tmp_path):
    plan = plan_suite(write_suite(tmp_path, "{key: k}", "control_plane")).plan
    step = replace(plan.steps[0], tolerations=(), control_plane_nodes=())
    assert hash_plan(encode_value(plan)) == hash_plan(encode_value(replace(plan, steps=(step,))))
    assert hash_plan(encode_value(plan)) != hash_plan(encode_value(replace(plan, steps=(replace(step, hold_s=6),))))


def test_plan_shows_the_tolerations(tmp_path):
    source = plan_suite(write_suite(tmp_path, "{key: k, value: v}", "control_plane"))
    preview = PlanPreview(source.plan, source.inventory, source.path, (), storage=False)
    (host,) = source.plan.steps[0].nodes
    assert "tolerates: k=v:*" in render_plan_text(preview)
    assert f"tolerates on {host}, if set: node-role.kubernetes.io/control-plane" in render_plan_text(preview)
    tolerations = json.loads(render_plan_json(preview))["steps"][0]["tolerations"][host]
    assert tolerations[-1] == {"key": "k", "operator": "Equal", "value": "v", "effect": ""}
