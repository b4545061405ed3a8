"""FakeRemote follows the Remote contract."""

import select

import pytest

from stressor.access.net.tunnel import FetchedPage, FetchFailed, FetchMethod, Scraper
from stressor.access.ssh.base import Completed, Remote, TimedOut, Unreachable, UnreachableReason
from stressor.base.errors import ChannelClosed
from stressor.base.model.hosts import Host
from tests.support.fake_ssh import FakeChannel, FakeFault, FakeHost, FakeRemote

ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nup\n"


def make_fake_host() -> FakeHost:
    return FakeHost(
        Host("fake", ()),
        commands={
            ("echo",): lambda argv, stdin: Completed(0, " ".join(argv[1:]).encode(), stdin, 0.0),
            ("echo", "odd"): Completed(3, b"", b"odd\n", 0.0),
        },
        channels={("guard",): lambda line: (f"ack {line}",)},
        ports={2381: lambda request: ANSWER},
    )


def open_guard_channel(host: FakeHost) -> FakeChannel:
    channel = FakeRemote(host).open_channel(["guard"], deadline_s=1)
    assert isinstance(channel, FakeChannel)
    return channel


def is_readable(channel: FakeChannel) -> bool:
    return bool(select.select([channel.fileno()], [], [], 0)[0])


def test_longest_command_prefix_wins_and_calls_are_recorded() -> None:
    host = make_fake_host()
    remote: Remote = FakeRemote(host)
    assert remote.run(["echo", "a", "b"], deadline_s=1, stdin=b"in") == Completed(0, b"a b", b"in", 0.0)
    odd = remote.run(["echo", "odd", "more"], deadline_s=1)
    assert isinstance(odd, Completed)
    assert odd.returncode == 3
    missing = remote.run(["no-such-program"], deadline_s=1)
    assert isinstance(missing, Completed)
    assert missing.returncode == 127
    assert host.calls == [("echo", "a", "b"), ("echo", "odd", "more"), ("no-such-program",)]


def test_files_are_kept_with_their_modes() -> None:
    host = make_fake_host()
    remote = FakeRemote(host)
    remote.put(b"data", "/run/x", mode=0o600, deadline_s=1)
    assert (host.files, host.modes) == ({"/run/x": b"data"}, {"/run/x": 0o600})
    got, missing = remote.get("/run/x", deadline_s=1), remote.get("/run/y", deadline_s=1)
    assert isinstance(got, Completed)
    assert got.stdout == b"data"
    assert isinstance(missing, Completed)
    assert missing.returncode != 0


def test_a_channel_answers_is_readable_and_ends_after_its_last_line() -> None:
    host = make_fake_host()
    channel = open_guard_channel(host)
    assert not is_readable(channel)
    channel.send("beat 1")
    assert is_readable(channel)
    assert channel.receive() == ("ack beat 1",)
    assert not is_readable(channel)
    channel.send("beat 2")
    host.drop_channels()
    assert channel.receive() == ("ack beat 2",)
    assert is_readable(channel)
    with pytest.raises(ChannelClosed):
        channel.receive()
    with pytest.raises(ChannelClosed):
        channel.send("beat 3")
    assert channel.sent == ["beat 1", "beat 2"]
    channel.close()
    channel.close()


def test_frozen_host_accepts_lines_and_never_replies() -> None:
    host = make_fake_host()
    channel = open_guard_channel(host)
    host.fault = FakeFault.FROZEN
    channel.send("kill 1")
    assert channel.receive() == ()
    assert FakeRemote(host).run(["echo"], deadline_s=2.5) == TimedOut("fake", 2.5)
    channel.close()


@pytest.mark.parametrize(
    ("fault", "reason"),
    [(FakeFault.UNREACHABLE, UnreachableReason.SILENT), (FakeFault.KEY_CHANGED, UnreachableReason.KEY_CHANGED)],
)
def test_unreachable_host_fails_every_method(fault: FakeFault, reason: UnreachableReason) -> None:
    host = make_fake_host()
    host.fault = fault
    remote = FakeRemote(host)
    outcomes = (
        remote.run(["echo"], deadline_s=1),
        remote.put(b"", "/x", mode=0o600, deadline_s=1),
        remote.get("/x", deadline_s=1),
        remote.open_channel(["guard"], deadline_s=1),
        remote.forward(2381, deadline_s=1),
    )
    assert {each.reason for each in outcomes if isinstance(each, Unreachable)} == {reason}
    assert all(isinstance(each, Unreachable) for each in outcomes)
    assert host.files == {}


def test_lying_host_exits_0_and_does_nothing() -> None:
    host = make_fake_host()
    host.fault = FakeFault.LYING
    remote = FakeRemote(host)
    assert remote.run(["echo", "odd"], deadline_s=1) == Completed(0, b"", b"", 0.0)
    remote.put(b"data", "/run/x", mode=0o600, deadline_s=1)
    assert host.files == {}


def test_ports_are_scraped_unless_forwarding_is_forbidden() -> None:
    host = make_fake_host()
    page = Scraper(FakeRemote(host), "http://127.0.0.1:2381/metrics").fetch(deadline_s=5)
    assert isinstance(page, FetchedPage)
    assert (page.status, page.body, page.method) == (200, b"up\n", FetchMethod.FORWARD)
    host.forwards = False
    refused = Scraper(FakeRemote(host), "http://127.0.0.1:2381/metrics").fetch(deadline_s=5)
    assert isinstance(refused, FetchFailed)
    assert [argv[0] for argv in host.calls] == ["sh", "sh", "bash"]
