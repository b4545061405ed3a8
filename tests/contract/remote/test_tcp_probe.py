"""The SSH banner probe."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from stressor.access.ssh.base import UnreachableReason
from stressor.access.ssh.tcp_probe import probe_ssh_banner
from stressor.base.model.hosts import Route
from tests.support.sshd import free_port


@contextmanager
def serve_bytes(*pieces: bytes, hold: bool = False) -> Iterator[int]:
    """Send `pieces` to the first client, then close unless `hold` is set."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        finished = threading.Event()

        def serve() -> None:
            client, _ = listener.accept()
            with client:
                for piece in pieces:
                    client.sendall(piece)
                if hold:
                    finished.wait(10)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield listener.getsockname()[1]
        finished.set()
        thread.join(10)


@pytest.mark.parametrize(
    ("pieces", "hold", "expected"),
    [
        ((b"SSH-2.0-x\r\n",), False, None),
        ((b"welcome\r\nSSH", b"-2.0-x\r\n"), False, None),
        ((b"HTTP/1.1 400\r\n",), False, UnreachableReason.LOST),
        ((b"x" * 9000,), False, UnreachableReason.PROTOCOL),
        ((), False, UnreachableReason.LOST),
        ((b"SS",), True, UnreachableReason.SILENT),
    ],
)
def test_banner_is_classified(pieces: tuple[bytes, ...], hold: bool, expected: UnreachableReason | None) -> None:
    with serve_bytes(*pieces, hold=hold) as port:
        assert probe_ssh_banner(Route("127.0.0.1", port), 0.5) is expected


def test_a_closed_port_refuses() -> None:
    assert probe_ssh_banner(Route("127.0.0.1", free_port()), 1.0) is UnreachableReason.REFUSED


def test_probe_targets_first_jump_host() -> None:
    with serve_bytes(b"SSH-2.0-x\r\n") as port:
        behind = Route("192.0.2.1", jumps=(Route("127.0.0.1", port),))
        assert probe_ssh_banner(behind, 1.0) is None
