"""Every released plan shows its phases, and is refused with a command that plans it again."""

import json
import shlex

import pytest

from tests.compat.workspace import RELEASES

pytestmark = pytest.mark.slow
NEW_SUITE_NAMES = {"nightly": "regression", "report-003": "storage-bound"}


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_released_plans_show_their_phases_and_can_be_planned_again(workspace):
    paths = sorted(workspace.path.glob("plans/*"))
    assert paths
    for path in paths:
        saved = json.loads(path.read_text())

        refusal = workspace.run_json("plan", f"plans/{path.name}", "--inventory", "inventory.yaml")

        assert (refusal["process_exit_code"], refusal["code"]) == (3, "plan-out-of-date")
        for step in saved["footing"]["steps"]:
            assert f"phase {step['phase']}: {step['kind']} on " in refusal["message"]
        _, command, phasefile, *options = shlex.split(refusal["next_command"])
        assert phasefile == saved["phasefile"]
        # The phase file was a copy of a built-in suite. Only a cluster can answer --dry-run.
        suite = saved["footing"]["suite"]["name"]
        offline = [option for option in options if option != "--dry-run=server"]
        result = workspace.run(command, NEW_SUITE_NAMES.get(suite, suite), *offline)
        assert result.returncode == 0, result.stdout + result.stderr
        assert json.loads(path.read_text())["stressor_plan"] > saved["stressor_plan"]
