"""Hosts with so many processes that a scan exceeds the kill's time limit."""

import subprocess
from pathlib import Path

import pytest

from stressor.guard.script import Shell, kill_argv
from tests.guard.client import BOUND, cold_kill
from tests.guard.trees import FREEZER, cgroup, eventually, fresh_run, tree

pytestmark = [pytest.mark.slow, pytest.mark.serial]
MANY = 'i=0; while [ "$i" -lt 1000 ]; do sleep 50 & i=$((i + 1)); done; wait'


def processes(group: Path) -> int:
    return len((group / "cgroup.procs").read_text().split())


@pytest.mark.parametrize("shell", [Shell.BASH, Shell.DASH], ids=str)
def test_a_thousand_processes_die_though_nobody_can_look_at_them_all_in_time(state: Path, shell: Shell) -> None:
    """The kill starts with what it has found within its 2 s."""
    run = fresh_run()
    with cgroup(FREEZER) as group, tree(env_run=run, volume_run=run, cgroups=[group], script=MANY):
        assert eventually(lambda: processes(group) > 1000, within_s=30)
        cold_kill(state, run, shell)
        assert processes(group) == 0


def test_a_kill_that_is_cut_off_leaves_nothing_frozen(state: Path) -> None:
    """A frozen process cannot exit, and neither can its pod."""
    run = fresh_run()
    argv = list(kill_argv(run, "test", 0, shell=Shell.BASH, state_dir=str(state)))
    # As on a host so busy that the two seconds end between freeze and SIGKILL.
    last = "case $0 in\nstressor-guard)"
    assert argv[5].count(last) == 1
    argv[5] = argv[5].replace(last, f'kill_pids() {{ [ -z "$FROZEN" ] || pause 30; }}\n{last}')
    with (
        cgroup(FREEZER) as group,
        tree(env_run=run, volume_run=run, cgroups=[group]) as load,
    ):
        done = subprocess.run([*BOUND, *argv], capture_output=True, timeout=30, check=False)
        assert b"detail=no-scan-answer" in done.stdout
        assert load.pids != []
        assert (group / "freezer.state").read_text() == "THAWED\n"
