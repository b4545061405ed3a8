"""A failing call must not affect other calls on the same connection."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import paramiko
import pytest

from stressor.access.ssh.base import Completed, Remote, TimedOut, Unreachable
from stressor.base.model.hosts import Host, Transport
from tests.support.sshd import Sshd, running_sshd

pytestmark = pytest.mark.ssh
DEADLINE_S = 30.0
EOF, CLOSE = 96, 97  # RFC 4254, section 9
Open = Callable[[Host], Remote]


@pytest.fixture
def bare_sshd(tmp_path: Path) -> Iterator[Sshd]:
    """An sshd with an empty HOME, so that root's profile cannot slow its sessions."""
    with running_sshd(tmp_path / "bare", f"SetEnv HOME={tmp_path}") as server:
        yield server


class BlockingCommand:
    """A command that runs until the test releases it."""

    def __init__(self, folder: Path) -> None:
        self._began, self._end = folder / "began", folder / "end"
        script = 'echo > "$1"; until [ -e "$2" ]; do sleep 0.1; done; echo whole'
        self.argv = ("sh", "-c", script, "sh", str(self._began), str(self._end))

    def wait_until_started(self) -> None:
        end_s = time.monotonic() + DEADLINE_S
        while not self._began.exists() and time.monotonic() < end_s:
            time.sleep(0.02)

    def release(self) -> None:
        self._end.touch()


def test_eof_after_channel_close_does_not_break_other_sessions(
    bare_sshd: Sshd, open_remote: Open, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Simulates a busy machine, on which the command exits before its EOF is sent."""
    send: Callable[..., None] = paramiko.Transport._send_user_message  # type: ignore[attr-defined]
    closed = threading.Event()

    def send_eof_late(transport: paramiko.Transport, message: paramiko.Message) -> None:
        kind = message.asbytes()[0]
        if kind == EOF and threading.current_thread() is not transport:
            closed.wait(1.0)
        send(transport, message)
        if kind == CLOSE:
            closed.set()

    remote, long = open_remote(bare_sshd.host(Transport.PARAMIKO)), BlockingCommand(tmp_path)
    with ThreadPoolExecutor() as pool:
        other = pool.submit(remote.run, long.argv, deadline_s=DEADLINE_S)
        long.wait_until_started()
        monkeypatch.setattr(paramiko.Transport, "_send_user_message", send_eof_late)
        assert isinstance(remote.run(("true",), deadline_s=DEADLINE_S), Completed)
        assert isinstance(remote.run(("true",), deadline_s=DEADLINE_S), Completed)
        long.release()
        output = other.result()
    assert isinstance(output, Completed), output
    assert output.stdout == b"whole\n"


def test_brief_freeze_fails_only_the_call_that_times_out(bare_sshd: Sshd, open_remote: Open, tmp_path: Path) -> None:
    remote, long = open_remote(bare_sshd.host(Transport.PARAMIKO)), BlockingCommand(tmp_path)
    with ThreadPoolExecutor() as pool:
        other = pool.submit(remote.run, long.argv, deadline_s=DEADLINE_S)
        long.wait_until_started()
        stream = remote.forward(bare_sshd.port, deadline_s=DEADLINE_S)
        assert not isinstance(stream, Unreachable | TimedOut)
        with bare_sshd.frozen(whole=True):
            assert not isinstance(remote.run(("true",), deadline_s=1.0), Completed)
        assert isinstance(remote.run(("true",), deadline_s=DEADLINE_S), Completed)
        assert stream.recv(4) == b"SSH-"
        stream.close()
        long.release()
        output = other.result()
    assert isinstance(output, Completed), output
    assert output.stdout == b"whole\n"
    assert wait_for_connections(bare_sshd, 1) == 1, "the old connection is closed after its last call"


def wait_for_connections(sshd: Sshd, wanted: int) -> int:
    """Wait for `wanted` connections and return the actual number."""
    end_s = time.monotonic() + DEADLINE_S
    while (count := len(sshd.list_sessions())) != wanted and time.monotonic() < end_s:
        time.sleep(0.05)
    return count
