"""No command earns a lockout, and a command that does not start shows the host's own reason. sshd is real."""

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace

import pytest

from stressor.access.ssh import refusals
from stressor.access.ssh.base import Completed, UnreachableReason
from stressor.access.ssh.connect import connect, connect_with_fallback
from stressor.base.common.clock import BootClock
from stressor.base.model.hosts import Host, Transport
from stressor.load.preflight.host_collector import HostInspector
from stressor.safety.abort.factory import create_ssh_killer
from stressor.safety.abort.kill import SshKiller
from stressor.safety.drill.kill_methods import AbortDrill
from stressor.safety.etcd.diagnose.collector import connect_host
from tests.support.sshd import make_key, running_sshd

pytestmark = [pytest.mark.ssh, pytest.mark.timeout(120)]
BACKENDS = (Transport.PARAMIKO, Transport.OPENSSH)


def create_wrong_key(folder, name="wrong"):
    make_key(folder / name)
    return str(folder / name)


def log_in(host, route=0):
    with closing(connect_with_fallback(host, route=route)) as remote:
        return remote.run(("true",), deadline_s=20)


def count_refusals(folder):
    """sshd logs the keys at once, and the end of the connection only later."""
    return len(set(re.findall(r"Failed publickey for \S+ from \S+ port (\d+)", (folder / "log").read_text())))


@pytest.fixture
def sshd(tmp_path):
    with running_sshd(tmp_path, "LogLevel VERBOSE") as server:
        yield server


@pytest.mark.ci
@pytest.mark.parametrize("transport", BACKENDS)
def test_refused_login_is_not_repeated_until_its_penalty_is_long_over(sshd, tmp_path, transport, monkeypatch):
    host = sshd.host(transport, key_path=create_wrong_key(tmp_path))
    assert {log_in(host).reason for _ in range(5)} == {UnreachableReason.AUTH}
    assert count_refusals(tmp_path) == 1
    monkeypatch.setattr(refusals, "MEMORY_S", 0.0)
    (tmp_path / "authorized").write_text((tmp_path / "wrong.pub").read_text())
    assert isinstance(log_in(host), Completed)


def test_host_gets_two_wrong_keys_at_most_and_keeps_a_route_that_has_worked(sshd, tmp_path):
    wrong = [sshd.route(key_path=create_wrong_key(tmp_path, f"wrong{number}")) for number in range(4)]
    host = Host("n1", (sshd.route(), *wrong))
    outcomes = [log_in(host, route) for route in (0, 1, 2, 3, 4, 0)]
    assert [isinstance(outcome, Completed) for outcome in outcomes] == [True, False, False, False, False, True]
    assert count_refusals(tmp_path) == 2
    assert "lockout" in outcomes[3].detail


@pytest.mark.parametrize("transport", BACKENDS)
def test_jump_host_that_refuses_is_asked_once_for_all_hosts_behind_it(sshd, tmp_path, transport):
    jump = sshd.route(key_path=create_wrong_key(tmp_path))
    behind = [replace(sshd.route(), address=f"127.0.0.{number}", jumps=(jump,)) for number in range(2, 12)]
    hosts = [Host(route.address, (route,), transport=transport) for route in behind]
    with ThreadPoolExecutor(len(hosts)) as pool:
        assert {outcome.reason for outcome in pool.map(log_in, hosts)} == {UnreachableReason.AUTH}
    assert count_refusals(tmp_path) == 1


@pytest.mark.ci
def test_i6_abort_still_tries_a_login_that_was_refused(sshd, tmp_path):
    host = sshd.host(Transport.PARAMIKO, key_path=create_wrong_key(tmp_path))
    assert log_in(host).reason is UnreachableReason.AUTH
    (tmp_path / "authorized").write_text((tmp_path / "wrong.pub").read_text())
    assert SshKiller(lambda host, route: connect(host, route=route)).verify_abort_route(host) is None
    with closing(connect_host(host, 0)) as remote:
        assert isinstance(remote.run(("true",), deadline_s=20), Completed), "diagnose and recover try it too"


def test_drill_does_not_repeat_a_refused_login(sshd, tmp_path):
    host = sshd.host(Transport.PARAMIKO, key_path=create_wrong_key(tmp_path))
    assert log_in(host).reason is UnreachableReason.AUTH
    drill = AbortDrill("d0", connect_with_fallback, create_ssh_killer(), BootClock.start(), "me", tmp_path / "abort.sh")
    assert [result.proven for result in drill.run((host,))] == [False] * 3
    assert count_refusals(tmp_path) == 1


@pytest.mark.parametrize("transport", BACKENDS)
@pytest.mark.parametrize(
    ("command", "line", "remedy"),
    [
        ("echo Password change required but no TTY available. >&2; exit 1", "Password change required", "chage"),
        ("echo Please login as the user ops.; sleep 12; exit 142", "login as the user ops", "--user"),
        ("echo Closed for maintenance; exit 1", "Closed for maintenance", "log in with ssh"),
    ],
)
def test_preflight_shows_why_no_command_starts(tmp_path, transport, command, line, remedy):
    with running_sshd(tmp_path, f"ForceCommand {command}") as sshd:
        inspector = HostInspector(lambda host, route: connect_with_fallback(host, route=route), frozenset({"login"}))
        (finding,) = inspector.inspect_host(sshd.host(transport))
    assert line in finding.text
    assert remedy in finding.remedy
