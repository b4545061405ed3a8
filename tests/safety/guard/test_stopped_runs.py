"""A one-shot kill wakes the guard, and reports what was killed on its host by whichever path."""

import os
import signal
import subprocess

import pytest

from stressor.safety.guard.protocol import parse_stopped_runs
from stressor.safety.guard.script import GuardShell, build_kill_command
from tests.safety.guard.client import TIME_LIMIT, start_guard
from tests.safety.guard.trees import FREEZER, new_run_id, start_process_tree, temporary_cgroup

pytestmark = pytest.mark.slow


def list_stopped_runs(state, target, shell):
    argv = build_kill_command(target, "test", 0, shell=shell, state_dir=str(state), is_staged=True)
    done = subprocess.run([*TIME_LIMIT, *argv], input=b"prove\n", capture_output=True, timeout=30, check=True)
    return parse_stopped_runs(done.stdout)


@pytest.mark.parametrize("is_named", [True, False])
def test_load_that_the_guard_killed_first_is_counted_once(state, shell, is_named):
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(env_run=run, volume_run=run, cgroups=[group]) as load,
        start_guard(state, shell) as guard,
    ):
        guard.arm(run)
        guard.request("2 watch")
        guard.wait_for("! watch 2 ")
        processes = len(load.pids)
        # The second kill finds nothing, as the run's command does after a trip.
        assert (guard.kill(3).stopped, guard.kill(4).stopped) == (processes, 0)
        (first,) = list_stopped_runs(state, run if is_named else "all", shell)
        (second,) = list_stopped_runs(state, run if is_named else "all", shell)
    assert (first.run, first.processes, second.processes) == (run, processes, processes)
    assert 0.5 <= first.age_s < second.age_s  # Each of the guard's proofs takes 250 ms.


def test_a_run_that_never_armed_is_not_reported_as_stopped(state, shell):
    assert list_stopped_runs(state, new_run_id(), shell) == ()


@pytest.mark.ci
def test_a_tombstone_trips_the_guard_without_a_tick(state):
    run = new_run_id()
    with start_guard(state, GuardShell.BASH) as guard:
        guard.arm(run)
        main = int((state / run / "guard.pid").read_text().split()[0])
        for pid in guard.list_pids():
            if pid not in (main, guard.process.pid):
                os.kill(pid, signal.SIGSTOP)
        (stopped,) = list_stopped_runs(state, "all", GuardShell.BASH)
        assert (guard.wait_for("! tripped ", within_s=2), stopped.run) == ("! tripped tombstone", run)


def test_a_hung_guard_with_a_full_fifo_does_not_block_the_kill(state):
    run = new_run_id()
    with start_guard(state, GuardShell.BASH) as guard:
        guard.arm(run)
        os.kill(int((state / run / "guard.pid").read_text().split()[0]), signal.SIGSTOP)
        fifo = os.open(state / run / "events", os.O_WRONLY | os.O_NONBLOCK)
        for size in (4096, 1):
            with pytest.raises(BlockingIOError):
                fill_fifo(fifo, size)
        os.close(fifo)
        assert [stopped.run for stopped in list_stopped_runs(state, "all", GuardShell.BASH)] == [run]


def fill_fifo(fifo, size):
    while True:
        os.write(fifo, b"\n" * size)
