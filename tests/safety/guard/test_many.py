"""Load with many processes, and a kill that is cut off."""

import subprocess
from pathlib import Path

import pytest

from stressor.safety.guard.script import GuardShell, build_kill_command
from tests.safety.guard.client import TIME_LIMIT, run_one_shot_kill
from tests.safety.guard.trees import FREEZER, eventually, new_run_id, start_process_tree, temporary_cgroup

pytestmark = [pytest.mark.slow, pytest.mark.serial]
MANY = 'i=0; while [ "$i" -lt 1000 ]; do sleep 50 & i=$((i + 1)); done; wait'


def count_processes(group: Path) -> int:
    return len((group / "cgroup.procs").read_text().split())


@pytest.mark.parametrize("shell", [GuardShell.BASH, GuardShell.DASH], ids=str)
def test_thousand_processes_are_killed_and_proven_dead(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(env_run=run, volume_run=run, cgroups=[group], script=MANY),
    ):
        assert eventually(lambda: count_processes(group) > 1000, within_s=30)
        assert run_one_shot_kill(state, run, shell)[0] == 0
        assert count_processes(group) == 0


def test_a_kill_that_is_cut_off_leaves_nothing_frozen(state: Path) -> None:
    """A frozen process cannot exit, and neither can its pod."""
    run = new_run_id()
    argv = list(build_kill_command(run, "test", 0, shell=GuardShell.BASH, state_dir=str(state)))
    # The kill hangs between freeze and SIGKILL.
    last = "case $0 in\nstressor-guard)"
    assert argv[5].count(last) == 1
    argv[5] = argv[5].replace(last, f'kill_pids() {{ [ -z "$FROZEN" ] || pause 30; }}\n{last}')
    with temporary_cgroup(FREEZER) as group, start_process_tree(env_run=run, volume_run=run, cgroups=[group]) as load:
        done = subprocess.run([*TIME_LIMIT, *argv], capture_output=True, timeout=30, check=False)
        assert b"detail=no-scan-answer" in done.stdout
        assert load.pids != []
        assert (group / "freezer.state").read_text() == "THAWED\n"
