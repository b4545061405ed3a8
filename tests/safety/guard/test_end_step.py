"""`end STEP` kills real processes, and leaves the guard armed for the next step."""

from contextlib import ExitStack

import pytest

from stressor.base.model.outcomes import PROVEN, HostState
from stressor.safety.guard.script import GuardShell, build_guard_command
from tests.safety.guard.client import start_guard
from tests.safety.guard.sandbox import watch_load
from tests.safety.guard.test_ineffective_kill import start_ineffective_kill
from tests.safety.guard.test_slow_scan import ENVIRON_HANGS, FIRST_SCAN_TAKES_3_S, start_changed_guard
from tests.safety.guard.trees import FREEZER, eventually, new_run_id, start_process_tree, temporary_cgroup

pytestmark = pytest.mark.slow

SLEEPER_COUNT = 3
"""Of a tree's eight processes, only these must be killed. A parent may exit by itself once its child is dead."""
EACH_CGROUP_TAKES_1_S = """
lift_blkio_limits() {
    now
    slow_until=$((NOW + 100))
    while [ "$NOW" -lt "$slow_until" ]; do now; done
}"""
"""Imitates a starved node with many pods."""


def end_step(client, step, first_sequence):
    """Repeat the command as the controller does: killed processes may still be exiting at the first report."""
    for sequence in range(first_sequence, first_sequence + 10):
        assert client.request(f"{sequence} end {step}") == f"{sequence} ok end"
        proof = client.wait_for_proof(sequence)
        if proof.state in PROVEN:
            break
    return proof


@pytest.mark.ci
def test_i5_ended_step_is_proven_dead_and_the_next_step_runs(state, shell):
    run = new_run_id()
    with start_guard(state, shell) as client, start_process_tree(env_run=new_run_id()) as other_run:
        client.arm(run)
        with temporary_cgroup(FREEZER) as group, start_process_tree(volume_run=run, cgroups=[group]) as recorded:
            watch_load(client)
            with start_process_tree(env_run=run) as unrecorded:
                proof = end_step(client, 0, 100)
                assert (proof.state, recorded.pids, unrecorded.pids) == (HostState.STOPPED, [], [])
                assert proof.stopped >= 2 * SLEEPER_COUNT
        assert not {"tombstone", "proof"} & {file.name for file in (state / run).iterdir()}
        with start_process_tree(env_run=run) as next_step:
            assert client.request("200 beat") == "200 ok beat"
            client.request("201 prove")
            assert client.wait_for_proof(201).state is HostState.SURVIVORS
            assert len(next_step.pids) == 8
            assert SLEEPER_COUNT <= end_step(client, 1, 300).stopped <= 8
        assert len(other_run.pids) == 8
        assert client.request("400 quit") == "400 ok quit"


def test_i3_end_is_refused_after_a_kill(state):
    with start_guard(state, GuardShell.BUSYBOX) as client:
        client.arm(new_run_id())
        assert client.request("2 end") == "2 err end usage"
        assert client.request("3 end x") == "3 err end usage"
        client.kill(4)
        assert client.request("5 end 0") == "5 err end tripped test"


def test_recorded_load_is_ended_although_the_scan_hangs(state):
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(volume_run=run, cgroups=[group]) as load,
        start_changed_guard(state, run, ENVIRON_HANGS) as client,
    ):
        client.send("2 watch")
        assert eventually((state / run / "hung.pid").exists)
        client.request("3 end 0")
        assert eventually(lambda: not load.pids)
        assert not [line for line in client.lines if line.startswith("! proof")]
        proof = client.wait_for_proof(3)
        assert (proof.state, proof.detail) == (HostState.UNVERIFIED, "no-scan-answer")


def test_guard_answers_while_it_ends_many_pods(state):
    run = new_run_id()
    with ExitStack() as stack:
        pods = []
        for _ in range(4):
            group = stack.enter_context(temporary_cgroup(FREEZER))
            pods.append(stack.enter_context(start_process_tree(volume_run=run, cgroups=[group])))
        client = stack.enter_context(start_changed_guard(state, run, EACH_CGROUP_TAKES_1_S))
        assert watch_load(client).cgroups == len(pods)
        client.request("30 end 0")
        assert client.request("31 beat") == "31 ok beat"
        assert any(pod.pids for pod in pods), "the heartbeat waited for the last pod"
        assert eventually(lambda: not any(pod.pids for pod in pods), within_s=15)
        client.wait_for_proof(30)
        assert end_step(client, 0, 100).state is HostState.STOPPED


def test_clean_proof_forgets_only_removed_cgroups(state, shell):
    run = new_run_id()
    known = state / run / "known"
    with start_guard(state, shell) as client, temporary_cgroup(FREEZER) as kept:
        client.arm(run)
        with start_process_tree(volume_run=run, cgroups=[kept]):
            with temporary_cgroup(FREEZER) as removed, start_process_tree(volume_run=run, cgroups=[removed]):
                assert watch_load(client).cgroups == 2
            client.request("30 prove")
            assert client.wait_for_proof(30).state is HostState.SURVIVORS
            assert str(removed) in known.read_text()
            assert end_step(client, 0, 100).state in PROVEN
        client.request("200 prove")
        assert client.wait_for_proof(200).state is HostState.CLEAN
        (record,) = known.read_text().split()
        assert str(kept) in record


def test_kill_during_a_slow_end_is_acknowledged_and_proven(state):
    run = new_run_id()
    with start_changed_guard(state, run, FIRST_SCAN_TAKES_3_S) as client, start_process_tree(env_run=run) as load:
        client.send("2 end 0")
        client.wait_for("! scanning")
        client.send("3 end 0")
        assert client.wait_for_proof(3).detail == "still-scanning"
        assert client.kill(4).state in PROVEN
        assert load.pids == []
        assert client.request("5 beat") == "5 err beat tripped test"


def test_i5_ineffective_end_reports_survivors_once(state):
    def build_command(_run, folder):
        return build_guard_command(GuardShell.BUSYBOX, state_dir=str(folder))

    with start_ineffective_kill(state, "kubepods/burstable/pod1/c1", build_command) as (client, load, run):
        client.arm(run)
        client.request("2 end 0")
        assert client.wait_for_proof(2).state is HostState.SURVIVORS
        # A retry would be queued before this proof.
        client.request("3 prove")
        client.wait_for_proof(3)
        assert sum(line.startswith("! proof 2 ") for line in client.lines) == 1
        assert load.is_alive
