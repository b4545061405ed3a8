"""--print-commands: one OpenSSH command per route, which runs the kill script installed during arming.

A pinned host key is passed with KnownHostsCommand (OpenSSH 8.5 or later). If only a fingerprint is known, ssh prompts
for confirmation.
"""

import itertools
import shlex
from collections.abc import Iterator

from stressor.guard.script import STATE_DIR
from stressor.model import Host, Route, Transport
from stressor.ssh.base import SshError, list_hops
from stressor.ssh.command import wrap_with_sudo
from stressor.ssh.host_keys import require_trusted_keys

_KILL_ALL_SCRIPT = f'set -- {STATE_DIR}/*/kill.sh; exec sh "$1" all'
"""Given `all`, the kill script of any run kills the load of every run."""


def format_ssh_commands(host: Host, run: str, left_s: float | None) -> Iterator[str]:
    """Yield a comment and one command per route of `host`. `run` may be `all`."""
    yield f"# {_replace_unprintable(host.name)}"
    if host.transport is Transport.LOCAL:
        yield shlex.join(wrap_with_sudo(host, _build_kill_command(run, left_s)))
        return
    if not host.routes:
        yield "#   no route is known"
    for route in host.routes:
        try:
            yield shlex.join(
                build_ssh_command(route, shlex.join(wrap_with_sudo(host, _build_kill_command(run, left_s))))
            )
        except SshError as fault:
            yield f"#   {route.address}: {_replace_unprintable(fault.detail)}"


def _build_kill_command(run: str, left_s: float | None) -> tuple[str, ...]:
    if run == "all":
        return ("sh", "-c", _KILL_ALL_SCRIPT)
    duration = () if left_s is None else (f"{left_s:.0f}",)
    return ("sh", f"{STATE_DIR}/{run}/kill.sh", run, "console", *duration)


def build_ssh_command(route: Route, command: str) -> tuple[str, ...]:
    """Build the ssh command that runs `command` over `route`. Raises if a host key is unknown."""
    chain = list_hops(route)
    argv = _build_login_args(chain[0])
    for previous, hop in itertools.pairwise(chain):
        proxy = (*argv, "-W", f"[{hop.address}]:{hop.port}", f"{previous.user}@{previous.address}")
        # ssh expands % in this option (ssh_config(5), TOKENS).
        argv = (*_build_login_args(hop), "-o", "ProxyCommand=" + shlex.join(proxy).replace("%", "%%"))
    return (*argv, f"{route.user}@{route.address}", command)


def _build_login_args(hop: Route) -> tuple[str, ...]:
    key = () if hop.key_path is None else ("-i", hop.key_path, "-o", "IdentitiesOnly=yes")
    port = () if hop.port == 22 else ("-p", str(hop.port))
    return ("ssh", *port, *key, "-o", "ConnectTimeout=8", *_build_host_key_args(hop))


def _build_host_key_args(hop: Route) -> tuple[str, ...]:
    trust = require_trusted_keys(hop)
    if not trust.keys:
        return ("-o", "StrictHostKeyChecking=ask")
    # ssh reads only one line from this command, so use the first pinned key.
    key = trust.keys[0]
    known_hosts_option = f"KnownHostsCommand=/bin/echo %H {key.kind} {key.blob}"
    return (
        *("-o", "BatchMode=yes", "-o", "StrictHostKeyChecking=yes"),
        *("-o", "UserKnownHostsFile=/dev/null", "-o", "GlobalKnownHostsFile=/dev/null"),
        *("-o", known_hosts_option, "-o", f"HostKeyAlgorithms={_get_key_algorithms(key.kind)}"),
    )


def _get_key_algorithms(kind: str) -> str:
    """RSA keys are negotiated under newer algorithm names (RFC 8332)."""
    return "rsa-sha2-512,rsa-sha2-256" if kind == "ssh-rsa" else kind


def _replace_unprintable(text: str) -> str:
    return "".join(c if " " <= c <= "~" else "?" for c in text)
