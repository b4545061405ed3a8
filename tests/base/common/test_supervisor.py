"""Programs that stressor starts end with it, however it ends, and so do their descendants."""

import contextlib
import os
import select
import signal
import subprocess
import sys

import pytest

from stressor.base.common.supervisor import build_prefix, build_supervised_argv
from tests.support.pidfd import open_pidfd, signal_pidfd

TIMEOUT_S = 20
# The grandchild is an orphan in a separate session and ignores SIGTERM.
HANGING = """\
#!/bin/sh
trap '' TERM
(setsid sh -c 'echo $0 $$ >"$PIDS"; exec sleep 60' $$ &)
exec sleep 60
"""
CALLERS = {
    "ansible-inventory": """
from stressor.access.playbooks import AnsibleInstallation
AnsibleInstallation(folder).run_program("ansible-inventory", (), 60)""",
    "ansible-runner": """
from stressor.access.playbooks import AnsibleInstallation, PlaybookRunner
PlaybookRunner(AnsibleInstallation(folder), folder).run_playbook("x", {}, 1, 60)""",
    "kubectl": """
from stressor.access.kube.drain import Kubectl
Kubectl("kubectl", (), "c").drain("n", 60, lambda: None)""",
    "ceph": """
from stressor.safety.storage.clients import run_client_query
from stressor.base.common.concurrency import Deadline
run_client_query(("ceph",), str, Deadline.after(60))""",
    "credential-plugin": """
from stressor.access.kube.client import connect_cluster
from stressor.access.kube.model import KubeLogin
plugin = {"apiVersion": "v1", "command": "credential-plugin"}
connect_cluster(KubeLogin({
    "current-context": "c",
    "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
    "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
    "users": [{"name": "u", "user": {"exec": plugin}}],
}, "test"))""",
}


@contextlib.contextmanager
def start_caller(folder, program):
    """Yields the caller, and a pidfd each for its program and the program's grandchild."""
    (folder / program).write_text(HANGING)
    (folder / program).chmod(0o700)
    os.mkfifo(folder / "pids")
    script = f"import pathlib; folder = pathlib.Path({str(folder)!r}){CALLERS[program]}"
    env = {"PATH": f"{folder}:{os.defpath}", "PIDS": str(folder / "pids"), "TMPDIR": str(folder)}
    with contextlib.ExitStack() as stack:
        pipe = stack.enter_context(open(folder / "pids", "r+b", buffering=0))
        caller = subprocess.Popen((sys.executable, "-c", script), env=env, start_new_session=True)
        stack.callback(caller.wait)
        stack.callback(caller.kill)
        assert select.select([pipe], [], [], TIMEOUT_S)[0]
        processes = [open_pidfd(int(pid)) for pid in pipe.readline().split()]
        for process in processes:
            stack.callback(kill_and_close, process)
        yield caller, processes


def kill_and_close(process):
    with contextlib.suppress(ProcessLookupError):
        signal_pidfd(process, signal.SIGKILL)
    os.close(process)


@pytest.mark.slow
@pytest.mark.parametrize("program", CALLERS)
@pytest.mark.parametrize(
    ("send", "number"),
    [(os.kill, signal.SIGTERM), (os.kill, signal.SIGKILL), (os.killpg, signal.SIGKILL)],
    ids=["SIGTERM", "SIGKILL", "SIGKILL-to-group"],
)
def test_no_descendant_outlives_stressor(tmp_path, program, send, number):
    with start_caller(tmp_path, program) as (caller, processes):
        assert len(processes) == 2
        assert not select.select(processes, [], [], 0)[0]
        send(caller.pid, number)
        assert all(select.select([process], [], [], TIMEOUT_S)[0] for process in processes)


def test_streams_arguments_and_exit_code_pass_through():
    argv = build_supervised_argv(("sh", "-c", 'cat; echo "$0" >&2; exit 7', "a b;$(id)"))
    result = subprocess.run(argv, input=b"in", capture_output=True, check=False)
    assert (result.returncode, result.stdout, result.stderr) == (7, b"in", b"a b;$(id)\n")


@pytest.mark.slow
@pytest.mark.parametrize(("keep", "output"), [(False, b""), (True, b"late\n")])
def test_processes_left_by_a_finished_program_are_killed_unless_kept(keep, output):
    argv = (*build_prefix(keep_on_success=keep), "sh", "-c", "(sleep 2; echo late) &")
    assert subprocess.run(argv, capture_output=True, check=True).stdout == output


def test_memory_limit_applies_to_the_program():
    argv = build_supervised_argv(("sh", "-c", "ulimit -d"), max_memory_bytes=2**30)
    assert subprocess.run(argv, capture_output=True, check=True).stdout == b"1048576\n"


def test_program_that_cannot_start_raises_as_popen_does(tmp_path):
    with pytest.raises(FileNotFoundError):
        build_supervised_argv((str(tmp_path / "program"),))
    (tmp_path / "program").touch()
    with pytest.raises(PermissionError):
        build_supervised_argv((str(tmp_path / "program"),))
