"""An outline of an inventory as it is written: groups, host patterns and variable assignments.

It is made before Ansible runs, so that the limits hold before ranges, aliases and group variables
are expanded. It also has the assignments that Ansible would apply to no host. Syntax errors are
left to the reader that follows.
"""

import re
import string
import tomllib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import yaml

from stressor.access.inventory.files import OTHER_SUFFIXES, YAML_SUFFIXES, InventoryFile, read_inventory_files
from stressor.access.inventory.parse import InventoryGroup, InventoryGroups
from stressor.base.common import parse_limits
from stressor.base.errors import ConfigError

MAX_HOSTS = 10_000
"""Twice the largest cluster that Kubernetes supports."""
MAX_MERGED_VALUES = 10_000_000
"""Ansible lists a group's variables once for each of its hosts."""

_SECTION = re.compile(r"\[([^:\]\s]+)(?::(\w+))?\]\s*(?:#.*)?")
_RANGE = re.compile(r"\[([A-Za-z]|\d*):([A-Za-z]|\d+)(?::(\d+))?\]")
_TOML_KEY_PART = r"""[ \t]*+(?:[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+')[ \t]*+\."""
_DEEP_TOML_KEY = re.compile(rf"(?m)(?:^|[\[{{,])(?:{_TOML_KEY_PART}){{{parse_limits.MAX_DEPTH}}}")
"""tomllib's time and memory grow with the square of a dotted key's length."""
_WRAPPERS = ("all", "vars", "stressor")
"""Keys under which a variable ends up when it is indented too far."""


@dataclass(frozen=True, slots=True)
class Assignment:
    """A variable as written. `value` is None unless it is a scalar without a tag. `owner` is the
    group or host. `nested`: it is inside a mapping that Ansible reads as one variable's value."""

    name: str
    value: str | None
    owner: str
    file: InventoryFile
    line: int
    nested: bool = False
    in_ini_vars: bool = False


@dataclass(slots=True)
class InventoryOutline:
    """The hosts of `groups` are patterns such as `node[1:9]`; `hosts` has how many each names."""

    groups: InventoryGroups = field(default_factory=InventoryGroups)
    hosts: dict[str, int] = field(default_factory=dict)
    assignments: list[Assignment] = field(default_factory=list)
    host_count: int = 0
    values_by_group: Counter[str] = field(default_factory=Counter)

    def add_group(self, name: str) -> InventoryGroup:
        return self.groups.groups.setdefault(name, InventoryGroup(name))

    def add_host(self, group: str, pattern: str, location: str) -> None:
        self.add_group(group).hosts[pattern] = None
        if pattern in self.hosts:
            return
        self.hosts[pattern] = count_hosts(pattern)
        self.host_count += self.hosts[pattern]
        if self.host_count > MAX_HOSTS:
            problem = f"with `{pattern[:80]}` the inventory has more than {MAX_HOSTS:,} hosts"
            raise ConfigError((f"{location}: {problem}: narrow the range, or remove hosts",))


def outline_inventory(path: Path, folders: tuple[Path, ...]) -> InventoryOutline:
    """Outline the inventory at `path` and the variable files in `folders`.

    Raises ConfigError at the first limit that is exceeded.
    """
    outline, nodes = InventoryOutline(), 0
    for file in read_inventory_files(path, folders):
        if file.text.startswith("$ANSIBLE_VAULT;"):
            continue
        size = parse_limits.YamlSize()
        if file.path.suffix not in OTHER_SUFFIXES:
            inspect = iter if file.vars_folder else partial(_limit_hosts, file.path)
            size = parse_limits.check_yaml(str(file.path), file.text, inspect)
        nodes += size.nodes if size.depth else file.text.count("\n")
        nodes += file.text.count(",") if file.path.suffix == ".toml" else 0
        if nodes > parse_limits.MAX_NODES:
            problem = f"the inventory has more than {parse_limits.MAX_NODES:,} values with this file"
            raise ConfigError((f"{file.path}: {problem}: remove unused variables",))
        root = parse_limits.compose_yaml(file.text) if size.depth else None
        _outline_file(outline, file, root, size.nodes)
    _check_expansion(path, outline)
    return outline


def count_hosts(pattern: str) -> int:
    """Count the names that Ansible expands from a pattern such as `rack[a:c]-node[01:40:2]`. Counting
    stops above MAX_HOSTS."""
    count = 1
    for match in _RANGE.finditer(pattern):
        count *= _count_range(*match.groups())
        if count > MAX_HOSTS:
            break
    return count


def _count_range(first: str, last: str, step: str | None) -> int:
    if max(len(first), len(last), len(step or "")) > 18:
        return MAX_HOSTS + 1
    start, end = (string.ascii_letters.index(bound) if bound.isalpha() else int(bound or 0) for bound in (first, last))
    return max(1, (end - start) // max(1, int(step or 1)) + 1)


def _limit_hosts(path: Path, events: parse_limits.Events) -> parse_limits.Events:
    """Count hosts while the file is parsed: a large one takes seconds to compose."""
    counted = InventoryOutline()
    # For each open mapping, the key whose value is being read; None while a key is expected.
    keys: list[str | None] = []
    for event in events:
        yield event
        if isinstance(event, yaml.CollectionStartEvent):
            keys.append(None)
        elif isinstance(event, yaml.CollectionEndEvent):
            keys[-2:] = [None] if len(keys) > 1 else []
        elif keys and keys[-1] is not None:
            keys[-1] = None
        elif keys:
            keys[-1] = name = str(getattr(event, "value", ""))
            is_host = len(keys) % 2 and keys[-2:-1] == ["hosts"] and name not in ("", "<<")
            if is_host and all(key == "children" for key in keys[1:-2:2]) and event.start_mark:
                counted.add_host("all", name, f"{path}:{event.start_mark.line + 1}")


def _check_expansion(path: Path, outline: InventoryOutline) -> None:
    if outline.groups.find_cycle() is None and outline.groups.measure_depth() > parse_limits.MAX_DEPTH:
        limit = f"the limit is {parse_limits.MAX_DEPTH} levels"
        raise ConfigError((f"{path}: groups are nested too deeply: {limit}",))
    merged = 0
    for group, values in outline.values_by_group.items():
        patterns = outline.hosts if group == "all" else outline.groups.list_members(group)
        merged += values * sum(outline.hosts[pattern] for pattern in patterns)
        if merged > MAX_MERGED_VALUES:
            problem = f"group variables come to {merged:,} values over all hosts"
            remedy = f"the limit is {MAX_MERGED_VALUES:,}: shorten those of group `{group}`"
            raise ConfigError((f"{path}: {problem}; {remedy}",))


def _outline_file(outline: InventoryOutline, file: InventoryFile, root: yaml.Node | None, nodes: int) -> None:
    if file.vars_folder is not None:
        if root is None:
            _outline_ini(outline, file, file.owner, "unread")
        outline.assignments += _list_assignments(file, file.owner, root)
        if file.vars_folder.name == "group_vars":
            outline.values_by_group[file.owner] += nodes
    elif isinstance(root, yaml.MappingNode):
        for key, body in _list_pairs(root):
            _outline_yaml_group(outline, file, key.value, body)
    elif file.path.suffix == ".toml":
        _outline_toml(outline, file)
    elif file.has_byte_order_mark and file.path.suffix not in YAML_SUFFIXES:
        problem = "has a byte order mark, which Ansible cannot read in an INI inventory"
        raise ConfigError((f"{file.path}:1: {problem}: save it as UTF-8 without one",))
    else:
        _outline_ini(outline, file, "ungrouped", "hosts")


def _list_pairs(node: yaml.Node | None) -> Iterator[tuple[yaml.Node, yaml.Node]]:
    """Yield the entries of a mapping, with merge keys resolved."""
    for key, value in node.value if isinstance(node, yaml.MappingNode) else ():
        if key.value == "<<":
            for merged in value.value if isinstance(value, yaml.SequenceNode) else (value,):
                yield from _list_pairs(merged)
        elif isinstance(key, yaml.ScalarNode):
            yield key, value


def _list_names(node: yaml.Node) -> Iterator[tuple[yaml.Node, yaml.Node | None]]:
    """Yield the entries of `hosts` or `children`, where Ansible also accepts a single name."""
    if isinstance(node, yaml.ScalarNode) and node.tag.endswith(":str"):
        yield node, None
    yield from _list_pairs(node)


def _list_assignments(
    file: InventoryFile, owner: str, node: yaml.Node | None, nested: bool = False
) -> Iterator[Assignment]:
    for key, value in _list_pairs(node):
        plain = isinstance(value, yaml.ScalarNode) and not value.tag.startswith("!")
        line = key.start_mark.line + 1
        yield Assignment(key.value, value.value if plain else None, owner, file, line, nested)
        if key.value.lower() in _WRAPPERS:
            yield from _list_assignments(file, owner, value, nested=True)


def _count_nodes(node: yaml.Node) -> int:
    if isinstance(node, yaml.MappingNode):
        return 1 + sum(1 + _count_nodes(value) for _, value in node.value)
    return 1 + sum(map(_count_nodes, node.value)) if isinstance(node, yaml.SequenceNode) else 1


def _outline_yaml_group(outline: InventoryOutline, file: InventoryFile, name: str, body: yaml.Node | None) -> None:
    group = outline.add_group(name)
    for key, part in _list_pairs(body):
        if key.value == "vars":
            outline.assignments += _list_assignments(file, name, part)
            outline.values_by_group[name] += _count_nodes(part)
        elif key.value == "hosts":
            for host, variables in _list_names(part):
                outline.add_host(name, host.value, f"{file.path}:{host.start_mark.line + 1}")
                outline.assignments += _list_assignments(file, host.value, variables)
        elif key.value == "children":
            for child, child_body in _list_names(part):
                group.children.append(child.value)
                _outline_yaml_group(outline, file, child.value, child_body)


def _outline_ini(outline: InventoryOutline, file: InventoryFile, group: str, kind: str) -> None:
    for number, line in enumerate(map(str.strip, file.text.splitlines()), start=1):
        if not line or line.startswith(("#", ";")):
            continue
        if kind != "unread" and (section := _SECTION.fullmatch(line)):
            group, kind = outline.add_group(section[1]).name, section[2] or "hosts"
        elif kind == "hosts":
            outline.add_host(group, line.split()[0], f"{file.path}:{number}")
        elif kind == "children":
            outline.add_group(group).children.append(line.split()[0])
        elif "=" in line:
            name, _, value = map(str.strip, line.partition("="))
            assignment = Assignment(name, value, group, file, number, in_ini_vars=kind == "vars")
            outline.assignments.append(assignment)
            outline.values_by_group[group] += 2 + value.count(",")


def _outline_toml(outline: InventoryOutline, file: InventoryFile) -> None:
    if deep_key := _DEEP_TOML_KEY.search(file.text):
        line = file.text.count("\n", 0, deep_key.start()) + 1
        limit = f"the limit is {parse_limits.MAX_DEPTH} levels"
        raise ConfigError((f"{file.path}:{line}: nested too deeply to be read: {limit}",))
    try:
        groups = tomllib.loads(file.text)
    except ValueError, RecursionError:
        return
    for group, body in groups.items():
        tables: dict[str, Any] = body if isinstance(body, dict) else {}
        hosts = tables["hosts"] if isinstance(tables.get("hosts"), dict) else {}
        variables = tables["vars"] if isinstance(tables.get("vars"), dict) else {}
        outline.add_group(group)
        for pattern in hosts:
            outline.add_host(group, pattern, str(file.path))
        for name, value in variables.items():
            outline.assignments.append(Assignment(name, str(value), group, file, 0))
