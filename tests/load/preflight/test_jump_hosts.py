"""Preflight through real jump hosts, including one without a shell and one without forwarding."""

from pathlib import Path
from shutil import which

import pytest

from stressor.access.ssh.connect import connect
from stressor.base.common.checks import CheckFinding, CheckLevel, get_worst_level
from stressor.base.model.hosts import Host, Transport
from stressor.load.preflight.checks.routes import LocalMachine
from stressor.load.preflight.host_collector import HostInspector
from tests.support.sshd import running_sshd

pytestmark = [pytest.mark.ssh, pytest.mark.timeout(120)]
BACKENDS = (Transport.PARAMIKO, Transport.OPENSSH)


def inspect_through_jump(
    folder: Path, transport: Transport, *options: str, become: bool = False
) -> dict[tuple[str, str], CheckLevel]:
    """Return the worst level of each check, for the host and the jump host."""
    with running_sshd(folder / "gate", *options) as jump_host, running_sshd(folder / "host") as sshd:
        host = Host("n1", (sshd.route(jumps=(jump_host.route(),)),), transport=transport, become=become)
        inspector = HostInspector(
            lambda item, route: connect(item, route=route),
            frozenset({"login", "sshd", "clock", "guard", "privileges", "orchestrator"}),
            LocalMachine("elsewhere", "ext4", "/dev/vda"),
        )
        levels: dict[tuple[str, str], list[CheckFinding]] = {}
        for checked_host, host_findings in inspector.inspect_hosts([host]):
            for item in host_findings:
                levels.setdefault((checked_host.name.split()[0], item.check), []).append(item)
        return {key: get_worst_level(host_findings) for key, host_findings in levels.items()}


@pytest.mark.parametrize("transport", BACKENDS)
@pytest.mark.parametrize(
    "become", [False, pytest.param(True, marks=pytest.mark.skipif(not which("sudo"), reason="no sudo"))]
)
@pytest.mark.ci
def test_host_behind_a_jump_host_is_checked_through_it(tmp_path: Path, transport: Transport, become: bool) -> None:
    levels = inspect_through_jump(tmp_path, transport, become=become)
    assert {key for key, level in levels.items() if level is CheckLevel.FAIL} == set()
    assert levels["jump", "sshd"] is CheckLevel.PASS
    assert levels["n1", "clock"] is CheckLevel.PASS
    assert levels["n1", "guard"] is CheckLevel.PASS
    assert ("n1", "privileges") in levels


@pytest.mark.parametrize("transport", BACKENDS)
def test_jump_host_without_a_shell_still_forwards(tmp_path: Path, transport: Transport) -> None:
    levels = inspect_through_jump(tmp_path, transport, "ForceCommand /usr/sbin/nologin")
    assert levels["jump", "sshd"] is CheckLevel.WARN
    assert ("jump", "login") not in levels
    assert levels["n1", "clock"] is CheckLevel.PASS


@pytest.mark.parametrize("transport", BACKENDS)
def test_jump_host_without_forwarding_fails_the_login(tmp_path: Path, transport: Transport) -> None:
    # `sshd -T` reads /etc/ssh/sshd_config, not this server's file, so only the host's result is checked.
    levels = inspect_through_jump(tmp_path, transport, "AllowTcpForwarding no")
    assert levels["n1", "login"] is CheckLevel.FAIL
    assert ("n1", "clock") not in levels
