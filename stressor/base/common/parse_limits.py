"""Limits on JSON and YAML from users: size, nesting depth and alias expansion."""

import gc
import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

import yaml

from stressor.base.errors import ConfigError

MAX_CHARACTERS = 16 * 2**20
"""With aliases expanded. The same as the size limit of a file."""
MAX_DEPTH = 100
"""Levels of nesting. PyYAML's parse time grows with the square of the depth."""
MAX_NODES = 500_000
"""YAML keys, values and collections, with aliases expanded: 5,000 hosts of 49 variables each."""

Events = Iterable[yaml.Event]


def parse_json(text: str | bytes, **options: Any) -> Any:
    """`json.loads` with the depth limit. Raises ValueError."""
    too_deep = f"nested too deeply: the limit is {MAX_DEPTH} levels"
    try:
        data = json.loads(text, **options)
    except RecursionError as error:
        raise ValueError(too_deep) from error
    level = [data] if isinstance(data, dict | list) else []
    for _ in range(MAX_DEPTH):
        level = [
            child
            for parent in level
            for child in (parent.values() if isinstance(parent, dict) else parent)
            if isinstance(child, dict | list)
        ]
        if not level:
            return data
    raise ValueError(too_deep)


@dataclass(slots=True)
class YamlSize:
    """The size of a YAML value with every alias replaced by the value that it refers to."""

    nodes: int = 0
    characters: int = 0
    depth: int = 0


def check_yaml(name: str, text: str, inspect: Callable[[Events], Events] = iter) -> YamlSize:
    """Raise ConfigError if the YAML exceeds a limit. Aliases are counted, never expanded.

    The parser's events pass through `inspect`, which may enforce further limits.
    Text that is not YAML passes with size 0: the caller's own parser reports the syntax error.
    """
    # libyaml is much faster, but rejects a few documents that the Python parser accepts.
    for loader in (getattr(yaml, "CSafeLoader", yaml.SafeLoader), yaml.SafeLoader):
        try:
            return _measure_events(name, inspect(yaml.parse(text, Loader=loader)))
        except yaml.YAMLError, UnicodeError:
            continue
    return YamlSize()


def compose_yaml(text: str) -> yaml.Node | None:
    """Return the node tree of text that passed `check_yaml`; None if it is empty or libyaml rejects it."""
    # Garbage collection would take two thirds of the time for a large file, and free nothing.
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
        root: yaml.Node | None = yaml.compose(text, Loader=loader)
    except yaml.YAMLError, UnicodeError:
        return None
    finally:
        if was_enabled:
            gc.enable()
    return root


def _measure_events(name: str, events: Events) -> YamlSize:
    nodes = characters = 0
    anchors: dict[str | None, YamlSize | None] = {}
    # For each open collection: its anchor, the totals at its start, and its deepest child.
    parents: list[tuple[str | None, YamlSize]] = [(None, YamlSize())]
    for event in events:
        depth = 0
        if isinstance(event, yaml.ScalarEvent):
            nodes, characters = nodes + 1, characters + len(event.value)
            if event.anchor:
                anchors[event.anchor] = YamlSize(1, len(event.value))
        elif isinstance(event, yaml.CollectionStartEvent):
            parents.append((event.anchor, YamlSize(nodes, characters)))
            anchors[event.anchor] = None
            nodes += 1
        elif isinstance(event, yaml.CollectionEndEvent):
            anchor, start = parents.pop()
            depth = start.depth + 1
            anchors[anchor] = YamlSize(nodes - start.nodes, characters - start.characters, depth)
        elif isinstance(event, yaml.AliasEvent):
            size = anchors.get(event.anchor, YamlSize())
            if size is None:
                problem = f"nested too deeply: alias `*{event.anchor}` is inside its own anchor"
                raise _limit_error(name, event, problem)
            nodes, characters, depth = nodes + size.nodes, characters + size.characters, size.depth
        if depth:
            parents[-1][1].depth = max(parents[-1][1].depth, depth)
        total_depth = len(parents) - 1 + depth
        if nodes > MAX_NODES or characters > MAX_CHARACTERS or total_depth > MAX_DEPTH:
            raise _limit_error(name, event, _describe_excess(nodes, characters))
    return YamlSize(nodes, characters, parents[0][1].depth)


def _describe_excess(nodes: int, characters: int) -> str:
    if nodes > MAX_NODES:
        return (
            f"has {nodes:,} values up to here, with aliases expanded; the limit is {MAX_NODES:,}: "
            "remove values or nested aliases"
        )
    if characters > MAX_CHARACTERS:
        return f"is larger than {MAX_CHARACTERS >> 20} MiB with aliases expanded: use fewer aliases"
    return f"nested too deeply to be read: the limit is {MAX_DEPTH} levels"


def _limit_error(name: str, event: yaml.Event, problem: str) -> ConfigError:
    line = event.start_mark.line + 1 if event.start_mark else 1
    return ConfigError((f"{name}:{line}: {problem}",))
