"""`stressor status -o json`."""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from stressor.access.state.lifeline import get_journal_path
from stressor.engine.journal.reader import Journal
from stressor.measure.report.builder import build_report
from stressor.measure.report.live.status import render_status_json
from tests.support.child_process import run_isolated
from tests.support.journals import (
    build_aborted_run,
    build_armed_run,
    build_journal,
    build_loading_run,
    build_passed_run,
    build_truncated_journal,
    encode_journal,
)

LEADING_KEYS = ["schema_version", "verdict", "exit_code", "next_command"]


def _get_status(run_journal: Journal, now_s: float) -> dict[str, Any]:
    status = json.loads(render_status_json(build_report(run_journal), now_s))
    assert list(status)[:4] == LEADING_KEYS
    assert isinstance(status, dict)
    return status


def test_running_run_has_no_verdict_and_suggests_abort() -> None:
    status = _get_status(build_journal(build_loading_run()), 12.0)
    assert (status["state"], status["exit_code"], status["verdict"]) == ("running", None, "unknown")
    assert status["next_command"] == "stressor abort"
    assert (status["run"], status["cluster"], status["stage"]) == ("7f3a", "lab", "loading")
    assert (status["elapsed_s"], status["silent_s"], status["steps_planned"]) == (12.0, 0.5, 1)
    assert status["guards"][0]["host"] == "node1"
    assert {"signal", "source", "last", "last_s"} <= status["signals"][0].keys()


def test_armed_run_without_steps_suggests_abort() -> None:
    status = _get_status(build_journal(build_armed_run()), 2.0)
    assert (status["state"], status["next_command"]) == ("running", "stressor abort")
    assert status["steps"] == []


def test_a_killed_run_is_silent_and_must_be_aborted() -> None:
    status = _get_status(build_truncated_journal(), 99.0)
    assert (status["state"], status["verdict"], status["exit_code"]) == ("silent", "unknown", None)
    assert status["next_command"] == "stressor abort --run 7f3a"


@pytest.mark.parametrize(
    ("items", "code", "verdict", "next_command"),
    [
        (build_passed_run(), 0, "pass", "stressor report 7f3a"),
        (build_aborted_run(), 99, "fail", "stressor cleanup --run 7f3a"),
    ],
)
def test_ended_run_has_exit_code_verdict_and_next_command(
    items: list[Any], code: int, verdict: str, next_command: str
) -> None:
    status = _get_status(build_journal(items), 999.0)
    assert (status["state"], status["exit_code"], status["verdict"]) == ("ended", code, verdict)
    assert status["next_command"] == next_command


def test_i4_unknown_times_are_null() -> None:
    earlier_boot = _get_status(build_truncated_journal(), -400.0)
    assert (earlier_boot["elapsed_s"], earlier_boot["silent_s"]) == (None, None)
    headless = json.loads(render_status_json(build_report(Journal(None, (), False)), None))
    assert (headless["elapsed_s"], headless["silent_s"]) == (None, None)
    assert (headless["run"], headless["verdict"]) == (None, "unknown")


@pytest.mark.slow
def test_status_needs_only_the_journal(tmp_path: Path) -> None:
    path = get_journal_path(tmp_path, "7f3a")
    path.parent.mkdir(parents=True)
    path.write_bytes(encode_journal(build_passed_run()))
    result = run_isolated(sys.executable, "-m", "stressor", "status", "-o", "json", state=tmp_path)
    assert (result.returncode, result.stderr) == (0, "")
    assert json.loads(result.stdout)["run"] == "7f3a"


@pytest.mark.slow
def test_status_does_not_load_rich() -> None:
    script = "import sys, stressor.measure.report.cli; print('rich' in sys.modules)"
    assert subprocess.check_output((sys.executable, "-c", script), text=True) == "False\n"
