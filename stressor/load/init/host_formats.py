"""Rewrite /etc/hosts and the output of `kubectl get nodes` as host lists. Each line keeps its number."""

import ipaddress
import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from stressor.base.common.text import format_name_list
from stressor.load.init.providers import WINDOWS

_CONTROL_PLANE_ROLES = frozenset({"control-plane", "controlplane", "master"})
_NO_VALUE = "<none>"
_LOCAL_NAME = re.compile(r"localhost|ip6-[a-z]+|broadcasthost")
_COLOUR_CODE = re.compile(r"\x1b\[[0-9;]*m")
"""Wrappers of kubectl, such as kubecolor, colour its table."""


class HostLines(NamedTuple):
    """The lines of a host list. `note` is empty unless they were rewritten from another format."""

    lines: Sequence[str]
    note: str = ""


def convert_host_lines(lines: Sequence[str]) -> HostLines:
    """Recognize another format, or return the lines as they are."""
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
