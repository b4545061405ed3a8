"""Generates the ssh_config and known_hosts files of one route. User and system configuration is not read.

DNS, prompts and agent forwarding are disabled. A hop uses only its own keys, and an agent only if it names one. Each
hop has a host key alias, so hashed names and ports do not matter.
"""

import re
import shlex
from collections.abc import Callable, Mapping
from pathlib import Path

from stressor.access.ssh.base import SshError, UnreachableReason, is_host_name, list_hops
from stressor.access.ssh.host_keys import TrustedKeys
from stressor.base.model.hosts import Route

TARGET_ALIAS = "stressor-target"

KEX_ALGORITHMS = (
    "curve25519-sha256",
    "curve25519-sha256@libssh.org",
    "ecdh-sha2-nistp256",
    "ecdh-sha2-nistp384",
    "ecdh-sha2-nistp521",
    "diffie-hellman-group16-sha512",
    "diffie-hellman-group14-sha256",
)
"""Fast algorithms first. OpenSSH 9.2's default, sntrup761x25519, took 118 ms of client CPU against 16 ms for
curve25519, so connecting to 200 hosts took 14 s instead of 4 s."""

CONNECT_TIMEOUT_S = 20
"""Equal to the arming deadline. Callers enforce their own deadlines. This one ends orphaned ssh processes, including
those that ssh starts for jump hosts."""

_KEX_PREFERENCE = f"""\
Host *
  KexAlgorithms ^{",".join(KEX_ALGORITHMS)}
"""
"""Prefer the fast key exchanges but allow all others, for hosts that offer only post-quantum ones (`^`, OpenSSH
8.0+)."""

_OPTIONS: Mapping[str, str] = {
    "BatchMode": "yes",
    "StrictHostKeyChecking": "yes",
    "GlobalKnownHostsFile": "/dev/null",
    "UpdateHostKeys": "no",
    "CheckHostIP": "no",
    "VerifyHostKeyDNS": "no",
    "CanonicalizeHostname": "no",
    "IdentitiesOnly": "yes",
    "IdentityAgent": "none",
    "PreferredAuthentications": "publickey",
    "PasswordAuthentication": "no",
    "KbdInteractiveAuthentication": "no",
    "GSSAPIAuthentication": "no",
    "HostbasedAuthentication": "no",
    "ForwardAgent": "no",
    "ForwardX11": "no",
    "PermitLocalCommand": "no",
    "ControlMaster": "no",
    "ConnectionAttempts": "1",
    "ConnectTimeout": str(CONNECT_TIMEOUT_S),
    "ServerAliveInterval": "1",
    "ServerAliveCountMax": "3",
    "RequestTTY": "no",
    "EscapeChar": "none",
    "LogLevel": "VERBOSE",
    "KexAlgorithms": ",".join(KEX_ALGORITHMS),
}

_QUOTABLE = re.compile(r"[^\"\\\x00-\x1f\x7f]+")
_NAME_WITH_PORT = re.compile(r"\[(.+)\]:\d+")


def get_agent_variable(index: int) -> str:
    """Return the environment variable with a hop's agent socket, which is chosen for each login."""
    return f"_STRESSOR_AGENT_{index}"


def list_key_paths(hop: Route) -> tuple[str, ...]:
    return tuple(filter(None, (hop.key_path, *hop.extra_key_paths)))


def get_certificate_principal(hop: Route) -> str:
    """Return the name that the hop's host certificate must list. Raises SshError (PROTOCOL) if it is invalid."""
    name = hop.host_key_alias or hop.name or hop.address
    name = match[1] if (match := _NAME_WITH_PORT.fullmatch(name)) else name
    if not is_host_name(name):
        raise SshError(UnreachableReason.PROTOCOL, f"{name!r} is not a valid name for a host certificate")
    return name.lower()


def format_proxy_command(argv: tuple[str, ...]) -> str:
    """Quote `argv` for ssh, which expands `%` and then runs it with sh. Raises SshError (PROTOCOL)."""
    command = shlex.join(argv)
    if not command.isprintable():
        raise SshError(UnreachableReason.PROTOCOL, f"the proxy command {command!r} has a control character")
    return command.replace("%", "%%")


def get_hop_alias(index: int, count: int) -> str:
    """Return a hop's alias in the generated files. The last hop is the target."""
    return TARGET_ALIAS if index == count - 1 else f"stressor-hop-{index}"


def format_ssh_config(hops: tuple[Route, ...], folder: Path) -> str:
    """Generate the route's ssh_config. Raises SshError (PROTOCOL) for a value that cannot be quoted."""
    known_hosts_line = f"  UserKnownHostsFile {quote_config_value(str(folder / 'known_hosts'))}\n"
    return _KEX_PREFERENCE + format_portable_config(hops) + known_hosts_line


def format_portable_config(hops: tuple[Route, ...]) -> str:
    """Generate the ssh_config without the known_hosts path, for use when the directory is not yet known."""
    common = "".join(f"  {name} {value}\n" for name, value in _OPTIONS.items())
    blocks = [_format_host_block(hops, index) for index in range(len(hops))]
    return "".join(blocks) + "Host *\n" + common


def format_standalone_config(config: str, route: Route, choose_agent: Callable[[Route], str]) -> str:
    """Adapt a route's ssh_config for a program that names the target in its own way and sets no agent variables."""
    config = config.replace(f"Host {TARGET_ALIAS}\n", "Host * !stressor-hop-*\n")
    for index, hop in enumerate(list_hops(route)):
        if hop.agent_socket is not None:
            socket_path = quote_config_value(choose_agent(hop))
            config = config.replace(f"IdentityAgent ${get_agent_variable(index)}\n", f"IdentityAgent {socket_path}\n")
    # Such a program shows what ssh logs, and waits for slow hosts.
    return "LogLevel ERROR\nServerAliveInterval 15\n" + config


def format_authority_config(hops: tuple[Route, ...], trusts: tuple[TrustedKeys, ...]) -> str:
    """Generate the blocks that go first for hops with a certificate authority.

    ssh looks for the host key alias among the certificate's principals, so these hops need their real names.
    """
    return "".join(
        f"Host {get_hop_alias(index, len(hops))}\n  HostKeyAlias {get_certificate_principal(hop)}\n"
        for index, hop in enumerate(hops)
        if trusts[index].authorities
    )


def format_known_hosts(hops: tuple[Route, ...], trusts: tuple[TrustedKeys, ...]) -> str:
    """Generate a known_hosts file that lists each hop under its host key alias."""
    lines: list[str] = []
    for index, (hop, trust) in enumerate(zip(hops, trusts, strict=True)):
        name = get_certificate_principal(hop) if trust.authorities else get_hop_alias(index, len(hops))
        lines += list_known_hosts_lines(name, trust)
    return "".join(f"{line}\n" for line in lines)


def list_known_hosts_lines(name: str, trust: TrustedKeys) -> list[str]:
    groups = (("", trust.keys), ("@revoked ", trust.revoked), ("@cert-authority ", trust.authorities))
    return [f"{marker}{name} {key.kind} {key.blob}" for marker, keys in groups for key in keys]


KNOWN_HOSTS_SCRIPT = """\
# Called by ssh (KnownHostsCommand) with the key that a host presents. Prints it if it is pinned.
while read -r known; do [ "$known" = "$2" ] && echo "$5 $3 $4" && exit 0; done <"$1"
exit 0
"""


def get_fingerprint_file_name(index: int) -> str:
    return f"prints-{index}"


def format_fingerprint_config(trusts: tuple[TrustedKeys, ...], folder: Path) -> str:
    """Generate KnownHostsCommand blocks (OpenSSH 8.5 or later) for the hops that are pinned by fingerprint."""
    lines: list[str] = []
    for index, trust in enumerate(trusts):
        if trust.pinned_fingerprints:
            paths = (folder / "known.sh", folder / get_fingerprint_file_name(index))
            quoted = " ".join(quote_config_value(str(path)) for path in paths)
            lines += [f"Host {get_hop_alias(index, len(trusts))}\n"]
            # A host would prefer to present its certificate, which is not the pinned key.
            lines += ["  HostKeyAlgorithms -*-cert-*\n"]
            lines += [f"  KnownHostsCommand /bin/sh {quoted} %f %t %K %H\n"]
    return "".join(lines)


def _format_host_block(hops: tuple[Route, ...], index: int) -> str:
    hop, name = hops[index], get_hop_alias(index, len(hops))
    lines = [
        f"HostName {hop.address}",
        f"Port {hop.port}",
        f"User {quote_config_value(hop.user)}",
        f"HostKeyAlias {name}",
    ]
    lines += [f"IdentityFile {quote_config_value(path)}" for path in list_key_paths(hop)] or ["IdentityFile none"]
    lines += [f"CertificateFile {quote_config_value(path)}" for path in hop.certificate_paths]
    if hop.agent_socket is not None:
        # The agent's keys that match a key file are offered first.
        lines += [f"IdentityAgent ${get_agent_variable(index)}", "IdentitiesOnly no"]
    if hop.proxy_command:
        lines.append(f"ProxyCommand {format_proxy_command(hop.proxy_command)}")
    else:
        lines.append(f"ProxyJump {get_hop_alias(index - 1, len(hops)) if index else 'none'}")
    return f"Host {name}\n" + "".join(f"  {line}\n" for line in lines)


def quote_config_value(value: str) -> str:
    if not _QUOTABLE.fullmatch(value):
        detail = f"{value!r} cannot be written into an ssh_config"
        raise SshError(UnreachableReason.PROTOCOL, detail)
    return '"' + value.replace("%", "%%") + '"'
