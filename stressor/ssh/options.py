"""Builds hosts from --host and related options, for machines without a lifeline file.

Emergency commands use it, so it imports only SSH code and the standard library (I6). Host keys are always verified,
against --host-key or known_hosts. The key modules are imported on use, to keep the start of `abort` fast.
"""

import ipaddress
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.errors import ConfigError
from stressor.model import Host, Route
from stressor.ssh.base import SshError, list_hops

_DEFAULT_KEY_NAMES = ("id_ed25519", "id_ecdsa", "id_rsa")
_MAX_KEY_BYTES = 64 * 1024
_FINGERPRINT_HINT = "  ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub     on the host's console"


@dataclass(frozen=True, slots=True)
class SshOptions:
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
    command: str = "abort"


def build_hosts_from_options(options: SshOptions, env: Mapping[str, str]) -> tuple[Host, ...]:
    """Build hosts named by address. Raises ConfigError for an invalid address or key, or an unknown host key."""
    home = Path(env["HOME"]) / ".ssh" if env.get("HOME") else None
    key = options.key or _find_default_key(home)
    if key is None:
        raise ConfigError(
            ("no private key found in ~/.ssh. Specify one:", _format_retry_command(options, "--key", "KEY"))
        )
    pin = _join_fingerprints(options)
    jump_key = options.jump_key or key
    jumps = tuple(_build_route(*_parse_jump(jump, options), jump_key, pin, home) for jump in options.jumps)
    addresses = dict.fromkeys(options.hosts)
    routes = tuple(_build_route(a, options.user, options.port, key, pin, home) for a in addresses)
    _require_known_host_keys(options, (*jumps, *routes))
    return tuple(Host(route.address, (replace(route, jumps=jumps),), become=options.sudo) for route in routes)


def require_usable_keys(options: SshOptions, hosts: tuple[Host, ...]) -> None:
    """Raise ConfigError for a private key that neither backend can use.

    Unrecognised formats are accepted, because OpenSSH reads some that paramiko does not.
    """
    paths = (hop.key_path for host in hosts for hop in list_hops(host.routes[0]) if hop.key_path)
    for path in dict.fromkeys(paths):
        problem = _find_key_problem(path)
        if problem is None:
            continue
        if path == options.jump_key:
            retry = _format_retry_command(replace(options, jump_key=None), "--jump-key", "KEY")
        else:
            retry = _format_retry_command(replace(options, key=None), "--key", "KEY")
        raise ConfigError((problem, retry))


def _find_key_problem(path: str) -> str | None:
    from stressor.common import userfile
    from stressor.ssh.key_lifetime import parse_private_key_type

    try:
        # Opening a named pipe without a writer would block the abort.
        userfile.check_regular_file(path)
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


def _find_default_key(home: Path | None) -> str | None:
    if home is None:
        return None
    return next((str(home / name) for name in _DEFAULT_KEY_NAMES if (home / name).exists()), None)


def _join_fingerprints(options: SshOptions) -> str | None:
    """Return all --host-key values as space-separated fingerprints."""
    from stressor.ssh.host_keys import parse_pin

    pins: list[str] = []
    for text in options.host_keys:
        try:
            pins += parse_pin(text).fingerprints
        except SshError as error:
            raise ConfigError((f"--host-key {text}: {error.detail}",)) from error
    return " ".join(pins) or None


def _parse_jump(text: str, options: SshOptions) -> tuple[str, str, int]:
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
    return address, user or options.user, int(port)


def _build_route(address: str, user: str, port: int, key: str, pin: str | None, home: Path | None) -> Route:
    from stressor.ssh.host_keys import list_fingerprints

    try:
        ipaddress.ip_address(address)
    except ValueError as error:
        message = f"`{address}` is not an IP address. Use an IP address, so that this works when DNS is down."
        raise ConfigError((message,)) from error
    route = Route(address, port, user, key, host_key=pin)
    if pin is not None:
        return route
    known_hosts_paths = [Path("/etc/ssh/ssh_known_hosts")]
    known_hosts_paths = [home / "known_hosts", *known_hosts_paths] if home is not None else known_hosts_paths
    candidates = (replace(route, known_hosts_path=str(path)) for path in known_hosts_paths)
    return next((candidate for candidate in candidates if list_fingerprints(candidate)), route)


def _require_known_host_keys(options: SshOptions, routes: tuple[Route, ...]) -> None:
    from stressor.ssh.host_keys import list_fingerprints

    unknown = [route.address for route in routes if not list_fingerprints(route)]
    if unknown:
        lines = (
            f"unknown host key for {', '.join(unknown)}.",
            "Find the fingerprint in the report, preflight output or abort-CLUSTER.sh, or run:",
            _FINGERPRINT_HINT,
            "Then run:",
            _format_retry_command(options, "--host-key", "SHA256:FINGERPRINT"),
        )
        raise ConfigError(lines)


def _format_retry_command(options: SshOptions, *extra: str) -> str:
    return "  " + format_command_line(options, *extra)


def format_command_line(options: SshOptions, *extra: str) -> str:
    """Format the command that has these options, with the `extra` arguments appended."""
    args = ["stressor", *options.command.split()]
    args += [arg for host in dict.fromkeys(options.hosts) for arg in ("--host", host)]
    args += ["--user", options.user]
    args += ["--port", str(options.port)] if options.port != 22 else []
    args += ["--key", options.key] if options.key else []
    args += ["--sudo"] if options.sudo else []
    args += ["--run", options.run] if options.run else []
    args += [arg for jump in options.jumps for arg in ("--jump", jump)]
    args += ["--jump-key", options.jump_key] if options.jump_key else []
    args += [arg for key in options.host_keys for arg in ("--host-key", key)]
    return shlex.join((*args, *extra))
