"""A host that acknowledges a kill while its load survives, or contradicts itself, is never proven clean."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from stressor.access.ssh.base import Completed, TimedOut
from stressor.base.model.outcomes import PROVEN, HostState
from stressor.safety.abort.kill import evaluate_kill_outcome
from stressor.safety.guard.pool import GuardTranslator
from stressor.safety.guard.protocol import parse_guard_line, parse_kill_output
from stressor.safety.guard.script import GuardShell, build_guard_command, build_kill_command
from tests.safety.guard.client import TIME_LIMIT, GuardClient, for_all_shells
from tests.safety.guard.sandbox import (
    CgroupView,
    SandboxGuard,
    SandboxProcess,
    retry_if_disturbed,
    start_sandbox_host,
    wait_for_final_report,
    watch_load,
)
from tests.safety.guard.trees import eventually, new_run_id

slow = pytest.mark.slow
POD = "kubepods/burstable/pod1"
CONCLUSIVE = PROVEN | {HostState.SURVIVORS}

MAIN = "\ncase $0 in\nstressor-guard)"
NOOP_KILL = '\nkill_cgroup() { :; }\nkill_pids() { record_killed "$@"; }'
"""A kill that only counts, as if the kernel ignored it."""


def disable_kill(argv: tuple[str, ...]) -> list[str]:
    """`argv` with a kill that does nothing; everything else is the guard's."""
    changed = [arg.replace(MAIN, NOOP_KILL + MAIN) for arg in argv]
    assert changed != list(argv)
    return [*TIME_LIMIT, *changed]


@contextmanager
def start_ineffective_kill(
    state: Path, path: str, argv: Callable[[str, Path], tuple[str, ...]]
) -> Iterator[tuple[GuardClient, SandboxProcess, str]]:
    """Start load in a sandbox, and a guard or one-shot kill that cannot kill it."""
    run, folder = new_run_id(), state / new_run_id()
    with start_sandbox_host(CgroupView.V2) as host:
        # At the root there is no cgroup to remember: only the scans can see it.
        load = host.start("fio", {"unified": path}, env={"STRESSOR_RUN": run})
        client = SandboxGuard(folder, host.wrap_command(disable_kill(argv(run, folder))))
        try:
            yield client, load, run
        finally:
            client.terminate()


@slow
@pytest.mark.parametrize("path", ["", f"{POD}/c1"])
@for_all_shells()
@pytest.mark.ci
def test_i5_ineffective_guard_kill_reports_survivors(state: Path, shell: GuardShell, path: str) -> None:
    def build_command(_run: str, folder: Path) -> tuple[str, ...]:
        return build_guard_command(shell, state_dir=str(folder))

    def run_scenario() -> bool:
        with start_ineffective_kill(state, path, build_command) as (client, load, run):
            client.arm(run)
            inner = load.inner_pid
            assert client.request("2 kill test") == "2 ok kill"
            proof = wait_for_final_report(client, 2, CONCLUSIVE).proof
            assert (proof.state, proof.stopped) == (HostState.SURVIVORS, 0)
            assert [line.survivor.pid for line in client.list_survivors(2)][-1:] == [inner]
            return load.is_alive

    assert retry_if_disturbed(run_scenario)


@slow
@pytest.mark.parametrize("path", ["", f"{POD}/c1"])
@for_all_shells()
@pytest.mark.ci
def test_i5_ineffective_one_shot_kill_reports_survivors(state: Path, shell: GuardShell, path: str) -> None:
    def build_command(run: str, folder: Path) -> tuple[str, ...]:
        return build_kill_command(run, "test", 0, shell=shell, state_dir=str(folder))

    def run_scenario() -> bool:
        with start_ineffective_kill(state, path, build_command) as (client, load, _run):
            inner = load.inner_pid
            wait_for_final_report(client, 0, CONCLUSIVE)
            output = "\n".join(client.lines).encode()
            proof = evaluate_kill_outcome("n1", Completed(0, output, b"", 1.0))
            assert proof.state is HostState.SURVIVORS
            assert [survivor.pid for survivor in proof.survivors] == [inner]
            return load.is_alive

    assert retry_if_disturbed(run_scenario)


@slow
@for_all_shells()
@pytest.mark.ci
def test_i5_load_in_frozen_parent_cgroup_is_a_survivor(state: Path, shell: GuardShell) -> None:
    """On v1 a frozen task ignores SIGKILL, and the guard must not thaw the pod's cgroup."""

    def run_scenario() -> bool:
        run, folder = new_run_id(), state / new_run_id()
        with start_sandbox_host(CgroupView.V1) as host:
            cgroup_paths = dict.fromkeys(host.roots, f"{POD}/c1")
            load = host.start("fio", cgroup_paths, env={"STRESSOR_RUN": run})
            pod = host.make_cgroup("freezer", POD) / "freezer.state"
            with host.start_guard(folder, shell, "") as client:
                client.arm(run)
                assert watch_load(client).cgroups == 1
                pod.write_text("FROZEN")
                assert eventually(lambda: pod.read_text() == "FROZEN\n")
                inner = load.inner_pid
                client.request("3 kill test")
                assert wait_for_final_report(client, 3, CONCLUSIVE).proof.state is HostState.SURVIVORS
                assert [line.survivor.pid for line in client.list_survivors(3)][-1:] == [inner]
                assert load.is_alive
                pod.write_text("THAWED")
                assert eventually(lambda: not load.is_alive)
                assert client.request("4 kill test") == "4 ok kill"
                assert wait_for_final_report(client, 4).proof.state in PROVEN
        return True

    assert retry_if_disturbed(run_scenario)


@slow
@for_all_shells()
@pytest.mark.ci
def test_i5_unmounted_cgroups_give_unverified(state: Path, shell: GuardShell) -> None:
    """A recorded cgroup that cannot be read does not count as empty."""

    def run_scenario() -> bool:
        run, folder = new_run_id(), state / new_run_id()
        with start_sandbox_host(CgroupView.V2) as host:
            load = host.start("fio", {"unified": f"{POD}/c1"}, env={"STRESSOR_RUN": run})
            with host.start_guard(folder, shell, "") as client:
                client.arm(run)
                assert watch_load(client).cgroups == 1
                host.run_inside(["umount", "-l", "/sys/fs/cgroup"])
                client.request("3 kill test")
                proof = client.wait_for_proof(3, within_s=20)
                while proof.detail == "no-scan-answer" and proof.took_s < 5:
                    proof = client.wait_for_proof(3, within_s=20)
                assert not load.is_alive
                assert (proof.state, proof.detail) == (HostState.UNVERIFIED, "grep,cgroups-gone")
        return True

    assert retry_if_disturbed(run_scenario)


HELLO = "! hello kill r1 boot=1.0"
SURVIVOR = "! survivor {} pid=41 comm=fio state=D wchan=io_schedule age_s=9"
PROOF = "! proof {} state={} stopped=2 scans={} took_ms=400 detail=grep"
FOR_PROVEN_STATES = pytest.mark.parametrize("state", sorted(PROVEN))


def make_output(*lines: str) -> bytes:
    return "\n".join((HELLO, *lines, "")).encode()


@FOR_PROVEN_STATES
@pytest.mark.parametrize("returncode", [0, 4])
def test_i5_clean_state_with_survivors_is_unverified(state: HostState, returncode: int) -> None:
    good = PROOF.format(0, state, 2)
    for lines in ((SURVIVOR.format(0), good), (good, SURVIVOR.format(0))):
        proof = evaluate_kill_outcome("n1", Completed(returncode, make_output(*lines), b"", 0.5))
        assert proof.state is HostState.UNVERIFIED
        assert [survivor.pid for survivor in proof.survivors] == [41]
        assert evaluate_kill_outcome("n1", TimedOut("n1", 8.0, make_output(*lines))).state is HostState.UNVERIFIED


@FOR_PROVEN_STATES
def test_i5_proof_with_other_sequence_is_ignored(state: HostState) -> None:
    proof = evaluate_kill_outcome("n1", Completed(0, make_output(PROOF.format(7, state, 2)), b"", 0.5))
    assert (proof.state, proof.detail) == (HostState.UNVERIFIED, "no proof, exit 0")


@FOR_PROVEN_STATES
def test_i5_other_sequence_does_not_clear_survivors(state: HostState) -> None:
    lines = (SURVIVOR.format(0), PROOF.format(0, "SURVIVORS", 2), PROOF.format(7, state, 2))
    assert evaluate_kill_outcome("n1", Completed(0, make_output(*lines), b"", 0.5)).state is HostState.SURVIVORS


@FOR_PROVEN_STATES
@pytest.mark.parametrize("scans", ["0", "1", "-", "many"])
def test_i5_clean_state_needs_two_scans(state: HostState, scans: str) -> None:
    line = PROOF.format(0, state, scans)
    assert evaluate_kill_outcome("n1", Completed(0, make_output(line), b"", 0.5)).state is HostState.UNVERIFIED
    assert GuardTranslator("n1").translate_message(parse_guard_line(line), None, 1.0) == ()


@FOR_PROVEN_STATES
def test_i5_proof_for_other_run_is_ignored(state: HostState) -> None:
    lines = make_output(PROOF.format(0, state, 2)).decode().splitlines()
    assert parse_kill_output("n1", lines, "r2") is None
    for run in ("r1", None):
        proof = parse_kill_output("n1", lines, run)
        assert proof is not None
        assert proof.state is state


@FOR_PROVEN_STATES
def test_i5_hello_of_other_run_invalidates_output(state: HostState) -> None:
    lines = [HELLO, PROOF.format(0, state, 2), "! hello kill r2 boot=1.0"]
    assert parse_kill_output("n1", lines, "r1") is None
