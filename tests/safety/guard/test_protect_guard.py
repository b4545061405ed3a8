"""The guard raises its priority and that of its sshd, so that a saturated host still receives commands."""

import os
import select
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from stressor.access.ssh.base import Channel, TimedOut, Unreachable
from stressor.access.ssh.connect import connect
from stressor.base.model.hosts import Transport
from stressor.safety.guard.script import GuardShell, build_guard_command, build_guard_script, build_kill_command
from tests.safety.guard.client import TIME_LIMIT, start_guard
from tests.safety.guard.test_reading import SHELLS, run_guard_functions
from tests.safety.guard.trees import eventually, new_run_id, start_process_tree, temporary_cgroup
from tests.support.sshd import running_sshd

pytestmark = [pytest.mark.slow, pytest.mark.serial]

CPU_V1 = Path("/sys/fs/cgroup/cpu")
WEIGHT = CPU_V1 / "stressor-guard"
needs_v1 = pytest.mark.skipif(not (CPU_V1 / "cpu.shares").exists(), reason="no cpu cgroup of v1")


@pytest.fixture(autouse=True)
def remove_weight_cgroup() -> Iterator[None]:
    """A guard that a test ends with SIGKILL leaves its cgroup, empty."""
    yield
    if WEIGHT.exists():
        assert eventually(lambda: try_remove(WEIGHT), within_s=5)


def try_remove(path: Path) -> bool:
    try:
        path.rmdir()
    except OSError:
        return not path.exists()
    return True


def get_fact(answer: str, name: str) -> str:
    return dict(arg.split("=", 1) for arg in answer.split()[3:])[name]


@needs_v1
def test_freezer_kill_uses_cpu_weight_and_restores_it(state: Path, shell: GuardShell) -> None:
    run = new_run_id()
    with start_guard(state, shell) as client:
        answer = client.arm(run)
        assert get_fact(answer, "kill") == "freezer"
        assert get_fact(answer, "sched") == "weight"
        main = int((state / run / "guard.pid").read_text().split()[0])
        inside = set(map(int, (WEIGHT / "cgroup.procs").read_text().split()))
        helpers = set(map(int, Path(f"/proc/{main}/task/{main}/children").read_text().split()))
        assert main in inside
        assert len(helpers & inside) == 5
        assert (WEIGHT / "cpu.shares").read_text() == "262144\n"
        assert client.request("2 quit") == "2 ok quit"
        client.process.wait(timeout=8)
        assert not WEIGHT.exists()


BUSY = "for i in $(seq 24); do timeout 60 sh -c 'while :; do :; done' & done; wait"
JOINED = 'echo $$ >"$0"/cgroup.procs; exec "$@"'


@needs_v1
def test_one_shot_kill_is_not_starved_by_load(state: Path, shell: GuardShell) -> None:
    """With load that outweighs the login 64 to 1, an unboosted kill's scans time out for a minute."""
    run = new_run_id()
    argv = build_kill_command(run, "test", 0, shell=shell, state_dir=str(state))
    with (
        temporary_cgroup(CPU_V1, "login") as login,
        temporary_cgroup(CPU_V1, "pods") as pods,
        start_process_tree(env_run=run, cgroups=[pods], script=BUSY) as load,
    ):
        assert eventually(lambda: len(load.pids) >= 48, within_s=15)
        (login / "cpu.shares").write_text("64")
        (pods / "cpu.shares").write_text("4096")
        argv = ("sh", "-c", JOINED, str(login), *TIME_LIMIT, *argv)
        done = subprocess.run(argv, capture_output=True, text=True, timeout=50, check=False)
        assert load.pids == []
        assert (done.returncode, " state=STOPPED " in done.stdout) == (0, True), done.stdout
    assert not WEIGHT.exists()


PRIORITY = """
detect_timeout; find_cgroup_mounts; identify_self; SSHDS='' ETCD_READER=0 WORKER=0 KILL_BY=$1
MAIN=$2 READER=$2 TICKER_A=$2 TICKER_B=$2 TICKER_C=$3; MAIN_START=1
raise_cpu_weight() { SCHED=no-cpu-cgroup; return 1; }
raise_worker_weight() { :; }
raise_priority
echo "$SCHED"
"""


@contextmanager
def start_sleeper() -> Iterator[str]:
    """Start a process in the root CPU cgroup. With RT group scheduling, SCHED_FIFO is refused in child cgroups."""
    with subprocess.Popen(["sleep", "30"]) as process:
        try:
            if (CPU_V1 / "cgroup.procs").exists():
                (CPU_V1 / "cgroup.procs").write_text(str(process.pid))
            yield str(process.pid)
        finally:
            process.kill()


def get_policy(pid: str) -> tuple[int, bool]:
    """The scheduling policy, and whether it ends with a fork."""
    policy_flags = os.sched_getscheduler(int(pid))
    return policy_flags & ~os.SCHED_RESET_ON_FORK, bool(policy_flags & os.SCHED_RESET_ON_FORK)


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
def test_cgroup_kill_uses_fifo_with_reset_on_fork(shell: tuple[str, ...]) -> None:
    with start_sleeper() as main, start_sleeper() as ticker:
        assert run_guard_functions(PRIORITY, shell, "cgroup.kill", main, ticker) == "fifo\n"
        assert get_policy(main) == get_policy(ticker) == (os.SCHED_FIFO, True)


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize("how", ["freezer", "process"])
def test_busy_loop_kill_never_uses_fifo(shell: tuple[str, ...], how: str) -> None:
    """It would starve the dying processes."""
    with start_sleeper() as main:
        output = run_guard_functions(PRIORITY, shell, how, main, main)
        assert output == "refused:busy-kill,no-cpu-cgroup\n"
        assert get_policy(main) == (os.SCHED_OTHER, False)


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(
    ("before", "reason"), [("command() { return 1; }", "no-chrt"), ("chrt() { return 1; }; LIMIT=''", "fifo-eperm")]
)
def test_priority_refusal_is_reported(shell: tuple[str, ...], before: str, reason: str) -> None:
    script = PRIORITY.replace("\nraise_priority\n", f"\n{before}\nraise_priority\n")
    with start_sleeper() as main:
        output = run_guard_functions(script, shell, "cgroup.kill", main, main)
    assert output == f"refused:{reason},no-cpu-cgroup\n"


@pytest.mark.parametrize("shell", SHELLS, ids=" ".join)
@pytest.mark.parametrize(("depth", "protected_count"), [(0, 0), (1, 1), (2, 1), (3, 2)])
def test_sshd_session_is_protected_but_not_listener(
    tmp_path: Path, shell: tuple[str, ...], depth: int, protected_count: int
) -> None:
    """Processes called sshd above a shell: the outermost is the listener, if there is one more."""
    sshd, script_path = tmp_path / "sshd", tmp_path / "words"
    shutil.copy("/bin/dash", sshd)
    body, _, _ = build_guard_script("/nowhere").rpartition("case $0 in")
    script_path.write_text(f'{body}\nidentify_self; sshd_parents; for s in $SSHDS; do echo "${{s%%:*}}"; done\n')
    script = f"{' '.join(shell)} {script_path}; :"
    for level in range(depth):
        file = tmp_path / f"level{level}"
        file.write_text(f"echo level $$\n{script}\n")
        script = f"{sshd} {file}; :"
    done = subprocess.run(["timeout", "20", "sh", "-c", script], capture_output=True, text=True, check=True)
    lines = done.stdout.splitlines()
    levels = [line.split()[1] for line in lines if line.startswith("level ")]
    assert len(levels) == depth
    assert [line for line in lines if line.isdigit()] == levels[::-1][:protected_count]


@pytest.mark.ssh
@needs_v1
def test_real_sshd_session_gets_cpu_weight(state: Path, shell: GuardShell, tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        remote = connect(sshd.host(Transport.PARAMIKO))
        channel = remote.open_channel(build_guard_command(shell, state_dir=str(state)), deadline_s=20)
        assert not isinstance(channel, Unreachable | TimedOut)
        channel.send(f"1 arm {new_run_id()} 40 30")
        answer = next_line(channel, "1 ")
        assert get_fact(answer, "sched") == "weight"
        assert get_fact(answer, "sshd") in ("ok", "refused")
        inside = (WEIGHT / "cgroup.procs").read_text().split()
        sessions = [pid for pid in inside if read_comm(pid).startswith("sshd")]
        assert len(sessions) == 1
        channel.send("2 quit")
        next_line(channel, "2 ok quit")
        assert eventually(lambda: not WEIGHT.exists(), within_s=8)
        assert read_comm(sessions[0]).startswith("sshd")
        channel.close()
        remote.close()


def read_comm(pid: str) -> str:
    return Path(f"/proc/{pid}/comm").read_text()


def next_line(channel: Channel, start: str) -> str:
    until = time.monotonic() + 20
    while time.monotonic() < until:
        select.select([channel], [], [], 0.5)
        for line in channel.receive():
            if line.startswith(start):
                return line
    raise AssertionError(f"no {start!r}")
