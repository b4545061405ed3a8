"""Convert the jump hosts of another tool's Ansible inventory to `stressor_jumps`."""

import getopt
import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.init.hosts import HostEntry
from stressor.inventory.parse import InventoryGroups
from stressor.inventory.routes import parse_jumps

# SSH argument parsing. The inventory reader accepts only a plain ProxyJump; other inventories often use a ProxyCommand
# or mix in more options.

Jump = dict[str, object]
"""One entry of `stressor_jumps`, not yet validated. Its address may still be a host name."""

_SSH_FLAGS = "46AaCfGgKkMNnqsTtVvXxYyB:b:c:D:E:e:F:I:i:J:L:l:m:O:o:P:p:Q:R:S:W:w:"
_OPTION_OF_FLAG = {"-J": "proxyjump", "-i": "identityfile", "-l": "user", "-p": "port"}
_JUMP_KEY_OF_OPTION = {"identityfile": "key", "user": "user", "port": "port"}
_FORWARD_TARGETS = ("%h:%p", "[%h]:%p")
_NETCATS = ("nc", "ncat", "netcat")
_OPTION = re.compile(r"\s*(\w+)\s*=?\s*(.*)", re.DOTALL)
_DESTINATION = re.compile(r"(?:ssh://)?(?:(\S+)@)?(?:\[([^\]]+)\]|([^:@\s]+))(?::(\d+))?")
"""Unlike in `stressor_jumps`, the user name may contain `@`."""


@dataclass(frozen=True, slots=True)
class SshArguments:
    """Jump hosts, outermost first, and the names of the options that were not carried over."""

    jumps: tuple[Jump, ...]
    ignored: tuple[str, ...]


def parse_ssh_arguments(arguments: str) -> SshArguments:
    """Return the jump hosts in ssh's `arguments`. Raises ValueError for a proxy of another kind.

    Error messages never quote the arguments, which may contain a password.
    """
    options, _ = _split_options(shlex.split(arguments))
    return _find_jumps(options)


def _split_options(argv: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """Return the options by lower-case name or flag, and the other words. The first value wins."""
    try:
        pairs, operands = getopt.gnu_getopt(list(argv), _SSH_FLAGS)
    except getopt.GetoptError as error:
        raise ValueError("it has an option that ssh does not know") from error
    options: dict[str, str] = {}
    for flag, value in pairs:
        if flag == "-o" and (match := _OPTION.fullmatch(value)):
            options.setdefault(match[1].lower(), match[2].strip())
        else:
            options.setdefault(_OPTION_OF_FLAG.get(flag, flag), value)
    return options, operands


def _find_jumps(options: dict[str, str]) -> SshArguments:
    proxy = next((name for name in options if name in ("proxyjump", "proxycommand")), None)
    ignored = tuple(name for name in options if name not in (proxy, "-q"))
    if proxy is None or options[proxy].lower() == "none":
        return SshArguments((), ignored)
    if proxy == "proxyjump":
        return SshArguments(tuple(map(_parse_destination, options[proxy].split(","))), ignored)
    inner = _parse_proxy_command(options[proxy])
    return SshArguments(inner.jumps, (*ignored, *inner.ignored))


def _parse_proxy_command(command: str) -> SshArguments:
    """Read `ssh -W %h:%p HOST` or `ssh HOST nc %h %p`."""
    argv = shlex.split(command.removeprefix("exec "))
    unsupported = ValueError("its ProxyCommand is not `ssh -W %h:%p HOST`")
    if not argv or argv[0].rpartition("/")[2] != "ssh":
        raise unsupported
    options, operands = _split_options(argv[1:])
    remote_command = " ".join(operands[1:]).split()
    uses_netcat = remote_command in ([name, "%h", "%p"] for name in _NETCATS)
    forwards = options.pop("-W", None) in _FORWARD_TARGETS and len(operands) == 1
    if not (forwards or uses_netcat):
        raise unsupported
    jump = {**_parse_destination(operands[0]), **dict(_pop_login_options(options))}
    outer = _find_jumps(options)
    return SshArguments((*outer.jumps, jump), outer.ignored)


def _pop_login_options(options: dict[str, str]) -> Iterator[tuple[str, object]]:
    for option, key in _JUMP_KEY_OF_OPTION.items():
        if option in options:
            value = options.pop(option)
            yield key, int(value) if key == "port" and value.isdecimal() else value


def _parse_destination(destination: str) -> Jump:
    if destination.count(":") > 1 and "[" not in destination and "//" not in destination:
        user, separator, address = destination.rpartition("@")
        destination = f"{user}{separator}[{address}]"
    match = _DESTINATION.fullmatch(destination.strip())
    if match is None:
        raise ValueError("its jump host is not USER@HOST:PORT")
    # %r is the user of the target host, which is also the default of a jump.
    login = None if match[1] == "%r" else match[1]
    jump = {"address": match[2] or match[3], "user": login, "port": match[4] and int(match[4])}
    return {key: value for key, value in jump.items() if value is not None}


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
_REMEDY = "the draft connects directly; set stressor_jumps: [USER@IP]"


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
        if bastion.address is None:
            self.notes.append(f"bastion `{bastion.raw_address}` is not an IP address: {_REMEDY}")
            return []
        variables = {"ansible_host": bastion.address, **bastion.variables}
        jump = {key: variables[name] for name, key in _JUMP_KEYS.items() if name in variables}
        outer = [j for j in self._read_ssh_arguments(bastion) if j["address"] != bastion.address]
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
        if host is not None and host.address is not None:
            resolved["address"] = host.address
        if "key" in jump:
            resolved["key"] = self.make_absolute(str(jump["key"]))
        return resolved
