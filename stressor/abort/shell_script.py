"""Shell equivalents of `stressor abort`: the `abort-CLUSTER.sh` script and the output of --print-commands.

The script is for machines without Python. It is stored beside the lifeline file, is regenerated with it, and embeds the
kill script and each route's ssh_config and host keys. All data is quoted with `shlex`.
"""

import itertools
import re
import shlex
from collections.abc import Iterator
from importlib.resources import files
from pathlib import Path

from stressor.common.framing import format_host_port
from stressor.common.fs import write_atomically
from stressor.errors import ConfigError
from stressor.guard.script import STATE_DIR, build_kill_command
from stressor.model import Host, Route, Transport
from stressor.ssh.base import SshError, UnreachableReason, list_hops, require_usable_addresses
from stressor.ssh.command import wrap_with_sudo
from stressor.ssh.host_keys import list_fingerprints, require_trusted_keys
from stressor.ssh.openssh_config import format_known_hosts, format_portable_config
from stressor.ssh.options import SshOptions, format_command_line
from stressor.state.lifeline import Lifeline, get_lifeline_path

_KILL_ARGS_TAIL = ("all", "script", "0.00")
"""The last arguments of the kill command, which the script replaces with its run and duration."""


def get_abort_script_path(state: Path, cluster: str) -> Path:
    """Return the script path for `cluster`. Raises ConfigError if the name is not a valid file name."""
    return get_lifeline_path(state, cluster).with_name(f"abort-{cluster}.sh")


def list_hosts_with_changed_keys(state: Path, lifeline: Lifeline) -> tuple[Host, ...]:
    """Return the hosts whose keys in the existing script differ from those in known_hosts.

    The script embeds the keys, so rewriting it would change these routes.
    """
    try:
        script = get_abort_script_path(state, lifeline.cluster).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ()  # A missing or unreadable script has no route to lose.
    return tuple(
        host
        for host in lifeline.hosts
        if host.transport is not Transport.LOCAL and any(_has_changed_keys(route, script) for route in host.routes)
    )


def _has_changed_keys(route: Route, script: str) -> bool:
    try:
        config = shlex.quote(format_portable_config(list_hops(route)).rstrip())
    except SshError:
        return False  # No script has ever had this route.
    try:
        return config in script and _format_route(route) not in script
    except SshError:
        return config in script


def export_script(state: Path, cluster: str, path: Path) -> Path:
    """Copy the stored script to `path`, for use on another machine. Raises ConfigError.

    It is not generated again: that would embed unverified host keys from known_hosts (I11).
    """
    source = get_abort_script_path(state, cluster)
    try:
        text = source.read_text(encoding="utf-8", errors="replace")
    except OSError as error:
        raise ConfigError((f"{source}: cannot be read: {error.strerror}",)) from error
    return _write_script_file(path / source.name if path.is_dir() else path, text)


def write_script(state: Path, lifeline: Lifeline) -> Path:
    """Write the script atomically with mode 0700. Raises ConfigError."""
    return _write_script_file(get_abort_script_path(state, lifeline.cluster), build_abort_script(lifeline))


def _write_script_file(path: Path, text: str) -> Path:
    try:
        write_atomically(path, text.encode(), 0o700)
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
    return path


def build_abort_script(lifeline: Lifeline) -> str:
    """Generate the script. Routes without a full host key are reported as errors when it runs."""
    head = files("stressor.abort").joinpath("abort_head.sh").read_text(encoding="utf-8")
    return "\n".join(("#!/bin/sh", head, *_generate_body(lifeline)))


def _generate_body(lifeline: Lifeline) -> Iterator[str]:
    kill = build_kill_command("all", "script", 0.0)
    assert kill[-3:] == _KILL_ARGS_TAIL
    yield f"kill_root={shlex.quote(shlex.join(kill[:-3]))}"
    sudo = wrap_with_sudo(Host("", (), become=True), kill[:-3])
    yield f"kill_sudo={shlex.quote(shlex.join(sudo))}"
    count = len(lifeline.hosts)
    yield f"echo {shlex.quote(sanitize_ascii(f'ABORT  cluster {lifeline.cluster}, {count} hosts'))}"
    names = _list_display_names(lifeline.hosts)
    for number, (host, name) in enumerate(zip(lifeline.hosts, names, strict=True), 1):
        yield from _generate_host_job(number, host, name)
    yield "wait"
    yield f"print_verdict {count}\n"


def _list_display_names(hosts: tuple[Host, ...]) -> tuple[str, ...]:
    """Return display names, numbered where two would look alike."""
    names = [sanitize_ascii(host.name) for host in hosts]
    return tuple(f"{name}#{number}" if names.count(name) > 1 else name for number, name in enumerate(names, 1))


def _generate_host_job(number: int, host: Host, name: str) -> Iterator[str]:
    """Generate a background job that tries the host's routes in order.

    It retries once after an answer without proof, because a loaded host may need a second scan.
    """
    yield f"# {name}"
    yield from (f"#   {sanitize_ascii(line)}" for line in list_manual_abort_commands(host))
    yield "("
    yield f": >{_format_work_path(number, 'log')}"
    yield "STATE='' STOPPED='' SILENT='' SURVIVED=0 STUCK=0"
    prefix = '"$kill_sudo"' if host.become else '"$kill_root"'
    if host.transport is Transport.LOCAL:
        yield f"try_routes() {{ kill_locally {number} {prefix}; }}"
    else:
        attempts = " || ".join([*(_generate_route_attempt(number, route, prefix) for route in host.routes), ":"])
        yield f"try_routes() {{ {attempts}; }}"
    yield 'try_routes; if should_retry; then try_routes; [ -n "$STATE" ] || STATE=$FIRST; fi'
    yield f"print_result {number} {shlex.quote(name)}"
    yield ") &"


def list_manual_abort_commands(host: Host) -> Iterator[str]:
    """Yield a `stressor abort --host` command for each route with known host keys and at most one jump key."""
    for route in host.routes:
        chain = list_hops(route)
        hop_fingerprints = [list_fingerprints(hop) for hop in chain]
        keys = {hop.key_path for hop in chain[:-1]}
        if not all(hop_fingerprints) or len(keys) > 1:
            continue
        options = SshOptions(
            (route.address,),
            route.user,
            route.port,
            route.key_path,
            host_keys=tuple(dict.fromkeys(itertools.chain(*hop_fingerprints))),
            sudo=host.become,
            jumps=tuple(f"{hop.user}@{format_host_port(hop.address, hop.port)}" for hop in chain[:-1]),
            jump_key=next(iter(keys - {route.key_path}), None),
        )
        yield format_command_line(options)


def _generate_route_attempt(number: int, route: Route, prefix: str) -> str:
    """Generate a command that tries the route, or that logs why it is unusable and fails."""
    try:
        return f"try_route {number} {_format_route(route)} {prefix}"
    except SshError as error:
        return f"{{ echo {shlex.quote(sanitize_ascii(error.detail))} >{_format_work_path(number, 'log')}; false; }}"


def _format_route(route: Route) -> str:
    """The route's ssh_config and known_hosts as two shell words. Raises SshError if it has neither."""
    chain = list_hops(route)
    require_usable_addresses(chain)
    trusts = tuple(require_trusted_keys(hop) for hop in chain)
    if not all(trust.keys for trust in trusts):
        raise SshError(UnreachableReason.KEY_UNKNOWN, "only a fingerprint of its host key is known")
    config, known_hosts = format_portable_config(chain), format_known_hosts(chain, trusts)
    return f"{shlex.quote(config.rstrip())} {shlex.quote(known_hosts.rstrip())}"


def _format_work_path(number: int, name: str) -> str:
    return f'"$work/{number}.{name}"'


def sanitize_ascii(text: str) -> str:
    """Replace control characters and non-ASCII characters."""
    return re.sub(r"[^ -~]", "?", text)


# --print-commands: one OpenSSH command per route, which runs the kill script installed during arming.
#
# A pinned host key is passed with KnownHostsCommand (OpenSSH 8.5 or later). If only a fingerprint is known, ssh prompts
# for confirmation.

_KILL_ALL_SCRIPT = f'set -- {STATE_DIR}/*/kill.sh; exec sh "$1" all'
"""Given `all`, the kill script of any run kills the load of every run."""


def format_ssh_commands(host: Host, run: str, left_s: float | None) -> Iterator[str]:
    """Yield a comment and one command per route of `host`. `run` may be `all`."""
    yield f"# {sanitize_ascii(host.name)}"
    command = shlex.join(wrap_with_sudo(host, _build_kill_command(run, left_s)))
    if host.transport is Transport.LOCAL:
        yield command
        return
    if not host.routes:
        yield "#   no route is known"
    for route in host.routes:
        try:
            yield shlex.join(build_ssh_command(route, command))
        except SshError as error:
            yield f"#   {route.address}: {sanitize_ascii(error.detail)}"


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
