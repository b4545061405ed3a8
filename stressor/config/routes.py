"""Fallback routes and jump hosts.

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
    Reader,
    Several,
    address,
    host_key,
    plain,
    plain_name,
    port,
    text,
    told,
)
from stressor.config.yamlfile import did_you_mean
from stressor.model import Route

_HOP: Mapping[str, Reader] = {
    "address": address,
    "port": port,
    "user": values.user_name,
    "key": text,
    "host_key": host_key,
    "known_hosts": text,
}
_JUMP = re.compile(
    r"(?:ssh://)?(?:(?P<user>[^@\s]+)@)?(?:\[(?P<six>[^\]]+)\]|(?P<four>[^:@\s]+))"
    r"(?::(?P<port>\d+))?"
)
_OPTION = re.compile(r"(?P<name>\w+)(?:\s*=\s*|\s+)(?P<value>.*)")

Hop = Mapping[str, object]
PathOf = Callable[[object], str | None]
T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Way:
    """An entry of `stressor_routes`. `jumps` is None to inherit the host's."""

    end: Hop
    jumps: tuple[Hop, ...] | None


@dataclass(frozen=True, slots=True)
class CephPools:
    """`stressor_ceph_pools`: the pools that take the writes of load and etcd, and the rest."""

    data: tuple[str, ...] = ()
    secondary: tuple[str, ...] = ()


def ways(value: object) -> tuple[Way, ...]:
    """Parse `stressor_routes`. Raises ValueError with every error."""
    return _each("route", _items(value, "{address: 10.0.1.7, user: rescue}"), _way)


def hops(value: object) -> tuple[Hop, ...]:
    """Parse `stressor_jumps`, outermost first. Raises ValueError with every error."""
    return _each("jump", _items(value, "ops@192.0.2.1:22"), _hop)


def words(value: object) -> tuple[str, ...]:
    """Parse a command given as a list. Raises ValueError with every error."""
    if isinstance(value, str):
        raise ValueError(f"must be a list of arguments, because no shell is used: [{_as_list(value)}]")
    found = _each("argument", _items(value, "openstack, server, stop, node1"), text)
    if not found:
        raise ValueError("is empty: name the command, or leave it out")
    return found


def pools(value: object) -> CephPools:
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
            raise Several([f"{key}: {message}" for message in told(error)]) from error
    if "data" not in names:
        raise ValueError("needs `data`, the pools that take writes: {data: [vms], parents: [images]}")
    data = names.pop("data")
    return CephPools(data, tuple(pool for group in names.values() for pool in group))


def _read_pool_names(value: object) -> tuple[str, ...]:
    names = _each("pool", _items(value, "vms, volumes"), plain_name)
    if not names:
        raise ValueError("is empty: name the pools, or leave it out")
    return names


def _as_list(command: str) -> str:
    try:
        return ", ".join(shlex.split(command))
    except ValueError:
        return command


def proxy_jump(value: object) -> tuple[Hop, ...]:
    """Parse ssh arguments that hold only a ProxyJump.

    Raises ValueError for any other option, because stressor connects by itself and would ignore it.
    """
    given = text(value)
    try:
        options = tuple(_options(shlex.split(given)))
    except ValueError as error:
        raise ValueError(f"`{given}`: {error}") from error
    lists = [jumps for jumps, _ in options if jumps is not None]
    others = [words for jumps, words in options if jumps is None]
    if others:
        how = "only -J or -o ProxyJump is read here: use stressor_jumps and the ansible_* variables"
        raise ValueError(f"`{' '.join(others)}` is not supported: {how}")
    if len(lists) != 1:
        raise ValueError(f"`{given}` names jump hosts {len(lists)} times: give one comma-separated list")
    if lists[0].lower() == "none":
        return ()
    return _each("jump", lists[0].split(","), _hop)


def _options(words: Sequence[str]) -> Iterator[tuple[str | None, str]]:
    """Yield each option's jump hosts (None for other options) and its original text."""
    left = list(words)
    while left:
        word = left.pop(0)
        if word in ("-J", "-o") and left:
            word += left.pop(0)
        option = _OPTION.fullmatch(word.removeprefix("-o"))
        if word.startswith("-J") and len(word) > 2:
            yield word[2:], word
        elif word.startswith("-o") and option and option["name"].lower() == "proxyjump":
            yield option["value"].strip(), word
        else:
            yield None, f"{word[:2]} {word[2:]}" if word.startswith("-o") else word


_JUMPS = ("stressor_jumps", "ansible_ssh_common_args", "ansible_ssh_extra_args")


def jumps_of(found: Mapping[str, object]) -> object:
    """Return a host's jumps from whichever variable sets them."""
    return next((found[name] for name in _JUMPS if name in found), ())


def contradiction(found: Mapping[str, object]) -> tuple[str, str] | None:
    """Return (variable, message) if jump variables disagree, or if the fence check equals the fence command."""
    given = [name for name in _JUMPS if name in found]
    for name in given[1:]:
        if found[name] != found[given[0]]:
            return name, f"`{name}` and `{given[0]}` name different jump hosts: keep one of them"
    check = found.get("stressor_fence_check")
    if check is not None and check == found.get("stressor_fence"):
        message = "equals the fence command, which a drill would then run: use a read-only command"
        return "stressor_fence_check", f"`stressor_fence_check` {message}"
    return None


HOST_VARIABLES: Mapping[str, Reader] = {
    **values.HOST_VARIABLES,
    "ansible_ssh_common_args": proxy_jump,
    "ansible_ssh_extra_args": proxy_jump,
    "stressor_routes": ways,
    "stressor_jumps": hops,
    "stressor_fence": words,
    "stressor_fence_check": words,
    "stressor_ceph_pools": pools,
}
"""Every host variable that stressor reads, with its parser."""


def route(end: Hop, default: Route, path_of: PathOf, jumps: Iterable[Route]) -> Route:
    """Convert a hop to a route. Omitted fields come from `default`, except the pinned host key."""
    found_port = end.get("port", default.port)
    known = path_of(end["known_hosts"]) if "known_hosts" in end else default.known_hosts_path
    return Route(
        address=str(end.get("address", default.address)),
        port=found_port if isinstance(found_port, int) else default.port,
        user=str(end.get("user", default.user)),
        key_path=path_of(end["key"]) if "key" in end else default.key_path,
        host_key=str(end["host_key"]) if "host_key" in end else None,
        known_hosts_path=known,
        jumps=tuple(jumps),
    )


def _items(value: object, example: str) -> list[object]:
    value = plain(value)
    if not isinstance(value, list):
        raise ValueError(f"must be a list: [{example}]")
    return value


def _each(what: str, items: Iterable[object], read: Callable[[object], T]) -> tuple[T, ...]:
    """Parse every item. Raises ValueError with all errors, each prefixed with its item number."""
    found, wrong = list[T](), list[str]()
    for number, item in enumerate(items, 1):
        try:
            found.append(read(item))
        except ValueError as error:
            wrong += (f"{what} {number}: {one}" for one in told(error))
    if wrong:
        raise Several(wrong)
    return tuple(found)


def _way(value: object) -> Way:
    if not isinstance(value, Mapping):
        raise ValueError("each route must be a mapping: {address: 10.0.1.7, user: rescue}")
    rest = {key: one for key, one in value.items() if key != "jumps"}
    wrong, end, jumps = list[str](), dict[str, object](), None
    try:
        end = dict(_mapping(rest))
    except ValueError as error:
        wrong += told(error)
    try:
        jumps = hops(value["jumps"]) if "jumps" in value else None
    except ValueError as error:
        wrong += told(error)
    if wrong:
        raise Several(wrong)
    return Way(end, jumps)


def _hop(value: object) -> Hop:
    if isinstance(value, Mapping):
        return _mapping(value)
    given = text(value)
    match = _JUMP.fullmatch(given)
    if match is None:
        raise ValueError(f"`{given}` is not a jump host: use USER@IP:PORT, or a mapping")
    named = {"address": match["six"] or match["four"], "user": match["user"], "port": match["port"]}
    return _mapping({key: one for key, one in named.items() if one is not None})


def _mapping(value: Mapping[object, object]) -> Hop:
    found, wrong = dict[str, object](), list[str]()
    for key, one in value.items():
        name = str(key)
        if name not in _HOP:
            wrong.append(f"unknown key `{name}`{did_you_mean(name, _HOP)}: use {', '.join(_HOP)}")
            continue
        try:
            found[name] = _HOP[name](one)
        except ValueError as error:
            wrong += (f"{name}: {message}" for message in told(error))
    if "address" not in value:
        wrong.append("a route or jump needs an `address`")
    if wrong:
        raise Several(wrong)
    return found
