"""The OpenSSH fallback is used only where it can help, is chosen once, and never repeats a command."""

from pathlib import Path

import pytest

from stressor.access.ssh.backend_choice import FALLBACK_REASONS
from stressor.access.ssh.base import CommandOutcome, Completed, TimedOut, Unreachable
from stressor.access.ssh.base import UnreachableReason as Why
from stressor.access.ssh.connect import FallbackRemote, connect_with_fallback
from stressor.base.model.hosts import Host, Route, Transport
from tests.contract.remote.conftest import CountingServer
from tests.support.fake_ssh import FakeHost, FakeRemote
from tests.support.sshd import running_sshd

HOST = Host("n1", (Route("127.0.0.1"),))
DEADLINE_S = 30.0
OK = Completed(0, b"", b"", 0.0)


def make_fake(answer: CommandOutcome) -> FakeHost:
    return FakeHost(HOST, commands={("true",): answer, ("work",): answer})


def make_fallback(first: FakeHost, second: FakeHost) -> FallbackRemote:
    return FallbackRemote(HOST, FakeRemote(first), lambda: FakeRemote(second))


def make_failing(reason: Why) -> FakeHost:
    return make_fake(Unreachable("n1", reason, f"it is {reason}"))


def run_work(remote: FallbackRemote) -> CommandOutcome:
    return remote.run(["work"], deadline_s=DEADLINE_S)


@pytest.mark.parametrize("reason", list(Why))
def test_fallback_is_tried_only_for_fallback_reasons(reason: Why) -> None:
    first, second = make_failing(reason), make_fake(OK)
    remote = make_fallback(first, second)
    outcomes = [run_work(remote), run_work(remote)]
    if reason in FALLBACK_REASONS:
        assert outcomes == [OK, OK]
        assert (first.calls, second.calls) == ([("true",)], [("true",), ("work",), ("work",)])
    else:
        assert second.calls == []
        assert all(isinstance(o, Unreachable) and o.reason is reason for o in outcomes)


def test_working_backend_is_probed_once() -> None:
    first, second = make_fake(OK), make_fake(OK)
    remote = make_fallback(first, second)
    assert [run_work(remote), run_work(remote)] == [OK, OK]
    assert first.calls == [("true",), ("work",), ("work",)]
    # A later connection loss must not repeat the command on the other backend.
    first.commands = {("work",): Unreachable("n1", Why.LOST, "gone")}
    assert isinstance(run_work(remote), Unreachable)
    assert second.calls == []


@pytest.mark.parametrize("reason", [Why.AUTH, Why.PROTOCOL])
def test_both_failing_returns_first_error_without_more_logins(reason: Why) -> None:
    first, second = make_failing(reason), make_failing(Why.AUTH)
    remote = make_fallback(first, second)
    for _ in range(3):
        outcome = run_work(remote)
        assert isinstance(outcome, Unreachable)
        assert outcome.reason is reason
    assert second.calls == [("true",)]


def test_first_true_reuses_probe_result() -> None:
    """Preflight times a login with `true`. Running it twice would look like a slow login."""
    first = make_fake(OK)
    remote = make_fallback(first, make_fake(OK))
    outcomes = [remote.run(["true"], deadline_s=DEADLINE_S) for _ in range(2)]
    assert outcomes == [OK, OK]
    assert first.calls == [("true",), ("true",)]


def test_command_timeout_does_not_trigger_fallback() -> None:
    first, second = make_fake(TimedOut("n1", 1.0)), make_fake(OK)
    assert isinstance(run_work(make_fallback(first, second)), TimedOut)
    assert second.calls == []


@pytest.mark.ssh
def test_all_methods_work_with_cipher_unknown_to_paramiko(tmp_path: Path, web: CountingServer) -> None:
    with running_sshd(tmp_path / "odd", "Ciphers chacha20-poly1305@openssh.com") as sshd:
        remote = connect_with_fallback(sshd.host(Transport.PARAMIKO))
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
