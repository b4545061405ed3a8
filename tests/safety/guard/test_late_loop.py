"""After a kill, a loop kills late-starting load until the deadline. It is reported only if it is running."""

import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest

from stressor.base.model.outcomes import PROVEN
from stressor.safety.guard.protocol import parse_kill_output
from stressor.safety.guard.script import GuardShell, build_guard_script, build_kill_command
from tests.safety.guard.client import end_late_loops, for_all_shells, run_one_shot_kill, start_guard
from tests.safety.guard.trees import PIDS, eventually, is_alive, new_run_id, start_late_load, temporary_cgroup

pytestmark = pytest.mark.slow


def read_late_pid(state: Path, run: str) -> int:
    return int((state / run / "late.pid").read_text().split()[0])


def write_deadline(folder: Path, seconds: float) -> None:
    """As arming writes it: boot time in centiseconds."""
    folder.mkdir(parents=True, exist_ok=True)
    boot_s = time.clock_gettime(time.CLOCK_BOOTTIME)
    (folder / "deadline").write_text(f"{int((boot_s + seconds) * 100)}\n")


@for_all_shells()
def test_quit_after_kill_leaves_loop_until_deadline(state: Path, shell: GuardShell) -> None:
    """This covers a kubelet that comes back after a run stopped itself."""
    run = new_run_id()
    with start_guard(state, shell) as client:
        client.arm(run, left_s=90)
        client.kill(2)
        prefix, _, left_s = client.request("3 quit").partition("=")
        assert prefix == "3 ok quit late_s"
        assert 40 <= int(left_s) <= 90
        assert client.process.wait(timeout=5) == 0
        # dash leaves a `sleep 1`, which exits by itself.
        assert eventually(lambda: client.list_pids() == [], within_s=3)
        with start_late_load(run) as late:
            assert eventually(late.was_killed, within_s=30)
        assert is_alive(read_late_pid(state, run))


@for_all_shells()
def test_loop_exits_after_cleanup(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    assert run_one_shot_kill(state, run, shell, left_s=60)[0] == 0
    late = read_late_pid(state, run)
    assert is_alive(late)
    shutil.rmtree(state / run)
    assert eventually(lambda: not is_alive(late), within_s=15)
    assert not (state / run).exists()


@for_all_shells()
def test_guard_without_a_controller_exits_after_cleanup(state, shell):
    run = new_run_id()
    with start_guard(state, shell) as client:
        client.arm(run, left_s=90)
        client.hang_up()
        assert eventually((state / run / "tombstone").exists)
        assert not eventually(lambda: client.process.poll() is not None, within_s=2)
        # A scan may be writing its result, which would make a deletion fail.
        (state / run).rename(state / "removed")
        assert client.process.wait(timeout=10) == 0
        assert eventually(lambda: client.list_pids() == [], within_s=10)


def test_loop_uses_deadline_stored_on_host(state: Path, shell: GuardShell) -> None:
    """The caller's file may not know the run, and its clock may have jumped."""
    run = new_run_id()
    write_deadline(state / run, 50)
    for seconds, least_s, most_s in ((None, 20, 50), (1.0, 20, 50)):
        code, lines, _ = run_one_shot_kill(state, run, shell, left_s=seconds)
        proof = parse_kill_output("a", lines, run)
        assert proof is not None
        assert (code, proof.state in PROVEN) == (0, True)
        assert proof.late_s is not None
        assert least_s <= proof.late_s <= most_s
    end_late_loops(state)


@pytest.mark.parametrize("deadline_s", [None, -5.0])
def test_no_loop_without_future_deadline(state: Path, deadline_s: float | None) -> None:
    run = new_run_id()
    if deadline_s is not None:
        write_deadline(state / run, deadline_s)
    _, lines, _ = run_one_shot_kill(state, run, GuardShell.AUTO, left_s=None)
    assert lines[-1] == "! late left_s=none"
    assert not (state / run / "late.pid").exists()


def test_loop_that_cannot_start_is_reported_as_none(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    assert run_one_shot_kill(state, run, shell)[0] == 0
    argv = build_kill_command(run, "test", 30, shell=shell, state_dir=str(state))
    with temporary_cgroup(PIDS) as group:
        no_forks = f'echo $$ > {group}/cgroup.procs; echo 1 > {group}/pids.max; exec "$@"'
        done = subprocess.run(["sh", "-c", no_forks, "sh", *argv], capture_output=True, timeout=30, check=False)
    assert done.stdout.decode().splitlines()[-1] == "! late left_s=none"


def test_kill_of_all_runs_starts_one_loop_per_run(state: Path, shell: GuardShell) -> None:
    """A shared loop would kill the next run. Runs in a PID namespace to protect other tests from `all`."""
    for run, far_s in (("a-1", 50.0), ("b-2", 40.0), ("c-3", -5.0)):
        write_deadline(state / run, far_s)
        (state / run / "guard.pid").touch()
        (state / run / "kill.sh").write_text(build_guard_script(str(state)))
    argv = build_kill_command("all", "test", None, shell=shell, state_dir=str(state))
    inside = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", *argv]
    done = subprocess.run(["timeout", "40", *inside], capture_output=True, text=True, check=False)
    prefix, _, left_s = done.stdout.splitlines()[-1].partition("=")
    assert (done.returncode, prefix) == (0, "! late left_s")
    assert 15 <= int(left_s) <= 50
    runs_with_loop = {file.parent.name for file in state.glob("*/late.pid")}
    assert runs_with_loop == {"a-1", "b-2"}


@pytest.mark.parametrize("is_guard_awake", [True, False])
def test_a_slow_loop_is_not_awaited_while_the_guard_kills_late_load(state, shell, is_guard_awake):
    """The loop is asked for and never confirms, as under a busy systemd."""
    run, main = new_run_id(), "\ncase $0 in\nstressor-guard)"
    slow_start = '\nstart_late_loop() { put "$DIR/asked" "$1"; }'
    argv = build_kill_command(run, "test", None, shell=shell, state_dir=str(state))
    with start_guard(state, shell) as client:
        client.arm(run, left_s=40)
        if not is_guard_awake:
            for pid in client.list_pids():
                os.kill(pid, signal.SIGSTOP)
            (state / run / "pulse").write_text("1 .\n")
        changed = [arg.replace(main, slow_start + main) for arg in argv]
        output = subprocess.run(changed, capture_output=True, text=True, timeout=30, check=True).stdout
        assert (parse_kill_output("h", output.splitlines(), run).late_s > 20) is is_guard_awake
        assert eventually((state / run / "asked").exists)
