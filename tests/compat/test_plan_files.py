"""Released plan files pass the drift check that `plan` and `run` share."""

import json

import pytest

from tests.compat.cases import STEP_KEYS, undo_self_paced_fill
from tests.compat.workspace import RELEASES

pytestmark = pytest.mark.slow
PLAN_FILES = [
    pytest.param(release, f"plans/{path.name.removesuffix('.gz')}", id=f"{release.name}-{path.stem}")
    for release in RELEASES
    for path in sorted(release.glob("plans/*"))
]


def check_drift(workspace, plan_file):
    """Return the result of `plan` and the differences that it lists."""
    result = workspace.run("plan", plan_file, "--inventory", "inventory.yaml", "-o", "json")
    differences = [
        line.strip() for line in result.stderr.splitlines() if " -> " in line and "stressor plan" not in line
    ]
    return result, differences


@pytest.mark.parametrize(("release", "plan_file"), PLAN_FILES)
def test_plan_file_has_no_false_drift(workspace, plan_file):
    released = json.loads((workspace.path / plan_file).read_text())["footing"]

    result, differences = check_drift(workspace, plan_file)

    assert differences == []
    assert result.returncode == 0, result.stderr
    output = json.loads(result.stdout)
    assert f"was saved by stressor {released['stressor_version']}" in output["notes"][0]
    assert not [note for note in output["notes"] if "extension" in note]
    assert output["plan"]["image"] == released["image"]
    steps = [undo_self_paced_fill(step) for step in output["plan"]["steps"] if not step.get("spare")]
    released_steps = [step for step in released["steps"] if not step.get("spare")]
    for key in (*STEP_KEYS, "gates"):
        assert [step[key] for step in steps] == [step[key] for step in released_steps]


def test_plan_file_reports_real_drift(workspace):
    inventory = workspace.path / "inventory.yaml"
    inventory.write_text(inventory.read_text().replace("host: 10.203.77.13", "host: 127.0.0.13"))

    result, differences = check_drift(workspace, "plans/control-plane.json")

    assert result.returncode == 3
    assert len(differences) == 1
    assert "node3 address 10.203.77.13 -> 127.0.0.13" in differences[0]
