"""A killed process that is slow to exit gets CPU time. Here it is imitated by a signal that has no effect."""

import subprocess
from pathlib import Path

import pytest

from stressor.safety.guard.script import build_kill_command
from tests.safety.guard.client import TIME_LIMIT
from tests.safety.guard.trees import FREEZER, new_run_id, start_process_tree, temporary_cgroup

pytestmark = pytest.mark.slow
CPU = Path("/sys/fs/cgroup/cpu")
MAIN = "\ncase $0 in\nstressor-guard)"
# Each freeze is logged, and the first report is the last.
OVERRIDES = """
kill_pids() { record_killed "$@"; }
record_frozen() { [ -z "$1" ] || echo "$1" >>"$BASE/freezes"; }
kill_and_report() { attempt_kill; }"""
BUSY = "while :; do :; done"
POD = "pod0a1b2c3d-0000-4000-8000-000000000001"


def kill_without_effect(state, run, shell, overrides):
    argv = build_kill_command(run, "test", 0, shell=shell, state_dir=str(state))
    changed = [arg.replace(MAIN, overrides + MAIN) for arg in argv]
    assert changed != list(argv)
    return subprocess.run([*TIME_LIMIT, *changed], capture_output=True, text=True, timeout=50, check=False)


@pytest.mark.parametrize(
    ("parent", "is_signalled", "weights"), [(POD, True, [1024, 1024]), ("users", True, [2, 1024]), (POD, False, [2, 2])]
)
def test_only_a_killed_container_and_its_pod_get_the_default_weight(state, shell, parent, is_signalled, weights):
    run, overrides = new_run_id(), OVERRIDES if is_signalled else f"{OVERRIDES}\nkill_pids() {{ :; }}"
    with temporary_cgroup(FREEZER, run) as freezer, temporary_cgroup(CPU, run) as cpu:
        containers = [root / parent / "container" for root in (freezer, cpu)]
        for container in containers:
            container.mkdir(parents=True)
        files = [cpu / parent / "cpu.shares", cpu / parent / "container" / "cpu.shares"]
        with start_process_tree(env_run=run, volume_run=run, cgroups=containers, script=BUSY):
            for file in files:
                file.write_text("2")
            assert "state=SURVIVORS" in kill_without_effect(state, run, shell, overrides).stdout
            assert [int(file.read_text()) for file in files] == weights


def test_a_cgroup_whose_processes_are_all_signalled_is_frozen_once(state, shell):
    run = new_run_id()
    with temporary_cgroup(FREEZER) as group, start_process_tree(env_run=run, volume_run=run, cgroups=[group]):
        kill_without_effect(state, run, shell, f"{OVERRIDES}\nkill_and_report() {{ scan && kill_marked; }}")
        assert (state / "freezes").read_text().split() == [str(group)]
