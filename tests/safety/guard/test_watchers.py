"""The guard when main dies or hangs, and when commands queue behind a hung scan."""

import os
import signal
import time
from contextlib import suppress
from pathlib import Path

import pytest

from stressor.base.model.outcomes import HostState
from stressor.safety.guard.protocol import ProofLine, parse_guard_line
from stressor.safety.guard.script import GuardShell
from tests.safety.guard.client import GuardClient, for_all_shells, start_guard
from tests.safety.guard.trees import eventually, is_alive, new_run_id, read_cmdline, start_late_load, start_process_tree

pytestmark = pytest.mark.slow


def read_main_pid(client: GuardClient, run: str) -> int:
    return int((client.state / run / "guard.pid").read_text().split()[0])


def find_worker_pid(client: GuardClient, run: str) -> int:
    """Main's first child."""
    main = read_main_pid(client, run)
    return int(Path(f"/proc/{main}/task/{main}/children").read_text().split()[0])


def list_child_shells(pid: int) -> list[str]:
    """The children that are the guard's shell still, not a program that it started."""
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return [child for child in children if "stressor-guard" in read_cmdline(int(child))]


@for_all_shells()
@pytest.mark.ci
def test_i2_load_dies_if_main_dies_right_after_arming(state: Path, shell: GuardShell) -> None:
    """`ok arm` is sent only when all watchers run, and the worker keeps killing without main."""
    run = new_run_id()
    with start_guard(state, shell) as client, start_process_tree(env_run=run) as load:
        client.arm(run)
        os.kill(read_main_pid(client, run), signal.SIGKILL)
        assert eventually(lambda: not load.pids, within_s=8)
        assert (state / run / "tombstone").exists()
        with start_late_load(run) as late:
            assert eventually(late.was_killed, within_s=8)


@for_all_shells()
@pytest.mark.parametrize("failure", ["channel closes", "channel is silent", "main dies"])
def test_i2_tripped_guard_scans_again_at_the_deadline(state: Path, shell: GuardShell, failure: str) -> None:
    """The deadline comes before the first scan for late load, which is due 5 s after the kill."""
    run = new_run_id()
    with start_guard(state, shell) as client, start_process_tree(env_run=run, count=1) as load:
        client.arm(run, left_s=5, beat_s=1 if failure == "channel is silent" else 30)
        if failure == "channel closes":
            client.hang_up()
        elif failure == "main dies":
            os.kill(read_main_pid(client, run), signal.SIGKILL)
        assert eventually(load.was_killed)
        time.sleep(0.5)  # The scans of that kill must not find the late load.
        with start_late_load(run) as late:
            assert eventually(late.was_killed, within_s=15)
        client.hang_up()  # The reader stays as long as the channel is open.
        assert eventually(lambda: not any(map(is_alive, client.list_pids())), within_s=15), "the guard must exit"


@for_all_shells()
@pytest.mark.ci
def test_i2_dead_tickers_trip_despite_heartbeats(state: Path, shell: GuardShell) -> None:
    """Without its tickers, main checks its watchers on client lines."""
    run = new_run_id()
    with start_guard(state, shell) as client, start_process_tree(env_run=run, count=1) as load:
        client.arm(run)
        main = read_main_pid(client, run)
        children = Path(f"/proc/{main}/task/{main}/children").read_text().split()
        for ticker in children[1:3]:
            os.kill(int(ticker), signal.SIGKILL)
        for sequence in range(2, 12):
            client.send(f"{sequence} beat")
            time.sleep(0.2)
        assert client.wait_for("! tripped ", within_s=1) == "! tripped watcher"
        assert eventually(lambda: not load.pids)


@for_all_shells()
@pytest.mark.serial
@pytest.mark.ci
def test_i4_only_the_hung_scan_is_unverified(state: Path, shell: GuardShell) -> None:
    """A command sent 1.4 s after a hung scan gets its full 2 s and a new worker."""
    run = new_run_id()
    with start_guard(state, shell) as client, start_process_tree(env_run=run, count=1) as load:
        client.arm(run)
        os.kill(find_worker_pid(client, run), signal.SIGSTOP)
        client.send("2 prove")
        time.sleep(1.4)
        client.send("3 prove")
        hung = client.wait_for_proof(2, within_s=3)
        assert (hung.state, hung.detail) == (HostState.UNVERIFIED, "no-scan-answer")
        assert 1.9 <= hung.took_s < 2.9
        after = client.wait_for_proof(3, within_s=3)
        assert (after.state, after.detail.partition(",")[0]) == (HostState.SURVIVORS, "grep")
        assert load.pids


@pytest.mark.parametrize("shell", [GuardShell.BUSYBOX])
@pytest.mark.serial
@pytest.mark.ci
def test_i4_every_command_is_answered_despite_hung_scans(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with start_guard(state, shell) as client:
        client.arm(run)
        for sequence in (2, 3, 4, 5):
            os.kill(find_worker_pid(client, run), signal.SIGSTOP)
            client.send(f"{sequence} prove")
            time.sleep(0.7)
        client.wait_for("! proof 5 ")
        assert client.request("9 beat") == "9 ok beat"
        proofs = [m for m in map(parse_guard_line, client.lines) if isinstance(m, ProofLine)]
        assert [p.sequence for p in proofs] == [2, 3, 4, 5]
        assert all(p.took_s < 2.9 for p in proofs)
        assert proofs[0].state is HostState.UNVERIFIED
        assert is_alive(read_main_pid(client, run))


def fill_fifo(fifo: Path) -> None:
    fd = os.open(fifo, os.O_WRONLY | os.O_NONBLOCK)
    try:
        for size in (4096, 2):
            with suppress(BlockingIOError):
                while True:
                    os.write(fd, b"t\n" * (size // 2))
    finally:
        os.close(fd)


@for_all_shells()
@pytest.mark.ci
def test_i2_worker_kills_while_main_hangs_with_full_fifo(state: Path, shell: GuardShell) -> None:
    """Results wait in one child, not in the worker. The test writes the jobs itself, because main must hang first."""
    run = new_run_id()
    with start_guard(state, shell) as client, start_process_tree(env_run=run, count=1) as load:
        client.arm(run, left_s=7)
        main, worker = read_main_pid(client, run), find_worker_pid(client, run)
        os.kill(main, signal.SIGSTOP)
        fill_fifo(state / run / "events")
        for number in (1, 2, 3):
            with (state / run / "jobs").open("w") as jobs:
                jobs.write(f"job {number} prove 0\n")
        assert eventually(lambda: (state / run / "answer.3").exists())
        assert load.pids
        assert eventually(lambda: not load.pids, within_s=9)
        assert (state / run / "tombstone").read_text() == "watcher\n"
        assert eventually(lambda: len(list_child_shells(worker)) == 1)
        os.kill(main, signal.SIGKILL)
        client.hang_up()
        client.process.wait(timeout=5)
        assert eventually(lambda: client.list_pids() == [], within_s=18)
