"""Routes from ssh_config, read by the real `ssh -G`."""

import os
import shutil
import socket
import threading

import pytest

from stressor.access.config.values import parse_host_address
from stressor.access.inventory import ssh_client
from stressor.access.inventory.route_settings import RouteSettings, list_unresolved_names
from stressor.access.inventory.ssh_client import ResolutionError
from stressor.access.inventory.ssh_config import RouteResolver, normalize_config_path
from stressor.access.ssh.base import list_hops
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Route
from tests.support.ssh_access import copy_with_passphrase, running_agent
from tests.support.ssh_home import SshHome
from tests.support.sshd import make_key


def resolve(name="node", *, user=None, port=None, key_path=None, known_hosts_path=None):
    """Return the route that `ssh NAME` would take. Raises ConfigError with the resolver's message."""
    resolver = RouteResolver(normalize_config_path(None, os.environ), os.environ)
    try:
        settings = RouteSettings(parse_host_address(name), port, user, key_path, None, known_hosts_path)
        (route,) = resolver.resolve_routes((settings,))
    except (ResolutionError, ValueError) as error:
        raise ConfigError((str(error),)) from error
    if list_unresolved_names((route,)):
        raise ConfigError((resolver.dns_errors[list_hops(route)[0].address],))
    return route


def list_logins(route: Route) -> list[str]:
    return [f"{hop.user}@{hop.address}:{hop.port}" for hop in (*route.jumps, route)]


def test_include_match_and_paths_follow_the_home_variable(home: SshHome) -> None:
    folder = home.path / ".ssh"
    home.dns["node.example"] = ("fd00::7", "10.0.0.8", "10.0.0.7")
    home.write_config("Include nodes\nMatch user ops\n Port 2200\n CertificateFile ~/.ssh/cert\n")
    home.write_config(
        "Host node\n HostName node.example\n User ops\n HostKeyAlias n1\n IdentityFile ~/.ssh/absent\n"
        f' IdentityFile %d/.ssh/%r-key\n UserKnownHostsFile ~/.ssh/a "{folder}/b c"\n GlobalKnownHostsFile {folder}/g\n'
        " ControlMaster auto\n ForwardAgent yes\n StrictHostKeyChecking no\n",
        "nodes",
    )
    make_key(folder / "ops-key")
    for name in ("a", "b c", "g", "cert"):
        (folder / name).touch()
    assert resolve() == Route(
        "10.0.0.7",
        2200,
        "ops",
        f"{folder}/ops-key",
        known_hosts_path=f"{folder}/a",
        name="node.example",
        host_key_alias="n1",
        extra_known_hosts_paths=(f"{folder}/b c", f"{folder}/g"),
        certificate_paths=(f"{folder}/cert",),
    )
    explicit = resolve(user="admin", port=23, key_path="/key", known_hosts_path="/known")
    assert explicit == Route("10.0.0.7", 23, "admin", "/key", None, "/known", name="node.example", host_key_alias="n1")


@pytest.mark.parametrize(
    "proxy",
    [
        "ProxyJump b@middle:2",
        "ProxyJump outer,b@middle:2",
        "ProxyCommand ssh -q -W %h:%p -p 2 b@middle",
        "ProxyCommand ssh -o StrictHostKeyChecking=no -l b -p 2 middle nc %h %p",
    ],
)
def test_only_the_first_jump_host_is_looked_up_in_dns(home: SshHome, proxy: str) -> None:
    home.dns["outer"] = ("192.0.2.1",)
    home.write_config(f"Host node\n {proxy}\nHost middle\n ProxyJump outer\nHost *\n User a\n")
    assert list_logins(resolve()) == ["a@192.0.2.1:22", "b@middle:2", "a@node:22"]


@pytest.mark.parametrize(
    ("command", "argv"),
    [
        ("cat --to %h:%p '%r x' %n 5%% ~/f", ("cat", "--to", "i-0a:22", "ops x", "node", "5%", "HOME/f")),
        ('sh -c "tunnel %h | tee"', ("sh", "-c", "tunnel i-0a | tee")),
        ("tunnel $(lookup %h)", ("/bin/sh", "-c", "exec tunnel $(lookup i-0a)")),
    ],
)
def test_proxy_command_becomes_an_argv(home: SshHome, command: str, argv: tuple[str, ...]) -> None:
    home.write_config(f"Host node\n HostName i-0a\n User ops\n ProxyCommand {command}\n")
    route = resolve()
    assert route.address == "i-0a"
    assert route.proxy_command == (shutil.which(argv[0]), *(arg.replace("HOME", str(home.path)) for arg in argv[1:]))


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ("Host node b\n ProxyJump a\nHost a\n ProxyJump b", r"loop \(node -> a -> b -> a\)"),
        ('User "a b"\nProxyCommand cat %r', "ProxyCommand would get `a b` for %r"),
        ("ProxyCommand cat %Z", "token %Z is not supported"),
        ("ProxyCommand no-such-tunnel %h", "`no-such-tunnel` of its ProxyCommand was not found"),
        ("ProxyCommand cat %h\nProxyUseFdpass yes", "ProxyUseFdpass is not supported"),
        ("HostName a/b", "`a/b` must be an IP address or a host name"),
        ("Prot 22", "config: line 1: Bad configuration option"),
        ("", "DNS cannot resolve `node`"),
    ],
)
def test_unusable_configuration_is_an_error(home: SshHome, config: str, message: str) -> None:
    home.write_config(f"{config}\n")
    with pytest.raises(ConfigError, match=message):
        resolve()


def test_slow_match_command_times_out(home: SshHome, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ssh_client, "SSH_TIMEOUT_S", 0.1)
    home.write_config('Match exec "sleep 20"\n User a\n')
    with pytest.raises(ConfigError, match="ssh -G did not finish"):
        resolve()


def test_silent_dns_times_out(home: SshHome, monkeypatch: pytest.MonkeyPatch) -> None:
    released = threading.Event()
    monkeypatch.setattr(ssh_client, "DNS_TIMEOUT_S", 0.01)
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: released.wait(20))
    with pytest.raises(ConfigError, match="DNS did not answer for `node`"):
        resolve()
    released.set()


def test_name_is_known_from_ssh_config_or_known_hosts(home: SshHome) -> None:
    home.write_config("Host a\n HostName 10.0.0.1\nHost b\n ProxyJump a\nHost *\n User ops\n")
    (home.path / ".ssh/known_hosts").write_text(f"c {make_key(home.path / 'host')}\n")
    resolver = RouteResolver(None, os.environ)
    assert [name for name in ("a", "b", "c", "d", "-x") if resolver.is_known_name(name)] == ["a", "b", "c"]


@pytest.mark.slow
def test_agent_is_pinned_only_if_it_adds_an_identity(home: SshHome, monkeypatch: pytest.MonkeyPatch) -> None:
    held, other = str(home.path / "held"), str(home.path / "other")
    make_key(home.path / "held")
    make_key(home.path / "other")
    locked = copy_with_passphrase(held, home.path / "locked")
    with running_agent(held) as agent:
        monkeypatch.setenv("SSH_AUTH_SOCK", agent.socket_path)
        for config, uses_agent in (
            ("", True),
            (f"IdentityFile {held}", False),
            (f"IdentityFile {other}", True),
            (f"IdentityFile {other}\nIdentitiesOnly yes", False),
            (f"IdentityFile {locked}\nIdentitiesOnly yes", True),
            (f"IdentityFile {held}.pub\nIdentitiesOnly yes", True),
            ("IdentityAgent none", False),
        ):
            home.write_config(f"{config}\n")
            assert resolve("10.0.0.1").agent_socket == (agent.socket_path if uses_agent else None), config
        monkeypatch.delenv("SSH_AUTH_SOCK")
        home.write_config(f"IdentityAgent {agent.socket_path}\n")
        assert resolve("10.0.0.1").agent_socket == agent.socket_path
