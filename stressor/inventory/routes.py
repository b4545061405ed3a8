"""Parse the structured host variables: fallback routes, jump hosts, fence commands and Ceph pools.

`stressor_routes` is a list of mappings; `stressor_jumps` also accepts `USER@IP:PORT`. Omitted fields are inherited from
the host, except the host key. A plain ProxyJump in `ansible_ssh_common_args` or `ansible_ssh_extra_args` is supported;
anything else there is an error.
"""

import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeVar

from stressor.config import values
from stressor.config.values import (
    MultipleValueErrors,
    ValueParser,
    list_error_messages,
    parse_host_key,
    parse_ip_address,
    parse_plain_name,
    parse_port,
    parse_text,
    require_literal,
)
from stressor.config.yaml_loader import did_you_mean
from stressor.model import Route

_HOP_PARSERS: Mapping[str, ValueParser] = {
    "address": parse_ip_address,
    "port": parse_port,
    "user": values.parse_user_name,
    "key": parse_text,
    "host_key": parse_host_key,
    "known_hosts": parse_text,
}
_JUMP_PATTERN = re.compile(
    r"(?:ssh://)?(?:(?P<user>[^@\s]+)@)?(?:\[(?P<six>[^\]]+)\]|(?P<four>[^:@\s]+))"
    r"(?::(?P<port>\d+))?"
)
_SSH_OPTION = re.compile(r"(?P<name>\w+)(?:\s*=\s*|\s+)(?P<value>.*)")

Hop = Mapping[str, object]
PathResolver = Callable[[object], str | None]
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class RouteSpec:
    """An entry of `stressor_routes`. `jumps` is None to inherit the host's."""

    endpoint: Hop
    jumps: tuple[Hop, ...] | None


@dataclass(frozen=True, slots=True)
class CephPools:
    """`stressor_ceph_pools`: the pools that take the writes of load and etcd, and the rest."""

    data: tuple[str, ...] = ()
    secondary: tuple[str, ...] = ()


def parse_routes(value: object) -> tuple[RouteSpec, ...]:
    """Parse `stressor_routes`. Raises ValueError with every error."""
    return _parse_items("route", _require_list(value, "{address: 10.0.1.7, user: rescue}"), _parse_route)


def parse_jumps(value: object) -> tuple[Hop, ...]:
    """Parse `stressor_jumps`, outermost first. Raises ValueError with every error."""
    return _parse_items("jump", _require_list(value, "ops@192.0.2.1:22"), _parse_hop)


def parse_argv(value: object) -> tuple[str, ...]:
    """Parse a command given as a list. Raises ValueError with every error."""
    if isinstance(value, str):
        raise ValueError(f"must be a list of arguments, because no shell is used: [{_format_as_list(value)}]")
    argv = _parse_items("argument", _require_list(value, "openstack, server, stop, node1"), parse_text)
    if not argv:
        raise ValueError("is empty: name the command, or leave it out")
    return argv


def parse_ceph_pools(value: object) -> CephPools:
    """Read a list of data pools, or a mapping with `data` and optionally `parents`, `metadata` and
    `other`. Raises ValueError."""
    if not isinstance(value, Mapping):
        return CephPools(_read_pool_names(value))
    names = dict[str, tuple[str, ...]]()
    for key, entry in value.items():
        if key not in ("data", "parents", "metadata", "other"):
            raise ValueError(f"has the unknown key `{key}`: use data, parents, metadata or other")
        try:
            names[key] = _read_pool_names(entry)
        except ValueError as error:
            raise MultipleValueErrors([f"{key}: {message}" for message in list_error_messages(error)]) from error
    if "data" not in names:
        raise ValueError("needs `data`, the pools that take writes: {data: [vms], parents: [images]}")
    data = names.pop("data")
    return CephPools(data, tuple(pool for group in names.values() for pool in group))


def _read_pool_names(value: object) -> tuple[str, ...]:
    names = _parse_items("pool", _require_list(value, "vms, volumes"), parse_plain_name)
    if not names:
        raise ValueError("is empty: name the pools, or leave it out")
    return names


def _format_as_list(command: str) -> str:
    try:
        return ", ".join(shlex.split(command))
    except ValueError:
        return command


def parse_proxy_jump(value: object) -> tuple[Hop, ...]:
    """Parse ssh arguments that hold only a ProxyJump.

    Raises ValueError for any other option, because stressor connects by itself and would ignore it.
    """
    raw = parse_text(value)
    try:
        options = tuple(_split_ssh_options(shlex.split(raw)))
    except ValueError as error:
        raise ValueError(f"`{raw}`: {error}") from error
    jump_lists = [jumps for jumps, _ in options if jumps is not None]
    others = [option for jumps, option in options if jumps is None]
    if others:
        remedy = "only -J or -o ProxyJump is read here: use stressor_jumps and the ansible_* variables"
        raise ValueError(f"`{' '.join(others)}` is not supported: {remedy}")
    if len(jump_lists) != 1:
        raise ValueError(f"`{raw}` names jump hosts {len(jump_lists)} times: give one comma-separated list")
    if jump_lists[0].lower() == "none":
        return ()
    return _parse_items("jump", jump_lists[0].split(","), _parse_hop)


def _split_ssh_options(argv: Sequence[str]) -> Iterator[tuple[str | None, str]]:
    """Yield each option's jump hosts (None for other options) and its original text."""
    remaining = list(argv)
    while remaining:
        argument = remaining.pop(0)
        if argument in ("-J", "-o") and remaining:
            argument += remaining.pop(0)
        option = _SSH_OPTION.fullmatch(argument.removeprefix("-o"))
        if argument.startswith("-J") and len(argument) > 2:
            yield argument[2:], argument
        elif argument.startswith("-o") and option and option["name"].lower() == "proxyjump":
            yield option["value"].strip(), argument
        else:
            yield None, f"{argument[:2]} {argument[2:]}" if argument.startswith("-o") else argument


_JUMP_VARIABLES = ("stressor_jumps", "ansible_ssh_common_args", "ansible_ssh_extra_args")


def get_jumps(variables: Mapping[str, object]) -> object:
    """Return a host's jumps from whichever variable sets them."""
    return next((variables[name] for name in _JUMP_VARIABLES if name in variables), ())


def find_conflicting_variable(variables: Mapping[str, object]) -> tuple[str, str] | None:
    """Return (variable, message) if jump variables disagree, or if the fence check equals the fence command."""
    present = [name for name in _JUMP_VARIABLES if name in variables]
    for name in present[1:]:
        if variables[name] != variables[present[0]]:
            return name, f"`{name}` and `{present[0]}` name different jump hosts: keep one of them"
    check = variables.get("stressor_fence_check")
    if check is not None and check == variables.get("stressor_fence"):
        message = "equals the fence command, which a drill would then run: use a read-only command"
        return "stressor_fence_check", f"`stressor_fence_check` {message}"
    return None


ALL_HOST_VARIABLES: Mapping[str, ValueParser] = {
    **values.HOST_VARIABLES,
    "ansible_ssh_common_args": parse_proxy_jump,
    "ansible_ssh_extra_args": parse_proxy_jump,
    "stressor_routes": parse_routes,
    "stressor_jumps": parse_jumps,
    "stressor_fence": parse_argv,
    "stressor_fence_check": parse_argv,
    "stressor_ceph_pools": parse_ceph_pools,
}
"""Every host variable that stressor reads, with its parser."""


def build_route(endpoint: Hop, default: Route, resolve_path: PathResolver, jumps: Iterable[Route]) -> Route:
    """Convert a hop to a route. Omitted fields come from `default`, except the pinned host key."""
    hop_port = endpoint.get("port", default.port)
    known_hosts_path = resolve_path(endpoint["known_hosts"]) if "known_hosts" in endpoint else default.known_hosts_path
    return Route(
        address=str(endpoint.get("address", default.address)),
        port=hop_port if isinstance(hop_port, int) else default.port,
        user=str(endpoint.get("user", default.user)),
        key_path=resolve_path(endpoint["key"]) if "key" in endpoint else default.key_path,
        host_key=str(endpoint["host_key"]) if "host_key" in endpoint else None,
        known_hosts_path=known_hosts_path,
        jumps=tuple(jumps),
    )


def _require_list(value: object, example: str) -> list[object]:
    value = require_literal(value)
    if not isinstance(value, list):
        raise ValueError(f"must be a list: [{example}]")
    return value


def _parse_items(label: str, items: Iterable[object], parse: Callable[[object], T]) -> tuple[T, ...]:
    """Parse every item. Raises ValueError with all errors, each prefixed with its item number."""
    parsed, errors = list[T](), list[str]()
    for number, item in enumerate(items, 1):
        try:
            parsed.append(parse(item))
        except ValueError as error:
            errors += (f"{label} {number}: {message}" for message in list_error_messages(error))
    if errors:
        raise MultipleValueErrors(errors)
    return tuple(parsed)


def _parse_route(value: object) -> RouteSpec:
    if not isinstance(value, Mapping):
        raise ValueError("each route must be a mapping: {address: 10.0.1.7, user: rescue}")
    rest = {key: item for key, item in value.items() if key != "jumps"}
    errors, endpoint, jumps = list[str](), dict[str, object](), None
    try:
        endpoint = dict(_parse_hop_mapping(rest))
    except ValueError as error:
        errors += list_error_messages(error)
    try:
        jumps = parse_jumps(value["jumps"]) if "jumps" in value else None
    except ValueError as error:
        errors += list_error_messages(error)
    if errors:
        raise MultipleValueErrors(errors)
    return RouteSpec(endpoint, jumps)


def _parse_hop(value: object) -> Hop:
    if isinstance(value, Mapping):
        return _parse_hop_mapping(value)
    raw = parse_text(value)
    match = _JUMP_PATTERN.fullmatch(raw)
    if match is None:
        raise ValueError(f"`{raw}` is not a jump host: use USER@IP:PORT, or a mapping")
    fields = {"address": match["six"] or match["four"], "user": match["user"], "port": match["port"]}
    return _parse_hop_mapping({key: item for key, item in fields.items() if item is not None})


def _parse_hop_mapping(value: Mapping[object, object]) -> Hop:
    hop, errors = dict[str, object](), list[str]()
    for key, item in value.items():
        name = str(key)
        if name not in _HOP_PARSERS:
            errors.append(f"unknown key `{name}`{did_you_mean(name, _HOP_PARSERS)}: use {', '.join(_HOP_PARSERS)}")
            continue
        try:
            hop[name] = _HOP_PARSERS[name](item)
        except ValueError as error:
            errors += (f"{name}: {message}" for message in list_error_messages(error))
    if "address" not in value:
        errors.append("a route or jump needs an `address`")
    if errors:
        raise MultipleValueErrors(errors)
    return hop
