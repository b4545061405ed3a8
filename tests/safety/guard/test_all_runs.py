"""A kill of all runs does all that a kill of each run would. It runs in a sandbox, apart from other tests' load."""

import subprocess

import pytest

from stressor.base.model.outcomes import HostState
from stressor.safety.guard.protocol import parse_kill_output
from stressor.safety.guard.script import GuardShell, build_kill_command, build_known_run_args
from tests.safety.guard.sandbox import CgroupView, start_sandbox_host
from tests.safety.guard.test_slow_scan import override_functions

pytestmark = pytest.mark.slow


def kill_all_runs(host, state, shell, *extra_args, functions="\n:"):
    argv = override_functions(build_kill_command("all", "test", None, shell=shell, state_dir=str(state)), functions)
    done = subprocess.run(host.wrap_command([*argv, *extra_args]), capture_output=True, text=True, check=False)
    return parse_kill_output("n1", done.stdout.splitlines(), "all")


def test_i12_load_that_only_its_scope_marks_is_killed(state, shell):
    (state / "r1").mkdir(parents=True)
    with start_sandbox_host(CgroupView.V2) as host:
        load = host.start("etcdctl", {"unified": "system.slice/stressor-r1_0.scope"}, own_namespace=False)
        unrelated = host.start("tmux", {"unified": "system.slice/stressor-nightly.scope"}, own_namespace=False)
        proof = kill_all_runs(host, state, shell)
        assert (proof.state, load.is_alive, unrelated.is_alive) == (HostState.STOPPED, False, True)


def test_i3_named_run_gets_a_tombstone_and_the_only_late_loop(state, shell):
    (state / "r1").mkdir(parents=True)
    (state / "r1" / "kill.sh").write_text("exit  # The loop must not run the script of another release.\n")
    with start_sandbox_host(CgroupView.V2) as host:
        proof = kill_all_runs(host, state, shell, *build_known_run_args({"r1": 40.0, "r2": None}))
        assert proof.state is HostState.CLEAN
        assert 30 < proof.late_s <= 40
        assert [(state / run / "tombstone").read_text() for run in ("r1", "r2")] == ["test\n", "test\n"]
        assert list(state.glob("*/late.pid")) == [state / "r1" / "late.pid"]


def test_host_that_cannot_fork_is_proven_with_the_files_of_a_guard(state):
    with start_sandbox_host(CgroupView.V2) as host:
        with host.start_guard(state, GuardShell.BUSYBOX, "") as client:
            client.arm("r1")
        load = host.start("fio", {}, env={"STRESSOR_RUN": "r2"})
        proof = kill_all_runs(host, state, GuardShell.BASH, functions="\ncan_fork() { false; }")
        assert (proof.state, proof.detail, load.is_alive) == (HostState.STOPPED, "builtin", False)
