"""`stressor run` on a real cluster, from arming to the end."""

import json
import signal
import statistics
from collections.abc import Callable
from pathlib import Path

import pytest

from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.engine.journal.reader import read_journal
from tests.e2e.harness import LabHarness, RunProcess
from tests.e2e.process_exits import record_exit_times

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

Launch = Callable[..., RunProcess]


def test_a_cpu_phase_runs_is_seen_and_is_proven_gone(bed: LabHarness, launch: Launch) -> None:
    # Long enough for two logins of our own while it runs, on a busy machine.
    run = launch("cpu", hold="15s", deadline="60s")
    run.wait_loading()
    assert run.wait_for_exit() == 0, run.read_output()
    report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
    assert report["verdict"] == "pass"
    assert {r["node"] for step in report["steps"] for r in step["results"]} == {"node1", "node2"}
    assert all(not bed.list_marked_processes(host, run.name) for host in bed.load_hosts)


@pytest.mark.ci
def test_i1_no_load_when_one_guard_does_not_answer(bed: LabHarness, launch: Launch) -> None:
    """A guard's channel that is frozen between arming and start: refused, nothing started."""
    # Its silence is noticed after 3 s: the load must not be due before.
    run = launch("cpu", baseline="10s")
    run.wait_kind("event.GuardArmed", 30)
    frozen = freeze_channel(bed, "node3", run.name)
    try:
        assert run.wait_for_exit() == 3, run.read_output()
    finally:
        bed.ssh("node3", "kill", "-CONT", frozen)
    assert "effect.StartLoad" not in run.list_kinds() or "event.LoadCreated" not in run.list_kinds()
    assert all(not bed.list_marked_processes(host, run.name) for host in bed.load_hosts)


def test_a_channel_that_freezes_under_load_aborts_and_is_named(bed: LabHarness, launch: Launch) -> None:
    run = launch("cpu")
    run.wait_loading()
    frozen = freeze_channel(bed, "node2", run.name)
    try:
        code = run.wait_for_exit()
        run.wait_gone(bed.load_hosts, 20)
    finally:
        bed.ssh("node2", "kill", "-CONT", frozen)
    assert code in (98, 99), run.read_output()
    stops = [r for r in run.read_records() if r["kind"] == "effect.StopLoad"]
    assert "node2" in json.dumps(stops), stops
    proofs = [r for r in run.read_records() if r["kind"] == "event.HostProven"]
    cold = [p for p in proofs if '"node2"' in json.dumps(p)]
    assert cold, "no proof for node2"
    assert code == 98 or any('"cold": true' in json.dumps(p) for p in cold), cold


def freeze_channel(bed: LabHarness, host: str, run: str) -> str:
    """SIGSTOP the sshd process that carries the guard's channel; its pid on the host."""
    script = (
        'read -r pid start <"/run/stressor/$1/guard.pid"; '
        'while read -r name value _ <"/proc/$pid/status"; do break; done; '
        'while :; do pid=$(cut -d" " -f4 "/proc/$pid/stat"); '
        'case $(cat "/proc/$pid/comm") in sshd*) break ;; esac; [ "$pid" -gt 1 ] || exit 1; done; '
        'kill -STOP "$pid" && echo "$pid"'
    )
    pid = bed.ssh(host, "sh", "-c", script, "sh", run).strip()
    assert pid.isdigit(), f"no sshd above the guard of {host}: {pid!r}"
    return pid


@pytest.mark.ci
def test_complaint_13_a_breach_stops_the_disk_phase_within_three_seconds(bed: LabHarness, launch: Launch) -> None:
    sample_s, proven_s = run_until_breach(bed, launch)
    assert proven_s - sample_s < 3.0


def run_until_breach(bed: LabHarness, launch: Launch) -> tuple[float, float]:
    """Return the CLOCK_BOOTTIME of the breaching sample and of the last host's proof. Quorum must hold.

    The guards' limits are off, because they watch the same etcds and sometimes fire first.
    """
    bed.stressor("lab", "break", "spindle", "--ms", "20")
    run = launch("disk", jobs=32, nodes="node1", own_limits=False, patient=False)
    code = run.wait_for_exit()
    bed.stressor("lab", "break", "spindle", "--ms", "1")
    assert code == 99, run.read_output()
    report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
    leaders = [s["low"] for s in report["signals"] if s["signal"] == "etcd_has_leader"]
    assert set(leaders) == {1.0}, "a member saw no leader"
    stop = report["stop"]
    assert stop["sample_s"] is not None
    proven = [host["proven_s"] for host in stop["hosts"]]
    assert len(proven) == 4
    anchor_s = read_journal(get_journal_path(get_state_dir(bed.make_env()), run.name)).header.anchor_boot_s
    return anchor_s + stop["sample_s"], anchor_s + max(proven)


@pytest.mark.evidence
@pytest.mark.timeout(1200)
def test_evidence_abort_latency(bed: LabHarness, launch: Launch, record: Callable[[object], None]) -> None:
    """Five breaches. The exit of fio separates the wait for the disk from the time that the proof takes."""
    latencies_s, load_exits_s = [], []
    for _ in range(5):
        with record_exit_times("fio") as exits_s:
            sample_s, proven_s = run_until_breach(bed, launch)
        assert sample_s < max(exits_s) < proven_s
        latencies_s.append(round(proven_s - sample_s, 3))
        load_exits_s.append(round(max(exits_s) - sample_s, 3))
    record({"abort_latency_s": latencies_s, "median_s": statistics.median(latencies_s), "load_exit_s": load_exits_s})
    assert max(latencies_s) < 3.0, latencies_s


def test_ctrl_c_stops_and_verifies(bed: LabHarness, launch: Launch) -> None:
    run = launch("cpu")
    run.wait_loading()
    run.signal(signal.SIGINT)
    assert run.wait_for_exit() == 130, run.read_output()
    assert all(not bed.list_marked_processes(host, run.name) for host in bed.load_hosts)


def test_sigterm_stops_and_verifies(bed: LabHarness, launch: Launch) -> None:
    run = launch("cpu")
    run.wait_loading()
    run.signal(signal.SIGTERM)
    assert run.wait_for_exit() == 143, run.read_output()
    assert all(not bed.list_marked_processes(host, run.name) for host in bed.load_hosts)


def test_a_second_run_is_refused_while_one_holds_the_lock(bed: LabHarness, launch: Launch, tmp_path: Path) -> None:
    first = launch("cpu")
    first.wait_loading()
    second = bed.stressor("run", str(tmp_path / "cpu-0.yaml"))
    assert second.returncode == 5, second.stderr
    assert first.name in second.stderr
    assert "RUN " not in second.stderr, "the run was given an ID before it was refused"
    first.signal(signal.SIGTERM)
    assert first.wait_for_exit() == 143
