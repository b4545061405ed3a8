"""Each backend holds a handshake slot during the handshake only."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import pytest

from stressor.access.ssh.base import Completed, Remote, TimedOut, Unreachable, UnreachableReason
from stressor.access.ssh.connect import connect_with_fallback
from stressor.access.ssh.handshake_limit import HandshakeLimited
from stressor.base.model.hosts import Host, Route, Transport
from tests.support.sshd import Sshd, free_port

pytestmark = pytest.mark.ssh
DEADLINE_S = 30.0
Open = Callable[[Host], Remote]


@dataclass
class Recorder:
    """Grants every slot, or none if `full`, and records what happens."""

    full: bool = False
    events: list[str] = field(default_factory=list)
    routes: list[Route] = field(default_factory=list)
    waits_s: list[float] = field(default_factory=list)

    @contextmanager
    def hold_slot(self, route: Route, wait_s: float) -> Iterator[None]:
        self.routes.append(route)
        self.waits_s.append(wait_s)
        if self.full:
            raise TimeoutError("32 are at it")
        self.events.append("in")
        try:
            yield
        except BaseException:
            self.events.append("failed")
            raise
        self.events.append("logged in")


def attach_recorder(remote: Remote, recorder: Recorder) -> Remote:
    assert isinstance(remote, HandshakeLimited)
    remote.handshake_slot = recorder.hold_slot
    return remote


def test_shared_connection_takes_one_slot(transport: Transport, sshd: Sshd, open_remote: Open) -> None:
    recorder = Recorder()
    remote = attach_recorder(open_remote(sshd.host(transport)), recorder)
    seen = list[list[str]]()
    for _ in range(3):
        assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)
        seen.append(list(recorder.events))
    assert seen == [["in", "logged in"]] * 3
    assert 0 < recorder.waits_s[0] <= DEADLINE_S


def test_channel_takes_separate_slot(transport: Transport, sshd: Sshd, open_remote: Open) -> None:
    recorder = Recorder()
    remote = attach_recorder(open_remote(sshd.host(transport)), recorder)
    channel = remote.open_channel(["cat"], deadline_s=DEADLINE_S)
    assert not isinstance(channel, Unreachable | TimedOut)
    channel.close()
    assert recorder.events == ["in", "logged in"]


def test_slot_request_includes_jump_hosts(transport: Transport, sshd: Sshd, open_remote: Open) -> None:
    recorder, jump = Recorder(), sshd.route()
    remote = attach_recorder(open_remote(sshd.host(transport, jumps=(jump,))), recorder)
    assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)
    assert [route.jumps for route in recorder.routes] == [(jump,)]


def test_fallback_remote_uses_slots(sshd: Sshd) -> None:
    recorder, remote = Recorder(), connect_with_fallback(sshd.host(Transport.PARAMIKO))
    try:
        ran = attach_recorder(remote, recorder).run(["true"], deadline_s=DEADLINE_S)
        assert isinstance(ran, Completed)
    finally:
        remote.close()
    assert recorder.events == ["in", "logged in"]


def test_failed_handshake_releases_slot_without_login(transport: Transport, sshd: Sshd, open_remote: Open) -> None:
    recorder = Recorder()
    remote = attach_recorder(open_remote(sshd.host(transport, port=free_port())), recorder)
    assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Unreachable)
    assert recorder.events == ["in", "failed"]


def test_no_connection_is_made_without_slot(transport: Transport, sshd: Sshd, open_remote: Open) -> None:
    remote = attach_recorder(open_remote(sshd.host(transport)), Recorder(full=True))
    for outcome in (
        remote.run(["true"], deadline_s=DEADLINE_S),
        remote.open_channel(["cat"], deadline_s=DEADLINE_S),
        remote.forward(80, deadline_s=DEADLINE_S),
    ):
        assert isinstance(outcome, Unreachable)
        assert outcome.reason is UnreachableReason.SILENT
        assert "32 are at it" in outcome.detail
