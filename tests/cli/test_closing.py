"""A child process marks runs as ended, so the caller never waits for a disk."""

import fcntl
import time
from dataclasses import replace
from pathlib import Path

from stressor.cli.closing import close_aside
from stressor.lifeline import Lifeline, RunEntry, path_of, read, record_run, write
from stressor.model import Host, Route
from tests.cli.child import run_as
from tests.disks import hanging_program

ENTRY = RunEntry("r1", 100.0, 200.0, "/j", "stressor-r1", None, ("n1",))


def recorded(state: Path) -> Path:
    write(state, Lifeline("lab", 1.0, (Host("n1", (Route("10.0.0.1"),)),)))
    return record_run(state, "lab", ENTRY)


def test_the_note_is_made(tmp_path: Path) -> None:
    path = recorded(tmp_path)
    assert [run.run for run in read(path).open_runs] == ["r1"]
    assert close_aside(tmp_path, "lab", "r1") is True
    assert read(path).open_runs == ()


def test_several_runs_are_noted_at_once(tmp_path: Path) -> None:
    path = recorded(tmp_path)
    record_run(tmp_path, "lab", replace(ENTRY, run="r2"))
    assert close_aside(tmp_path, "lab", "r1", "r2") is True
    assert read(path).open_runs == ()


def test_what_cannot_be_written_is_said(tmp_path: Path) -> None:
    assert close_aside(tmp_path / "absent", "lab", "r1") is False


def test_a_file_that_somebody_holds_is_not_waited_for(tmp_path: Path) -> None:
    """The lock simulates a hung disk: only the child blocks."""
    path = recorded(tmp_path)
    with path_of(tmp_path, "lab").with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        began_s = time.monotonic()
        assert close_aside(tmp_path, "lab", "r1") is None
        assert time.monotonic() - began_s < 5.0
        assert read(path).open_runs != ()


def test_an_interpreter_that_the_disk_does_not_give_is_not_waited_for(tmp_path: Path) -> None:
    """`run` calls this last, so a hang would delay its exit code."""
    recorded(tmp_path)
    code = "from pathlib import Path; import sys, time; import stressor.cli.closing as c;"
    code += "began = time.monotonic(); said = c.mark_runs_ended(Path(sys.argv[1]), 'lab', 'r1');"
    code += "print(said, time.monotonic() - began < 10)"
    with hanging_program(tmp_path / "python") as python:
        done = run_as(python, "-c", code, str(tmp_path), state=tmp_path)
    assert done.stdout == "None True\n", done.stderr
