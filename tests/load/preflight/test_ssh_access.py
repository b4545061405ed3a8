"""Preflight with ssh_config, an agent and certificates, on real OpenSSH servers and agents."""

import json
import os
import subprocess
import time
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.access.inventory.loader import open_inventory
from stressor.access.state.lifeline import Lifeline, read_or_create_lifeline
from stressor.base.common.checks import CheckLevel
from stressor.base.errors import Refused
from stressor.base.model.hosts import Host, Inventory, Route
from stressor.load.preflight.checks import cold_abort, routes, ssh
from stressor.load.preflight.cli import preflight
from stressor.load.preflight.login_collector import LoginCollector
from stressor.load.preflight.service import PreflightRequest, parse_accept_options, require_preflight
from tests.support.ssh_access import copy_with_passphrase, running_agent, sign_key
from tests.support.ssh_home import SshHome, create_ssh_home
from tests.support.sshd import make_key, running_sshd


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SshHome:
    return create_ssh_home(tmp_path, monkeypatch)


def run_checks(inventory: Path, *args: str) -> tuple[int, dict[str, str]]:
    only = ("--only", "login", "--only", "cold-abort", "--only", "lifeline")
    result = CliRunner().invoke(preflight, ["--inventory", str(inventory), *only, *args, "-o", "json"])
    findings = json.loads(result.stdout)["findings"]
    return result.exit_code, {finding["check"]: f"{finding['text']} {finding['remedy']}" for finding in findings}


@pytest.mark.ssh
def test_agent_is_pinned_only_for_the_hop_that_refuses_the_key_file(
    home: SshHome, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (
        running_sshd(home.path / "gate") as gate,
        running_sshd(home.path / "node") as node,
        running_agent(node.key_path) as agent,
    ):
        monkeypatch.setenv("SSH_AUTH_SOCK", agent.socket_path)
        home.dns["gate"] = ("127.0.0.1",)
        (home.path / ".ssh/known_hosts").write_text(f"[gate]:{gate.port} {gate.host_key}\nnode {node.host_key}\n")
        config = home.write_config(
            f"Host node\n HostName localhost\n Port {node.port}\n HostKeyAlias node\n ProxyJump gate:{gate.port}\n"
            f"Host *\n IdentityFile {gate.key_path}\n",
            "cluster",
        )
        path = home.write_inventory({"node": None})
        code, texts = run_checks(path, "--ssh-config", str(config))
        assert code == 0, texts
        assert texts["cold-abort"].strip() == "a cold abort needs the SSH agent; the jump host gate"
        (pinned,) = read_or_create_lifeline(home.path / "state", "c").hosts
        (route,) = pinned.routes
        assert (route.address, route.agent_socket, route.jumps[0].agent_socket) == (
            "localhost",
            agent.socket_path,
            None,
        )
        assert open_inventory(path).hosts == (pinned,)


def test_failed_login_by_ip_address_mentions_unused_ssh_config(home: SshHome) -> None:
    home.write_config("Host 127.0.0.1\n User ops\n Port 1\n ProxyJump gate\n")
    code, texts = run_checks(home.write_inventory({"127.0.0.1": None}, ansible_port=1))
    assert code == 3
    assert "~/.ssh/config sets User, ProxyJump for 127.0.0.1: to use it, set stressor_ssh_config" in texts["login"]


@pytest.mark.slow
def test_login_that_needs_a_person_is_named(home: SshHome, monkeypatch: pytest.MonkeyPatch) -> None:
    key, attempt = home.path / "key", ssh.LoginAttempt("n", "root@n:22", reason="auth")
    make_key(key)
    route = Route("10.0.0.1", key_path=copy_with_passphrase(str(key), home.path / "locked"))
    assert LoginCollector({}).explain_failure(attempt, route).reason == ssh.KEY_LOCKED
    monkeypatch.setenv("SSH_ASKPASS", "false")
    with running_agent(str(key)) as agent:
        env = {**os.environ, "SSH_AUTH_SOCK": agent.socket_path}
        monkeypatch.setenv("SSH_AUTH_SOCK", agent.socket_path)
        inventory = home.write_inventory({"10.0.0.1": None}, ansible_ssh_private_key_file=route.key_path)
        (route,) = open_inventory(inventory).hosts[0].routes
        assert "ssh-add -l" in LoginCollector({}).explain_failure(attempt, route).remedy
        subprocess.run(["ssh-add", "-q", "-c", str(key)], env=env, check=True, timeout=20)
        (finding,) = ssh.check_login(LoginCollector({}).explain_failure(attempt, route))
    assert (finding.level, finding.code) == (CheckLevel.FAIL, "login-prompt")


@pytest.mark.slow
def test_certificate_in_the_agent_must_outlast_the_run(tmp_path: Path) -> None:
    make_key(tmp_path / "key")
    make_key(tmp_path / "ca")
    sign_key(tmp_path / "ca", tmp_path / "key", "root", "-V", "-5m:+1h")
    with running_agent(str(tmp_path / "key")) as agent:
        route = Route("i-0a", agent_socket=agent.socket_path, proxy_command=("/bin/sh", "-c", "aws ssm --token x"))
        validities = LoginCollector({}).read_validities(Host("n", (route,)))
    for run_s, level in ((600, CheckLevel.WARN), (7200, CheckLevel.FAIL)):
        findings = routes.check_route_validity("n", validities, worst_case_end_unix_s=time.time() + run_s)
        assert [finding.level for finding in findings] == [level]
    (finding,) = cold_abort.describe_dependencies(validities)
    assert "; the proxy command aws; a certificate that expires 2" in finding.text


def test_nightly_needs_a_route_without_an_agent_or_a_reason(home: SshHome, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(cold_abort.NIGHTLY_VARIABLE, "1")
    monkeypatch.setattr("stressor.load.preflight.service.HostInspector.inspect_hosts", lambda *_: iter(()))
    through_agent = Route("10.0.0.1", jumps=(Route("127.0.0.1", 1, agent_socket="/absent"),))

    def require(host_routes: tuple[Route, ...], *accept: str) -> tuple[str, ...]:
        inventory, only = Inventory("c", (Host("n", host_routes),)), frozenset({cold_abort.AGENT_CHECK})
        request = PreflightRequest(inventory, Lifeline("c", 0.0, ()), 0.5, only)
        return require_preflight(request, parse_accept_options(accept), print)

    with pytest.raises(Refused, match="every route to n needs an SSH agent"):
        require((through_agent,))
    assert require((through_agent,), "ssh-agent=a service")[0].note.endswith("accepted: a service")
    assert require((through_agent, Route("127.0.0.1", 1))) == ()
    monkeypatch.delenv(cold_abort.NIGHTLY_VARIABLE)
    assert require((through_agent,)) == ()
