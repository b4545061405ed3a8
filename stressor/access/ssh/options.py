"""Builds hosts from --host and related options, for machines without a lifeline file.

Emergency commands use it, so it imports only SSH code and the standard library (I6). Host keys are always verified,
against --host-key or known_hosts. The key modules are imported on use, to keep the start of `abort` fast.
"""

import re
import shlex
import shutil
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.ssh.base import SshError, is_host_name, list_hops
from stressor.base.common.addresses import is_ip_address, parse_ssh_destination
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Route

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
    proxy_command: str | None = None


def build_hosts_from_options(options: SshOptions, env: Mapping[str, str]) -> tuple[Host, ...]:
    """Build hosts named by address. Raises ConfigError for an invalid address or key, or an unknown host key."""
    home = Path(env["HOME"]) / ".ssh" if env.get("HOME") else None
    login = _select_login(options.key, home, env)
    if login.key_path is None and login.agent_socket is None:
        problem = "no private key found in ~/.ssh, and SSH_AUTH_SOCK is not set. Start an agent, or specify a key:"
        raise ConfigError((problem, _format_retry_command(options, "--key", "KEY")))
    pin = _join_fingerprints(options)
    login = replace(login, user=options.user, port=options.port, host_key=pin)
    jump_login = replace(_select_login(options.jump_key, home, env), host_key=pin) if options.jump_key else login
    jumps = tuple(_add_known_hosts(_parse_jump(jump, jump_login, options.user), home) for jump in options.jumps)
    targets = tuple(_add_known_hosts(replace(login, address=address), home) for address in dict.fromkeys(options.hosts))
    hosts = tuple(Host(hop.address, (_link_hops((*jumps, hop), options),), become=options.sudo) for hop in targets)
    _require_known_host_keys(options, (*jumps, *targets))
    return hosts


def _select_login(key: str | None, home: Path | None, env: Mapping[str, str]) -> Route:
    """Return a route with only its credentials. The agent is used only if the key file alone cannot log in.

    ssh would offer the agent's keys first, and sshd ends a login after six refused keys.
    """
    from stressor.access.ssh.credentials import is_agent_key

    # Only OpenSSH can use the agent.
    agent = env.get("SSH_AUTH_SOCK") or None if shutil.which("ssh") else None
    if key:
        return Route("", key_path=key, agent_socket=agent if agent and is_agent_key(key) else None)
    default_key = _find_default_key(home)
    is_agent_optional = bool(agent and default_key and not is_agent_key(default_key))
    return Route("", key_path=default_key, agent_socket=agent, is_agent_optional=is_agent_optional)


def _link_hops(hops: tuple[Route, ...], options: SshOptions) -> Route:
    """Return the route to the last hop. Only a jump host or the proxy command may resolve a name."""
    first = hops[0]
    if options.proxy_command is None and not is_ip_address(first.address):
        message = f"`{first.address}` is not an IP address. Use an IP address, so that this works when DNS is down."
        raise ConfigError((message,))
    for hop in hops:
        if not (is_ip_address(hop.address) or is_host_name(hop.address)):
            raise ConfigError((f"`{hop.address}` is neither an IP address nor a host name",))
    if options.proxy_command is not None:
        first = replace(first, proxy_command=_parse_proxy_command(options.proxy_command, first))
    *jumps, target = (first, *hops[1:])
    return replace(target, jumps=tuple(jumps))


def _parse_proxy_command(text: str, hop: Route) -> tuple[str, ...]:
    tokens = {"%h": hop.address, "%p": str(hop.port), "%r": hop.user, "%%": "%"}
    try:
        argv = tuple(re.sub(r"%.?", lambda match: tokens[match[0]], word) for word in shlex.split(text))
    except ValueError as error:
        raise ConfigError((f"--proxy-command {text}: {error}",)) from error
    except KeyError as error:
        raise ConfigError((f"--proxy-command {text}: unknown token {error}. Use %h, %p, %r or %%",)) from error
    if not argv:
        raise ConfigError(("--proxy-command is empty. Name a program, or omit the option",))
    return argv


def require_usable_keys(options: SshOptions, hosts: tuple[Host, ...]) -> None:
    """Raise ConfigError for a private key that neither backend can use.

    Unrecognised formats are accepted, because OpenSSH reads some that paramiko does not.
    """
    hops = (hop for host in hosts for hop in list_hops(host.routes[0]))
    paths = (hop.key_path for hop in hops if hop.key_path and hop.agent_socket is None)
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
    from stressor.access.ssh.key_lifetime import parse_private_key_type
    from stressor.base.common import userfile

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
        return f"{path} has a passphrase, and stressor never prompts for one: load it with ssh-add"
    return None


def _find_default_key(home: Path | None) -> str | None:
    if home is None:
        return None
    return next((str(home / name) for name in _DEFAULT_KEY_NAMES if (home / name).exists()), None)


def _join_fingerprints(options: SshOptions) -> str | None:
    """Return all --host-key values as space-separated fingerprints."""
    from stressor.access.ssh.host_keys import parse_pin

    pins: list[str] = []
    for text in options.host_keys:
        try:
            pins += parse_pin(text).fingerprints
        except SshError as error:
            raise ConfigError((f"--host-key {text}: {error.detail}",)) from error
    return " ".join(pins) or None


def _parse_jump(text: str, login: Route, default_user: str) -> Route:
    """Parse [USER@]ADDRESS[:PORT] into a hop that logs in like `login`. An IPv6 address with a port needs brackets."""
    try:
        # An unset variable in `--jump "$NAME@ADDRESS"` must not stop an abort: the default user applies.
        jump = parse_ssh_destination(text.removeprefix("@"), allow_spaces_in_user=True)
    except ValueError as error:
        raise ConfigError((f"--jump {text}: {error}. Use --jump USER@ADDRESS:PORT for each jump host",)) from error
    port = 22 if jump.port is None else jump.port
    if not 0 < port < 65536:
        raise ConfigError((f"--jump {text}: `{port}` is not a valid port. Use 1 to 65535",))
    return replace(login, address=jump.address, user=jump.user or default_user, port=port)


def _add_known_hosts(hop: Route, home: Path | None) -> Route:
    """Give a hop without a pinned key the first known_hosts file that lists it."""
    from stressor.access.ssh.host_keys import has_trusted_key

    if hop.host_key is not None:
        return hop
    known_hosts_paths = [Path("/etc/ssh/ssh_known_hosts")]
    known_hosts_paths = [home / "known_hosts", *known_hosts_paths] if home is not None else known_hosts_paths
    candidates = (replace(hop, known_hosts_path=str(path)) for path in known_hosts_paths)
    return next(filter(has_trusted_key, candidates), hop)


def _require_known_host_keys(options: SshOptions, routes: tuple[Route, ...]) -> None:
    from stressor.access.ssh.host_keys import has_trusted_key

    unknown = [route.address for route in routes if not has_trusted_key(route)]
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


def list_proxy_args(options: SshOptions) -> list[str]:
    """Return the arguments that select the jump hosts and the proxy command."""
    args = [arg for jump in options.jumps for arg in ("--jump", jump)]
    args += ["--jump-key", options.jump_key] if options.jump_key else []
    return args + (["--proxy-command", options.proxy_command] if options.proxy_command else [])


def format_command_line(options: SshOptions, *extra: str) -> str:
    """Format the command that has these options, with the `extra` arguments appended."""
    args = ["stressor", *options.command.split()]
    args += [arg for host in dict.fromkeys(options.hosts) for arg in ("--host", host)]
    args += ["--user", options.user]
    args += ["--port", str(options.port)] if options.port != 22 else []
    args += ["--key", options.key] if options.key else []
    args += ["--sudo"] if options.sudo else []
    args += ["--run", options.run] if options.run else []
    args += list_proxy_args(options)
    args += [arg for key in options.host_keys for arg in ("--host-key", key)]
    return shlex.join((*args, *extra))
