"""The shell equivalent of `stressor abort`: the `abort-CLUSTER.sh` script.

The script is for machines without Python. It is stored beside the lifeline file, is regenerated with it, and embeds the
kill script and each route's ssh_config and host keys. All data is quoted with `shlex`.
"""

import shlex
from collections import Counter
from collections.abc import Iterator
from importlib.resources import files
from pathlib import Path

from stressor.access.ssh.base import SshError, UnreachableReason, list_hops, require_usable_addresses
from stressor.access.ssh.command import wrap_with_sudo
from stressor.access.ssh.credentials import get_proxy_program
from stressor.access.ssh.host_keys import require_trusted_keys
from stressor.access.ssh.openssh_config import (
    format_authority_config,
    format_known_hosts,
    format_portable_config,
    get_agent_variable,
)
from stressor.access.state.lifeline import Lifeline, get_lifeline_path
from stressor.base.common.fs import write_atomically
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Route, Transport
from stressor.safety.abort.manual_commands import list_manual_abort_commands, replace_unprintable
from stressor.safety.guard.script import KILL_LIMIT_S, build_kill_command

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
        # Without the opening quote, because the aliases for host certificates may come first.
        config = shlex.quote(format_portable_config(list_hops(route)).rstrip())[1:]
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
    head = files("stressor.safety.abort").joinpath("abort_head.sh").read_text(encoding="utf-8")
    return "\n".join(("#!/bin/sh", head, *_generate_body(lifeline)))


def _generate_body(lifeline: Lifeline) -> Iterator[str]:
    kill = build_kill_command("all", "script", 0.0)
    assert kill[-3:] == _KILL_ARGS_TAIL
    yield f"kill_root={shlex.quote(shlex.join(kill[:-3]))}"
    sudo = wrap_with_sudo(Host("", (), become=True), kill[:-3])
    yield f"kill_sudo={shlex.quote(shlex.join(sudo))}"
    yield f"scan_limit_s={KILL_LIMIT_S:.0f}"
    count = len(lifeline.hosts)
    yield f"echo {shlex.quote(replace_unprintable(f'ABORT  cluster {lifeline.cluster}, {count} hosts'))}"
    names = _list_display_names(lifeline.hosts)
    for number, (host, name) in enumerate(zip(lifeline.hosts, names, strict=True), 1):
        yield from _generate_host_job(number, host, name)
    yield "wait"
    yield f"print_verdict {count}\n"


def _list_display_names(hosts: tuple[Host, ...]) -> tuple[str, ...]:
    """Return display names, numbered where two would look alike."""
    names = [replace_unprintable(host.name) for host in hosts]
    counts = Counter(names)
    return tuple(f"{name}#{number}" if counts[name] > 1 else name for number, name in enumerate(names, 1))


def _generate_host_job(number: int, host: Host, name: str) -> Iterator[str]:
    """Generate a background job that tries the host's routes in order.

    It retries once after an answer without proof, because a loaded host may need a second scan.
    """
    yield f"# {name}"
    yield from (f"#   {replace_unprintable(line)}" for line in list_manual_abort_commands(host))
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


def _generate_route_setup(route: Route) -> Iterator[str]:
    """Generate the commands that choose the route's agents, and that name its proxy command for an error message."""
    for index, hop in enumerate(list_hops(route)):
        if hop.proxy_command:
            yield f"PROXY={shlex.quote(replace_unprintable(get_proxy_program(hop.proxy_command)))};"
        if hop.agent_socket is not None:
            yield f"select_agent {get_agent_variable(index)} {shlex.quote(hop.agent_socket)};"


def _generate_route_attempt(number: int, route: Route, prefix: str) -> str:
    """Generate a command that tries the route, or that logs why it is unusable and fails."""
    try:
        attempt = f"try_route {number} {_format_route(route)} {prefix}"
    except SshError as error:
        return (
            f"{{ echo {shlex.quote(replace_unprintable(error.detail))} >{_format_work_path(number, 'log')}; false; }}"
        )
    setup = " ".join(_generate_route_setup(route))
    return f"{{ {setup} {attempt}; }}" if setup else attempt


def _format_route(route: Route) -> str:
    """The route's ssh_config and known_hosts as two shell words. Raises SshError if it has neither."""
    chain = list_hops(route)
    require_usable_addresses(chain)
    trusts = tuple(require_trusted_keys(hop) for hop in chain)
    if not all(trust.keys or trust.authorities for trust in trusts):
        raise SshError(UnreachableReason.KEY_UNKNOWN, "only a fingerprint of its host key is known")
    config = format_authority_config(chain, trusts) + format_portable_config(chain)
    known_hosts = format_known_hosts(chain, trusts)
    return f"{shlex.quote(config.rstrip())} {shlex.quote(known_hosts.rstrip())}"


def _format_work_path(number: int, name: str) -> str:
    return f'"$work/{number}.{name}"'
