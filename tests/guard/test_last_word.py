"""The result that a kill stores on the host. A tombstone is written before the kill and is not proof."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from stressor.guard.protocol import proof_of
from stressor.guard.script import Shell, kill_argv
from stressor.model import PROVEN, HostState
from tests.guard.client import BOUND, GuardClient, cold_kill, guard
from tests.guard.trees import eventually, fresh_run, tree

pytestmark = pytest.mark.slow


def last_word(state: Path, run: str) -> str | None:
    """Return the stored kill result of `run`, or None."""
    path = state / run / "proof"
    return path.read_text().strip() if path.exists() else None


def worker_pid(client: GuardClient, run: str) -> int:
    """Main's first child."""
    main = int((client.state / run / "guard.pid").read_text().split()[0])
    return int(Path(f"/proc/{main}/task/{main}/children").read_text().split()[0])


def test_a_cold_kill_leaves_its_proof(state: Path, shell: Shell) -> None:
    run = fresh_run()
    with tree(env_run=run, count=1):
        assert cold_kill(state, run, shell)[0] == 0
    assert last_word(state, run) == "STOPPED"
    assert cold_kill(state, run, shell)[0] == 0
    assert last_word(state, run) == "CLEAN"


MAIN = "\ncase $0 in\nstressor-guard)"
HANGS_ONCE = """
pause() {
    if [ -n "$TALLY" ] && [ ! -e "$BASE/hung" ]; then : >"$BASE/hung" && sleep 10; fi
    sleep "$1"
}"""
"""Makes the scanning child hang once, after its kill."""


def test_what_a_hung_child_had_killed_is_counted(state: Path, shell: Shell) -> None:
    run = fresh_run()
    argv = kill_argv(run, "test", 0, shell=shell, state_dir=str(state))
    hanging = [word.replace(MAIN, HANGS_ONCE + MAIN) for word in argv]
    assert hanging != list(argv)
    with tree(env_run=run, count=1):
        done = subprocess.run([*BOUND, *hanging], capture_output=True, timeout=30, check=False)
    said = done.stdout.decode()
    assert "detail=no-scan-answer" in said
    last = [line for line in said.splitlines() if line.startswith("! proof ")][-1]
    assert "state=STOPPED" in last, said
    assert "stopped=0" not in last
    assert done.returncode == 0


@pytest.mark.ci
def test_i5_a_kill_without_proof_leaves_none_and_takes_an_older_one_back(state: Path) -> None:
    """Without a reliable grep, dash cannot tell which run a marked process belongs to."""
    run = fresh_run()
    assert cold_kill(state, run, Shell.DASH)[0] == 0
    assert last_word(state, run) == "CLEAN"
    canary = state / run / "canary"
    for file in canary.iterdir():
        file.unlink()
    canary.rmdir()
    canary.touch()
    with tree(env_run=fresh_run(), count=1):
        assert cold_kill(state, run, Shell.DASH)[0] == 4
    assert last_word(state, run) == "UNVERIFIED"


@pytest.mark.ci
def test_i5_a_guard_leaves_the_last_of_its_words(state: Path, shell: Shell) -> None:
    """None while armed; unverified while a scan hangs; proven once the next one has answered."""
    run = fresh_run()
    with guard(state, shell) as client, tree(env_run=run, count=1):
        client.arm(run)
        assert last_word(state, run) is None
        os.kill(worker_pid(client, run), signal.SIGSTOP)
        client.ask("2 kill test")
        assert client.proof(2, within_s=4).state is HostState.UNVERIFIED
        assert eventually(lambda: last_word(state, run) == "UNVERIFIED", within_s=1)
        proof = client.proof(2)
        assert proof.state in PROVEN
        assert eventually(lambda: last_word(state, run) == str(proof.state), within_s=1)
        client.ask("3 quit")
        client.process.wait(timeout=5)
    assert last_word(state, run) in ("CLEAN", "STOPPED")


def test_the_first_cause_stays_and_later_kills_say_it(state: Path, shell: Shell) -> None:
    """An abort long after the run's process died still reports why the load was killed."""
    run = fresh_run()
    with guard(state, shell) as client:
        client.arm(run)
        client.hang_up()
        tombstone = state / run / "tombstone"
        assert eventually(lambda: tombstone.exists() and tombstone.read_text() == "eof\n")
        code, lines, _ = cold_kill(state, run, shell)
    assert (code, tombstone.read_text()) == (0, "eof\n")
    assert lines[1] == "! before eof"
    proof = proof_of("a", lines, run)
    assert proof is not None
    assert (proof.state in PROVEN, proof.cause) == (True, "eof")


def test_a_kill_that_is_repeated_names_no_cause_before_it(state: Path) -> None:
    run = fresh_run()
    for _ in range(2):
        code, lines, _ = cold_kill(state, run, Shell.AUTO)
        assert (code, [line for line in lines if "before" in line]) == (0, [])


def test_late_comers_take_the_proof_back(state: Path) -> None:
    run = fresh_run()
    with guard(state, Shell.AUTO) as client:
        client.arm(run)
        client.kill(2)
        assert eventually(lambda: last_word(state, run) == "CLEAN", within_s=1)
        with tree(env_run=run, count=1):
            client.wait_for("! late n=")
            assert last_word(state, run) == "LATE"


def test_a_kill_of_all_runs_speaks_for_each_that_is_over(state: Path, shell: Shell) -> None:
    """Runs in a PID namespace, because `all` would also kill the load of other tests."""
    for run, file in (("a-1", "guard.pid"), ("b-2", "tombstone"), ("c-3", "kill.sh")):
        (state / run).mkdir(parents=True)
        (state / run / file).write_text("1 1\n")
    (state / "b-2" / "guard.pid").write_text("\n")
    argv = kill_argv("all", "test", 0, shell=shell, state_dir=str(state))
    inside = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc", *argv]
    done = subprocess.run(["timeout", "40", *inside], capture_output=True, check=False)
    assert done.returncode == 0
    words = {run: last_word(state, run) for run in ("all", "a-1", "b-2", "c-3")}
    assert words == {"all": "CLEAN", "a-1": "CLEAN", "b-2": "CLEAN", "c-3": None}
    causes = [(state / run / "tombstone").read_text() for run in ("a-1", "b-2")]
    assert causes == ["test\n", "1 1\n"]


def test_a_later_look_is_a_later_word_and_one_from_before_the_kill_is_none(state: Path, shell: Shell) -> None:
    run = fresh_run()
    with guard(state, shell) as client:
        client.arm(run)
        client.ask("2 prove")
        client.proof(2)
        assert last_word(state, run) is None
        os.kill(worker_pid(client, run), signal.SIGSTOP)
        client.ask("3 kill test")
        assert client.proof(3, within_s=4).state is HostState.UNVERIFIED
        client.ask("4 prove")
        assert client.proof(4).state in PROVEN
        assert eventually(lambda: last_word(state, run) in ("CLEAN", "STOPPED"), within_s=1)
