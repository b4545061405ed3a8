"""Tests for parsing the benchmark clients' output, and for cleanup after an interrupted run."""

import subprocess
import sys
from pathlib import Path

import pytest

from bench.abort.clients.ansible import named
from bench.abort.clients.base import done_word, run_commands
from bench.abort.clients.cold import proven_address
from bench.abort.clients.resident import resident
from bench.abort.clocks import spread
from bench.abort.processes import Ledger, Started, down


def test_percentiles_are_by_nearest_rank() -> None:
    found = spread(range(1, 101), 100)
    assert (found.median_ms, found.p99_ms, found.max_ms) == (50, 99, 100)
    few = spread([3.0, 1.0, 2.0], 4)
    assert (few.median_ms, few.p99_ms, few.missing) == (2.0, 3.0, 1)


def test_no_host_has_no_percentile() -> None:
    assert spread([], 3).median_ms is None
    assert spread([], 3).missing == 3


def test_a_host_is_done_when_it_says_so_itself() -> None:
    assert done_word("done h001") == "h001"
    assert done_word("h001: done h001") == "h001"
    assert done_word("h001: ssh: connect to host: refused") is None
    assert named("h001 | CHANGED | rc=0 | (stdout) done h001") == "h001"
    assert named("h001 | UNREACHABLE!: timed out") is None
    assert named("h001 | FAILED | rc=1") is None


def test_a_proof_of_stressor_abort_counts_and_its_other_words_do_not() -> None:
    shown = "  1.2s 127.0.20.1   STOPPED     33 processes killed, none left"
    assert proven_address(shown) == "127.0.20.1"
    assert proven_address("  0.9s 127.0.20.2   CLEAN       no load found") == "127.0.20.2"
    assert proven_address("  0.9s 127.0.20.2   UNREACHABLE no route") is None
    assert proven_address("STOPPED  33 processes; all 4 hosts proven clean") is None


@pytest.mark.slow
def test_a_command_that_never_ends_is_cut_off_and_its_host_has_no_word() -> None:
    said = ("sh", "-c", "echo done h001")
    shot = run_commands([said, ("sleep", "30")], limit_s=1.0)
    assert set(shot.acked) == {"h001"}


@pytest.mark.slow
def test_down_ends_what_the_ledger_names_and_spares_a_recycled_pid(tmp_path: Path) -> None:
    folder = tmp_path / "bench"
    folder.mkdir()
    ours, other = (subprocess.Popen(("sleep", "30")) for _ in range(2))
    try:
        ledger = Ledger(folder)
        ledger.process(Started.of(ours.pid))
        ledger.process(Started(other.pid, Started.of(other.pid).start_ticks - 1))
        with ledger.path.open("a") as file:
            file.write('{"pid": 1, "sta')
        assert down(folder) == ()
        assert ours.wait(timeout=5) == -9
        assert other.poll() is None
        assert not folder.exists()
    finally:
        for process in (ours, other):
            process.kill()
            process.wait()


def test_down_without_anything_to_do_is_no_error(tmp_path: Path) -> None:
    assert down(tmp_path / "never") == ()


@pytest.mark.slow
def test_a_resident_client_that_dies_is_an_error_and_not_a_wait() -> None:
    dead = resident((sys.executable, "-c", "raise SystemExit(1)"), {})
    with pytest.raises(RuntimeError, match="the client ended"), dead:
        raise AssertionError("it was never ready")
