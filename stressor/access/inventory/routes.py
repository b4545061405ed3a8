"""Parse the structured host variables: fallback routes, jump hosts, fence commands and Ceph pools.

`stressor_routes` is a list of mappings; `stressor_jumps` also accepts `USER@HOST:PORT`. In `ansible_ssh_common_args`
and `ansible_ssh_extra_args`, ProxyJump, ProxyCommand and -F are read; any other option that affects the login is an
error.
"""

import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.access.config import values
from stressor.access.config.values import (
    MultipleValueErrors,
    ValueParser,
    list_error_messages,
    parse_host_address,
    parse_host_key,
    parse_plain_name,
    parse_port,
    parse_text,
    require_literal,
)
from stressor.access.config.yaml_loader import did_you_mean
from stressor.access.inventory.ssh_arguments import IGNORED_OPTIONS, PROXY_OPTIONS, build_jump
from stressor.base.common.addresses import parse_ssh_destination

_HOP_PARSERS: Mapping[str, ValueParser] = {
    "address": parse_host_address,
    "port": parse_port,
    "user": values.parse_user_name,
    "key": parse_text,
    "host_key": parse_host_key,
    "known_hosts": parse_text,
}
_SSH_OPTION = re.compile(r"(?P<name>\w+)(?:\s*=\s*|\s+)(?P<value>.*)")

Hop = Mapping[str, object]
PathResolver = Callable[[object], str | None]


@dataclass(frozen=True, slots=True)
class RouteSpec:
    """An entry of `stressor_routes`. `jumps` is None to inherit the host's."""

    endpoint: Hop
    jumps: tuple[Hop, ...] | None


@dataclass(frozen=True, slots=True)
class ProxyArguments:
    """The ProxyJump, ProxyCommand and -F of Ansible's ssh arguments; None if absent."""

    jumps: tuple[Hop, ...] | None = None
    command: str | None = None
    config_path: str | None = None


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


def parse_proxy_arguments(value: object) -> ProxyArguments:
    """Parse Ansible's ssh arguments.

    Raises ValueError for an option that would change the login, because stressor connects by itself.
    """
    raw = parse_text(value)
    try:
        options = tuple(_split_ssh_options(shlex.split(raw)))
    except ValueError as error:
        raise ValueError(f"`{raw}`: {error}") from error
    others = [text for name, _, text in options if name not in (*PROXY_OPTIONS, "-F", *IGNORED_OPTIONS)]
    if others:
        remedy = "only -J, -F, ProxyJump and ProxyCommand are read here: move it to an ssh_config file"
        raise ValueError(f"`{' '.join(others)}` is not supported: {remedy}")
    config_path = next((argument for name, argument, _ in reversed(options) if name == "-F"), None)
    proxies = [(name, argument) for name, argument, _ in options if name in PROXY_OPTIONS]
    if len(proxies) > 1:
        raise ValueError(f"`{raw}` names jump hosts {len(proxies)} times: give one comma-separated list")
    if not proxies:
        return ProxyArguments(config_path=config_path)
    ((name, argument),) = proxies
    if argument.lower() == "none":
        return ProxyArguments((), config_path=config_path)
    if name == "proxycommand":
        return ProxyArguments(command=argument, config_path=config_path)
    return ProxyArguments(_parse_items("jump", argument.split(","), _parse_hop), config_path=config_path)


def _split_ssh_options(argv: Sequence[str]) -> Iterator[tuple[str, str, str]]:
    """Yield each option's lower-case name or flag, its value and its original text."""
    remaining = list(argv)
    while remaining:
        argument = remaining.pop(0)
        if argument in ("-J", "-F", "-o") and remaining:
            argument += remaining.pop(0)
        flag, value = argument[:2], argument[2:]
        if flag in ("-J", "-F") and value:
            yield "proxyjump" if flag == "-J" else flag, value, argument
        elif flag == "-o" and (option := _SSH_OPTION.fullmatch(value)):
            yield option["name"].lower(), option["value"].strip(), f"-o {value}"
        else:
            yield argument if argument in IGNORED_OPTIONS else "", "", argument


SSH_ARGUMENT_VARIABLES = ("ansible_ssh_common_args", "ansible_ssh_extra_args")


def find_conflicting_variable(variables: Mapping[str, object]) -> tuple[str, str] | None:
    """Return (variable, message) if jump variables disagree, or if the fence check equals the fence command."""
    proxies = {"stressor_jumps": variables["stressor_jumps"]} if "stressor_jumps" in variables else {}
    for name in SSH_ARGUMENT_VARIABLES:
        arguments = variables.get(name)
        if isinstance(arguments, ProxyArguments) and (arguments.command or arguments.jumps is not None):
            proxies[name] = arguments.command or arguments.jumps
    present = list(proxies)
    for name in present[1:]:
        if proxies[name] != proxies[present[0]]:
            return name, f"`{name}` and `{present[0]}` name different jump hosts: keep one of them"
    check = variables.get("stressor_fence_check")
    if check is not None and check == variables.get("stressor_fence"):
        message = "equals the fence command, which a drill would then run: use a read-only command"
        return "stressor_fence_check", f"`stressor_fence_check` {message}"
    return None


ALL_HOST_VARIABLES: Mapping[str, ValueParser] = {
    **values.HOST_VARIABLES,
    "ansible_ssh_common_args": parse_proxy_arguments,
    "ansible_ssh_extra_args": parse_proxy_arguments,
    "stressor_routes": parse_routes,
    "stressor_jumps": parse_jumps,
    "stressor_fence": parse_argv,
    "stressor_fence_check": parse_argv,
    "stressor_ceph_pools": parse_ceph_pools,
}
"""Every host variable that stressor reads, with its parser."""


def _require_list(value: object, example: str) -> list[object]:
    value = require_literal(value)
    if not isinstance(value, list):
        raise ValueError(f"must be a list: [{example}]")
    return value


def _parse_items[T](label: str, items: Iterable[object], parse: Callable[[object], T]) -> tuple[T, ...]:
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
    try:
        destination = parse_ssh_destination(raw)
    except ValueError as error:
        raise ValueError(f"`{raw}` is not a jump host: {error}; use USER@HOST:PORT, or a mapping") from error
    return _parse_hop_mapping(build_jump(destination))


def _parse_hop_mapping(value: Mapping[object, object] | Hop) -> Hop:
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
