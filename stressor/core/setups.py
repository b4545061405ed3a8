"""Snapshots of a cluster's configuration at the start of a run: parsing, storage, diff and rendering.

Nodes with identical settings for a topic are grouped, so thousands of nodes cost little more than their names. A
setting that only one of two runs recorded is unknown, never a change.
"""

import zlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor import wire

CLUSTER = ""
"""Used in place of a node name for cluster-wide settings."""
UNSET = "(not set)"
MOST_SETTINGS = 1000
"""Per node and topic. The kubelet and API server 1.34 have fewer than 300 each."""
LONGEST = 200
"""Characters in a name or value. An image with registry and digest has about 130."""
TOPIC_LETTERS = 128 * 1024
"""Characters in all settings of a topic. Beyond this, the smallest node groups are dropped."""
MOST_CHANGES = 100
"""Per topic. Further changes are only counted."""
NAMED = 9
"""Nodes that a change lists by name. All are counted."""

Settings = tuple[tuple[str, str], ...]
"""Name and value pairs, sorted by name."""


class Topic(StrEnum):
    """Categories of settings, in report order."""

    CLUSTER = "cluster"
    API_SERVER = "apiserver"
    API_GATES = "apiserver gate"
    ETCD = "etcd"
    KUBELET = "kubelet config"
    IMAGES = "image"
    BOOT = "kernel argument"
    SYSCTL = "sysctl"
    MACHINE = "machine"
    NODE = "node"
    HYPERVISOR = "hypervisor"


WHOLE = frozenset({Topic.API_GATES, Topic.KUBELET, Topic.IMAGES})
"""Topics that are read completely or not at all, so a missing setting is unset rather than unread."""


@wire.names("topic nodes settings")
@dataclass(frozen=True, slots=True)
class Group:
    """Nodes with identical settings for a topic."""

    topic: Topic
    nodes: tuple[str, ...]
    settings: Settings


Setup = tuple[Group, ...]


@wire.names("topic name before after nodes count")
@dataclass(frozen=True, slots=True)
class Altered:
    """A setting that changed on `count` nodes. `nodes` lists the first MAX_NAMED_NODES, and is empty for a cluster-wide
    setting. `name` is empty if the topic is a single setting."""

    topic: Topic
    name: str
    before: str
    after: str
    nodes: tuple[str, ...]
    count: int


@wire.names("topic nodes count")
@dataclass(frozen=True, slots=True)
class Unrecorded:
    """A topic that only one of the two runs recorded completely on these nodes."""

    topic: Topic
    nodes: tuple[str, ...]
    count: int


@wire.names("changed more not_known")
@dataclass(frozen=True, slots=True)
class Differences:
    """The difference between two snapshots. `omitted` counts, per topic, the changes beyond those in `changed`."""

    changed: tuple[Altered, ...] = ()
    more: tuple[tuple[Topic, int], ...] = ()
    not_known: tuple[Unrecorded, ...] = ()


SAME = Differences()


def settings_of(values: Mapping[str, str]) -> Settings | None:
    """Sort and truncate settings. Return None if there are too many, because a subset would look complete."""
    if len(values) > MOST_SETTINGS:
        return None
    return tuple(sorted((_short(name), _short(value)) for name, value in values.items()))


def _short(text: str) -> str:
    """Truncate with a checksum, so that texts that differ only near the end still differ."""
    if len(text) <= LONGEST:
        return text
    return f"{text[: LONGEST - 11]}...{zlib.crc32(text.encode('utf-8', 'replace')):08x}"


def bounded(groups: Iterable[Group]) -> Setup:
    """Keep the largest groups of each topic, up to MAX_TOPIC_LENGTH."""
    left, kept = dict.fromkeys(Topic, TOPIC_LETTERS), list[Group]()
    for one in sorted(groups, key=lambda one: (one.topic, -len(one.nodes), one.nodes)):
        left[one.topic] -= sum(len(name) + len(value) for name, value in one.settings)
        if left[one.topic] >= 0:
            kept.append(one)
    return tuple(kept)


def written(setup: Setup) -> dict[str, object]:
    """Convert to JSON data. Node names are stored once, and groups refer to them by index."""
    names = sorted({node for one in setup for node in one.nodes})
    number = {name: at for at, name in enumerate(names)}
    groups = [
        {"topic": one.topic, "on": [number[n] for n in one.nodes], "settings": dict(one.settings)} for one in setup
    ]
    return {"nodes": names, "groups": groups}


def setup_of(data: object) -> Setup:
    """Read serialized data, skipping groups that are damaged or from a newer version."""
    told = data if isinstance(data, Mapping) else {}
    names, groups = told.get("nodes"), told.get("groups")
    if not isinstance(names, list) or not isinstance(groups, list):
        return ()
    by_number = {at: _short(name) for at, name in enumerate(names) if isinstance(name, str)}
    return bounded(filter(None, (_group(one, by_number) for one in groups)))


def _group(data: object, names: Mapping[int, str]) -> Group | None:
    match data:
        case {"topic": str(topic), "on": list(on), "settings": dict(values)}:
            nodes = tuple(names[at] for at in on if isinstance(at, int) and at in names)
            texts = all(isinstance(value, str) for value in values.values())
            settings = settings_of(values) if texts and topic in tuple(Topic) else None
            return None if settings is None or not nodes else Group(Topic(topic), nodes, settings)
        case _:
            return None


def differences(before: Setup, after: Setup) -> Differences:
    """Compare two snapshots. Changed values sort before added or removed ones, then by node count."""
    changed, more, not_known = list[Altered](), list[tuple[Topic, int]](), list[Unrecorded]()
    old_nodes, new_nodes = ({n for one in setup for n in one.nodes} for setup in (before, after))
    for topic in Topic:
        old, new = ([one for one in setup if one.topic is topic] for setup in (before, after))
        if old == new:
            continue
        moved, unknown = _compared(topic, old, new, old_nodes, new_nodes)
        found = [Altered(topic, *what, *_named(nodes)) for what, nodes in moved.items()]
        found.sort(key=lambda one: (UNSET in (one.before, one.after), -one.count, one.name))
        changed += found[:MOST_CHANGES]
        if len(found) > MOST_CHANGES:
            more.append((topic, len(found) - MOST_CHANGES))
        if unknown or not (old and new):
            not_known.append(Unrecorded(topic, *_named(unknown if old and new else ())))
    return Differences(tuple(changed), tuple(more), tuple(not_known))


_Move = tuple[str, str, str]
"""A setting's name, old value and new value."""


def _compared(
    topic: Topic, old: list[Group], new: list[Group], old_nodes: set[str], new_nodes: set[str]
) -> tuple[dict[_Move, list[str]], set[str]]:
    """Return the nodes affected by each change, and the nodes of both runs whose data is incomplete."""
    was = {node: at for at, one in enumerate(old) for node in one.nodes}
    now = {node for one in new for node in one.nodes}
    unknown = (was.keys() ^ now) & old_nodes & new_nodes
    moved, usual = dict[_Move, list[str]](), _usual(topic, old)
    for group in new:
        values, by_origin = dict(group.settings), dict[int | None, list[str]]()
        for node in set(group.nodes) - unknown:
            by_origin.setdefault(was.get(node), []).append(node)
        for at, nodes in by_origin.items():
            former = values if at is None else dict(old[at].settings)
            if topic not in WHOLE and former.keys() != values.keys():
                unknown.update(nodes)
            for move in _novel(usual, values) if at is None else _moves(topic, former, values):
                moved.setdefault(move, []).extend(nodes)
    return dict(sorted(moved.items())), unknown


def _moves(topic: Topic, old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[_Move]:
    for name in old.keys() | new.keys() if topic in WHOLE else old.keys() & new.keys():
        if old.get(name, UNSET) != new.get(name, UNSET):
            yield name, old.get(name, UNSET), new.get(name, UNSET)


def _usual(topic: Topic, groups: list[Group]) -> dict[str, set[str]]:
    """Return the values that each setting had on any node. Hypervisors are excluded: a new node can land on any."""
    found = dict[str, set[str]]()
    for one in () if topic is Topic.HYPERVISOR else groups:
        for name, value in one.settings:
            found.setdefault(name, set()).add(value)
    return found


def _novel(usual: Mapping[str, set[str]], values: Mapping[str, str]) -> Iterator[_Move]:
    """Yield a new node's values that no earlier node had. Many clusters are reconfigured by replacing nodes."""
    for name, value in values.items():
        if name in usual and value not in usual[name]:
            yield name, _short(" and ".join(sorted(usual[name]))), value


def _named(nodes: Iterable[str]) -> tuple[tuple[str, ...], int]:
    names = sorted(set(nodes) - {CLUSTER})
    return tuple(names[:NAMED]), len(names)
