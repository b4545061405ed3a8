"""After a kill, a loop kills late-starting load until the deadline. It is reported only if it is running."""

import shutil
import subprocess
import time
from pathlib import Path

import pytest

from stressor.guard.protocol import proof_of
from stressor.guard.script import Shell, kill_argv, script_text
from stressor.model import PROVEN
from tests.guard.client import at_once, cold_kill, end_late_loops, guard
from tests.guard.trees import PIDS, alive, cgroup, eventually, fresh_run, tree

pytestmark = pytest.mark.slow


def late_pid(state: Path, run: str) -> int:
    return int((state / run / "late.pid").read_text().split()[0])


def deadline_in(folder: Path, seconds: float) -> None:
    """As arming writes it: boot time in centiseconds."""
    folder.mkdir(parents=True, exist_ok=True)
    boot_s = time.clock_gettime(time.CLOCK_BOOTTIME)
    (folder / "deadline").write_text(f"{int((boot_s + seconds) * 100)}\n")


@at_once()
def test_a_guard_that_quits_after_a_kill_leaves_the_loop_until_its_deadline(state: Path, shell: Shell) -> None:
    """This covers a kubelet that comes back after a run stopped itself."""
    run = fresh_run()
    with guard(state, shell) as client:
        client.arm(run, left_s=90)
        client.kill(2)
        word, _, left_s = client.ask("3 quit").partition("=")
        assert word == "3 ok quit late_s"
        assert 40 <= int(left_s) <= 90
        assert client.process.wait(timeout=5) == 0
        # dash leaves a `sleep 1`, which exits by itself.
        assert eventually(lambda: client.children() == [], within_s=3)
        with tree(env_run=run, count=1) as late:
            assert eventually(lambda: late.pids == [], within_s=30)
        assert alive(late_pid(state, run))


@at_once()
def test_the_loop_ends_when_somebody_has_tidied_up(state: Path, shell: Shell) -> None:
    run = fresh_run()
    assert cold_kill(state, run, shell, left_s=60)[0] == 0
    late = late_pid(state, run)
    assert alive(late)
    shutil.rmtree(state / run)
    assert eventually(lambda: not alive(late), within_s=15)
    assert not (state / run).exists()


def test_without_a_time_the_host_knows_until_when(state: Path, shell: Shell) -> None:
    """The caller's file may not know the run, and its clock may have jumped."""
    run = fresh_run()
    deadline_in(state / run, 50)
    for seconds, least_s, most_s in ((None, 20, 50), (1.0, 20, 50)):
        code, lines, _ = cold_kill(state, run, shell, left_s=seconds)
        proof = proof_of("a", lines, run)
        assert proof is not None
        assert (code, proof.state in PROVEN) == (0, True)
        assert proof.late_s is not None
        assert least_s <= proof.late_s <= most_s
    end_late_loops(state)


@pytest.mark.parametrize("deadline_s", [None, -5.0])
def test_nothing_stays_where_no_time_is_known_or_it_is_over(state: Path, deadline_s: float | None) -> None:
    run = fresh_run()
    if deadline_s is not None:
        deadline_in(state / run, deadline_s)
    _, lines, _ = cold_kill(state, run, Shell.AUTO, left_s=None)
    assert lines[-1] == "! late left_s=none"
    assert not (state / run / "late.pid").exists()


def test_a_loop_that_could_not_be_started_is_not_said_to_stay(state: Path, shell: Shell) -> None:
    run = fresh_run()
    assert cold_kill(state, run, shell)[0] == 0
    argv = kill_argv(run, "test", 30, shell=shell, state_dir=str(state))
    with cgroup(PIDS) as group:
        no_forks = f'echo $$ > {group}/cgroup.procs; echo 1 > {group}/pids.max; exec "$@"'
        done = subprocess.run(["sh", "-c", no_forks, "sh", *argv], capture_output=True, timeout=30, check=False)
    assert done.stdout.decode().splitlines()[-1] == "! late left_s=none"


def test_of_all_runs_each_has_a_loop_of_its_own(state: Path, shell: Shell) -> None:
    """A shared loop would kill the next run. Runs in a PID namespace to protect other tests from `all`."""
    for run, far_s in (("a-1", 50.0), ("b-2", 40.0), ("c-3", -5.0)):
        deadline_in(state / run, far_s)
        (state / run / "guard.pid").touch()
        (state / run / "kill.sh").write_text(script_text(str(state)))
    argv = kill_argv("all", "test", None, shell=shell, state_dir=str(state))
    inside = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", *argv]
    done = subprocess.run(["timeout", "40", *inside], capture_output=True, text=True, check=False)
    word, _, left_s = done.stdout.splitlines()[-1].partition("=")
    assert (done.returncode, word) == (0, "! late left_s")
    assert 15 <= int(left_s) <= 50
    left = {file.parent.name for file in state.glob("*/late.pid")}
    assert left == {"a-1", "b-2"}
