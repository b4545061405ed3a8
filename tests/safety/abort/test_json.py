"""`stressor abort -o json`: one object on stdout, progress on stderr, and broken streams are tolerated."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline, RunEntry
from stressor.base.errors import ExitCode
from stressor.base.model.hosts import Host, Route, Transport
from stressor.base.model.outcomes import HostProof, HostState, Survivor
from stressor.safety.abort.render import AbortResult, format_abort_json, format_command_without_run
from tests.support.child_process import run_isolated
from tests.support.line_width import find_wide_lines
from tests.support.sshd import running_sshd

CLOSED_PORT_HOST = Host("node1", (Route("127.0.0.1", 1),))
"""Nothing listens on the tcpmux port of loopback: the abort must end without proof."""
ABORT = ("abort", "--budget", "1")


@pytest.fixture
def state(tmp_path: Path) -> Path:
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (CLOSED_PORT_HOST,)))
    return tmp_path


def _run_abort(state: Path, *args: str) -> subprocess.CompletedProcess[str]:
    return run_isolated(sys.executable, "-m", "stressor", *ABORT, *args, state=state)


def test_json_goes_to_stdout_and_progress_to_stderr(state: Path) -> None:
    done = _run_abort(state, "-o", "json")
    assert done.returncode == 4
    document = json.loads(done.stdout)
    assert list(document)[:4] == ["schema_version", "verdict", "exit_code", "next_command"]
    assert (document["verdict"], document["exit_code"]) == ("unknown", 4)
    assert document["next_command"] == "stressor abort --budget 1 -o json"
    assert (document["cluster"], document["run"], document["jobs_suspended"]) == ("c", None, None)
    (host,) = document["hosts"]
    assert (host["host"], host["state"], host["proven"]) == ("node1", "UNREACHABLE", False)
    lines = done.stderr.splitlines()
    assert lines[0] == "ABORT  all runs  cluster c"
    assert lines[-1].startswith("exit 4 ")
    assert find_wide_lines(lines, 64) == []


def test_text_output_goes_to_stdout(state: Path) -> None:
    done = _run_abort(state)
    assert done.stderr == ""
    assert done.stdout.splitlines()[-1].startswith("exit 4 ")


@pytest.mark.parametrize("output", ["text", "json"])
@pytest.mark.parametrize("streams", [">&-", ">/dev/full", "2>&-", "2>/dev/full", ">&- 2>&-"])
def test_closed_or_full_stream_does_not_stop_abort(state: Path, output: str, streams: str) -> None:
    args = (sys.executable, "-m", "stressor", *ABORT, "-o", output)
    # Unbuffered streams would hide what is left in a buffer at the end.
    script = f'unset PYTHONUNBUFFERED; "$@" {streams}'
    done = run_isolated("sh", "-c", script, "sh", *args, state=state)
    assert done.returncode == 4, done.stdout + done.stderr
    if output == "json" and ">&-" not in streams.split() and ">/dev/full" not in streams.split():
        assert json.loads(done.stdout)["exit_code"] == 4


def test_broken_pipe_does_not_stop_abort(state: Path) -> None:
    reader, writer = os.pipe()
    os.close(reader)
    env = {**os.environ, "STRESSOR_STATE": str(state)}
    args = (sys.executable, "-m", "stressor", *ABORT, "-o", "json")
    done = subprocess.run(args, env=env, stdout=writer, stderr=subprocess.PIPE, check=False)
    os.close(writer)
    assert done.returncode == 4
    assert b"Traceback" not in done.stderr


def _compute_verdict(*states: HostState) -> str:
    stuck = (Survivor(7, "fio", "D", "io_schedule", 3.0),)
    proofs = {
        str(n): HostProof(str(n), state, survivors=stuck if state is HostState.SURVIVORS else ())
        for n, state in enumerate(states)
    }
    result = AbortResult(ExitCode.UNVERIFIED_HOSTS, "c", "r1", proofs, 1.0, None, "x")
    document = json.loads(format_abort_json(result))
    assert [host["proven"] for host in document["hosts"]] == [
        state in (HostState.CLEAN, HostState.STOPPED) for state in states
    ]
    return str(document["verdict"])


def test_i5_fail_outranks_unknown_outranks_pass() -> None:
    assert _compute_verdict(HostState.CLEAN, HostState.STOPPED) == "pass"
    for silent in (HostState.UNREACHABLE, HostState.UNVERIFIED, HostState.KEY_CHANGED):
        assert _compute_verdict(HostState.CLEAN, silent) == "unknown"
        assert _compute_verdict(silent, HostState.SURVIVORS) == "fail"
    assert _compute_verdict() == "unknown"


def test_json_lists_survivor_details() -> None:
    proof = HostProof("n", HostState.SURVIVORS, 2, (Survivor(7, "fio", "D", "w", 3.0),), 0.5)
    result = AbortResult(ExitCode.UNVERIFIED_HOSTS, None, "all", {"n": proof}, 1.23456, True, "x")
    document = json.loads(format_abort_json(result))
    assert document["hosts"][0]["survivors"] == [{"pid": 7, "comm": "fio", "state": "D", "wchan": "w", "age_s": 3.0}]
    assert (document["cluster"], document["run"], document["took_s"]) == (None, None, 1.235)
    assert document["jobs_suspended"] is True


@pytest.mark.ssh
def test_proven_abort_reports_pass_and_next_command(tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        host = sshd.host(Transport.PARAMIKO)
        entry = RunEntry("t0000000", 1.0, 2.0, "/j", "n", None, (host.name,))
        lifeline.write_lifeline(tmp_path, Lifeline("loop", 1.0, (host,), (entry,)))
        args = ("abort", "--budget", "20", "-o", "json", "--run")
        done = run_isolated(sys.executable, "-m", "stressor", *args, "t0000000", state=tmp_path)
        misspelt = run_isolated(sys.executable, "-m", "stressor", *args, "t0000001", state=tmp_path)
    document = json.loads(done.stdout)
    assert (done.returncode, document["verdict"], document["exit_code"]) == (0, "pass", 0), done.stderr
    assert document["next_command"] == "stressor cleanup --run t0000000"
    assert document["hosts"][0]["proven"] is True
    document = json.loads(misspelt.stdout)
    assert (misspelt.returncode, document["verdict"], document["exit_code"]) == (2, "unknown", 2)
    assert document["next_command"].startswith("stressor abort --cluster loop")
    assert "UNKNOWN  no host ever had a guard or load for" in misspelt.stderr
    assert "CLEAN  " not in misspelt.stderr.replace("CLEAN       no load found", "")


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("abort --run r1 --sudo", "abort --sudo"),
        ("abort --run=r1 --sudo", "abort --sudo"),
        ("abort r1 --user r1", "abort --user r1"),
        ("abort --reason r1 --sudo r1", "abort --reason r1 --sudo"),
        ("abort -o json --user=ops r1", "abort -o json --user=ops"),
    ],
)
def test_next_command_omits_the_unknown_run(monkeypatch: pytest.MonkeyPatch, given: str, expected: str) -> None:
    monkeypatch.setattr(sys, "argv", ["stressor", *given.split()])
    assert format_command_without_run("r1") == f"stressor {expected}"
