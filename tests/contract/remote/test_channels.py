"""Long-running channels behave the same on every backend."""

import os
import select
import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from stressor.access.ssh.base import Channel, Remote, TimedOut, Unreachable
from stressor.base.errors import ChannelClosed
from stressor.base.model.hosts import Host, Transport
from tests.support.sshd import Sshd

DEADLINE_S = 15.0
ECHO = ["sh", "-c", 'echo ready; while read -r line; do echo "got $line"; done; echo bye']


def open_channel(remote: Remote, argv: list[str]) -> Channel:
    opened = remote.open_channel(argv, deadline_s=DEADLINE_S)
    assert not isinstance(opened, Unreachable | TimedOut), opened
    return opened


def read_lines(peer: Channel, count: int, within_s: float = DEADLINE_S) -> list[str]:
    """The next `count` lines, waiting on the descriptor alone."""
    got: list[str] = []
    end_s = time.monotonic() + within_s
    while len(got) < count and (left_s := end_s - time.monotonic()) > 0:
        select.select([peer.fileno()], [], [], left_s)
        got += peer.receive()
    return got


def keep_sending(peer: Channel) -> None:
    for _ in range(50):
        peer.send("anybody there")
        time.sleep(0.02)


def flood_peer(peer: Channel) -> None:
    """Send 64 MiB to a peer that does not read, and check that no send blocks."""
    for _ in range(8192):
        before_s = time.monotonic()
        peer.send("x" * 8191)
        assert time.monotonic() - before_s < 0.5


def test_channel_exchanges_lines(remote: Remote) -> None:
    peer = open_channel(remote, ECHO)
    try:
        assert read_lines(peer, 1) == ["ready"]
        peer.send("one")
        assert read_lines(peer, 1) == ["got one"]
        peer.send("zwei 'ü' $HOME")
        assert read_lines(peer, 1) == ["got zwei 'ü' $HOME"]
        assert peer.receive() == ()
    finally:
        peer.close()


def test_many_lines_arrive_whole_and_in_order(remote: Remote) -> None:
    peer = open_channel(remote, ECHO)
    try:
        read_lines(peer, 1)
        for number in range(500):
            peer.send(f"{number} {'x' * 60}")
        assert read_lines(peer, 500) == [f"got {n} {'x' * 60}" for n in range(500)]
    finally:
        peer.close()


def test_eof_is_raised_after_last_line(remote: Remote) -> None:
    peer = open_channel(remote, ["sh", "-c", "echo last words; echo why >&2"])
    try:
        assert read_lines(peer, 1) == ["last words"]
        with pytest.raises(ChannelClosed):
            read_lines(peer, 1)
        with pytest.raises(ChannelClosed):
            keep_sending(peer)
    finally:
        peer.close()


def test_closed_channel_rejects_send_and_receive(remote: Remote) -> None:
    peer = open_channel(remote, ECHO)
    peer.close()
    peer.close()
    with pytest.raises(ChannelClosed):
        peer.send("one")
    with pytest.raises(ChannelClosed):
        peer.receive()


def test_closing_channel_ends_remote_stdin(remote: Remote, tmp_path: Path) -> None:
    """It must happen at once, not when the idle transport thread next polls."""
    seen = tmp_path / "eof"
    peer = open_channel(remote, ["sh", "-c", 'echo ready; cat; echo eof > "$1"', "sh", str(seen)])
    read_lines(peer, 1)
    peer.send("one")
    assert read_lines(peer, 1) == ["one"]
    peer.close()
    end_s = time.monotonic() + 3.0
    while not seen.exists() and time.monotonic() < end_s:
        time.sleep(0.02)
    assert seen.exists()


def test_embedded_newline_raises_value_error(remote: Remote) -> None:
    peer = open_channel(remote, ECHO)
    try:
        with pytest.raises(ValueError, match="line break"):
            peer.send("one\ntwo")
    finally:
        peer.close()


@pytest.mark.serial
def test_full_send_buffer_closes_channel_without_blocking(remote: Remote) -> None:
    peer = open_channel(remote, ["sh", "-c", "echo $$; exec sleep 60"])
    pid = int(read_lines(peer, 1)[0])
    try:
        with pytest.raises(ChannelClosed, match="send buffer full"):
            flood_peer(peer)
    finally:
        peer.close()
        os.kill(pid, signal.SIGKILL)


@pytest.mark.ssh
@pytest.mark.serial
def test_sends_to_a_frozen_session_return_at_once(
    private_sshd: Sshd, transport: Transport, open_remote: Callable[[Host], Remote]
) -> None:
    peer = open_channel(open_remote(private_sshd.host(transport)), ECHO)
    try:
        read_lines(peer, 1)
        with private_sshd.frozen():
            start_s = time.monotonic()
            for _ in range(1000):
                peer.send("x" * 50)
            assert peer.receive() == ()
            assert time.monotonic() - start_s < 1.0
    finally:
        peer.close()


@pytest.mark.ssh
@pytest.mark.serial
def test_closing_a_channel_to_a_frozen_session_does_not_wait(
    private_sshd: Sshd, transport: Transport, open_remote: Callable[[Host], Remote]
) -> None:
    peer = open_channel(open_remote(private_sshd.host(transport)), ECHO)
    with private_sshd.frozen():
        start_s = time.monotonic()
        peer.close()
        assert time.monotonic() - start_s < 0.5


@pytest.mark.ssh
def test_a_killed_session_closes_the_channel(
    private_sshd: Sshd, transport: Transport, open_remote: Callable[[Host], Remote]
) -> None:
    peer = open_channel(open_remote(private_sshd.host(transport)), ECHO)
    try:
        assert read_lines(peer, 1) == ["ready"]
        for process in private_sshd.list_sessions():
            process.signal(signal.SIGKILL)
        with pytest.raises(ChannelClosed):
            read_lines(peer, 1)
    finally:
        peer.close()


@pytest.mark.ssh
def test_a_channel_does_not_share_the_connection_of_commands(
    private_sshd: Sshd, transport: Transport, open_remote: Callable[[Host], Remote]
) -> None:
    remote = open_remote(private_sshd.host(transport))
    remote.run(["true"], deadline_s=DEADLINE_S)
    before = {process.pid for process in private_sshd.list_sessions()}
    peer = open_channel(remote, ECHO)
    try:
        read_lines(peer, 1)
        for process in private_sshd.list_sessions():
            if process.pid in before:
                process.signal(signal.SIGKILL)
        peer.send("still here")
        assert read_lines(peer, 1) == ["got still here"]
    finally:
        peer.close()


def test_channel_to_silent_process_opens_promptly(remote: Remote) -> None:
    start_s = time.monotonic()
    open_channel(remote, ["cat"]).close()
    assert time.monotonic() - start_s < 3.0
