"""The scratch check's script, run in a local shell."""

import subprocess

import pytest

from stressor.base.common.checks import CheckLevel, ScriptOutput, evaluate_check
from stressor.base.model.hosts import Host
from stressor.load.preflight.checks.scratch import ScratchCheck


@pytest.mark.parametrize(
    ("name", "level"), [("a folder", CheckLevel.PASS), ("a file", CheckLevel.FAIL), ("absent", CheckLevel.FAIL)]
)
def test_only_an_existing_directory_passes(tmp_path, name, level):
    (tmp_path / "a folder").mkdir()
    (tmp_path / "a file").touch()
    check = ScratchCheck({"w1": (str(tmp_path / name),)})
    output = subprocess.run(check.build_command(Host("w1", ())), capture_output=True, text=True, check=True).stdout
    assert [finding.level for finding in evaluate_check(check, ScriptOutput("w1", output, 0.0, 0.0))] == [level]
