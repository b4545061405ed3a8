"""Preflight of fifty hosts over real SSH, with dead hosts among them."""

import contextlib
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.ssh.connect import connect
from stressor.base.common.checks import CheckLevel
from stressor.base.model.hosts import Host, Role
from stressor.load.preflight.host_collector import MAX_CONCURRENT_LOGINS, HostInspector
from tests.support.sshd import running_sshd

pytestmark = [pytest.mark.ssh, pytest.mark.slow, pytest.mark.timeout(120), pytest.mark.serial]
HOSTS = 50
PER_SSHD = 13
LIMIT_S = 30.0
"""Time limit for checking all live hosts."""


@contextmanager
def silent_port() -> Iterator[int]:
    """A port whose connections the kernel accepts but that never responds."""
    with socket.socket() as mute:
        mute.bind(("127.0.1.1", 0))
        mute.listen(16)
        yield mute.getsockname()[1]


@contextmanager
def hung_port() -> Iterator[int]:
    """An sshd that hangs after its banner, so the probe succeeds and the login does not."""
    connections: list[socket.socket] = []

    def serve() -> None:
        with contextlib.suppress(OSError):
            while True:
                connection, _ = listener.accept()
                connections.append(connection)
                connection.sendall(b"SSH-2.0-hung\r\n")

    with socket.socket() as listener:
        listener.bind(("127.0.1.1", 0))
        listener.listen(64)
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)
        thread.join(10)
    for item in connections:
        item.close()


@contextmanager
def start_hosts(folder: Path) -> Iterator[tuple[Host, ...]]:
    """Start hosts on separate loopback addresses. One sshd listens on at most 16."""
    with ExitStack() as stack:
        hosts: list[Host] = []
        for first in range(0, HOSTS, PER_SSHD):
            count = min(PER_SSHD, HOSTS - first)
            addresses = [f"127.0.{first + 1}.{index + 1}" for index in range(count)]
            options = (
                *(f"ListenAddress {item}" for item in addresses),
                "MaxStartups 500",
                # Makes bash skip .bashrc, which would distort the timing.
                "SetEnv SHLVL=1",
            )
            sshd = stack.enter_context(running_sshd(folder / f"sshd{first}", *options))
            hosts += [
                Host(f"n{first + index}", (sshd.route(address=item),), frozenset({Role.WORKER}))
                for index, item in enumerate(addresses)
            ]
        yield tuple(hosts)


def test_fifty_hosts_are_checked_in_time_despite_dead_ones(tmp_path: Path) -> None:
    with start_hosts(tmp_path) as living, silent_port() as dead, hung_port() as hung:
        (route,) = living[0].routes
        mute = [Host(f"dead{index}", (replace(route, port=dead),)) for index in range(4)]
        mute += [Host(f"hung{index}", (replace(route, port=hung),)) for index in range(MAX_CONCURRENT_LOGINS)]
        inspector = HostInspector(lambda host, route_index: connect(host, route=route_index))
        began_s, times = time.monotonic(), {}
        for host, findings in inspector.inspect_hosts([*mute, *living]):
            times[host.name] = time.monotonic() - began_s
            # On a busy machine a slow login is only a WARN.
            failed = [item for item in findings if item.check == "login" and item.level is CheckLevel.FAIL]
            assert bool(failed) is (host in mute), findings
    took_s = max(times[host.name] for host in living)
    assert took_s < LIMIT_S
    assert len(times) == HOSTS + len(mute)
    assert min(times[host.name] for host in living) < min(times[host.name] for host in mute)
