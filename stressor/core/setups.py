"""Snapshots of a cluster's configuration at the start of a run: parsing, storage, diff and rendering.

Nodes with identical settings for a topic are grouped, so thousands of nodes cost little more than their names. A
setting that only one of two runs recorded is unknown, never a change.
"""

import zlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor import wire

CLUSTER_SCOPE = ""
"""Used in place of a node name for cluster-wide settings."""
UNSET = "(not set)"
MAX_SETTINGS = 1000
"""Per node and topic. The kubelet and API server 1.34 have fewer than 300 each."""
MAX_TEXT_LENGTH = 200
"""Characters in a name or value. An image with registry and digest has about 130."""
MAX_TOPIC_LENGTH = 128 * 1024
"""Characters in all settings of a topic. Beyond this, the smallest node groups are dropped."""
MAX_CHANGES = 100
"""Per topic. Further changes are only counted."""
MAX_NAMED_NODES = 9
"""Nodes that a change lists by name. All are counted."""

Settings = tuple[tuple[str, str], ...]
"""Name and value pairs, sorted by name."""


class ConfigTopic(StrEnum):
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


COMPLETE_TOPICS = frozenset({ConfigTopic.API_GATES, ConfigTopic.KUBELET, ConfigTopic.IMAGES})
"""Topics that are read completely or not at all, so a missing setting is unset rather than unread."""


@wire.names("topic nodes settings")
@dataclass(frozen=True, slots=True)
class SettingsGroup:
    """Nodes with identical settings for a topic."""

    topic: ConfigTopic
    nodes: tuple[str, ...]
    settings: Settings


ConfigSnapshot = tuple[SettingsGroup, ...]


@wire.names("topic name before after nodes count")
@dataclass(frozen=True, slots=True)
class SettingChange:
    """A setting that changed on `count` nodes. `nodes` lists the first MAX_NAMED_NODES, and is empty for a cluster-wide
    setting. `name` is empty if the topic is a single setting."""

    topic: ConfigTopic
    name: str
    before: str
    after: str
    nodes: tuple[str, ...]
    count: int


@wire.names("topic nodes count")
@dataclass(frozen=True, slots=True)
class UnrecordedTopic:
    """A topic that only one of the two runs recorded completely on these nodes."""

    topic: ConfigTopic
    nodes: tuple[str, ...]
    count: int


@wire.names("changed more not_known")
@dataclass(frozen=True, slots=True)
class ConfigDiff:
    """The difference between two snapshots. `omitted` counts, per topic, the changes beyond those in `changed`."""

    changed: tuple[SettingChange, ...] = ()
    omitted: tuple[tuple[ConfigTopic, int], ...] = ()
    unrecorded: tuple[UnrecordedTopic, ...] = ()


NO_CONFIG_CHANGES = ConfigDiff()


def normalize_settings(values: Mapping[str, str]) -> Settings | None:
    """Sort and truncate settings. Return None if there are too many, because a subset would look complete."""
    if len(values) > MAX_SETTINGS:
        return None
    return tuple(sorted((_truncate_text(name), _truncate_text(value)) for name, value in values.items()))


def _truncate_text(text: str) -> str:
    """Truncate with a checksum, so that texts that differ only near the end still differ."""
    if len(text) <= MAX_TEXT_LENGTH:
        return text
    return f"{text[: MAX_TEXT_LENGTH - 11]}...{zlib.crc32(text.encode('utf-8', 'replace')):08x}"


def limit_snapshot_size(groups: Iterable[SettingsGroup]) -> ConfigSnapshot:
    """Keep the largest groups of each topic, up to MAX_TOPIC_LENGTH."""
    budget, retained = dict.fromkeys(ConfigTopic, MAX_TOPIC_LENGTH), list[SettingsGroup]()
    for group in sorted(groups, key=lambda group: (group.topic, -len(group.nodes), group.nodes)):
        budget[group.topic] -= sum(len(name) + len(value) for name, value in group.settings)
        if budget[group.topic] >= 0:
            retained.append(group)
    return tuple(retained)


def serialize_snapshot(snapshot: ConfigSnapshot) -> dict[str, object]:
    """Convert to JSON data. Node names are stored once, and groups refer to them by index."""
    names = sorted({node for group in snapshot for node in group.nodes})
    index_by_name = {name: index for index, name in enumerate(names)}
    groups = [
        {"topic": group.topic, "on": [index_by_name[n] for n in group.nodes], "settings": dict(group.settings)}
        for group in snapshot
    ]
    return {"nodes": names, "groups": groups}


def deserialize_snapshot(data: object) -> ConfigSnapshot:
    """Read serialized data, skipping groups that are damaged or from a newer version."""
    document = data if isinstance(data, Mapping) else {}
    names, groups = document.get("nodes"), document.get("groups")
    if not isinstance(names, list) or not isinstance(groups, list):
        return ()
    names_by_index = {index: _truncate_text(name) for index, name in enumerate(names) if isinstance(name, str)}
    return limit_snapshot_size(filter(None, (_deserialize_group(group, names_by_index) for group in groups)))


def _deserialize_group(data: object, names: Mapping[int, str]) -> SettingsGroup | None:
    match data:
        case {"topic": str(topic), "on": list(on), "settings": dict(values)}:
            nodes = tuple(names[index] for index in on if isinstance(index, int) and index in names)
            all_strings = all(isinstance(value, str) for value in values.values())
            settings = normalize_settings(values) if all_strings and topic in tuple(ConfigTopic) else None
            return None if settings is None or not nodes else SettingsGroup(ConfigTopic(topic), nodes, settings)
        case _:
            return None


def diff_snapshots(before: ConfigSnapshot, after: ConfigSnapshot) -> ConfigDiff:
    """Compare two snapshots. Changed values sort before added or removed ones, then by node count."""
    changed, omitted, unrecorded = list[SettingChange](), list[tuple[ConfigTopic, int]](), list[UnrecordedTopic]()
    old_nodes, new_nodes = ({n for group in snapshot for n in group.nodes} for snapshot in (before, after))
    for topic in ConfigTopic:
        old, new = ([group for group in snapshot if group.topic is topic] for snapshot in (before, after))
        if old == new:
            continue
        nodes_by_change, unknown = _diff_topic(topic, old, new, old_nodes, new_nodes)
        changes = [SettingChange(topic, *change, *_summarize_nodes(nodes)) for change, nodes in nodes_by_change.items()]
        changes.sort(key=lambda change: (UNSET in (change.before, change.after), -change.count, change.name))
        changed += changes[:MAX_CHANGES]
        if len(changes) > MAX_CHANGES:
            omitted.append((topic, len(changes) - MAX_CHANGES))
        if unknown or not (old and new):
            unrecorded.append(UnrecordedTopic(topic, *_summarize_nodes(unknown if old and new else ())))
    return ConfigDiff(tuple(changed), tuple(omitted), tuple(unrecorded))


_ValueChange = tuple[str, str, str]
"""A setting's name, old value and new value."""


def _diff_topic(
    topic: ConfigTopic, old: list[SettingsGroup], new: list[SettingsGroup], old_nodes: set[str], new_nodes: set[str]
) -> tuple[dict[_ValueChange, list[str]], set[str]]:
    """Return the nodes affected by each change, and the nodes of both runs whose data is incomplete."""
    old_group_index = {node: index for index, group in enumerate(old) for node in group.nodes}
    recorded_nodes = {node for group in new for node in group.nodes}
    unknown = (old_group_index.keys() ^ recorded_nodes) & old_nodes & new_nodes
    nodes_by_change, old_values = dict[_ValueChange, list[str]](), _collect_values(topic, old)
    for group in new:
        values, by_origin = dict(group.settings), dict[int | None, list[str]]()
        for node in set(group.nodes) - unknown:
            by_origin.setdefault(old_group_index.get(node), []).append(node)
        for index, nodes in by_origin.items():
            former = values if index is None else dict(old[index].settings)
            if topic not in COMPLETE_TOPICS and former.keys() != values.keys():
                unknown.update(nodes)
            for change in (
                _find_new_values(old_values, values) if index is None else _diff_values(topic, former, values)
            ):
                nodes_by_change.setdefault(change, []).extend(nodes)
    return dict(sorted(nodes_by_change.items())), unknown


def _diff_values(topic: ConfigTopic, old: Mapping[str, str], new: Mapping[str, str]) -> Iterator[_ValueChange]:
    for name in old.keys() | new.keys() if topic in COMPLETE_TOPICS else old.keys() & new.keys():
        if old.get(name, UNSET) != new.get(name, UNSET):
            yield name, old.get(name, UNSET), new.get(name, UNSET)


def _collect_values(topic: ConfigTopic, groups: list[SettingsGroup]) -> dict[str, set[str]]:
    """Return the values that each setting had on any node. Hypervisors are excluded: a new node can land on any."""
    values = dict[str, set[str]]()
    for group in () if topic is ConfigTopic.HYPERVISOR else groups:
        for name, value in group.settings:
            values.setdefault(name, set()).add(value)
    return values


def _find_new_values(old_values: Mapping[str, set[str]], values: Mapping[str, str]) -> Iterator[_ValueChange]:
    """Yield a new node's values that no earlier node had. Many clusters are reconfigured by replacing nodes."""
    for name, value in values.items():
        if name in old_values and value not in old_values[name]:
            yield name, _truncate_text(" and ".join(sorted(old_values[name]))), value


def _summarize_nodes(nodes: Iterable[str]) -> tuple[tuple[str, ...], int]:
    names = sorted(set(nodes) - {CLUSTER_SCOPE})
    return tuple(names[:MAX_NAMED_NODES]), len(names)
