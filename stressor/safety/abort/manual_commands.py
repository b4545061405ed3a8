"""Commands that stop the load by hand: plain `ssh` (--print-commands) and `stressor abort --host`.

The ssh commands run the kill script that was installed during arming. A pinned host key is passed with
KnownHostsCommand (OpenSSH 8.5 or later). If only a fingerprint is known, ssh prompts for confirmation.
"""

import contextlib
import itertools
import shlex
from collections.abc import Callable, Iterator
from dataclasses import replace

from stressor.access.ssh.agent_choice import AgentSelector
from stressor.access.ssh.backend_choice import has_expiring_access
from stressor.access.ssh.base import SshError, list_hops, require_usable_addresses
from stressor.access.ssh.command import wrap_with_sudo
from stressor.access.ssh.host_keys import has_trusted_key, list_fingerprints, require_trusted_keys
from stressor.access.ssh.openssh_config import (
    format_proxy_command,
    get_certificate_principal,
    list_key_paths,
    list_known_hosts_lines,
    quote_config_value,
)
from stressor.access.ssh.options import SshOptions, format_command_line
from stressor.base.common.framing import format_host_port
from stressor.base.model.hosts import Host, Route, Transport
from stressor.safety.guard.script import STATE_DIR

_KILL_ALL_SCRIPT = (
    f"newest=; for script in {STATE_DIR}/*/kill.sh; do "
    '[ -s "$script" ] || continue; '
    '[ "$newest" -nt "$script" ] || newest=$script; '
    "done; "
    '[ -n "$newest" ] && exec sh "$newest" all; '
    'echo "not verified: no run is armed here"; exit 4'
)
"""Given `all`, the kill script of any run kills the load of every run.

An older script may be a previous release's. An empty one, left by a full /run, would exit 0 without killing.
"""
_STRICT_OPTIONS = (
    "BatchMode=yes",
    "StrictHostKeyChecking=yes",
    "UserKnownHostsFile=/dev/null",
    "GlobalKnownHostsFile=/dev/null",
)


def format_ssh_commands(host: Host, run: str, left_s: float | None, agents: AgentSelector) -> Iterator[str]:
    """Yield a comment and one command per route of `host`. `run` may be `all`.

    A route gets a second command if either of two agents may hold its key.
    """
    yield f"# {replace_unprintable(host.name)}"
    command = shlex.join(wrap_with_sudo(host, _build_kill_command(run, left_s)))
    if host.transport is Transport.LOCAL:
        yield command
        return
    if not host.routes:
        yield "#   no route is known"
    for route in host.routes:
        preferred = _replace_agents(route, lambda hop: agents.list_command_sockets(hop)[0])
        alternative = _replace_agents(route, lambda hop: agents.list_command_sockets(hop)[-1])
        try:
            yield shlex.join(build_ssh_command(preferred, command))
            if alternative != preferred:
                yield "#   if that login is refused, use the other SSH agent:"
                yield shlex.join(build_ssh_command(alternative, command))
        except SshError as error:
            yield replace_unprintable(f"#   {route.address}: {error.detail}")


def _replace_agents(route: Route, choose_agent: Callable[[Route], str]) -> Route:
    jumps = tuple(_replace_agents(jump, choose_agent) for jump in route.jumps)
    return replace(route, agent_socket=route.agent_socket and choose_agent(route), jumps=jumps)


def _build_kill_command(run: str, left_s: float | None) -> tuple[str, ...]:
    if run == "all":
        return ("sh", "-c", _KILL_ALL_SCRIPT)
    duration = () if left_s is None else (f"{left_s:.0f}",)
    return ("sh", f"{STATE_DIR}/{run}/kill.sh", run, "console", *duration)


def build_ssh_command(route: Route, command: str) -> tuple[str, ...]:
    """Build the ssh command that runs `command` over `route`. Raises if a host key is unknown."""
    chain = list_hops(route)
    require_usable_addresses(chain)
    argv = _build_login_args(chain[0])
    for previous, hop in itertools.pairwise(chain):
        proxy = (*argv, "-W", f"[{hop.address}]:{hop.port}", "--", f"{previous.user}@{previous.address}")
        # ssh expands % in this option (ssh_config(5), TOKENS).
        argv = (*_build_login_args(hop), "-o", "ProxyCommand=" + shlex.join(proxy).replace("%", "%%"))
    # Without `--`, ssh would take a user name that starts with a dash for an option.
    return (*argv, "--", f"{route.user}@{route.address}", command)


def _build_login_args(hop: Route) -> tuple[str, ...]:
    """A hop with settings from ssh_config passes all of them, so the file is not read again."""
    is_pinned = hop.name or hop.host_key_alias or hop.extra_key_paths or has_expiring_access(hop)
    args = ["ssh", *(("-F", "/dev/null") if is_pinned else ()), *(() if hop.port == 22 else ("-p", str(hop.port)))]
    args += [arg for path in list_key_paths(hop) for arg in ("-i", path)]
    options = [f"CertificateFile={quote_config_value(path)}" for path in hop.certificate_paths]
    if hop.agent_socket is not None:
        options.append(f"IdentityAgent={quote_config_value(hop.agent_socket)}")
    elif list_key_paths(hop):
        options.append("IdentitiesOnly=yes")
    if hop.proxy_command:
        # ssh uses the first ProxyCommand, so this one replaces that of a preceding jump host.
        options.append(f"ProxyCommand={format_proxy_command(hop.proxy_command)}")
    options += ["ConnectTimeout=8", *_list_host_key_options(hop)]
    return (*args, *(arg for option in options for arg in ("-o", option)))


def _list_host_key_options(hop: Route) -> tuple[str, ...]:
    trust = require_trusted_keys(hop)
    if trust.authorities:
        name = get_certificate_principal(hop)
        lines = " ".join(map(quote_config_value, list_known_hosts_lines(name, trust)))
        known_hosts_option = f"KnownHostsCommand=/usr/bin/printf %%s\\n {lines}"
        return (*_STRICT_OPTIONS, known_hosts_option, f"HostKeyAlias={name}")
    if not trust.keys:
        return ("StrictHostKeyChecking=ask",)
    # echo prints one line, so use the first pinned key.
    key = trust.keys[0]
    known_hosts_option = f"KnownHostsCommand=/bin/echo %H {key.kind} {key.blob}"
    return (*_STRICT_OPTIONS, known_hosts_option, f"HostKeyAlgorithms={_get_key_algorithms(key.kind)}")


def _get_key_algorithms(kind: str) -> str:
    """RSA keys are negotiated under newer algorithm names (RFC 8332)."""
    return "rsa-sha2-512,rsa-sha2-256" if kind == "ssh-rsa" else kind


def list_manual_abort_commands(host: Host) -> Iterator[str]:
    """Yield a `stressor abort --host` command for each route with known host keys and at most one jump key.

    A route with certificates, which that command has no options for, gets a plain ssh command. Both use the agent
    of the shell that runs them, because they are kept for another day or machine.
    """
    for route in host.routes:
        chain = list_hops(route)
        if not all(map(has_trusted_key, chain)):
            continue
        hop_fingerprints = [list_fingerprints(hop) for hop in chain]
        if not all(hop_fingerprints) or not _fits_host_options(chain):
            with contextlib.suppress(SshError):
                command = shlex.join(wrap_with_sudo(host, _build_kill_command("all", None)))
                yield shlex.join(build_ssh_command(_replace_agents(route, lambda _: "SSH_AUTH_SOCK"), command))
            continue
        *jump_keys, key = (None if hop.agent_socket else hop.key_path for hop in chain)
        if len(set(jump_keys)) > 1:
            continue
        options = SshOptions(
            (route.address,),
            route.user,
            route.port,
            key,
            host_keys=tuple(dict.fromkeys(itertools.chain(*hop_fingerprints))),
            sudo=host.become,
            jumps=tuple(f"{hop.user}@{format_host_port(hop.address, hop.port)}" for hop in chain[:-1]),
            jump_key=next(iter(set(jump_keys) - {key}), None),
            proxy_command=shlex.join(chain[0].proxy_command).replace("%", "%%") or None,
        )
        yield format_command_line(options)


def _fits_host_options(chain: tuple[Route, ...]) -> bool:
    """Return whether the options of `stressor abort --host` can express the credentials and proxy of each hop."""
    if any(hop.certificate_paths or hop.extra_key_paths for hop in chain):
        return False
    uses_agent = {hop.agent_socket is not None for hop in chain}
    return len(uses_agent) == 1 and not any(hop.proxy_command for hop in chain[1:])


def replace_unprintable(text: str) -> str:
    """Replace control characters and invisible ones. Letters of any script stay."""
    return "".join(c if c.isprintable() else "?" for c in text)
