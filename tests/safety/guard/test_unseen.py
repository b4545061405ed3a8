"""Load without marks on a real host: killed by pod UID, or the host is not called clean."""

import subprocess
import uuid

import pytest

from stressor.base.model.outcomes import HostState
from stressor.safety.guard.protocol import parse_kill_output
from stressor.safety.guard.script import GuardShell, build_guard_script, build_kill_command, build_unseen_args
from tests.safety.guard.client import TIME_LIMIT, run_one_shot_kill, start_guard
from tests.safety.guard.trees import FREEZER, new_run_id, start_process_tree, temporary_cgroup

pytestmark = pytest.mark.slow


def kill_run(state, run, shell, unseen=()):
    return parse_kill_output("host", run_one_shot_kill(state, run, shell, unseen=unseen)[1])


def kill_all_runs(state, shell):
    """In a PID namespace, because `all` would also kill the load of other tests."""
    unshare = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
    argv = (*TIME_LIMIT, *unshare, *build_kill_command("all", "test", 0, shell=shell, state_dir=str(state)))
    done = subprocess.run(argv, capture_output=True, text=True, timeout=30, check=False)
    return parse_kill_output("host", done.stdout.splitlines())


@pytest.mark.parametrize("driver", ["cgroupfs", "systemd"])
def test_i11_unmarked_pod_is_killed_by_uid_and_its_neighbour_is_not(state, shell, driver):
    def name_cgroup(uid):
        slice_name = f"node-podman-kubepods-burstable-pod{uid.replace('-', '_')}.slice"
        return slice_name if driver == "systemd" else f"pod{uid}"

    run, uid = new_run_id(), str(uuid.uuid4())
    with (
        temporary_cgroup(FREEZER, name_cgroup(uid)) as ours,
        temporary_cgroup(FREEZER, name_cgroup(str(uuid.uuid4()))) as theirs,
        start_process_tree(cgroups=[theirs], count=1) as neighbour,
    ):
        with start_process_tree(cgroups=[ours], count=1) as load:
            assert kill_run(state, run, shell, build_unseen_args([uid], 0)).state is HostState.STOPPED
            assert load.pids == []
        with start_process_tree(cgroups=[ours], count=1) as late:
            assert kill_run(state, run, shell).state is HostState.STOPPED, "the host keeps the UID"
            assert late.pids == []
        assert len(neighbour.pids) == 4


def test_i11_host_stays_unverified_for_later_kills_until_the_pods_deadline(state, shell):
    run = new_run_id()
    with start_guard(state, shell) as client:
        client.arm(run)
        first = kill_run(state, run, shell, build_unseen_args([], 600.0))
        client.request("2 prove")
        for proof in (first, client.wait_for_proof(2), kill_all_runs(state, shell)):
            assert proof.state is HostState.UNVERIFIED
            assert proof.detail.endswith(",unseen-load")
    assert (state / run / "proof").read_text() == "UNVERIFIED\n"
    assert kill_run(state, run, shell, build_unseen_args([], 0.01)).state is HostState.CLEAN


def test_i11_invalid_uid_stops_no_kill_and_allows_no_proof(state):
    run = new_run_id()
    with start_process_tree(env_run=run, count=1) as load:
        assert kill_run(state, run, GuardShell.BASH, ("pod=*",)).state is HostState.UNVERIFIED
        assert load.pids == []


def test_i11_kill_from_a_file_keeps_its_arguments_when_it_changes_the_shell(state):
    run, uid = new_run_id(), str(uuid.uuid4())
    script = state / run / "kill.sh"
    script.parent.mkdir(parents=True)
    script.write_text(build_guard_script(str(state)))
    argv = (*TIME_LIMIT, "dash", script, run, "console", "0", *build_unseen_args([uid], 600.0))
    subprocess.run(argv, capture_output=True, timeout=30, check=False)
    assert (state / run / "pods").read_text() == f"{uid}\n"
    assert (state / run / "proof").read_text() == "UNVERIFIED\n"
