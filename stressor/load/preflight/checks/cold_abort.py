"""Report what an abort over new SSH connections depends on, and whether a scheduled run can rely on it."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from pathlib import PurePath

from stressor.base.common.checks import Check, CheckFinding
from stressor.base.common.text import format_name_list
from stressor.base.model.hosts import Host
from stressor.load.preflight.checks.routes import RouteValidity

NAME = "cold-abort"
AGENT_CHECK = "ssh-agent"
NIGHTLY_VARIABLE = "_STRESSOR_NIGHTLY"
"""Set by `stressor nightly` for the run that it starts."""


def describe_dependencies(validities: Sequence[RouteValidity]) -> tuple[CheckFinding, ...]:
    """Name everything besides key files that the routes need, in one finding. Return nothing if there is nothing."""
    hops = [hop for validity in validities for hop in (*validity.route.jumps, validity.route)]
    jumps = (jump for validity in validities for jump in validity.route.jumps)
    groups = {
        "the proxy command": (_name_proxy_program(hop.proxy_command) for hop in hops if hop.proxy_command),
        "the jump host": (jump.name or jump.host_key_alias or jump.address for jump in jumps),
    }
    parts = ["the SSH agent"] if any(hop.agent_socket for hop in hops) else []
    for label, names in groups.items():
        if text := format_name_list(dict.fromkeys(filter(None, names))):
            parts.append(f"{label} {text}")
    if expiries := [validity.ends_unix_s for validity in validities if validity.ends_unix_s is not None]:
        # Certificates can name a year that datetime cannot represent.
        expiry = datetime.fromtimestamp(min(*expiries, datetime(9999, 1, 1, tzinfo=UTC).timestamp()), UTC)
        parts.append(f"a certificate that expires {expiry:%Y-%m-%d %H:%M} UTC")
    return (Check(NAME).ok(f"a cold abort needs {'; '.join(parts)}"),) if parts else ()


def _name_proxy_program(argv: Sequence[str]) -> str:
    """Leave out the arguments, which may hold a secret. For `sh -c SCRIPT`, name the script's first program."""
    is_script = len(argv) > 2 and argv[1] == "-c" and PurePath(argv[0]).name.endswith("sh")
    words = (word for word in argv[2].split() if word != "exec" and "=" not in word) if is_script else iter(())
    return PurePath(next(words, argv[0])).name


def check_agent_use(hosts: Iterable[Host], *, is_nightly: bool) -> tuple[CheckFinding, ...]:
    """FAIL a nightly run if some host has no route without an agent, which ends with its owner's session."""
    names = [
        host.name
        for host in hosts
        if host.routes and all(any(hop.agent_socket for hop in (*route.jumps, route)) for route in host.routes)
    ]
    if not names:
        return ()
    text = f"every route to {format_name_list(names)} needs an SSH agent"
    if not is_nightly:
        return (Check(AGENT_CHECK).ok(f"{text}, so stressor nightly would need a written reason"),)
    remedy = (
        "set ansible_ssh_private_key_file to a key without a passphrase, add such a route to stressor_routes, "
        f"or say why the agent stays available: `--accept '{AGENT_CHECK}=REASON'`"
    )
    text = f"{text}, which may be gone when an unattended run must be aborted"
    return (Check(AGENT_CHECK).fail(text, remedy, code="nightly-needs-agent"),)
