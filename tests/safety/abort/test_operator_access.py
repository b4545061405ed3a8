"""The abort script, the manual commands, `--host` and Ansible reach a host through an agent, a proxy and a bastion."""

import os
import shlex
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from stressor.access.playbooks import PlaybookRunner, find_ansible
from stressor.access.ssh.options import SshOptions, build_hosts_from_options
from stressor.access.state import lifeline
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Route
from stressor.safety.abort.manual_commands import build_ssh_command, list_manual_abort_commands
from stressor.safety.etcd.cli.ansible_routes import write_route_inventory
from stressor.safety.etcd.cli.target import resolve_etcd_target
from tests.safety.abort.test_shell_script import build_script, list_shells, run_script
from tests.support.ssh_access import copy_with_passphrase, running_agent, sign_key, write_proxy
from tests.support.sshd import make_key, running_sshd

FINGERPRINT = "SHA256:" + "A" * 43
OPTIONS = SshOptions(("10.0.0.1",), host_keys=(FINGERPRINT,))


@dataclass(frozen=True, slots=True)
class Site:
    """Routes with a dead pinned agent, through a proxy command and a jump host. `env` has a working agent."""

    pinned: Route
    certified: Route
    env: dict[str, str]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("site")
    authority_key, host_key = make_key(folder / "authority"), make_key(folder / "node")
    certificate = sign_key(folder / "authority", folder / "node", "localhost", "-h")
    (folder / "known_hosts").write_text(f"@cert-authority * {authority_key}\n")
    with (
        running_sshd(folder, f"HostCertificate {certificate}", keys=[folder / "node"]) as sshd,
        running_agent(sshd.key_path) as agent,
    ):
        hop = sshd.route(address="localhost", key_path=None, host_key=host_key, agent_socket="/nonexistent/agent")
        jump = replace(hop, proxy_command=(write_proxy(folder / "100% proxy"), str(sshd.port)))
        pinned = replace(hop, jumps=(jump,))
        certified = replace(pinned, host_key=None, known_hosts_path=str(folder / "known_hosts"))
        yield Site(pinned, certified, {"PATH": os.environ["PATH"], "SSH_AUTH_SOCK": agent.socket_path})


def run_command(argv: list[str], env: dict[str, str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(argv, env=env, capture_output=True, text=True, timeout=40, check=False)


@pytest.mark.ssh
@pytest.mark.parametrize("shell", list_shells(), ids=" ".join)
def test_script_uses_the_current_agent_or_names_what_it_lacks(site: Site, tmp_path: Path, shell: list[str]) -> None:
    script = build_script(Host("node1", (site.certified,)))
    code, lines = run_script(script, tmp_path, "t0000000", using=shell, env=site.env)
    assert (code, lines[-1]) == (0, "STOPPED  all 1 hosts proven clean"), lines
    code, lines = run_script(script, tmp_path, "t0000000", using=shell, env={"PATH": site.env["PATH"]})
    assert code == 4
    assert "    no key in the SSH agent at /nonexistent/agent" in lines
    assert f"    check that the proxy command works: {site.certified.jumps[0].proxy_command[0]}" in lines


@pytest.mark.ssh
def test_script_does_not_wait_for_a_frozen_agent(site: Site, tmp_path: Path) -> None:
    with running_agent() as frozen:
        frozen.freeze()
        script = build_script(Host("node1", (replace(site.pinned, agent_socket=frozen.socket_path),)))
        code, lines = run_script(script, tmp_path, "t0000000", using=["sh"], env=site.env)
    assert code == 0, lines


@pytest.mark.ssh
def test_manual_abort_command_works_with_only_an_agent(site: Site, tmp_path: Path) -> None:
    (line,) = list_manual_abort_commands(Host("node1", (site.pinned,)))
    env = {**site.env, "STRESSOR_STATE": str(tmp_path), "HOME": str(tmp_path)}
    done = run_command([sys.executable, "-m", *shlex.split(line), "--run", "t0000000", "--budget", "10"], env)
    assert "CLEAN       no load found" in done.stdout, done.stdout + done.stderr


@pytest.mark.ssh
def test_ssh_command_verifies_a_host_certificate(site: Site) -> None:
    agent = site.env["SSH_AUTH_SOCK"]
    route = replace(site.certified, agent_socket=agent, jumps=(replace(site.certified.jumps[0], agent_socket=agent),))
    done = run_command([*build_ssh_command(route, "echo reached")], {"PATH": site.env["PATH"]})
    assert done.stdout == "reached\n", done.stderr
    done = run_command([*build_ssh_command(replace(route, name="other"), "echo reached")], {"PATH": site.env["PATH"]})
    assert "not a listed principal" in done.stderr
    (line,) = list_manual_abort_commands(Host("node1", (route,)))
    assert line.startswith("ssh -F /dev/null ")
    assert agent not in line


@pytest.mark.ssh
@pytest.mark.slow
def test_ansible_uses_pinned_routes_only_where_it_has_none(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    hosts = tuple(Host(name, (site.certified,)) for name in ("node1", "node2"))
    lifeline.write_lifeline(tmp_path, lifeline.Lifeline("prod", 1.0, hosts))
    (tmp_path / "hosts").write_text(
        "node1 stressor_ssh_config=default\nnode2\n[all:vars]\nstressor_cluster=prod\nansible_host=localhost\n"
    )
    (tmp_path / "check.yml").write_text(
        "- {hosts: node2, gather_facts: false, tasks: [assert: {that: ansible_ssh_common_args is undefined}]}\n"
        f"- {{hosts: node1, gather_facts: false, tasks: [raw: touch {tmp_path}/reached]}}\n"
    )
    ansible, env = find_ansible(sys.executable, None), {**site.env, "STRESSOR_STATE": str(tmp_path)}
    assert ansible is not None
    runner = PlaybookRunner(ansible, tmp_path / "hosts", tmp_path, 5.0, lambda path: write_route_inventory(env, path))
    assert runner.run_playbook("check", {}, 1, 50.0).startswith("ansible-runner exited with 0")
    assert (tmp_path / "reached").exists()


def test_named_key_uses_the_agent_only_if_it_cannot_log_in_alone(tmp_path: Path) -> None:
    make_key(tmp_path / "key")
    locked = copy_with_passphrase(f"{tmp_path}/key", tmp_path / "locked")
    for key, agent in ((None, "/a"), (f"{tmp_path}/key", None), (f"{tmp_path}/key.pub", "/a"), (locked, "/a")):
        (host,) = build_hosts_from_options(replace(OPTIONS, key=key), {"SSH_AUTH_SOCK": "/a"})
        assert (host.routes[0].key_path, host.routes[0].agent_socket) == (key, agent)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (replace(OPTIONS, hosts=("node1",)), "`node1` is not an IP address"),
        (replace(OPTIONS, jumps=("bastion",)), "`bastion` is not an IP address"),
        (replace(OPTIONS, hosts=("-oX",), jumps=("10.0.0.2",)), "`-oX` is neither"),
        (replace(OPTIONS, proxy_command="tunnel %x"), "unknown token '%x'"),
        (replace(OPTIONS, proxy_command="tunnel '"), "No closing quotation"),
        (replace(OPTIONS, proxy_command=" "), "is empty"),
    ],
)
def test_invalid_host_options_are_rejected(options: SshOptions, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        build_hosts_from_options(options, {"SSH_AUTH_SOCK": "/a"})


def test_etcd_commands_take_and_repeat_jump_options(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SSH_AUTH_SOCK", "/a")
    options = replace(OPTIONS, jumps=("ops@i-0abc:23",), proxy_command="tunnel %r@%h %p", command="recover")
    target = resolve_etcd_target(None, options)
    assert target.hosts[0].routes[0].jumps[0].proxy_command == ("tunnel", "ops@i-0abc", "23")
    assert "--jump ops@i-0abc:23 --proxy-command 'tunnel %r@%h %p'" in shlex.join(target.cli_args)
