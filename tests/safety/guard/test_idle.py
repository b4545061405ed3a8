"""Idle CPU cost of the guard and the late-start loop, including when they cannot fork."""

import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from stressor.safety.guard.script import GuardShell, build_guard_script
from tests.safety.guard.client import TIME_LIMIT, for_all_shells, start_guard
from tests.safety.guard.trees import PIDS, eventually, kill_pid, new_run_id, start_process_tree, temporary_cgroup

pytestmark = pytest.mark.slow

TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def read_cpu_s(pids: list[int], *, with_children: bool = False) -> float:
    """CPU seconds spent so far: fields 14 to 17 of /proc/PID/stat, proc(5)."""
    total = 0
    for pid in pids:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
        total += sum(map(int, fields[11 : 15 if with_children else 13]))
    return total / TICKS_PER_S


def forbid_forks(group: Path) -> None:
    """The limit also holds after processes in the group exit."""
    (group / "pids.max").write_text("1")


def test_a_late_loop_that_cannot_fork_does_not_spin(state: Path) -> None:
    run = new_run_id()
    folder = state / run
    folder.mkdir(parents=True)
    script = folder / "kill.sh"
    script.write_text(build_guard_script(str(state)))
    with temporary_cgroup(PIDS) as group:
        into = ["sh", "-c", f'echo $$ > {group}/cgroup.procs; exec "$@"', "sh"]
        loop = subprocess.Popen([*into, "dash", str(script), "--late", run, "20"], start_new_session=True)
        try:
            assert eventually((folder / "late.pid").exists)
            forbid_forks(group)
            time.sleep(5.5)  # beyond a first wait that still could fork
            before = read_cpu_s([loop.pid])
            time.sleep(4)
            assert loop.poll() is None
            assert read_cpu_s([loop.pid]) - before < 0.4
        finally:
            kill_pid(loop.pid)
            loop.wait(timeout=5)


def test_only_one_of_two_late_loops_stays(state: Path) -> None:
    run = new_run_id()
    folder = state / run
    folder.mkdir(parents=True)
    script = folder / "kill.sh"
    script.write_text(build_guard_script(str(state)))
    loops = [
        subprocess.Popen([*TIME_LIMIT, "sh", str(script), "--late", run, "20"], start_new_session=True)
        for _ in range(2)
    ]
    try:
        assert eventually(lambda: [p.poll() for p in loops].count(0) == 1)
        time.sleep(0.5)
        assert [p.poll() for p in loops].count(None) == 1
    finally:
        for loop in loops:
            if loop.poll() is None:
                os.killpg(loop.pid, signal.SIGKILL)
            loop.wait(timeout=5)


@for_all_shells()
def test_worker_without_main_or_forks_kills_without_spinning(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with (
        temporary_cgroup(PIDS) as group,
        start_process_tree(env_run=run, volume_run=run, count=1) as load,
        start_guard(state, shell, into=group) as client,
    ):
        client.arm(run)
        main = int((state / run / "guard.pid").read_text().split()[0])
        others = [pid for pid in client.list_pids() if pid not in (main, client.process.pid)]
        forbid_forks(group)
        os.kill(main, signal.SIGKILL)
        assert eventually(lambda: not load.pids, within_s=8)
        time.sleep(1)
        alive_pids = [pid for pid in others if Path(f"/proc/{pid}").exists()]
        before = read_cpu_s(alive_pids)
        time.sleep(3)
        alive_pids = [pid for pid in alive_pids if Path(f"/proc/{pid}").exists()]
        assert read_cpu_s(alive_pids) - before < 0.6


@pytest.mark.serial
@pytest.mark.ci
def test_i10_an_idle_guard_costs_at_most_a_hundredth_of_a_core(state: Path) -> None:
    """Uses the AUTO shell, with a heartbeat and a sample each second as in a run."""
    run = new_run_id()
    with start_guard(state, GuardShell.AUTO) as client:
        client.arm(run)
        pids = client.list_pids()
        before = read_cpu_s(pids, with_children=True)
        for sequence in range(2, 8):
            client.request(f"{sequence * 2} beat")
            client.request(f"{sequence * 2 + 1} sample")
            time.sleep(1)
        spent = read_cpu_s(pids, with_children=True) - before
        assert spent / 6 < 0.01 + 1 / TICKS_PER_S / 6


@pytest.mark.serial
def test_client_command_does_not_wait_for_watcher_checks(state: Path, shell: GuardShell) -> None:
    """A line costs main 0.05 to 0.1 ms of CPU. With the watcher checks it cost 1 to 1.6 ms and delayed kills."""
    run, lines = new_run_id(), 400
    with start_guard(state, shell) as client:
        client.arm(run)
        main = int((state / run / "guard.pid").read_text().split()[0])
        before = read_cpu_s([main])
        for sequence in range(2, lines + 2):
            client.request(f"{sequence} beat")
        assert read_cpu_s([main]) - before < lines * 0.0005
