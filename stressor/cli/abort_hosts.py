"""Builds hosts from --host and related options, for machines without a lifeline file.

Emergency commands use it, so it imports only SSH code and the standard library (I6). Host keys are always verified,
against --host-key or known_hosts.
"""

import ipaddress
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.errors import ConfigError
from stressor.model import Host, Route
from stressor.remote.fault import Fault, hops
from stressor.remote.trust import fingerprints, pinned

_KEYS = ("id_ed25519", "id_ecdsa", "id_rsa")
_MAX_KEY_BYTES = 64 * 1024
_CONSOLE = "  ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub     on the host's console"


@dataclass(frozen=True, slots=True)
class Asked:
    """The SSH options of an emergency command.

    Every host and jump host must present one of `host_keys` (fingerprints or public keys). If there are none,
    known_hosts is used. `command` is the subcommand, for error messages.
    """

    hosts: tuple[str, ...]
    user: str = "root"
    port: int = 22
    key: str | None = None
    host_keys: tuple[str, ...] = ()
    sudo: bool = False
    jumps: tuple[str, ...] = ()
    run: str | None = None
    jump_key: str | None = None
    verb: str = "abort"


def hosts_of(asked: Asked, env: Mapping[str, str]) -> tuple[Host, ...]:
    """Build hosts named by address. Raises ConfigError for an invalid address or key, or an unknown host key."""
    home = Path(env["HOME"]) / ".ssh" if env.get("HOME") else None
    key = asked.key or _own_key(home)
    if key is None:
        raise ConfigError(("no private key found in ~/.ssh. Specify one:", _command(asked, "--key", "KEY")))
    pin = _pin(asked)
    jump_key = asked.jump_key or key
    jumps = tuple(_route(*_jump(jump, asked), jump_key, pin, home) for jump in asked.jumps)
    addresses = dict.fromkeys(asked.hosts)
    routes = tuple(_route(a, asked.user, asked.port, key, pin, home) for a in addresses)
    _require_trust(asked, (*jumps, *routes))
    return tuple(Host(route.address, (replace(route, jumps=jumps),), become=asked.sudo) for route in routes)


def require_usable_keys(asked: Asked, hosts: tuple[Host, ...]) -> None:
    """Raise ConfigError for a private key that neither backend can use.

    Unrecognised formats are accepted, because OpenSSH reads some that paramiko does not.
    """
    paths = (hop.key_path for host in hosts for hop in hops(host.routes[0]) if hop.key_path)
    for path in dict.fromkeys(paths):
        problem = _find_key_problem(path)
        if problem is None:
            continue
        if path == asked.jump_key:
            retry = _command(replace(asked, jump_key=None), "--jump-key", "KEY")
        else:
            retry = _command(replace(asked, key=None), "--key", "KEY")
        raise ConfigError((problem, retry))


def _find_key_problem(path: str) -> str | None:
    # Imported late to keep `abort --help` fast.
    from stressor.checks.key_life import parse_private_key_type

    try:
        with open(path, "rb") as file:
            text = file.read(_MAX_KEY_BYTES).decode("utf-8", "replace")
    except OSError as error:
        return f"cannot use the key {path}: {error.strerror}"
    if "PRIVATE KEY-----" not in text:
        return f"cannot use the key {path}: it is not a private key in OpenSSH or PEM format"
    if "-----END" not in text:
        return f"cannot use the key {path}: it has no END line; copy the whole file again"
    kind = parse_private_key_type(text)
    if kind is not None and kind.locked:
        return f"{path} has a passphrase, and stressor never prompts for one"
    return None


def _own_key(home: Path | None) -> str | None:
    if home is None:
        return None
    return next((str(home / name) for name in _KEYS if (home / name).exists()), None)


def _pin(asked: Asked) -> str | None:
    """Return all --host-key values as space-separated fingerprints."""
    found: list[str] = []
    for text in asked.host_keys:
        try:
            found += pinned(text).fingerprints
        except Fault as fault:
            raise ConfigError((f"--host-key {text}: {fault.detail}",)) from fault
    return " ".join(found) or None


def _jump(text: str, asked: Asked) -> tuple[str, str, int]:
    """Parse [USER@]ADDRESS[:PORT] into (address, user, port). An IPv6 address with a port needs brackets."""
    user, _, rest = text.rpartition("@")
    address, port = rest, "22"
    if rest.startswith("["):
        address, _, port = rest[1:].partition("]")
        port = port.removeprefix(":") or "22"
    elif rest.count(":") == 1:
        address, _, port = rest.partition(":")
    if not (port.isascii() and port.isdigit() and 0 < int(port) < 65536):
        raise ConfigError((f"--jump {text}: `{port}` is not a valid port. Use USER@ADDRESS:PORT",))
    return address, user or asked.user, int(port)


def _route(address: str, user: str, port: int, key: str, pin: str | None, home: Path | None) -> Route:
    try:
        ipaddress.ip_address(address)
    except ValueError as error:
        message = f"`{address}` is not an IP address. Use an IP address, so that this works when DNS is down."
        raise ConfigError((message,)) from error
    route = Route(address, port, user, key, host_key=pin)
    if pin is not None:
        return route
    known = [Path("/etc/ssh/ssh_known_hosts")]
    known = [home / "known_hosts", *known] if home is not None else known
    tried = (Route(address, port, user, key, known_hosts_path=str(path)) for path in known)
    return next((one for one in tried if fingerprints(one)), route)


def _require_trust(asked: Asked, routes: tuple[Route, ...]) -> None:
    unknown = [route.address for route in routes if not fingerprints(route)]
    if unknown:
        lines = (
            f"unknown host key for {', '.join(unknown)}.",
            "Find the fingerprint in the report, preflight output or abort-CLUSTER.sh, or run:",
            _CONSOLE,
            "Then run:",
            _command(asked, "--host-key", "SHA256:FINGERPRINT"),
        )
        raise ConfigError(lines)


def _command(asked: Asked, *more: str) -> str:
    """Format the same command with the `extra` arguments appended."""
    words = ["stressor", *asked.verb.split()]
    words += [word for host in dict.fromkeys(asked.hosts) for word in ("--host", host)]
    words += ["--user", asked.user]
    words += ["--port", str(asked.port)] if asked.port != 22 else []
    words += ["--key", asked.key] if asked.key else []
    words += ["--sudo"] if asked.sudo else []
    words += ["--run", asked.run] if asked.run else []
    words += [word for jump in asked.jumps for word in ("--jump", jump)]
    words += ["--jump-key", asked.jump_key] if asked.jump_key else []
    words += [word for key in asked.host_keys for word in ("--host-key", key)]
    return "  " + shlex.join((*words, *more))
