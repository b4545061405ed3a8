"""A child process marks runs as ended, so the caller never waits for a disk."""

import fcntl
import time
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.state.lifeline import (
    Lifeline,
    RunEntry,
    get_lifeline_path,
    read_lifeline,
    record_run,
    write_lifeline,
)
from stressor.access.state.mark_ended import mark_runs_ended
from stressor.base.model.hosts import Host, Route
from tests.support.child_process import run_as
from tests.support.faulty_disks import hanging_program

ENTRY = RunEntry("r1", 100.0, 200.0, "/j", "stressor-r1", None, ("n1",))


def write_open_run(state: Path) -> Path:
    write_lifeline(state, Lifeline("lab", 1.0, (Host("n1", (Route("10.0.0.1"),)),)))
    return record_run(state, "lab", ENTRY)


def test_run_is_marked_ended(tmp_path: Path) -> None:
    path = write_open_run(tmp_path)
    assert [run.run for run in read_lifeline(path).open_runs] == ["r1"]
    assert mark_runs_ended(tmp_path, "lab", "r1") is True
    assert read_lifeline(path).open_runs == ()


def test_several_runs_are_marked_ended(tmp_path: Path) -> None:
    path = write_open_run(tmp_path)
    record_run(tmp_path, "lab", replace(ENTRY, run="r2"))
    assert mark_runs_ended(tmp_path, "lab", "r1", "r2") is True
    assert read_lifeline(path).open_runs == ()


@pytest.mark.parametrize(("has_completed", "expected"), [(False, "stressor run soak --resume r1"), (True, "")])
def test_only_a_stopped_run_keeps_its_resume_command(tmp_path: Path, has_completed: bool, expected: str) -> None:
    path = write_open_run(tmp_path)
    record_run(tmp_path, "lab", replace(ENTRY, resume_command="stressor run soak --resume r1"))
    assert mark_runs_ended(tmp_path, "lab", "r1", has_completed=has_completed) is True
    assert read_lifeline(path).runs[0].resume_command == expected


def test_failed_write_returns_false(tmp_path: Path) -> None:
    assert mark_runs_ended(tmp_path / "absent", "lab", "r1") is False


@pytest.mark.slow
def test_locked_file_times_out(tmp_path: Path) -> None:
    """The lock simulates a hung disk: only the child blocks."""
    path = write_open_run(tmp_path)
    with get_lifeline_path(tmp_path, "lab").with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        began_s = time.monotonic()
        assert mark_runs_ended(tmp_path, "lab", "r1") is None
        assert time.monotonic() - began_s < 5.0
        assert read_lifeline(path).open_runs != ()


@pytest.mark.slow
def test_hung_interpreter_start_times_out(tmp_path: Path) -> None:
    """`run` calls this last, so a hang would delay its exit code."""
    write_open_run(tmp_path)
    code = "from pathlib import Path; import sys, time; import stressor.access.state.mark_ended as c;"
    code += "began = time.monotonic(); said = c.mark_runs_ended(Path(sys.argv[1]), 'lab', 'r1');"
    code += "print(said, time.monotonic() - began < 10)"
    with hanging_program(tmp_path / "python") as python:
        done = run_as(python, "-c", code, str(tmp_path), state=tmp_path)
    assert done.stdout == "None True\n", done.stderr
