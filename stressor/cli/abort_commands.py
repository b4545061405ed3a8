"""--print-commands: one OpenSSH command per route, which runs the kill script installed during arming.

A pinned host key is passed with KnownHostsCommand (OpenSSH 8.5 or later). If only a fingerprint is known, ssh prompts
for confirmation.
"""

import itertools
import shlex
from collections.abc import Iterator

from stressor.guard.script import STATE_DIR
from stressor.model import Host, Route, Transport
from stressor.remote.command import elevated
from stressor.remote.fault import Fault, hops
from stressor.remote.trust import required_trust

_ANY = f'set -- {STATE_DIR}/*/kill.sh; exec sh "$1" all'
"""Given `all`, the kill script of any run kills the load of every run."""


def lines(host: Host, run: str, left_s: float | None) -> Iterator[str]:
    """Yield a comment and one command per route of `host`. `run` may be `all`."""
    yield f"# {_shown(host.name)}"
    if host.transport is Transport.LOCAL:
        yield shlex.join(elevated(host, _kill(run, left_s)))
        return
    if not host.routes:
        yield "#   no route is known"
    for route in host.routes:
        try:
            yield shlex.join(ssh_argv(route, shlex.join(elevated(host, _kill(run, left_s)))))
        except Fault as fault:
            yield f"#   {route.address}: {_shown(fault.detail)}"


def _kill(run: str, left_s: float | None) -> tuple[str, ...]:
    if run == "all":
        return ("sh", "-c", _ANY)
    left = () if left_s is None else (f"{left_s:.0f}",)
    return ("sh", f"{STATE_DIR}/{run}/kill.sh", run, "console", *left)


def ssh_argv(route: Route, command: str) -> tuple[str, ...]:
    """Build the ssh command that runs `command` over `route`. Raises if a host key is unknown."""
    chain = hops(route)
    argv = _login(chain[0])
    for before, hop in itertools.pairwise(chain):
        proxy = (*argv, "-W", f"[{hop.address}]:{hop.port}", f"{before.user}@{before.address}")
        # ssh expands % in this option (ssh_config(5), TOKENS).
        argv = (*_login(hop), "-o", "ProxyCommand=" + shlex.join(proxy).replace("%", "%%"))
    return (*argv, f"{route.user}@{route.address}", command)


def _login(hop: Route) -> tuple[str, ...]:
    key = () if hop.key_path is None else ("-i", hop.key_path, "-o", "IdentitiesOnly=yes")
    port = () if hop.port == 22 else ("-p", str(hop.port))
    return ("ssh", *port, *key, "-o", "ConnectTimeout=8", *_trusting(hop))


def _trusting(hop: Route) -> tuple[str, ...]:
    trust = required_trust(hop)
    if not trust.keys:
        return ("-o", "StrictHostKeyChecking=ask")
    # ssh reads only one line from this command, so use the first pinned key.
    key = trust.keys[0]
    known = f"KnownHostsCommand=/bin/echo %H {key.kind} {key.blob}"
    return (
        *("-o", "BatchMode=yes", "-o", "StrictHostKeyChecking=yes"),
        *("-o", "UserKnownHostsFile=/dev/null", "-o", "GlobalKnownHostsFile=/dev/null"),
        *("-o", known, "-o", f"HostKeyAlgorithms={_algorithms(key.kind)}"),
    )


def _algorithms(kind: str) -> str:
    """RSA keys are negotiated under newer algorithm names (RFC 8332)."""
    return "rsa-sha2-512,rsa-sha2-256" if kind == "ssh-rsa" else kind


def _shown(text: str) -> str:
    return "".join(c if " " <= c <= "~" else "?" for c in text)
