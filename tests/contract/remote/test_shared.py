"""A failing call must not affect other calls on the same connection."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import paramiko
import pytest

from stressor.model import Host, Transport
from stressor.remote.base import Completed, Remote, TimedOut, Unreachable
from tests.sshd import Sshd, running_sshd

pytestmark = pytest.mark.ssh
DEADLINE_S = 30.0
EOF, CLOSE = 96, 97  # RFC 4254, section 9
Open = Callable[[Host], Remote]


@pytest.fixture
def bare_sshd(tmp_path: Path) -> Iterator[Sshd]:
    """An sshd with an empty HOME, so that root's profile cannot slow its sessions."""
    with running_sshd(tmp_path / "bare", f"SetEnv HOME={tmp_path}") as server:
        yield server


class Waiting:
    """A command that runs until the test releases it."""

    def __init__(self, folder: Path) -> None:
        self._began, self._end = folder / "began", folder / "end"
        script = 'echo > "$1"; until [ -e "$2" ]; do sleep 0.1; done; echo whole'
        self.argv = ("sh", "-c", script, "sh", str(self._began), str(self._end))

    def begins(self) -> None:
        end_s = time.monotonic() + DEADLINE_S
        while not self._began.exists() and time.monotonic() < end_s:
            time.sleep(0.02)

    def ends(self) -> None:
        self._end.touch()


def test_an_end_of_input_behind_the_end_of_its_command_ends_no_other_session(
    bare_sshd: Sshd, opened: Open, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Simulates a busy machine, on which the command exits before its EOF is sent."""
    send: Callable[..., None] = paramiko.Transport._send_user_message  # type: ignore[attr-defined]
    closed = threading.Event()

    def late(transport: paramiko.Transport, message: paramiko.Message) -> None:
        kind = message.asbytes()[0]
        if kind == EOF and threading.current_thread() is not transport:
            closed.wait(1.0)
        send(transport, message)
        if kind == CLOSE:
            closed.set()

    remote, long = opened(bare_sshd.host(Transport.PARAMIKO)), Waiting(tmp_path)
    with ThreadPoolExecutor() as pool:
        other = pool.submit(remote.run, long.argv, deadline_s=DEADLINE_S)
        long.begins()
        monkeypatch.setattr(paramiko.Transport, "_send_user_message", late)
        assert isinstance(remote.run(("true",), deadline_s=DEADLINE_S), Completed)
        assert isinstance(remote.run(("true",), deadline_s=DEADLINE_S), Completed)
        long.ends()
        said = other.result()
    assert isinstance(said, Completed), said
    assert said.stdout == b"whole\n"


def test_a_host_that_stands_still_for_a_moment_loses_only_who_has_no_time(
    bare_sshd: Sshd, opened: Open, tmp_path: Path
) -> None:
    remote, long = opened(bare_sshd.host(Transport.PARAMIKO)), Waiting(tmp_path)
    with ThreadPoolExecutor() as pool:
        other = pool.submit(remote.run, long.argv, deadline_s=DEADLINE_S)
        long.begins()
        stream = remote.forward(bare_sshd.port, deadline_s=DEADLINE_S)
        assert not isinstance(stream, Unreachable | TimedOut)
        with bare_sshd.frozen(whole=True):
            assert not isinstance(remote.run(("true",), deadline_s=1.0), Completed)
        assert isinstance(remote.run(("true",), deadline_s=DEADLINE_S), Completed)
        assert stream.recv(4) == b"SSH-"
        stream.close()
        long.ends()
        said = other.result()
    assert isinstance(said, Completed), said
    assert said.stdout == b"whole\n"
    assert connections(bare_sshd, 1) == 1, "the old connection is closed after its last call"


def connections(sshd: Sshd, wanted: int) -> int:
    """Wait for `wanted` connections and return the actual number."""
    end_s = time.monotonic() + DEADLINE_S
    while (count := len(sshd.sessions())) != wanted and time.monotonic() < end_s:
        time.sleep(0.05)
    return count
