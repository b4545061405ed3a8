"""The result that a kill stores on the host. A tombstone is written before the kill and is not proof."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from stressor.base.model.outcomes import PROVEN, HostState
from stressor.safety.guard.protocol import parse_kill_output
from stressor.safety.guard.script import GuardShell, build_kill_command
from tests.safety.guard.client import TIME_LIMIT, GuardClient, run_one_shot_kill, start_guard
from tests.safety.guard.trees import eventually, new_run_id, start_late_load, start_process_tree

pytestmark = pytest.mark.slow


def read_stored_proof(state: Path, run: str) -> str | None:
    """Return the stored kill result of `run`, or None."""
    path = state / run / "proof"
    return path.read_text().strip() if path.exists() else None


def find_worker_pid(client: GuardClient, run: str) -> int:
    """Main's first child."""
    main = int((client.state / run / "guard.pid").read_text().split()[0])
    return int(Path(f"/proc/{main}/task/{main}/children").read_text().split()[0])


def test_one_shot_kill_stores_its_proof(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with start_process_tree(env_run=run, count=1):
        assert run_one_shot_kill(state, run, shell)[0] == 0
    assert read_stored_proof(state, run) == "STOPPED"
    assert run_one_shot_kill(state, run, shell)[0] == 0
    assert read_stored_proof(state, run) == "CLEAN"


MAIN = "\ncase $0 in\nstressor-guard)"
HANGS_ONCE = """
pause() {
    if [ -n "$TALLY" ] && [ ! -e "$BASE/hung" ]; then : >"$BASE/hung" && sleep 10; fi
    sleep "$1"
}"""
"""Makes the scanning child hang once, after its kill."""


def test_kills_by_hung_child_are_counted(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    argv = build_kill_command(run, "test", 0, shell=shell, state_dir=str(state))
    hanging = [arg.replace(MAIN, HANGS_ONCE + MAIN) for arg in argv]
    assert hanging != list(argv)
    with start_process_tree(env_run=run, count=1):
        done = subprocess.run([*TIME_LIMIT, *hanging], capture_output=True, timeout=30, check=False)
    output = done.stdout.decode()
    assert "detail=no-scan-answer" in output
    last = [line for line in output.splitlines() if line.startswith("! proof ")][-1]
    assert "state=STOPPED" in last, output
    assert "stopped=0" not in last
    assert done.returncode == 0


@pytest.mark.ci
def test_i5_unverified_kill_replaces_earlier_proof(state: Path) -> None:
    """Without a reliable grep, dash cannot tell which run a marked process belongs to."""
    run = new_run_id()
    assert run_one_shot_kill(state, run, GuardShell.DASH)[0] == 0
    assert read_stored_proof(state, run) == "CLEAN"
    canary = state / run / "canary"
    for file in canary.iterdir():
        file.unlink()
    canary.rmdir()
    canary.touch()
    with start_process_tree(env_run=new_run_id(), count=1):
        assert run_one_shot_kill(state, run, GuardShell.DASH)[0] == 4
    assert read_stored_proof(state, run) == "UNVERIFIED"


@pytest.mark.ci
def test_i5_guard_stores_its_latest_result(state: Path, shell: GuardShell) -> None:
    """None while armed; unverified while a scan hangs; proven once the next one has answered."""
    run = new_run_id()
    with start_guard(state, shell) as client, start_process_tree(env_run=run, count=1):
        client.arm(run)
        assert read_stored_proof(state, run) is None
        os.kill(find_worker_pid(client, run), signal.SIGSTOP)
        client.request("2 kill test")
        assert client.wait_for_proof(2, within_s=4).state is HostState.UNVERIFIED
        assert eventually(lambda: read_stored_proof(state, run) == "UNVERIFIED", within_s=1)
        proof = client.wait_for_proof(2)
        assert proof.state in PROVEN
        assert eventually(lambda: read_stored_proof(state, run) == str(proof.state), within_s=1)
        client.request("3 quit")
        client.process.wait(timeout=5)
    assert read_stored_proof(state, run) in ("CLEAN", "STOPPED")


def test_later_kill_reports_first_cause(state: Path, shell: GuardShell) -> None:
    """An abort long after the run's process died still reports why the load was killed."""
    run = new_run_id()
    with start_guard(state, shell) as client:
        client.arm(run)
        client.hang_up()
        tombstone = state / run / "tombstone"
        assert eventually(lambda: tombstone.exists() and tombstone.read_text() == "eof\n")
        code, lines, _ = run_one_shot_kill(state, run, shell)
    assert (code, tombstone.read_text()) == (0, "eof\n")
    assert lines[1] == "! before eof"
    proof = parse_kill_output("a", lines, run)
    assert proof is not None
    assert (proof.state in PROVEN, proof.cause) == (True, "eof")


def test_repeated_kill_with_same_reason_reports_no_cause(state: Path) -> None:
    run = new_run_id()
    for _ in range(2):
        code, lines, _ = run_one_shot_kill(state, run, GuardShell.AUTO)
        assert (code, [line for line in lines if "before" in line]) == (0, [])


def test_late_load_invalidates_stored_proof(state: Path) -> None:
    run = new_run_id()
    with start_guard(state, GuardShell.AUTO) as client:
        client.arm(run)
        client.kill(2)
        assert eventually(lambda: read_stored_proof(state, run) == "CLEAN", within_s=1)
        with start_late_load(run):
            client.wait_for("! late n=")
            assert read_stored_proof(state, run) == "LATE"


def test_kill_of_all_runs_stores_proof_for_each(state: Path, shell: GuardShell) -> None:
    """Runs in a PID namespace, because `all` would also kill the load of other tests."""
    for run, file in (("a-1", "guard.pid"), ("b-2", "tombstone"), ("c-3", "kill.sh")):
        (state / run).mkdir(parents=True)
        (state / run / file).write_text("1 1\n")
    (state / "b-2" / "guard.pid").write_text("\n")
    argv = build_kill_command("all", "test", 0, shell=shell, state_dir=str(state))
    inside = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", *argv]
    done = subprocess.run(["timeout", "40", *inside], capture_output=True, check=False)
    assert done.returncode == 0
    results = {run: read_stored_proof(state, run) for run in ("all", "a-1", "b-2", "c-3")}
    assert results == {"all": "CLEAN", "a-1": "CLEAN", "b-2": "CLEAN", "c-3": None}
    causes = [(state / run / "tombstone").read_text() for run in ("a-1", "b-2")]
    assert causes == ["test\n", "1 1\n"]


def test_only_scans_after_kill_update_stored_proof(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with start_guard(state, shell) as client:
        client.arm(run)
        client.request("2 prove")
        client.wait_for_proof(2)
        assert read_stored_proof(state, run) is None
        os.kill(find_worker_pid(client, run), signal.SIGSTOP)
        client.request("3 kill test")
        assert client.wait_for_proof(3, within_s=4).state is HostState.UNVERIFIED
        client.request("4 prove")
        assert client.wait_for_proof(4).state in PROVEN
        assert eventually(lambda: read_stored_proof(state, run) in ("CLEAN", "STOPPED"), within_s=1)
