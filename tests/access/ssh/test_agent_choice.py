"""A pinned agent with an unrelated key does not hide the session's agent. Uses real agents and a real sshd."""

import os
import shlex
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from stressor.access.ssh.agent_choice import AgentSelector
from stressor.access.ssh.base import Completed, TimedOut, Unreachable
from stressor.access.ssh.connect import connect_with_fallback
from stressor.base.model.hosts import Transport
from stressor.safety.abort.manual_commands import format_ssh_commands
from tests.safety.abort.test_shell_script import build_script, list_shells, run_script
from tests.support.ssh_access import copy_with_passphrase, running_agent, wait_for
from tests.support.sshd import make_key, running_sshd

pytestmark = pytest.mark.ssh


@pytest.fixture
def server(tmp_path):
    with running_sshd(tmp_path) as sshd:
        yield sshd


@pytest.fixture
def pinned(tmp_path):
    make_key(tmp_path / "unrelated")
    with running_agent(str(tmp_path / "unrelated")) as agent:
        yield agent


@pytest.fixture(autouse=True)
def session(server, monkeypatch):
    with running_agent(server.key_path) as agent:
        monkeypatch.setenv("SSH_AUTH_SOCK", agent.socket_path)
        yield agent


def make_host(server, agent, key_path=None, **changes):
    return server.host(Transport.PARAMIKO, key_path=key_path, agent_socket=agent.socket_path, **changes)


def log_in(host):
    with closing(connect_with_fallback(host)) as remote:
        return remote.run(("true",), deadline_s=15)


def count_rejections(server):
    return Path(server.key_path).with_name("log").read_text().count("by authenticating user")


def test_agent_with_the_named_key_is_used_without_a_rejection(server, pinned, tmp_path):
    for key_path in (copy_with_passphrase(server.key_path, tmp_path / "locked"), f"{server.key_path}.pub"):
        assert isinstance(log_in(make_host(server, pinned, key_path)), Completed)
    assert count_rejections(server) == 0


def test_other_agent_is_tried_after_a_rejection_and_remembered(server, pinned):
    for _ in range(3):
        assert isinstance(log_in(make_host(server, pinned)), Completed)
    assert count_rejections(server) == 1


def test_channel_through_a_bastion_tries_the_other_agent(server, pinned):
    host = make_host(server, pinned, jumps=make_host(server, pinned).routes)
    with closing(connect_with_fallback(host)) as remote:
        channel = remote.open_channel(("cat",), deadline_s=15)
        assert not isinstance(channel, Unreachable | TimedOut), channel
        channel.close()


def test_two_rejected_agents_are_tried_once_and_named(server, pinned, session, tmp_path):
    (tmp_path / "authorized").write_text("")
    assert f"{pinned.socket_path} or at {session.socket_path} was accepted" in log_in(make_host(server, pinned)).detail
    assert wait_for(lambda: count_rejections(server) == 2)


def test_frozen_session_agent_is_queried_only_after_a_rejection(server, pinned, session):
    session.freeze()
    host, selector = make_host(server, pinned), AgentSelector(os.environ)
    assert selector.select_agent(host.routes[0]).socket_path == pinned.socket_path
    assert selector.list_problems() == []
    detail = log_in(host).detail
    assert f"{pinned.socket_path} was accepted" in detail
    assert f"{session.socket_path} did not respond within 2.0 s" in detail


@pytest.mark.parametrize(("names_key", "exit_codes"), [(True, [0]), (False, [255, 0])])
def test_printed_commands_include_the_working_agent(server, pinned, names_key, exit_codes):
    host = make_host(server, pinned, f"{server.key_path}.pub" if names_key else None)
    lines = format_ssh_commands(host, "t0000000", None, AgentSelector(os.environ))
    logins = [[*shlex.split(line)[:-1], "true"] for line in lines if not line.startswith("#")]
    assert [subprocess.run(argv, timeout=20, check=False).returncode for argv in logins] == exit_codes


@pytest.mark.parametrize("shell", list_shells(), ids=" ".join)
def test_abort_script_tries_the_other_agent_once_and_names_both(server, pinned, session, tmp_path, shell):
    script = build_script(make_host(server, pinned))
    env = {"PATH": os.environ["PATH"], "SSH_AUTH_SOCK": session.socket_path}
    code, lines = run_script(script, tmp_path, "t0000000", using=shell, env=env)
    assert code == 0, lines
    (tmp_path / "authorized").write_text("")
    code, lines = run_script(script, tmp_path, "t0000000", using=shell, env=env)
    assert code == 4
    assert f"    SSH agents tried: {pinned.socket_path}, {session.socket_path}" in lines
