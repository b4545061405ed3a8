"""The OpenSSH fallback is used only where it can help, is chosen once, and never repeats a command."""

from pathlib import Path

import pytest

from stressor.model import Host, Route, Transport
from stressor.remote.base import Completed, Outcome, TimedOut, Unreachable
from stressor.remote.base import UnreachableReason as Why
from stressor.remote.connect import connect_any
from stressor.remote.fallback import FALLS_BACK, FallbackRemote
from stressor.testing.remote import FakeHost, FakeRemote
from tests.contract.remote.conftest import CountingServer
from tests.sshd import running_sshd

HOST = Host("n1", (Route("127.0.0.1"),))
DEADLINE_S = 30.0
OK = Completed(0, b"", b"", 0.0)


def fake(answer: Outcome) -> FakeHost:
    return FakeHost(HOST, commands={("true",): answer, ("work",): answer})


def pair(first: FakeHost, second: FakeHost) -> FallbackRemote:
    return FallbackRemote(HOST, FakeRemote(first), lambda: FakeRemote(second))


def failing(why: Why) -> FakeHost:
    return fake(Unreachable("n1", why, f"it is {why}"))


def work(remote: FallbackRemote) -> Outcome:
    return remote.run(["work"], deadline_s=DEADLINE_S)


@pytest.mark.parametrize("why", list(Why))
def test_the_second_is_asked_only_where_it_may_do_better(why: Why) -> None:
    first, second = failing(why), fake(OK)
    remote = pair(first, second)
    outcomes = [work(remote), work(remote)]
    if why in FALLS_BACK:
        assert outcomes == [OK, OK]
        assert (first.calls, second.calls) == ([("true",)], [("true",), ("work",), ("work",)])
    else:
        assert second.calls == []
        assert all(isinstance(o, Unreachable) and o.reason is why for o in outcomes)


def test_what_works_is_asked_once_whether_it_does() -> None:
    first, second = fake(OK), fake(OK)
    remote = pair(first, second)
    assert [work(remote), work(remote)] == [OK, OK]
    assert first.calls == [("true",), ("work",), ("work",)]
    # A later connection loss must not repeat the command on the other backend.
    first.commands = {("work",): Unreachable("n1", Why.LOST, "gone")}
    assert isinstance(work(remote), Unreachable)
    assert second.calls == []


@pytest.mark.parametrize("why", [Why.AUTH, Why.PROTOCOL])
def test_where_both_fail_the_first_one_says_why_and_the_second_is_left_alone(why: Why) -> None:
    first, second = failing(why), failing(Why.AUTH)
    remote = pair(first, second)
    for _ in range(3):
        outcome = work(remote)
        assert isinstance(outcome, Unreachable)
        assert outcome.reason is why
    assert second.calls == [("true",)]


def test_a_first_true_is_run_once() -> None:
    """Preflight times a login with `true`. Running it twice would look like a slow login."""
    first = fake(OK)
    remote = pair(first, fake(OK))
    outcomes = [remote.run(["true"], deadline_s=DEADLINE_S) for _ in range(2)]
    assert outcomes == [OK, OK]
    assert first.calls == [("true",), ("true",)]


def test_a_host_that_lets_in_and_is_silent_is_no_reason_to_fall_back() -> None:
    first, second = fake(TimedOut("n1", 1.0)), fake(OK)
    assert isinstance(work(pair(first, second)), TimedOut)
    assert second.calls == []


@pytest.mark.ssh
def test_everything_works_on_a_host_whose_cipher_paramiko_does_not_know(tmp_path: Path, web: CountingServer) -> None:
    with running_sshd(tmp_path / "odd", "Ciphers chacha20-poly1305@openssh.com") as sshd:
        remote = connect_any(sshd.host(Transport.PARAMIKO))
        try:
            ran = remote.run(["echo", "in"], deadline_s=DEADLINE_S)
            assert isinstance(ran, Completed), ran
            assert ran.stdout == b"in\n"
            path = str(tmp_path / "file")
            assert isinstance(remote.put(b"x", path, mode=0o600, deadline_s=DEADLINE_S), Completed)
            got = remote.get(path, deadline_s=DEADLINE_S)
            assert isinstance(got, Completed)
            assert got.stdout == b"x"
            channel = remote.open_channel(["cat"], deadline_s=DEADLINE_S)
            assert not isinstance(channel, Unreachable | TimedOut)
            channel.close()
            stream = remote.forward(web.server_port, deadline_s=DEADLINE_S)
            assert not isinstance(stream, Unreachable | TimedOut)
            stream.close()
        finally:
            remote.close()
