"""The first stage of a staged kill is a complete kill, and the proof follows even without the client."""

import subprocess
from contextlib import contextmanager

import pytest

from stressor.base.model.outcomes import HostState
from stressor.safety.abort.staging import KILL_SENT_LINE
from stressor.safety.guard.protocol import parse_kill_output
from stressor.safety.guard.script import GuardShell, build_kill_command
from tests.safety.guard.client import TIME_LIMIT, end_late_loops
from tests.safety.guard.trees import (
    FREEZER,
    eventually,
    new_run_id,
    start_late_load,
    start_process_tree,
    temporary_cgroup,
)

pytestmark = pytest.mark.slow


@contextmanager
def start_staged_kill(state, run, shell=GuardShell.BASH):
    argv = build_kill_command(run, "test", 30, shell=shell, state_dir=str(state), is_staged=True)
    with subprocess.Popen([*TIME_LIMIT, *argv], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        try:
            yield client
        finally:
            client.stdin.close()
            client.wait(30)
            end_late_loops(state)


def wait_for_first_stage(client):
    assert client.stdout.readline().startswith("! hello kill ")
    assert client.stdout.readline() == f"{KILL_SENT_LINE}\n"


@pytest.mark.ci
@pytest.mark.parametrize("mark", ["env_run", "volume_run"])
def test_first_stage_kills_marked_load_and_spares_decoys(state, mark):
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(**{mark: run}, cgroups=[group]) as load,
        start_process_tree(**{mark: new_run_id()}) as other_run,
        start_process_tree(env_run=run, own_namespace=False) as on_host,
        start_staged_kill(state, run) as client,
    ):
        wait_for_first_stage(client)
        assert eventually(lambda: not load.pids)
        assert (state / run / "tombstone").read_text() == "test\n"
        assert str(group) in (state / run / "known").read_text()
        assert (state / run / "proof").read_text() == "\n"
        client.stdin.write("prove\n")
        client.stdin.flush()
        proof = parse_kill_output("h", client.stdout.read().splitlines(), run)
        assert proof.state is HostState.STOPPED
        assert proof.stopped >= 7
        assert (len(other_run.pids), len(on_host.pids)) == (8, 8)


def test_load_that_starts_during_the_wait_is_killed(state):
    run = new_run_id()
    with start_staged_kill(state, run) as client:
        wait_for_first_stage(client)
        with start_late_load(run) as late:
            assert eventually(late.was_killed, within_s=15)
        assert (state / run / "proof").read_text() == "\n"


def test_late_load_dies_if_the_client_dies_before_the_proof(state):
    run = new_run_id()
    with start_staged_kill(state, run) as client:
        wait_for_first_stage(client)
        client.stdin.close()
        client.stdout.close()
        assert client.wait(20) == 0
        assert (state / run / "proof").read_text() == "CLEAN\n"
        with start_late_load(run) as late:
            assert eventually(late.was_killed, within_s=15)


def test_proof_follows_if_the_channel_freezes(state, shell):
    run = new_run_id()
    with start_process_tree(volume_run=run) as load, start_staged_kill(state, run, shell) as client:
        proof = parse_kill_output("h", client.stdout.read().splitlines(), run)
        assert (proof.state, load.pids) == (HostState.STOPPED, [])
        assert proof.late_s > 0
