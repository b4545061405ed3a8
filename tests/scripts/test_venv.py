"""scripts/venv.sh installs only what changed, and never empties another tree's environment."""

import os
import shutil
import subprocess

import pytest

from scripts import ROOT

FAKE_PYTHON = """#!/bin/sh
case $* in
*venv*) echo create >>log; rm -rf .venv/*; mkdir -p .venv/bin; cp "$0" .venv/bin/python; cp "$0" .venv/bin/pip ;;
*requirements.lock) echo lock >>log; exit "${PIP_CODE:-0}" ;;
*"-e .") echo project >>log ;;
esac
"""


@pytest.fixture
def run_script(tmp_path):
    """Run the script with a Python that only logs its steps. Return the exit code and those steps."""
    (tmp_path / "scripts").mkdir()
    script = shutil.copy(ROOT / "scripts/venv.sh", tmp_path / "scripts")
    (tmp_path / "requirements.lock").touch()
    (tmp_path / "pyproject.toml").touch()
    python = tmp_path / "python"
    python.write_text(FAKE_PYTHON)
    python.chmod(0o755)

    def run(**variables):
        (tmp_path / "log").write_text("")
        env = {"PATH": os.environ["PATH"], "PYTHON": str(python), **variables}
        result = subprocess.run(["sh", script], env=env, capture_output=True, timeout=30, check=False)
        return result.returncode, (tmp_path / "log").read_text().split()

    return run


def test_only_changed_files_are_installed_again(run_script, tmp_path):
    assert run_script() == (0, ["create", "lock", "project"])
    assert run_script() == (0, [])
    (tmp_path / "pyproject.toml").write_text("changed")
    assert run_script() == (0, ["project"])
    (tmp_path / "requirements.lock").write_text("changed")
    assert run_script() == (0, ["create", "lock", "project"])


def test_failed_installation_is_repeated(run_script):
    assert run_script(PIP_CODE="1") == (1, ["create", "lock"])
    assert run_script() == (0, ["lock", "project"])


def test_linked_environment_is_left_alone(run_script, tmp_path):
    (tmp_path / "other").mkdir()
    (tmp_path / ".venv").symlink_to("other")
    assert run_script() == (0, [])


def test_named_python_that_is_missing_is_refused(run_script, tmp_path):
    assert run_script(PYTHON=str(tmp_path / "missing")) == (3, [])
