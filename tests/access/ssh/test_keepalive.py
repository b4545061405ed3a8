"""With --tolerate-silence, guard and standby connections outlast a frozen sshd. Those of an abort do not."""

import os
import time
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest

from stressor.access.ssh.openssh_master import find_shared_master
from stressor.access.ssh.standby import keep_standby_connections
from stressor.base.common.clock import BootClock
from stressor.base.errors import ChannelClosed
from stressor.base.model.hosts import Transport
from stressor.load.run.factory import _build_guard_pool
from stressor.safety.abort.factory import create_ssh_killer
from tests.contract.remote.test_channels import ECHO, open_channel, read_lines
from tests.load.plan.test_overrides import load
from tests.support.ssh_access import running_agent
from tests.support.sshd import running_sshd

pytestmark = pytest.mark.ssh
FREEZE_S = 6.0
"""By default, ssh gives up after 4 s."""


def build_guard_pool(killer, tolerate_silence):
    request = SimpleNamespace(plan=load("soak", tolerate_silence=tolerate_silence).plan, events=None, boot_ids={})
    return _build_guard_pool(request, BootClock(0.0, 0.0), killer)


def test_only_guard_and_standby_connections_outlast_a_freeze(tmp_path, monkeypatch):
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    with running_sshd(tmp_path) as sshd, running_agent(sshd.key_path) as agent, ExitStack() as stack:

        def open_echo(connect, host):
            remote = stack.enter_context(closing(connect(host)))
            channel = stack.enter_context(closing(open_channel(remote, ECHO)))
            assert read_lines(channel, 1) == ["ready"]
            return channel

        direct = sshd.host(Transport.OPENSSH)
        behind_jump = sshd.host(Transport.OPENSSH, jumps=(sshd.route(),))
        with_agent = sshd.host(Transport.PARAMIKO, key_path=None, agent_socket=agent.socket_path)
        stack.enter_context(keep_standby_connections([with_agent], pytest.fail, 17))
        killer = create_ssh_killer()
        pool = build_guard_pool(killer, "15s")
        hosts = (direct, behind_jump, with_agent, sshd.host(Transport.PARAMIKO))
        tolerant_channels = [open_echo(pool.connect, host) for host in hosts]
        default_channel = open_echo(build_guard_pool(killer, None).connect, direct)
        abort_channel = open_echo(lambda host: killer.connect(host, 0), direct)

        with sshd.frozen():
            time.sleep(FREEZE_S)

        for channel in tolerant_channels:
            channel.send("heartbeat")
            assert read_lines(channel, 1) == ["got heartbeat"]
        assert find_shared_master(with_agent.routes[0], os.environ) is not None
        for channel in (default_channel, abort_channel):
            with pytest.raises(ChannelClosed):
                read_lines(channel, 1, within_s=1.0)
