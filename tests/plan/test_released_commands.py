"""A plan file stores parameters, not commands, so the drift check cannot see a changed command."""

import json

import pytest

from stressor.plan.plan_file import read_plan
from stressor.workloads.registry import get_workload
from tests.compat.workspace import RELEASES


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_released_plans_build_the_released_load_commands(release):
    commands = {}
    for path in release.glob("plans/*"):
        if path.suffix == ".gz":
            continue  # These hold searches, which choose each step's parameters and length during the run.
        commands[path.name] = []
        for step in read_plan(path).inputs.steps:
            argv = get_workload(step.kind).build_command(step.params, step.warm_up_s + step.hold_s)
            commands[path.name].append(list(argv))

    assert commands == json.loads((release / "expected" / "load-commands.json").read_text())
