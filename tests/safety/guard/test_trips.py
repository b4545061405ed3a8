"""The guard's trips, refusals and watchers, including on an overloaded host."""

import os
import signal
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from stressor.base.model.outcomes import PROVEN, HostState
from stressor.safety.guard.protocol import GuardSample, LateLoadKilled, ProofLine, parse_guard_line
from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import GuardClient, for_all_shells, run_one_shot_kill, start_guard
from tests.safety.guard.sandbox import wait_for_final_report
from tests.safety.guard.trees import (
    FREEZER,
    PIDS,
    eventually,
    is_alive,
    kill_pid,
    new_run_id,
    read_cmdline,
    start_late_load,
    start_process_tree,
    temporary_cgroup,
)

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("order", "answer"),
    [
        ("1 arm Bad_Run 9 9", "1 err arm usage"),
        ("1 arm all 9 9", "1 err arm usage"),
        ("1 arm ../x 9 9", "1 err arm usage"),
        ("1 arm abc soon 9", "1 err arm usage"),
        ("1 arm abc 0 9", "1 err arm usage"),
        ("1 arm abc 9", "1 err arm usage"),
        ("1 beat", "1 err beat not-armed"),
        ("1 $(reboot)", "1 err __reboot_ not-armed"),
    ],
)
def test_invalid_command_is_refused(state: Path, order: str, answer: str) -> None:
    with start_guard(state, GuardShell.AUTO) as client:
        client.send("Welcome to this host!")
        assert client.request(order) == answer


@for_all_shells()
def test_arm_reports_facts_and_installs_kill_script(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with start_guard(state, shell) as client:
        facts = dict(arg.split("=", 1) for arg in client.arm(run).split()[3:])
        names = {"cgroup", "kill", "shell", "deadman", "timer", "oom", "boot", "boot_id", "sched", "sshd"}
        assert set(facts) == names
        assert facts["shell"] == shell
        assert facts["deadman"] == ("watcher" if shell is GuardShell.DASH else "read-t")
        pid, start = (state / run / "guard.pid").read_text().split()
        assert Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[19] == start
        assert (state / run / "kill.sh").stat().st_mode & 0o777 == 0o700
        sample = parse_guard_line(client.request("2 sample"))
        assert isinstance(sample, GuardSample)
        assert sample.cpu_some_us is not None
        assert client.request("3 nonsense") == "3 err nonsense usage"
        assert client.request("4 quit") == "4 ok quit"
        assert client.process.wait(timeout=5) == 0
        assert not (state / run).exists()
        assert eventually(lambda: client.list_pids() == [], within_s=3)


def test_second_guard_is_refused_unless_first_is_dead(state: Path, shell: GuardShell) -> None:
    run, other = new_run_id(), new_run_id()
    with start_guard(state, shell) as first:
        first.arm(run, holder="ann@ops$1:7")
        with start_guard(state, shell) as second:
            assert second.request(f"1 arm {other} 20 5") == f"1 err arm held {run} ann@ops_1:7"
            assert second.request(f"2 arm {run} 20 5 bob") == f"2 err arm held {run} ann@ops_1:7"
            assert not (state / other).exists()
        assert first.request("2 beat") == "2 ok beat"
    with start_guard(state, shell) as third:
        third.arm(run)
    with start_guard(state, shell) as fourth:
        fourth.arm(other)


@contextmanager
def arm_with_load(
    state: Path, shell: GuardShell, *, left_s: float = 40, beat_s: float = 30
) -> Iterator[tuple[GuardClient, str, list[int]]]:
    """Yield an armed guard that has seen marked load, the run ID and the load's PIDs."""
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(env_run=run, volume_run=run, cgroups=[group]) as load,
        start_guard(state, shell) as client,
    ):
        client.arm(run, left_s=left_s, beat_s=beat_s)
        client.request("2 watch")
        client.wait_for("! watch 2 processes=8")
        yield client, run, load.pids


def are_dead(pids: list[int]) -> bool:
    return not any(is_alive(pid) for pid in pids)


@pytest.mark.ci
def test_i2_deadline_kills_despite_heartbeats_complaint_21(state: Path, shell: GuardShell) -> None:
    with arm_with_load(state, shell, left_s=2) as (client, _, pids):
        for _ in range(3):
            client.request("3 beat")
        assert client.wait_for("! tripped ", within_s=5) == "! tripped deadline"
        assert client.wait_for_verdict(0).state is HostState.STOPPED
        assert are_dead(pids)
        assert client.request("4 beat") == "4 err beat tripped deadline"


@pytest.mark.serial
@pytest.mark.ci
def test_i2_missing_heartbeats_kill_complaint_05(state: Path, shell: GuardShell) -> None:
    with arm_with_load(state, shell, beat_s=1.5) as (client, run, pids):
        start = time.monotonic()
        assert client.wait_for("! tripped ", within_s=5) == "! tripped beat"
        assert time.monotonic() - start < 3
        assert client.wait_for_verdict(0).state is HostState.STOPPED
        assert are_dead(pids)
        assert (state / run / "tombstone").read_text() == "beat\n"
        assert client.kill(9).state is HostState.CLEAN
        assert client.request("10 quit").startswith("10 ok quit late_s=")


@pytest.mark.ci
def test_i2_the_end_of_the_channel_kills_complaint_42(state: Path, shell: GuardShell) -> None:
    with arm_with_load(state, shell) as (client, run, pids):
        client.hang_up()
        assert eventually(lambda: are_dead(pids), within_s=2)
        assert eventually((state / run / "tombstone").exists, within_s=2)
        assert (state / run / "tombstone").read_text() == "eof\n"
        assert client.process.poll() is None


def test_complaint_15_late_load_is_killed_by_every_mechanism(state: Path) -> None:
    """Covers a guard after a kill, a guard without a channel, and the loop of a one-shot kill."""
    run = new_run_id()
    with (
        arm_with_load(state / "killed", GuardShell.AUTO) as (killed, killed_run, _),
        arm_with_load(state / "gone", GuardShell.BUSYBOX, left_s=9) as (disconnected, disconnected_run, _),
    ):
        killed.kill(3)
        disconnected.hang_up()
        assert run_one_shot_kill(state / "cold", run, GuardShell.AUTO, left_s=15)[0] == 0
        with (
            start_late_load(killed_run) as late,
            start_late_load(disconnected_run) as late_for_gone,
            start_late_load(run) as late_for_loop,
        ):
            message = parse_guard_line(killed.wait_for("! late n="))
            assert isinstance(message, LateLoadKilled)
            assert message.processes >= 1
            assert eventually(late.was_killed, within_s=2)
            assert eventually(late_for_gone.was_killed, within_s=9)
            assert eventually(late_for_loop.was_killed, within_s=9)
        kill_pid(int((state / "cold" / run / "late.pid").read_text().split()[0]))
        disconnected.process.wait(timeout=14)
        assert eventually(lambda: disconnected.list_pids() == [], within_s=3)


@pytest.mark.ci
def test_i3_tombstone_from_other_kill_trips(state: Path, shell: GuardShell) -> None:
    with arm_with_load(state, shell) as (client, run, pids):
        code, _, _ = run_one_shot_kill(state, run, shell)
        assert code == 0
        reason = (state / run / "tombstone").read_text().strip()
        assert client.wait_for("! before ", within_s=2) == f"! before {reason}"
        assert client.wait_for("! tripped ", within_s=2) == "! tripped tombstone"
        assert client.wait_for_verdict(0).state in PROVEN
        assert are_dead(pids)


def list_guard_processes(run: str, state: Path) -> tuple[int, list[int]]:
    """Return main's PID and those of its helper shells."""
    main = int((state / run / "guard.pid").read_text().split()[0])
    others = Path(f"/proc/{main}/task/{main}/children").read_text().split()
    return main, [int(pid) for pid in others if "stressor-guard" in read_cmdline(int(pid))]


@pytest.mark.parametrize("shell", [GuardShell.DASH, GuardShell.BUSYBOX])
@pytest.mark.ci
def test_i2_death_of_any_helper_trips(state: Path, shell: GuardShell) -> None:
    """Kills the worker, each ticker and the reader, in five concurrent guards."""
    with ExitStack() as stack:
        armed = [stack.enter_context(arm_with_load(state / str(which), shell)) for which in range(5)]
        for which, (_, run, _) in enumerate(armed):
            _, others = list_guard_processes(run, state / str(which))
            assert len(others) == 5
            os.kill(others[which], signal.SIGKILL)
        for client, _, pids in armed:
            tripped = client.wait_for("! tripped ")
            assert tripped in ("! tripped watcher", "! tripped eof")
            assert client.wait_for_verdict(0).state is HostState.STOPPED
            assert are_dead(pids)


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM], ids=str)
@for_all_shells()
@pytest.mark.ci
def test_i2_load_dies_without_main(state: Path, shell: GuardShell, number: signal.Signals) -> None:
    with arm_with_load(state, shell) as (_, run, pids):
        main, _ = list_guard_processes(run, state)
        os.kill(main, number)
        assert eventually(lambda: are_dead(pids), within_s=8)
        assert eventually((state / run / "tombstone").exists)  # the kill goes first


@pytest.mark.parametrize("shell", [GuardShell.BUSYBOX])
def test_a_frozen_client_does_not_keep_the_load_alive(state: Path, shell: GuardShell) -> None:
    """The client stops reading, so main blocks on a full pipe and cannot check its timeouts."""
    with arm_with_load(state, shell, beat_s=5) as (client, _, pids):
        assert client.process.stdin is not None
        os.set_blocking(client.process.stdin.fileno(), False)
        for _ in range(40):
            try:
                client.process.stdin.write(b"9 sample\n" * 200)
                client.process.stdin.flush()
            except BlockingIOError:
                break
        assert eventually(lambda: are_dead(pids), within_s=15)


@contextmanager
def forbid_forks(group: Path) -> Iterator[None]:
    (group / "pids.max").write_text("1")
    try:
        yield
    finally:
        (group / "pids.max").write_text("max")


@pytest.mark.ci
def test_i2_a_host_that_cannot_fork_still_kills_what_is_known_complaint_30(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with (
        temporary_cgroup(PIDS) as group,
        temporary_cgroup(FREEZER) as frozen,
        start_process_tree(env_run=run, volume_run=run, cgroups=[frozen]) as load,
        start_guard(state, shell, into=group) as client,
    ):
        client.arm(run)
        client.request("2 watch")
        client.wait_for("! watch 2 processes=8")
        with forbid_forks(group):
            if shell is GuardShell.DASH:  # its tickers need forks: that alone is a trip
                client.wait_for("! tripped watcher", within_s=4)
            else:
                client.send("3 kill test")
                client.wait_for("3 ok kill")
            # The `abort-latency` experiment measures how soon. This test may itself be starved of
            # CPU, and would see it late.
            assert eventually(lambda: load.pids == [])
            proof = parse_guard_line(client.wait_for("! proof ", within_s=9))
            assert isinstance(proof, ProofLine)
            assert proof.state in (HostState.STOPPED, HostState.UNVERIFIED)
            if proof.state is HostState.STOPPED:
                assert proof.detail.startswith("builtin")


def test_scan_works_without_forks(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with (
        temporary_cgroup(PIDS) as group,
        start_process_tree(env_run=run, volume_run=run) as load,
        start_process_tree() as other,
    ):
        with start_guard(state, shell, into=group) as client:
            client.arm(run)
            with forbid_forks(group):
                if shell is not GuardShell.DASH:
                    client.send("3 kill test")
                assert eventually(lambda: load.pids == [], within_s=6)
        assert len(other.pids) == 8


@pytest.mark.parametrize("shell", [GuardShell.BUSYBOX, GuardShell.BASH])
@pytest.mark.ci
def test_i2_slow_scan_still_kills_and_proves_on_a_host_that_cannot_fork(state: Path, shell: GuardShell) -> None:
    """The worker cannot be replaced, and only its scan can find load that no watch has seen."""
    run = new_run_id()
    with (
        temporary_cgroup(PIDS) as group,
        start_process_tree(env_run=run, volume_run=run, count=1) as load,
        start_guard(state, shell, into=group) as client,
    ):
        client.arm(run)
        _, (worker, *_) = list_guard_processes(run, state)
        with forbid_forks(group):
            os.kill(worker, signal.SIGSTOP)
            client.request("2 watch")
            client.request("3 kill test")
            assert client.wait_for("! watch 2 ") == "! watch 2 processes=- cgroups=- comms=-"
            overdue = client.wait_for_proof(3, within_s=20)
            assert (overdue.state, overdue.detail, bool(load.pids)) == (HostState.UNVERIFIED, "no-scan-answer", True)
            os.kill(worker, signal.SIGCONT)
            proof = wait_for_final_report(client, 3).proof
            assert (proof.state, proof.detail, load.pids) == (HostState.STOPPED, "builtin", [])


@pytest.mark.parametrize("command", ["watch", "kill test"])
@pytest.mark.parametrize("shell", [GuardShell.BUSYBOX])
def test_i2_hung_worker_is_replaced_once_the_host_can_fork(state: Path, shell: GuardShell, command: str) -> None:
    run = new_run_id()
    with (
        temporary_cgroup(PIDS) as group,
        start_process_tree(env_run=run, volume_run=run, count=1) as load,
        start_guard(state, shell, into=group) as client,
    ):
        client.arm(run)
        _, (worker, *_) = list_guard_processes(run, state)
        with forbid_forks(group):
            os.kill(worker, signal.SIGSTOP)
            client.request(f"2 {command}")
            client.wait_for("! watch 2 " if command == "watch" else "! proof 2 ")
            time.sleep(3.2)  # Past the kill's last retry, at 5 s.
        assert eventually(lambda: are_dead([worker]))
        if command != "watch":
            assert (wait_for_final_report(client, 2).proof.state, load.pids) == (HostState.STOPPED, [])


@pytest.mark.serial
def test_i4_a_scan_that_hangs_is_unverified_and_does_not_stop_the_kill(state: Path, shell: GuardShell) -> None:
    with arm_with_load(state, shell) as (client, run, pids):
        _, others = list_guard_processes(run, state)
        worker = others[0]  # the first that main starts
        os.kill(worker, signal.SIGSTOP)
        assert client.request("3 kill test") == "3 ok kill"
        assert eventually(lambda: are_dead(pids), within_s=1)
        proof = client.wait_for_proof(3, within_s=4)
        assert (proof.state, proof.detail) == (HostState.UNVERIFIED, "no-scan-answer")
        assert 2 <= proof.took_s < 3.2
        assert client.wait_for_proof(3).state in PROVEN  # a new worker took over for the 5 s report
