"""`abort` and `run` warn if other users can change the lifeline file."""

import subprocess
import sys
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline
from stressor.base.model.hosts import Host, Route
from tests.support.child_process import run_isolated
from tests.support.line_width import find_wide_lines
from tests.support.paths import FIXTURE_DIR

WARNING = "WARNING  lifeline file is open to others: chmod 600 it"
CLOSED_PORT_HOST = Host("node1", (Route("127.0.0.1", 1),))
"""Nothing listens on the tcpmux port of loopback: the abort must end without proof."""


def _run_stressor(*args: str, state: Path) -> subprocess.CompletedProcess[str]:
    return run_isolated(sys.executable, "-m", "stressor", *args, state=state)


def _run_invalid_phase_file(state: Path) -> subprocess.CompletedProcess[str]:
    here = FIXTURE_DIR / "cli"
    args = ("run", str(here / "ten-mistakes.yaml"), "--inventory", str(here / "inventory.yaml"))
    return _run_stressor(*args, state=state)


@pytest.mark.slow
def test_abort_warns_before_killing_and_continues(tmp_path: Path) -> None:
    path = lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (CLOSED_PORT_HOST,)))
    path.chmod(0o644)
    done = _run_stressor("abort", "--budget", "1", state=tmp_path)
    assert done.returncode == 4, done.stdout + done.stderr
    lines = done.stdout.splitlines()
    assert lines.count(WARNING) == 1
    assert lines.index(WARNING) < next(n for n, line in enumerate(lines) if "node1" in line)
    assert find_wide_lines(lines, 64) == []


def test_abort_checks_file_path_not_stored_cluster_name(tmp_path: Path) -> None:
    path = lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, ()))
    path.write_text(path.read_text().replace('"c"', '"../c"'))
    path.chmod(0o666)
    done = _run_stressor("abort", "--budget", "1", state=tmp_path)
    assert done.returncode == 2, done.stdout + done.stderr
    assert WARNING in done.stdout.splitlines()


@pytest.mark.parametrize("mode", [0o600, 0o400])
@pytest.mark.slow
def test_a_private_file_gets_no_warning(tmp_path: Path, mode: int) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, ())).chmod(mode)
    assert "WARNING" not in _run_stressor("abort", "--budget", "1", state=tmp_path).stdout
    assert "WARNING" not in _run_invalid_phase_file(tmp_path).stderr


@pytest.mark.slow
def test_run_warns_with_the_path_on_stderr(tmp_path: Path) -> None:
    path = lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, ()))
    path.chmod(0o660)
    done = _run_invalid_phase_file(tmp_path)
    warning = f"WARNING  {path} is open to others: chmod 600 it"
    assert done.stderr.splitlines().count(warning) == 1, done.stderr
    assert done.stdout == ""
    assert done.returncode == 2
