"""Parse the host list of `stressor init --hosts`, which has one host per line:

    cp1  192.0.2.11                          # a name and an address, then user and port
    cp2  192.0.2.12  ops  2222
    ops@192.0.2.13:2222                      # without a name, the address is the name
    cp4                                      # a name that ssh_config or DNS knows
    cp5  ops@cp5.example.com
    w1   192.0.2.21  group=workers  stressor_host_key="ssh-ed25519 AAAA..."

`key=value` sets a scalar inventory variable, and `group=` the group. Ranges are not expanded. /etc/hosts and
the output of `kubectl get nodes` are accepted too. See docs/reference/inventory.md.
"""

import ipaddress
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from stressor.access.config.values import HOST_VARIABLES, UNSUPPORTED_VARIABLES, MultipleValueErrors, parse_host_address
from stressor.access.config.yaml_loader import FileError, did_you_mean, raise_if_errors
from stressor.access.inventory.outline import MAX_HOSTS
from stressor.access.inventory.parse import describe_unsafe_name, has_port, is_range
from stressor.access.inventory.schema import ROLES
from stressor.base.common.addresses import SshDestination, is_ip_address, parse_ssh_destination
from stressor.base.common.text import format_name_list
from stressor.base.model.hosts import Role
from stressor.load.init.providers import WINDOWS

_TOKEN = re.compile(r"""(?:[^\s"']|"[^"]*"|'[^']*')+""")
_ADDRESS_RANGE = re.compile(r"(\d+\.){3}\d+-[\d.]+")
"""Such as 192.0.2.7-192.0.2.9 or 192.0.2.7-9, which would otherwise pass for a DNS name."""
_GROUP_KEY = "group"
_MAX_NAME_LENGTH = 253
"""The DNS limit (RFC 1035). YAML keys are limited to 1024."""
_MAX_LINE_LENGTH = 16_384
_RESERVED_NAMES = frozenset({"all", "ungrouped", *ROLES}) - {"etcd"}
_CONTROL_PLANE_ROLES = frozenset({"control-plane", "controlplane", "master"})
_NO_VALUE = "<none>"
_LOCAL_NAME = re.compile(r"localhost|ip6-[a-z]+|broadcasthost")
_COLOUR_CODE = re.compile(r"\x1b\[[0-9;]*m")
"""Wrappers of kubectl, such as kubecolor, colour its table."""


@dataclass(frozen=True, slots=True)
class HostEntry:
    """A host as given in a host list or an Ansible inventory.

    `address` is None while the name in `raw_address` is unresolved. `roles` is empty if unspecified. `variables`
    excludes `ansible_host`. `origin` is `file:line`.
    """

    name: str
    address: str | None
    roles: frozenset[Role] = frozenset()
    etcd: bool = False
    variables: Mapping[str, object] = field(default_factory=dict)
    origin: str = ""
    raw_address: str = ""
    ambiguous_user: str = field(default="", compare=False)
    """The word after a leading address. It is the user, but /etc/hosts has the name there."""


def validate_host_name(name: str) -> str | None:
    """Return why `name` is not a valid host name, or None."""
    if not name.strip() or name != name.strip() or not name.isprintable():
        return "is empty, padded with spaces or not printable"
    if len(name) > _MAX_NAME_LENGTH:
        return f"is longer than {_MAX_NAME_LENGTH} characters"
    if is_range(name) or "[" in name or "]" in name:
        return "is a range: list one host per line"
    if has_port(name):
        return "has a port: write `name address user port`"
    if any(sign in name for sign in ("{{", "{%", "{#")):
        return "is a Jinja template: use a literal name"
    if name in _RESERVED_NAMES or name == "<<":
        return "is reserved in inventories: choose another name"
    return describe_unsafe_name(name)


def parse_hosts(display_path: str, text: str) -> tuple[HostEntry, ...]:
    """Parse a host list. Raises ConfigError with every error, or if the list is empty."""
    errors: list[FileError] = []
    entries: list[tuple[int, HostEntry]] = []
    for number, line in enumerate(convert_host_lines(_split_lines(text)).lines, start=1):
        if max(len(entries), len(errors)) > MAX_HOSTS or len(line) > _MAX_LINE_LENGTH:
            limits = f"{MAX_HOSTS:,} hosts, and {_MAX_LINE_LENGTH:,} characters in a line"
            raise_if_errors(display_path, (FileError(number, f"the list exceeds a limit: {limits}"),))
        try:
            tokens = tuple(_split_tokens(line))
            if tokens:
                entries.append((number, _parse_host_line(tokens, f"{display_path}:{number}")))
        except MultipleValueErrors as line_error:
            errors += (FileError(number, message) for message in line_error.messages)
    errors += _find_duplicates(entries)
    if not entries and not errors:
        errors.append(FileError(1, "no hosts: add one `name address` line per host"))
    raise_if_errors(display_path, errors)
    return tuple(host for _, host in entries)


def describe_host_format(text: str) -> tuple[str, ...]:
    """Return a note if the text is read as another format than a host list."""
    note = convert_host_lines(_split_lines(text)).note
    return (note,) if note else ()


def describe_ambiguous_users(hosts: Iterable[HostEntry]) -> tuple[str, ...]:
    """Return a note if lines have the form `address word`, which may be meant as in /etc/hosts."""
    users = list(dict.fromkeys(host.ambiguous_user for host in hosts if host.ambiguous_user))
    if not users:
        return ()
    examples = ", ".join(users[:3]) + (", ..." if users[3:] else "")
    return (
        f"the word after an address is read as the SSH user, not the host name: {examples}; "
        "for host names, write `name address`",
    )


def _split_lines(text: str) -> list[str]:
    return re.split(r"\r\n?|\n", text)


def _split_tokens(line: str) -> Iterator[str]:
    """Yield tokens up to a `#` that starts a token. Quotes group spaces and are preserved."""
    position = 0
    while (position := len(line) - len(line[position:].lstrip())) < len(line):
        if line[position] == "#":
            return
        match = _TOKEN.match(line, position)
        if match is None:
            raise MultipleValueErrors(["a quote is not closed"])
        yield match[0]
        position = match.end()


def _strip_quotes(token: str) -> str:
    return re.sub(r""""([^"]*)"|'([^']*)'""", lambda match: match[1] or match[2] or "", token)


def _parse_host_line(tokens: tuple[str, ...], origin: str) -> HostEntry:
    positional = [_strip_quotes(token) for token in tokens if "=" not in token]
    if tokens and "=" in tokens[0]:
        raise MultipleValueErrors([f"begins with `{tokens[0]}`: write `name address` first"])
    errors: list[str] = []
    name, endpoint, rest = _parse_name_and_endpoint(positional, errors)
    if not is_ip_address(endpoint.address):
        for word in dict.fromkeys((name, endpoint.address)):
            if _ADDRESS_RANGE.fullmatch(word):
                errors.append(f"`{word}` is a range: list one host per line")
    variables = _parse_variables([token for token in tokens if "=" in token], errors)
    roles = variables.pop(_GROUP_KEY, frozenset())
    user, port = _parse_user_and_port(rest, endpoint, errors)
    for key, value in (("ansible_user", user), ("ansible_port", port)):
        if value is not None and key in variables:
            errors.append(f"`{key}` is given twice")
        elif value is not None:
            variables |= _parse_variable(key, value, errors)
    if errors:
        raise MultipleValueErrors(errors)
    assert isinstance(roles, frozenset)
    has_etcd = Role.ETCD in roles
    is_leading_ip = name == endpoint.address and is_ip_address(name)
    ambiguous_user = (user or "") if is_leading_ip and endpoint.user is None else ""
    address, raw_address = (endpoint.address, "") if is_ip_address(endpoint.address) else (None, endpoint.address)
    return HostEntry(name, address, roles - {Role.ETCD}, has_etcd, variables, origin, raw_address, ambiguous_user)


def _parse_name_and_endpoint(tokens: list[str], errors: list[str]) -> tuple[str, SshDestination, list[str]]:
    """Return the name, the endpoint and the remaining tokens."""
    leading_endpoint = _parse_endpoint(tokens[0])
    if leading_endpoint == SshDestination(tokens[0]) and not is_ip_address(tokens[0]) and tokens[1:]:
        # A plain name is followed by its address, unless that is a port.
        leading_endpoint = leading_endpoint if tokens[1].isdecimal() else None
    name = tokens[0] if leading_endpoint is None else leading_endpoint.address
    problem = validate_host_name(name)
    if problem is not None:
        errors.append(f"host name `{name}` {problem}")
    if leading_endpoint is not None:
        return name, leading_endpoint, tokens[1:]
    address = tokens[:2][-1]
    endpoint = _parse_endpoint(address)
    if endpoint is None:
        raise MultipleValueErrors([*errors, f"`{address}` is neither an IP address nor a host name"])
    return tokens[0], endpoint, tokens[2:]


def _parse_endpoint(token: str) -> SshDestination | None:
    """Parse `[user@]address[:port]`, or return None. An IPv6 address with a port needs brackets."""
    try:
        destination = parse_ssh_destination(token, allow_spaces_in_user=True)
        return replace(destination, address=parse_host_address(destination.address))
    except ValueError:
        return None


def _parse_user_and_port(rest: list[str], endpoint: SshDestination, errors: list[str]) -> tuple[str | None, str | None]:
    user = endpoint.user
    port = None if endpoint.port is None else str(endpoint.port)
    for token in rest:
        if token.isdecimal() and port is None:
            port = token
        elif user is None and port is None and "@" not in token:
            user = token
        else:
            errors.append(f"unexpected `{token}`: the format is name, address, user, port, key=value")
    return user, port


def _parse_variables(tokens: list[str], errors: list[str]) -> dict[str, object]:
    variables: dict[str, object] = {}
    for token in tokens:
        key, _, value = token.partition("=")
        if key in variables:
            errors.append(f"`{key}` is given twice")
        else:
            text = _strip_quotes(value)
            variables |= _parse_roles(text, errors) if key == _GROUP_KEY else _parse_variable(key, text, errors)
    return variables


def _parse_roles(value: str, errors: list[str]) -> dict[str, object]:
    groups = value.split(",")
    unknown = [group for group in groups if group not in ROLES]
    if unknown:
        hint = did_you_mean(unknown[0], ROLES)
        errors.append(f"unknown group `{unknown[0]}`{hint}: use {', '.join(ROLES)}")
        return {}
    roles = frozenset(ROLES[group] for group in groups)
    if Role.BYSTANDER in roles and len(roles) > 1:
        errors.append("a bystander is not part of the cluster: choose one group")
    return {_GROUP_KEY: roles}


def _parse_variable(key: str, value: str, errors: list[str]) -> dict[str, object]:
    """Parse one variable as the inventory would, appending problems to `errors`."""
    if key in UNSUPPORTED_VARIABLES:
        errors.append(f"`{key}` {UNSUPPORTED_VARIABLES[key]}")
    elif key not in HOST_VARIABLES or key == "ansible_host":
        valid_keys = [name for name in HOST_VARIABLES if name != "ansible_host"]
        errors.append(f"unknown key `{key}`{did_you_mean(key, (*valid_keys, _GROUP_KEY))}")
    else:
        try:
            parsed = HOST_VARIABLES[key](value)
        except ValueError as error:
            errors.append(f"`{key}`: {error}")
        else:
            return {key: parsed if isinstance(parsed, bool | int) else str(parsed)}
    return {}


def _find_duplicates(entries: list[tuple[int, HostEntry]]) -> Iterator[FileError]:
    names: dict[str, int] = {}
    endpoints: dict[tuple[str | None, object], int] = {}
    for line, host in entries:
        first = names.setdefault(host.name, line)
        if first != line:
            yield FileError(line, f"host `{host.name}` is already defined on line {first}")
            continue
        endpoint = (host.address or host.raw_address, host.variables.get("ansible_port", 22))
        first = endpoints.setdefault(endpoint, line)
        if first != line:
            yield FileError(line, f"{endpoint[0]} is already used on line {first}")


class HostLines(NamedTuple):
    """The lines of a host list. `note` is empty unless they were rewritten from another format."""

    lines: Sequence[str]
    note: str = ""


def convert_host_lines(lines: Sequence[str]) -> HostLines:
    """Rewrite /etc/hosts or `kubectl get nodes` as a host list, if it is one. Each line keeps its number."""
    rows = [re.split(r"(?:^|\s)#", _COLOUR_CODE.sub("", line))[0].split() for line in lines]
    filled_rows = [row for row in rows if row]
    if filled_rows and filled_rows[0][:3] == ["NAME", "STATUS", "ROLES"]:
        return _convert_node_table(rows, header=filled_rows[0])
    if all(_parse_address(row[0]) for row in filled_rows) and any(map(_is_etc_hosts_row, filled_rows)):
        converted = [_convert_etc_hosts_row(row) if row else "" for row in rows]
        return HostLines(converted, "read as /etc/hosts: loopback and multicast addresses are left out")
    return HostLines(lines)


def _convert_node_table(rows: Sequence[list[str]], header: list[str]) -> HostLines:
    lines: list[str] = []
    windows_nodes: list[str] = []
    for row in rows:
        # No column before OS-IMAGE has spaces in its values, so that cell holds the image's first word.
        cells = dict(zip(header, row, strict=False))
        if not row or row == header:
            lines.append("")
        elif cells.get("OS-IMAGE") == WINDOWS.name:
            windows_nodes.append(cells["NAME"])
            lines.append("")
        else:
            lines.append(_convert_node_row(cells))
    note = "read as the output of `kubectl get nodes`: a node without a role is a worker"
    if windows_nodes:
        note += f"; left out {format_name_list(windows_nodes)}, because {WINDOWS.name} {WINDOWS.limitation}"
    return HostLines(lines, note)


def _convert_node_row(cells: Mapping[str, str]) -> str:
    roles = set(cells.get("ROLES", "").split(","))
    groups = []
    if roles & _CONTROL_PLANE_ROLES:
        groups.append("control_plane")
    if "etcd" in roles and not groups:
        groups.append("etcd")
    if "worker" in roles or not groups:
        groups.append("workers")
    address = cells.get("INTERNAL-IP", _NO_VALUE)
    return f"{cells['NAME']} {'' if address == _NO_VALUE else address} group={','.join(groups)}"


def _is_etc_hosts_row(row: Sequence[str]) -> bool:
    """A host list has at most a user and a port after an address. A single word there stays a user."""
    names = _list_names(row)
    return len(names) > 1 or any(_LOCAL_NAME.fullmatch(name) for name in names)


def _convert_etc_hosts_row(row: Sequence[str]) -> str:
    address, names = _parse_address(row[0]), _list_names(row)
    if address is None or address.is_loopback or address.is_multicast or address.is_unspecified:
        return ""
    if any(_LOCAL_NAME.fullmatch(name) for name in names):
        return ""
    # A node is usually named by its short name.
    short_names = [name for name in names if "." not in name]
    settings = [word for word in row[1:] if word not in names]
    return " ".join([*(short_names or names)[:1], row[0], *settings])


def _list_names(row: Sequence[str]) -> list[str]:
    """Return the words between the address and the first port, variable or quoted text."""
    names = []
    for word in row[1:]:
        if word.isdecimal() or not re.fullmatch(r"[\w.-]+", word):
            break
        names.append(word)
    return names


def _parse_address(word: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(word)
    except ValueError:
        return None
