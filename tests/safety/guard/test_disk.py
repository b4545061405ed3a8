"""Load blocked on a hung disk is never reported dead before it exits."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from stressor.base.model.outcomes import PROVEN, HostState
from stressor.safety.guard.protocol import ProofLine, SurvivorLine, parse_guard_line, parse_kill_output
from stressor.safety.guard.script import GuardShell, build_kill_command
from tests.safety.guard.client import TIME_LIMIT, run_one_shot_kill, start_guard
from tests.safety.guard.disks import mount_small_disk
from tests.safety.guard.trees import eventually, new_run_id, read_cmdline, read_process_state, start_process_tree
from tests.support.load_tools import unpack_load_image
from tests.support.sshd import list_descendants

pytestmark = pytest.mark.slow


@pytest.mark.serial
@pytest.mark.lab
@pytest.mark.no_cluster
def test_i5_load_on_hung_disk_survives_until_thaw_complaint_19(state: Path, shell: GuardShell) -> None:
    """stress-ng's disk workers overwrite their environment, so only the mount mark identifies them.

    Under busybox the report at 5 s is checked too.
    """
    run = new_run_id()
    with mount_small_disk() as (mount, base):
        script = f"exec stress-ng --hdd 2 --hdd-bytes 4m --temp-path {mount} --timeout 50 >{base}/log 2>&1"
        with (
            start_process_tree(env_run=run, volume_run=run, script=script, image_root=unpack_load_image()) as load,
            start_guard(state, shell) as client,
        ):
            client.arm(run)
            assert eventually(lambda: len(list_writers(load.pids)) == 2, within_s=15)
            subprocess.run(["fsfreeze", "-f", str(mount)], check=True, timeout=30)
            stuck = list_writers(load.pids)
            assert eventually(lambda: [read_process_state(pid) for pid in stuck] == ["D", "D"], within_s=15)
            mark = f"STRESSOR_RUN={run}".encode()
            assert not any(mark in Path(f"/proc/{p}/environ").read_bytes() for p in stuck)
            client.request("2 kill test")
            for least_s, most_s in ((0, 1.6), (1, 3)):
                proof = client.wait_for_proof(2)
                assert proof.state is HostState.SURVIVORS
                assert least_s <= proof.took_s < most_s
            if shell is GuardShell.BUSYBOX:
                while proof.took_s < 5:
                    proof = client.wait_for_proof(2)
                    assert proof.state is HostState.SURVIVORS
                assert proof.took_s < 7.5
            code, lines, _ = run_one_shot_kill(state, run, shell)
            assert code == 4
            assert any("comm=stress-ng-hdd state=D" in line for line in lines)
            assert parse_kill_output("h", lines, run).state is HostState.SURVIVORS
            named = {line.survivor.pid: line.survivor for line in client.list_survivors(2)}
            assert set(named) == set(stuck)
            for survivor in named.values():
                assert (survivor.comm, survivor.state) == ("stress-ng-hdd", "D")
                assert survivor.wchan != "-"
            subprocess.run(["fsfreeze", "-u", str(mount)], check=True, timeout=30)
            assert eventually(lambda: load.pids == [])
            assert client.kill(3).state in PROVEN


@pytest.mark.serial
@pytest.mark.parametrize("is_armed", [True, False], ids=["guard", "one-shot kill"])
def test_load_that_exits_after_the_report_at_1_s_is_proven_before_5_s(state: Path, is_armed: bool) -> None:
    """A write to a slow disk can outlast the first second, and the controller waits only 3 s for a guard."""
    run = new_run_id()
    with mount_small_disk() as (mount, _), start_guard(state, GuardShell.BUSYBOX) as client:
        subprocess.run(["fsfreeze", "-f", str(mount)], check=True, timeout=30)
        with start_process_tree(env_run=run, script=f"exec touch {mount}/blocked") as load:
            assert eventually(lambda: "D" in map(read_process_state, load.pids))
            if is_armed:
                client.arm(run)
                client.request("2 kill test")
                proofs = iter(lambda: client.wait_for_proof(2), None)
            else:
                proofs = stream_one_shot_proofs(state, run)
            assert next(proof for proof in proofs if proof.took_s >= 1).state is HostState.SURVIVORS
            subprocess.run(["fsfreeze", "-u", str(mount)], check=True, timeout=30)
            assert next(proof for proof in proofs if proof.state in PROVEN).took_s < 5


def stream_one_shot_proofs(state: Path, run: str) -> Iterator[ProofLine]:
    argv = [*TIME_LIMIT, *build_kill_command(run, "test", 0, shell=GuardShell.BUSYBOX, state_dir=str(state))]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
        for line in process.stdout:
            if isinstance(message := parse_guard_line(line.rstrip()), ProofLine):
                yield message


def list_writers(pids: list[int]) -> list[int]:
    return [pid for pid in pids if read_cmdline(pid).startswith("stress-ng-hdd")]


THREAD = """
import os, sys, threading, time
def write():
    while not os.path.exists(sys.argv[1] + "/go"): time.sleep(0.05)
    fd = os.open(sys.argv[2] + "/load", os.O_WRONLY | os.O_CREAT)
    os.write(fd, b"x" * 4096); os.fsync(fd); time.sleep(50)
threading.Thread(target=write).start()
import ctypes
ctypes.CDLL(None).syscall(60, 0)
"""


@pytest.mark.parametrize("shell", [GuardShell.DASH, GuardShell.BUSYBOX])
@pytest.mark.ci
def test_i5_a_thread_that_outlives_its_leader_is_no_zombie(state: Path, shell: GuardShell) -> None:
    """The leader has exited: ps shows a zombie, while another thread is stuck in a write."""
    run = new_run_id()
    with mount_small_disk() as (mount, base):
        (base / "t.py").write_text(THREAD)
        script = f"exec timeout 60 python3 {base}/t.py {base} {mount}"
        with (
            start_process_tree(env_run=run, volume_run=run, script=script) as load,
            start_guard(state, shell) as client,
        ):
            client.arm(run)

            def list_zombie_leaders() -> list[int]:
                # Of the load alone: any program with threads looks so while it ends.
                below = list_descendants(load.leader.pid)
                return [pid for pid in below if read_process_state(pid) == "Z" and _count_tasks(pid) > 1]

            assert eventually(lambda: list_zombie_leaders() != [])
            subprocess.run(["fsfreeze", "-f", str(mount)], check=True, timeout=30)
            (base / "go").touch()
            pid = list_zombie_leaders()[0]
            load.extra.append(pid)
            assert eventually(lambda: "D" in _task_states(pid))
            client.request("2 kill test")
            assert client.wait_for_proof(2).state is HostState.SURVIVORS
            named = [m for m in client.parse_messages() if isinstance(m, SurvivorLine)]
            assert (named[0].survivor.pid, named[0].survivor.state) == (pid, "D")
            subprocess.run(["fsfreeze", "-u", str(mount)], check=True, timeout=30)
            assert eventually(lambda: _count_tasks(pid) < 2)
            assert client.kill(3).state in PROVEN


def _count_tasks(pid: int) -> int:
    try:
        return len(list(Path(f"/proc/{pid}/task").iterdir()))
    except FileNotFoundError, ProcessLookupError:
        return 0


def _task_states(pid: int) -> list[str]:
    try:
        tasks = list(Path(f"/proc/{pid}/task").iterdir())
        return [t.joinpath("stat").read_text().rpartition(") ")[2][0] for t in tasks]
    except FileNotFoundError, ProcessLookupError:
        return []
