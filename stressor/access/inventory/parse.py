"""Parse the plain YAML subset of Ansible inventories into groups, hosts and variables.

Variable precedence is Ansible's: `all`, then groups from the top down (by name within a depth), then the host.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter

from stressor.access.config.yaml_loader import FileError, YamlDocument, YamlPath, did_you_mean

_GROUP_KEYS = ("hosts", "vars", "children")
_RANGE = re.compile(r"\[[^\]]*:[^\]]*\]")
_PORT = re.compile(r"[^:]+:\d+")


@dataclass(frozen=True, slots=True)
class InventoryVariable:
    """A variable's value and its line (0 if unknown)."""

    value: object
    line: int


@dataclass(slots=True)
class InventoryGroup:
    """A group, merged from all of its definitions. `hosts` is an ordered set."""

    name: str
    variables: dict[str, InventoryVariable] = field(default_factory=dict)
    hosts: dict[str, None] = field(default_factory=dict)
    children: list[str] = field(default_factory=list)


@dataclass(slots=True)
class InventoryGroups:
    """All groups and hosts of an inventory.

    `host_lines` holds each host's first line, in order. File-level errors are reported at `top_line`.
    """

    groups: dict[str, InventoryGroup] = field(default_factory=dict)
    group_lines: dict[str, int] = field(default_factory=dict)
    host_vars: dict[str, dict[str, InventoryVariable]] = field(default_factory=dict)
    host_lines: dict[str, int] = field(default_factory=dict)
    errors: list[FileError] = field(default_factory=list)
    top_line: int = 1

    @property
    def global_vars(self) -> Mapping[str, InventoryVariable]:
        return self.groups["all"].variables if "all" in self.groups else {}

    def list_members(self, name: str) -> frozenset[str]:
        """Return the hosts of a group and its descendants; empty for an unknown group."""
        return frozenset[str]().union(*(group.hosts for group in self.list_subgroups((name,))))

    def is_member(self, host: str, names: Iterable[str]) -> bool:
        """Return whether the host is in one of these groups or their descendants."""
        return any(host in group.hosts for group in self.list_subgroups(names))

    def list_subgroups(self, names: Iterable[str]) -> list[InventoryGroup]:
        """Return those of the groups that exist, and their descendants."""
        reachable = _find_reachable(lambda n: self.groups[n].children if n in self.groups else (), names)
        return [self.groups[name] for name in reachable if name in self.groups]

    def merge_variables(self, host: str) -> Mapping[str, InventoryVariable]:
        """Return the host's variables, merged with Ansible's precedence."""
        merged: dict[str, InventoryVariable] = {}
        parents = self._index_parents()
        above = _find_reachable(parents.get, (g.name for g in self.groups.values() if host in g.hosts))
        depths = _measure_depths({name: parents[name] for name in above})
        for name in ("all", *sorted(above - {"all"}, key=lambda n: (depths[n], n))):
            merged.update(self.groups[name].variables if name in self.groups else {})
        merged.update(self.host_vars.get(host, {}))
        return merged

    def find_cycle(self) -> str | None:
        """Return a group that is its own descendant, if there is one."""
        try:
            TopologicalSorter({g.name: g.children for g in self.groups.values()}).prepare()
        except CycleError as error:
            looping = set(error.args[1])
            return next(name for name in self.groups if name in looping)
        return None

    def measure_depth(self) -> int:
        """Return the length of the longest chain of child groups. There must be no cycle."""
        return max(_measure_depths(self._index_parents()).values(), default=0)

    def _index_parents(self) -> dict[str, list[str]]:
        """Return each group's parents, without `all`, which is above every group."""
        parents: dict[str, list[str]] = {name: [] for name in self.groups}
        for group in self.groups.values():
            for child in group.children if group.name != "all" else ():
                parents.setdefault(child, []).append(group.name)
        return parents


def is_range(name: str) -> bool:
    """Return whether Ansible would make several hosts of the name, like `node[1:3]`."""
    return _RANGE.search(name) is not None


def has_port(name: str) -> bool:
    """Return whether Ansible would split the name into host and port, like `node1:2222`."""
    return _PORT.fullmatch(name) is not None


def describe_unsafe_name(name: str) -> str | None:
    """Return why a host must not have this name, or None."""
    if name.lstrip().startswith(("=", "+", "-", "@")):
        first = name.lstrip()[0]
        return f"begins with `{first}`, which spreadsheets read as a formula: begin it with a letter or a digit"
    return None


def read_groups(document: YamlDocument) -> InventoryGroups:
    """Parse a document's groups, collecting structural errors in `errors`."""
    groups = InventoryGroups(errors=list(document.errors))
    parser = _GroupParser(document, groups)
    if isinstance(document.data, dict):
        for name, body in document.data.items():
            parser.parse_group(name, body, (name,))
    else:
        parser.add_error((), "an inventory must be a mapping of groups")
    loop = groups.find_cycle()
    if loop is not None:
        groups.errors.append(FileError(groups.group_lines[loop], f"group `{loop}` is a child of itself"))
        groups.groups.clear()
    return groups


def _find_reachable(get_edges: Callable[[str], Iterable[str] | None], starts: Iterable[str]) -> set[str]:
    """Visits each group once: groups with shared children have exponentially many paths."""
    waiting, seen = list(starts), set[str]()
    while waiting:
        name = waiting.pop()
        if name not in seen:
            seen.add(name)
            waiting += get_edges(name) or ()
    return seen


def _measure_depths(parents: Mapping[str, list[str]]) -> dict[str, int]:
    depths: dict[str, int] = {}
    for name in TopologicalSorter(parents).static_order():
        depths[name] = 1 + max((depths[parent] for parent in parents[name]), default=0)
    return depths


@dataclass(frozen=True, slots=True)
class _GroupParser:
    """Walks a document. Anything unsupported is an error, so that no host is dropped silently."""

    document: YamlDocument
    result: InventoryGroups

    def add_error(self, location: YamlPath, message: str) -> None:
        self.result.errors.append(FileError(self.document.find_line(location), message))

    def parse_group(self, name: str, body: object, location: YamlPath) -> None:
        group = self.result.groups.setdefault(name, InventoryGroup(name))
        self.result.group_lines.setdefault(name, self.document.find_line(location))
        for key, part in self._require_mapping(body, location, f"group `{name}`").items():
            inner = (*location, key)
            match key:
                case "vars":
                    group.variables.update(self._parse_variables(part, inner, f"vars of group `{name}`"))
                case "hosts":
                    self._parse_hosts(group, part, inner)
                case "children":
                    self._parse_children(group, part, inner)
                case _:
                    hint = did_you_mean(key, _GROUP_KEYS)
                    self.add_error(inner, f"unknown key `{key}` in group `{name}`{hint}")

    def _parse_children(self, group: InventoryGroup, part: object, location: YamlPath) -> None:
        for child, body in self._require_mapping(part, location, f"children of `{group.name}`").items():
            if child not in group.children:
                group.children.append(child)
            self.parse_group(child, body, (*location, child))

    def _parse_hosts(self, group: InventoryGroup, part: object, location: YamlPath) -> None:
        for name, body in self._require_mapping(part, location, f"hosts of `{group.name}`").items():
            host_location = (*location, name)
            if is_range(name):
                self.add_error(host_location, f"host range `{name}` is not supported: list each host")
                continue
            if has_port(name):
                self.add_error(host_location, f"port in host name `{name}` is not supported: use `ansible_port`")
                continue
            if "{{" in name or "{%" in name:
                self.add_error(host_location, f"host name `{name}` is a Jinja template: use a literal name")
                continue
            self.result.host_lines.setdefault(name, self.document.find_line(host_location))
            group.hosts[name] = None
            host_vars = self.result.host_vars.setdefault(name, {})
            host_vars.update(self._parse_variables(body, host_location, f"host `{name}`"))

    def _parse_variables(self, part: object, location: YamlPath, label: str) -> dict[str, InventoryVariable]:
        return {
            key: InventoryVariable(value, self.document.find_line((*location, key)))
            for key, value in self._require_mapping(part, location, label).items()
        }

    def _require_mapping(self, part: object, location: YamlPath, label: str) -> dict[str, object]:
        if part is None:
            return {}
        if isinstance(part, dict):
            return part
        self.add_error(location, f"{label} must be a mapping of names to values")
        return {}
