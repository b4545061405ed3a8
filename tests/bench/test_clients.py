"""Tests for parsing the benchmark clients' output, and for cleanup after an interrupted run."""

import subprocess
import sys
from pathlib import Path

import pytest

from bench.abort.clients.ansible import parse_changed_host
from bench.abort.clients.base import parse_done_host, run_commands
from bench.abort.clients.cold import parse_proven_address
from bench.abort.clients.resident import start_resident_client
from bench.abort.clocks import summarize_latencies
from bench.abort.processes import ProcessHandle, ResourceLog, clean_up


def test_percentiles_are_by_nearest_rank() -> None:
    result = summarize_latencies(range(1, 101), 100)
    assert (result.median_ms, result.p99_ms, result.max_ms) == (50, 99, 100)
    few = summarize_latencies([3.0, 1.0, 2.0], 4)
    assert (few.median_ms, few.p99_ms, few.missing) == (2.0, 3.0, 1)


def test_percentiles_are_none_without_hosts() -> None:
    assert summarize_latencies([], 3).median_ms is None
    assert summarize_latencies([], 3).missing == 3


def test_host_is_done_only_when_it_prints_the_marker() -> None:
    assert parse_done_host("done h001") == "h001"
    assert parse_done_host("h001: done h001") == "h001"
    assert parse_done_host("h001: ssh: connect to host: refused") is None
    assert parse_changed_host("h001 | CHANGED | rc=0 | (stdout) done h001") == "h001"
    assert parse_changed_host("h001 | UNREACHABLE!: timed out") is None
    assert parse_changed_host("h001 | FAILED | rc=1") is None


def test_only_proof_lines_of_stressor_abort_count() -> None:
    line = "  1.2s 127.0.20.1   STOPPED     33 processes killed, none left"
    assert parse_proven_address(line) == "127.0.20.1"
    assert parse_proven_address("  0.9s 127.0.20.2   CLEAN       no load found") == "127.0.20.2"
    assert parse_proven_address("  0.9s 127.0.20.2   UNREACHABLE no route") is None
    assert parse_proven_address("STOPPED  33 processes; all 4 hosts proven clean") is None


@pytest.mark.slow
def test_hung_command_times_out_without_an_acknowledgement() -> None:
    argv = ("sh", "-c", "echo done h001")
    shot = run_commands([argv, ("sleep", "30")], limit_s=1.0)
    assert set(shot.acked) == {"h001"}


@pytest.mark.slow
def test_down_kills_recorded_processes_and_spares_a_reused_pid(tmp_path: Path) -> None:
    folder = tmp_path / "bench"
    folder.mkdir()
    ours, other = (subprocess.Popen(("sleep", "30")) for _ in range(2))
    try:
        state = ResourceLog(folder)
        state.record_process(ProcessHandle.from_pid(ours.pid))
        state.record_process(ProcessHandle(other.pid, ProcessHandle.from_pid(other.pid).start_ticks - 1))
        with state.path.open("a") as file:
            file.write('{"pid": 1, "sta')
        assert clean_up(folder) == ()
        assert ours.wait(timeout=5) == -9
        assert other.poll() is None
        assert not folder.exists()
    finally:
        for process in (ours, other):
            process.kill()
            process.wait()


def test_down_succeeds_with_nothing_to_remove(tmp_path: Path) -> None:
    assert clean_up(tmp_path / "never") == ()


@pytest.mark.slow
def test_dead_resident_client_raises_instead_of_hanging() -> None:
    dead = start_resident_client((sys.executable, "-c", "raise SystemExit(1)"), {})
    with pytest.raises(RuntimeError, match="the client ended"), dead:
        raise AssertionError("it was never ready")
