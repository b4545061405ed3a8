"""How a cluster was set up when a run began, and what of that was otherwise in another run.

Nodes that say the same of a topic are kept together, so that thousands cost little more than their
names. What one of two runs has not recorded is not known, and never a change.
"""

import zlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor import wire

CLUSTER = ""
"""In the place of a node's name: what is said of no single one."""
UNSET = "(not set)"
MOST_SETTINGS = 1000
"""Of one node and topic. Kubelet and API server 1.34 have less than 300 each."""
LONGEST = 200
"""Letters of a name or a value: an image with registry and digest has about 130."""
TOPIC_LETTERS = 128 * 1024
"""Of all settings of a topic. Where nodes differ in more, the rarest kinds are left out."""
MOST_CHANGES = 100
"""Of a topic; further ones are counted."""
NAMED = 9
"""Nodes that a change names; all are counted."""

Settings = tuple[tuple[str, str], ...]
"""Names and values, by name."""


class Topic(StrEnum):
    """What settings are of, in the order in which they are told."""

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
"""Read whole or not at all: what such a list lacks was not set. Of other topics it was not read."""


@wire.names("topic nodes settings")
@dataclass(frozen=True, slots=True)
class Group:
    """Nodes that have the same settings of a topic."""

    topic: Topic
    nodes: tuple[str, ...]
    settings: Settings


Setup = tuple[Group, ...]


@wire.names("topic name before after nodes count")
@dataclass(frozen=True, slots=True)
class Altered:
    """A setting that had another value on `count` nodes, of which `nodes` are the first NAMED; none
    for one of the cluster. `name` is empty where the topic is a single setting."""

    topic: Topic
    name: str
    before: str
    after: str
    nodes: tuple[str, ...]
    count: int


@wire.names("topic nodes count")
@dataclass(frozen=True, slots=True)
class Unrecorded:
    """Only one of the runs knows all of a topic on these nodes; they are told as in Altered."""

    topic: Topic
    nodes: tuple[str, ...]
    count: int


@wire.names("changed more not_known")
@dataclass(frozen=True, slots=True)
class Differences:
    """`more`: topics, and how many changes each has beyond those that are `changed`."""

    changed: tuple[Altered, ...] = ()
    more: tuple[tuple[Topic, int], ...] = ()
    not_known: tuple[Unrecorded, ...] = ()


SAME = Differences()


def settings_of(values: Mapping[str, str]) -> Settings | None:
    """As they are kept. None: they are too many, and a part would look like the whole."""
    if len(values) > MOST_SETTINGS:
        return None
    return tuple(sorted((_short(name), _short(value)) for name, value in values.items()))


def _short(text: str) -> str:
    """Long texts that differ only at their ends still differ."""
    if len(text) <= LONGEST:
        return text
    return f"{text[: LONGEST - 11]}...{zlib.crc32(text.encode('utf-8', 'replace')):08x}"


def bounded(groups: Iterable[Group]) -> Setup:
    """By topic, the largest groups first, as far as TOPIC_LETTERS go."""
    left, kept = dict.fromkeys(Topic, TOPIC_LETTERS), list[Group]()
    for one in sorted(groups, key=lambda one: (one.topic, -len(one.nodes), one.nodes)):
        left[one.topic] -= sum(len(name) + len(value) for name, value in one.settings)
        if left[one.topic] >= 0:
            kept.append(one)
    return tuple(kept)


def written(setup: Setup) -> dict[str, object]:
    """As JSON has it: each node's name once, and in a group its number."""
    names = sorted({node for one in setup for node in one.nodes})
    number = {name: at for at, name in enumerate(names)}
    groups = [
        {"topic": one.topic, "on": [number[n] for n in one.nodes], "settings": dict(one.settings)} for one in setup
    ]
    return {"nodes": names, "groups": groups}


def setup_of(data: object) -> Setup:
    """What `written` has made. A group that is damaged, or of a later program, is left out."""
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
    """Values that became others come before those that came or went, then the commonest first."""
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
"""A setting's name, its value before and after."""


def _compared(
    topic: Topic, old: list[Group], new: list[Group], old_nodes: set[str], new_nodes: set[str]
) -> tuple[dict[_Move, list[str]], set[str]]:
    """What moved on which nodes, and the nodes of both runs of which not all can be said."""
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
    """The values that each setting had on any node. A new node may stand anywhere."""
    found = dict[str, set[str]]()
    for one in () if topic is Topic.HYPERVISOR else groups:
        for name, value in one.settings:
            found.setdefault(name, set()).add(value)
    return found


def _novel(usual: Mapping[str, set[str]], values: Mapping[str, str]) -> Iterator[_Move]:
    """What a new node has that no node had: many clusters are changed by replacing their nodes."""
    for name, value in values.items():
        if name in usual and value not in usual[name]:
            yield name, _short(" and ".join(sorted(usual[name]))), value


def _named(nodes: Iterable[str]) -> tuple[tuple[str, ...], int]:
    names = sorted(set(nodes) - {CLUSTER})
    return tuple(names[:NAMED]), len(names)
