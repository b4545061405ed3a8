"""Journal selection: the named run, else the most recently written one."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from stressor.access.state.lifeline import get_journal_path
from tests.support.child_process import run_isolated
from tests.support.journals import build_passed_run, encode_journal


def _run_report(*args: str, state: Path) -> subprocess.CompletedProcess[str]:
    return run_isolated(sys.executable, "-m", "stressor", "report", *args, state=state)


def _write_journal(state: Path, name: str, written_unix_s: float) -> None:
    path = get_journal_path(state, name)
    path.parent.mkdir(parents=True)
    path.write_bytes(encode_journal(build_passed_run()).replace(b'"7f3a"', f'"{name}"'.encode()))
    os.utime(path, (written_unix_s, written_unix_s))


@pytest.mark.slow
def test_report_uses_named_or_newest_run(tmp_path: Path) -> None:
    _write_journal(tmp_path, "a-new", 2e9)
    _write_journal(tmp_path, "b-old", 1e9)
    get_journal_path(tmp_path, "c-bare").parent.mkdir()
    newest = _run_report("-o", "json", state=tmp_path)
    assert json.loads(newest.stdout)["run"] == "a-new", newest.stderr
    named = _run_report("b-old", "-o", "json", state=tmp_path)
    assert json.loads(named.stdout)["run"] == "b-old", named.stderr


@pytest.mark.slow
def test_unknown_run_error_lists_known_runs(tmp_path: Path) -> None:
    none_yet = _run_report(state=tmp_path)
    assert none_yet.returncode == 2
    assert f"no run in {tmp_path / 'runs'} yet" in none_yet.stderr
    _write_journal(tmp_path, "a", 1e9)
    unknown = _run_report("b", state=tmp_path)
    assert unknown.returncode == 2
    assert f"no run `b` in {tmp_path / 'runs'}; known runs: a" in unknown.stderr
