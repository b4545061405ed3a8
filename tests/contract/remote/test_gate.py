"""Each backend holds a handshake slot during the handshake only."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import pytest

from stressor.model import Host, Route, Transport
from stressor.remote.base import Completed, Remote, TimedOut, Unreachable, UnreachableReason
from stressor.remote.connect import connect_any
from stressor.remote.gate import Gated
from tests.sshd import Sshd, free_port

pytestmark = pytest.mark.ssh
DEADLINE_S = 30.0
Open = Callable[[Host], Remote]


@dataclass
class Recorder:
    """Grants every slot, or none if `full`, and records what happens."""

    full: bool = False
    said: list[str] = field(default_factory=list)
    routes: list[Route] = field(default_factory=list)
    waits_s: list[float] = field(default_factory=list)

    @contextmanager
    def turn(self, route: Route, wait_s: float) -> Iterator[None]:
        self.routes.append(route)
        self.waits_s.append(wait_s)
        if self.full:
            raise TimeoutError("32 are at it")
        self.said.append("in")
        try:
            yield
        except BaseException:
            self.said.append("failed")
            raise
        self.said.append("logged in")


def gated(remote: Remote, recorder: Recorder) -> Remote:
    assert isinstance(remote, Gated)
    remote.turn = recorder.turn
    return remote


def test_one_connection_takes_one_turn_however_much_is_asked_over_it(
    transport: Transport, sshd: Sshd, opened: Open
) -> None:
    recorder = Recorder()
    remote = gated(opened(sshd.host(transport)), recorder)
    seen = list[list[str]]()
    for _ in range(3):
        assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)
        seen.append(list(recorder.said))
    assert seen == [["in", "logged in"]] * 3
    assert 0 < recorder.waits_s[0] <= DEADLINE_S


def test_a_channel_takes_a_turn_of_its_own(transport: Transport, sshd: Sshd, opened: Open) -> None:
    recorder = Recorder()
    remote = gated(opened(sshd.host(transport)), recorder)
    channel = remote.open_channel(["cat"], deadline_s=DEADLINE_S)
    assert not isinstance(channel, Unreachable | TimedOut)
    channel.close()
    assert recorder.said == ["in", "logged in"]


def test_a_turn_is_asked_for_with_the_whole_route(transport: Transport, sshd: Sshd, opened: Open) -> None:
    recorder, jump = Recorder(), sshd.route()
    remote = gated(opened(sshd.host(transport, jumps=(jump,))), recorder)
    assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Completed)
    assert [route.jumps for route in recorder.routes] == [(jump,)]


def test_a_fall_back_takes_its_turns_too(sshd: Sshd) -> None:
    recorder, remote = Recorder(), connect_any(sshd.host(Transport.PARAMIKO))
    try:
        ran = gated(remote, recorder).run(["true"], deadline_s=DEADLINE_S)
        assert isinstance(ran, Completed)
    finally:
        remote.close()
    assert recorder.said == ["in", "logged in"]


def test_a_failed_handshake_gives_its_turn_back_and_is_no_login(transport: Transport, sshd: Sshd, opened: Open) -> None:
    recorder = Recorder()
    remote = gated(opened(sshd.host(transport, port=free_port())), recorder)
    assert isinstance(remote.run(["true"], deadline_s=DEADLINE_S), Unreachable)
    assert recorder.said == ["in", "failed"]


def test_without_a_turn_nothing_is_dialled(transport: Transport, sshd: Sshd, opened: Open) -> None:
    remote = gated(opened(sshd.host(transport)), Recorder(full=True))
    for outcome in (
        remote.run(["true"], deadline_s=DEADLINE_S),
        remote.open_channel(["cat"], deadline_s=DEADLINE_S),
        remote.forward(80, deadline_s=DEADLINE_S),
    ):
        assert isinstance(outcome, Unreachable)
        assert outcome.reason is UnreachableReason.SILENT
        assert "32 are at it" in outcome.detail
