"""Commands on an imitation of macOS: Python on Linux, without the names that only Linux has."""

import json
import os
import select
import signal

import pytest

from stressor.base.common.concurrency import SelectableEvent
from tests.compat.test_emergency_files import run_id, start_process  # noqa: F401 (fixtures)
from tests.compat.workspace import SECOND_RELEASE, open_workspace
from tests.support.sshd import running_sshd

SITE_CUSTOMIZE = """\
import _signal, _socket, os, select, time
LINUX_ONLY = {
    time: "CLOCK_BOOTTIME",
    os: "pipe2 eventfd EFD_ memfd_create pidfd_open O_PATH O_TMPFILE fdatasync sched_getaffinity waitid",
    select: "epoll EPOLL POLLRDHUP",
    _signal: "sigtimedwait sigwaitinfo pidfd_send_signal",
    _socket: "SO_PEERCRED SOCK_CLOEXEC SOCK_NONBLOCK MSG_NOSIGNAL TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_QUICKACK",
}
for module, prefixes in LINUX_ONLY.items():
    for name in dir(module):
        if name.startswith(tuple(prefixes.split())):
            delattr(module, name)
"""


@pytest.fixture
def workspace(tmp_path):
    """With its path as PYTHONPATH, stressor and its child processes run on the imitation."""
    with open_workspace(tmp_path / "work", release=SECOND_RELEASE) as opened:
        (opened.path / "sitecustomize.py").write_text(SITE_CUSTOMIZE)
        yield opened


@pytest.mark.slow
def test_help_works_and_other_commands_say_that_they_need_linux(workspace):
    allowed = [["--help"], ["--version"], ["run", "--help"], ["etcd", "status", "-h"], ["exit-codes"]]
    for code, stdout, stderr in workspace.run_batch(allowed, PYTHONPATH=str(workspace.path)):
        assert (code, bool(stdout)) == (0, True), stderr

    for code, _, stderr in workspace.run_batch([["status"], ["run", "cpu"]], PYTHONPATH=str(workspace.path)):
        assert (code, "needs Linux" in stderr) == (2, True), stderr


@pytest.mark.ssh
@pytest.mark.parametrize("transport", [pytest.param("paramiko", marks=pytest.mark.ci), "openssh"])
def test_abort_with_a_copied_lifeline_file_kills_load(workspace, transport, run_id, start_process):  # noqa: F811
    load = start_process(run_id)
    lifeline = json.loads(workspace.lifeline.read_text())
    host, run = lifeline["hosts"][0], lifeline["runs"][-1]

    with running_sshd(workspace.path / "sshd") as sshd:
        host["transport"] = transport
        host["routes"][0] |= {"port": sshd.port, "key_path": sshd.key_path, "host_key": sshd.host_key}
        # The deadline is in the past, so no killer stays behind for late pods.
        run |= {"run": run_id, "hosts": [host["name"]], "closed_unix_s": None, "deadline_unix_s": 2.0}
        workspace.lifeline.write_text(json.dumps(lifeline | {"hosts": [host], "runs": [run], "drills": []}))

        result = workspace.run("abort", "--run", run_id, "--budget", "15", PYTHONPATH=str(workspace.path))

        assert (result.returncode, load.poll()) == (0, -signal.SIGKILL), result.stdout + result.stderr
    assert "AttributeError" not in result.stdout + result.stderr
    assert json.loads(workspace.lifeline.read_text())["runs"][0]["closed_unix_s"] is not None


@pytest.mark.parametrize("has_eventfd", [True, False])
def test_event_is_readable_only_while_it_is_set(monkeypatch, has_eventfd):
    if not has_eventfd:
        monkeypatch.delattr(os, "eventfd")
    event = SelectableEvent()
    for change in (event.clear, event.set, event.set, event.clear, event.set):
        change()
        readable, _, _ = select.select([event], [], [], 0)
        assert bool(readable) == event.is_set()
    event.close()
