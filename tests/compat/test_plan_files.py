"""Every released plan shows its phases, and is refused with a command that plans it again."""

import json
import shlex

import pytest

from stressor import __version__
from tests.compat.workspace import RELEASES

pytestmark = pytest.mark.slow
NEW_SUITE_NAMES = {"nightly": "regression", "report-003": "storage-bound"}


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_released_plans_show_their_phases_and_can_be_planned_again(workspace):
    paths = sorted(workspace.path.glob("plans/*"))
    assert paths
    saved_plans = [json.loads(path.read_text()) for path in paths]

    commands = [["plan", f"plans/{path.name}", "--inventory", "inventory.yaml", "-o", "json"] for path in paths]
    refusals = [workspace.parse_output(*result) for result in workspace.run_batch(commands)]

    remedies = []
    for saved, refusal in zip(saved_plans, refusals, strict=True):
        assert (refusal["process_exit_code"], refusal["code"]) == (3, "plan-out-of-date")
        for step in saved["footing"]["steps"]:
            assert f"phase {step['phase']}: {step['kind']} on " in refusal["message"]
        _, command, phasefile, *options = shlex.split(refusal["next_command"])
        assert phasefile == saved["phasefile"]
        # The phase file was a copy of a built-in suite. Only a cluster can answer --dry-run.
        suite = saved["footing"]["suite"]["name"]
        offline = [option for option in options if option != "--dry-run=server"]
        remedies.append([command, NEW_SUITE_NAMES.get(suite, suite), *offline])
    for path, (exit_code, stdout, stderr) in zip(paths, workspace.run_batch(remedies), strict=True):
        assert exit_code == 0, stdout + stderr
        assert json.loads(path.read_text())["footing"]["stressor_version"] == __version__
