"""Convert the jump hosts of another tool's Ansible inventory to `stressor_jumps`."""

import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.access.inventory.parse import InventoryGroups
from stressor.access.inventory.route_settings import NO_SSH_CONFIG
from stressor.access.inventory.routes import ProxyArguments, parse_jumps
from stressor.access.inventory.ssh_arguments import (
    PROXY_OPTIONS,
    Jump,
    parse_destination,
    parse_ssh_forward,
    split_options,
)
from stressor.base.common.addresses import is_ip_address
from stressor.load.init.hosts import HostEntry


@dataclass(frozen=True, slots=True)
class SshArguments:
    """Jump hosts, outermost first, and the names of the options that were not carried over."""

    jumps: tuple[Jump, ...]
    ignored: tuple[str, ...]


def find_copy_problem(arguments: ProxyArguments) -> str | None:
    """Return why the ssh arguments are not copied to the draft as they are, or None. Their jumps may be converted."""
    if arguments.command is not None:
        return "a ProxyCommand may contain a secret: copy it to the draft yourself"
    if arguments.config_path is not None:
        is_absolute = arguments.config_path.startswith(("/", "~")) or arguments.config_path == NO_SSH_CONFIG
        return None if is_absolute else "its -F path is relative: set stressor_ssh_config to that file"
    if arguments.jumps is None:
        return "its options have no effect on stressor"
    return None if all(is_ip_address(str(jump["address"])) for jump in arguments.jumps) else "it names a jump host"


def parse_ssh_arguments(arguments: str) -> SshArguments:
    """Return the jump hosts in ssh's `arguments`. Raises ValueError for a proxy of another kind.

    Error messages never quote the arguments, which may contain a password.
    """
    options, _ = split_options(shlex.split(arguments))
    return _find_jumps(options)


def _find_jumps(options: dict[str, str]) -> SshArguments:
    proxy = next((name for name in options if name in PROXY_OPTIONS), None)
    ignored = tuple(name for name in options if name not in (proxy, "-q"))
    if proxy is None or options[proxy].lower() == "none":
        return SshArguments((), ignored)
    if proxy == "proxyjump":
        return SshArguments(
            tuple(_drop_target_user(parse_destination(item)) for item in options[proxy].split(",")), ignored
        )
    inner = _parse_proxy_command(options[proxy])
    return SshArguments(inner.jumps, (*ignored, *inner.ignored))


def _parse_proxy_command(command: str) -> SshArguments:
    """Read `ssh -W %h:%p HOST` or `ssh HOST nc %h %p`."""
    forward = parse_ssh_forward(command)
    if forward is None:
        raise ValueError("its ProxyCommand is not `ssh -W %h:%p HOST`")
    outer = _find_jumps(forward.options)
    return SshArguments((*outer.jumps, _drop_target_user(forward.jump)), outer.ignored)


def _drop_target_user(jump: Jump) -> Jump:
    """%r is the user of the target host, which is also the default of a jump."""
    return {key: value for key, value in jump.items() if (key, value) != ("user", "%r")}


_BASTION = "bastion"
"""kubespray reaches all other hosts through the host, or the group, of this name."""
_SSH_ARGUMENTS = ("ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args")
_JUMP_KEYS = {
    "ansible_host": "address",
    "ansible_user": "user",
    "ansible_port": "port",
    "ansible_ssh_private_key_file": "key",
    "stressor_host_key": "host_key",
    "stressor_known_hosts": "known_hosts",
}
_REMEDY = "the draft connects directly; set stressor_jumps: [USER@HOST], or a ProxyCommand in ansible_ssh_common_args"


@dataclass(slots=True)
class JumpConverter:
    """Converts the jump hosts of one inventory.

    `omissions` says, by variable and host, which part of the ssh arguments was not carried over.
    An empty text means that all of it was.
    """

    groups: InventoryGroups
    hosts: Mapping[str, HostEntry]
    make_absolute: Callable[[str], str]
    notes: list[str] = field(default_factory=list)
    omissions: dict[tuple[str, str], str] = field(default_factory=dict)

    def convert(self) -> tuple[HostEntry, ...]:
        """Return the hosts with their jumps. A bastion without a role is only a jump."""
        names = self.groups.list_members(_BASTION) | {_BASTION}
        bastion = next((host for host in self.hosts.values() if host.name in names), None)
        default = [] if bastion is None else self._route_through(bastion)
        return tuple(
            self._add_jumps(host, () if host is bastion else default)
            for host in self.hosts.values()
            if host is not bastion or host.roles or host.etcd
        )

    def _route_through(self, bastion: HostEntry) -> list[Jump]:
        address = bastion.address or bastion.raw_address or bastion.name
        variables = {"ansible_host": address, **bastion.variables}
        jump = {key: variables[name] for name, key in _JUMP_KEYS.items() if name in variables}
        outer = [j for j in self._read_ssh_arguments(bastion) if j["address"] != address]
        try:
            parse_jumps([jump])
        except ValueError as error:
            self.notes.append(f"bastion `{bastion.name}` cannot be used ({error}): {_REMEDY}")
            return []
        return [*outer, jump]

    def _add_jumps(self, host: HostEntry, default: Sequence[Jump]) -> HostEntry:
        """A host's own proxy takes precedence over the bastion, even if it is not supported."""
        if not host.variables.keys().isdisjoint(("stressor_jumps", *_SSH_ARGUMENTS)):
            return host
        jumps = self._read_ssh_arguments(host)
        has_other_proxy = any((name, host.name) in self.omissions for name in _SSH_ARGUMENTS)
        if not jumps and not has_other_proxy:
            jumps = list(default)
        if not jumps:
            return host
        addresses = ", ".join(str(jump["address"]) for jump in jumps)
        note = (
            f"jump host {addresses} is written as stressor_jumps; its host key must be in "
            "stressor_known_hosts, or in the jump's host_key"
        )
        if note not in self.notes:
            self.notes.append(note)
        return replace(host, variables={**host.variables, "stressor_jumps": jumps})

    def _read_ssh_arguments(self, host: HostEntry) -> list[Jump]:
        variables = self.groups.merge_variables(host.name)
        for name in _SSH_ARGUMENTS:
            value = variables[name].value if name in variables else None
            if not isinstance(value, str):
                continue
            try:
                arguments = parse_ssh_arguments(value)
                jumps = [self._resolve(jump) for jump in arguments.jumps]
                parse_jumps(jumps)
            except ValueError as error:
                self.omissions[name, host.name] = f"{error}: {_REMEDY}"
                continue
            if jumps:
                ignored = ", ".join(arguments.ignored)
                self.omissions[name, host.name] = ignored and f"only its options {ignored}"
                return jumps
        return []

    def _resolve(self, jump: Jump) -> Jump:
        """Replace the name of an inventory host with its address, and a relative key path."""
        resolved = dict(jump)
        host = self.hosts.get(str(jump["address"]))
        if host is not None:
            resolved["address"] = host.address or host.raw_address or host.name
        if "key" in jump:
            resolved["key"] = self.make_absolute(str(jump["key"]))
        return resolved
