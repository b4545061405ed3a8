"""Snapshots of a cluster's configuration at the start of a run: parsing, storage, diff and rendering.

Nodes with identical settings for a topic are grouped, so thousands of nodes cost little more than their names. A
setting that only one of two runs recorded is unknown, never a change.

The parsers omit secrets and values that vary by day or by node, and return None for unknown. Rendered lines contain
untrusted text.
"""

import json
import re
import zlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire
from stressor.base.common.framing import ScriptFacts
from stressor.engine.signals import etcd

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
    KUBELET_FLAGS = "kubelet flag"
    IMAGES = "image"
    LOAD_TOOLS = "load tool"
    BOOT = "kernel argument"
    SYSCTL = "sysctl"
    MACHINE = "machine"
    NODE = "node"
    HYPERVISOR = "hypervisor"


COMPLETE_TOPICS = frozenset({ConfigTopic.API_GATES, ConfigTopic.KUBELET, ConfigTopic.KUBELET_FLAGS, ConfigTopic.IMAGES})
"""Topics that are read completely or not at all, so a missing setting is unset rather than unread."""


@wire.names()
@dataclass(frozen=True, slots=True)
class SettingsGroup:
    """Nodes with identical settings for a topic."""

    topic: ConfigTopic
    nodes: tuple[str, ...]
    settings: Settings


ConfigSnapshot = tuple[SettingsGroup, ...]


@wire.names()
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


@wire.names()
@dataclass(frozen=True, slots=True)
class UnrecordedTopic:
    """A topic that only one of the two runs recorded completely on these nodes."""

    topic: ConfigTopic
    nodes: tuple[str, ...]
    count: int


@wire.names(renamed={"omitted": "more", "unrecorded": "not_known"})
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


SYSCTLS = (
    "fs.aio-max-nr",
    "fs.inotify.max_user_instances",
    "kernel.numa_balancing",
    "kernel.pid_max",
    "kernel.sched_autogroup_enabled",
    "kernel.sched_cfs_bandwidth_slice_us",
    "kernel.sched_rt_runtime_us",
    "kernel.sched_schedstats",
    "net.core.default_qdisc",
    "net.core.netdev_max_backlog",
    "net.core.rmem_max",
    "net.core.somaxconn",
    "net.core.wmem_max",
    "net.ipv4.tcp_congestion_control",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_wmem",
    "net.netfilter.nf_conntrack_max",
    "vm.dirty_background_bytes",
    "vm.dirty_background_ratio",
    "vm.dirty_bytes",
    "vm.dirty_expire_centisecs",
    "vm.dirty_ratio",
    "vm.max_map_count",
    "vm.nr_hugepages",
    "vm.overcommit_memory",
    "vm.swappiness",
    "vm.vfs_cache_pressure",
    "vm.watermark_scale_factor",
    "vm.zone_reclaim_mode",
)
"""Excludes sysctls that depend on free memory at boot, such as fs.file-max."""
KERNEL_ARGUMENTS = (
    *("audit", "selinux", "apparmor", "psi", "preempt", "hugepages", "transparent_hugepage"),
    *("cgroup_disable", "cgroup_enable", "cgroup_no_v1", "systemd.unified_cgroup_hierarchy"),
    *("isolcpus", "nohz", "nohz_full", "rcu_nocbs", "nosmt", "maxcpus", "mem", "idle"),
    *("intel_idle.max_cstate", "processor.max_cstate", "intel_pstate", "amd_pstate"),
    *("mitigations", "nopti", "pti", "spectre_v2", "init_on_alloc", "init_on_free"),
    *("iommu", "intel_iommu", "amd_iommu"),
)
"""Other kernel arguments name disks and images, and may contain passwords."""
_MACHINE_FILES = {
    "/sys/devices/system/cpu/online": "cpus",
    "/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor": "governor",
    "/sys/devices/system/clocksource/clocksource0/current_clocksource": "clocksource",
    "/sys/kernel/mm/transparent_hugepage/enabled": "transparent_hugepage",
}
_SYSCTL_FILES = {f"/proc/sys/{name.replace('.', '/')}": name for name in SYSCTLS}
_COMMAND_LINE = "/proc/cmdline"
SETTINGS_FILES = (*_SYSCTL_FILES, *_MACHINE_FILES, _COMMAND_LINE)
SETTINGS_SCRIPT = """\
grep -Hs '' "$@" </dev/null | sed 's/^/setting=/'
grep -Ehsm 1 '^(model name|MemTotal)' /proc/cpuinfo /proc/meminfo </dev/null | sed 's/^/has=/'
"""
"""Embedded in another framed script, with SETTINGS_FILES as its arguments."""

_PER_NODE_KEYS = frozenset({"address", "healthzBindAddress", "podCIDR", "providerID"})
_PER_NODE_FLAGS = frozenset(
    {"address", "healthz-bind-address", "hostname-override", "node-ip", "node-labels", "pod-cidr", "provider-id"}
)
_SECRET_FLAG = re.compile(r"^manifest-url|token|secret|password")
_SECRET = re.compile(r"^staticPodURL|(?i:header|token|secret|password|credentials?|key)$")
_URL_WITH_CREDENTIALS = re.compile(r"://.*[@?]")
_MAX_DEPTH = 8
_FEATURE_GATE = re.compile(rb'kubernetes_feature_enabled\{name="(\w+)"[^}]*\} ([01])')
_ETCD_VERSION = re.compile(r'server_version="([^"]+)"')
_ETCD_GATE = re.compile(r'\bname="(\w+)"')

SettingValues = dict[str, str]


def parse_host_settings(facts: ScriptFacts) -> dict[ConfigTopic, SettingValues]:
    """Parse the output of SETTINGS_SCRIPT. Topics without values are omitted."""
    files, hardware = _parse_pairs(facts.get_all("setting")), _parse_pairs(facts.get_all("has"))
    machine = {name: files[path] for path, name in _MACHINE_FILES.items() if path in files}
    if "model name" in hardware:
        machine["cpu"] = hardware["model name"]
    if memory := re.fullmatch(r"([0-9]{1,15}) kB", hardware.get("MemTotal", "")):
        machine["memory"] = format_gib(1024 * int(memory[1]))
    settings = {
        ConfigTopic.SYSCTL: {name: files[path] for path, name in _SYSCTL_FILES.items() if path in files},
        ConfigTopic.BOOT: _parse_kernel_arguments(files[_COMMAND_LINE]) if _COMMAND_LINE in files else {},
        ConfigTopic.MACHINE: machine,
    }
    return {topic: values for topic, values in settings.items() if values}


def format_gib(size_bytes: int) -> str:
    """Round to three digits, because available memory varies by a few pages between boots."""
    return f"{float(f'{size_bytes / 2**30:.3g}'):g}GiB"


def _parse_pairs(lines: Iterable[str]) -> SettingValues:
    parts = (line.partition(":") for line in lines)
    return {name.strip(): " ".join(value.split()) for name, _, value in parts}


def _parse_kernel_arguments(line: str) -> SettingValues:
    """Parse the kernel command line. Arguments after `--` belong to init."""
    settings = dict[str, list[str]]()
    for argument in line.partition(" -- ")[0].split():
        name, _, value = argument.partition("=")
        settings.setdefault(name, []).append(value or "(set)")
    return {name: " ".join(settings.get(name, (UNSET,))) for name in KERNEL_ARGUMENTS}


def parse_kubelet_settings(document: Mapping[str, object]) -> SettingValues | None:
    """Flatten the kubelet's /configz to names such as `featureGates.KubeletPSI`."""
    config = document.get("kubeletconfig")
    if not isinstance(config, Mapping) or not config:
        return None
    return dict(_flatten_config({k: v for k, v in config.items() if k not in _PER_NODE_KEYS}, ()))


def select_kubelet_flags(flags: Mapping[str, str]) -> SettingValues:
    """Return the flags that are worth comparing, with names such as `--v`."""
    kept = {name: value for name, value in flags.items() if name not in _PER_NODE_FLAGS}
    return dict(_flatten_config({f"--{name}": kept[name] for name in kept if not _SECRET_FLAG.search(name)}, ()))


def _flatten_config(value: object, path: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    if isinstance(value, bool | int | float):
        yield ".".join(path), json.dumps(value)
    elif len(path) > _MAX_DEPTH or (path and _SECRET.search(path[-1])):
        return
    elif isinstance(value, str):
        yield ".".join(path), "(an address with a login)" if _URL_WITH_CREDENTIALS.search(value[:2000]) else value
    elif isinstance(value, Mapping | list):
        for key, inner in value.items() if isinstance(value, Mapping) else enumerate(value):
            yield from _flatten_config(inner, (*path, str(key)))


def parse_etcd_settings(body: bytes) -> SettingValues | None:
    """Read version, quota and (from etcd 3.6) feature gates from /metrics."""
    quota, gate = "etcd_server_quota_backend_bytes", "etcd_server_feature_enabled"
    settings = SettingValues()
    for name, labels, value in etcd.iter_metric_lines(body, ("etcd_server_version", quota, gate)):
        if name == quota:
            settings["quota"] = format_gib(int(value))
        elif name == gate and (gate_match := _ETCD_GATE.search(labels)):
            settings[f"gate {gate_match[1]}"] = json.dumps(value != 0)
        elif version := _ETCD_VERSION.search(labels):
            settings["version"] = version[1]
    return settings or None


def parse_apiserver_version(body: bytes) -> SettingValues | None:
    try:
        version = json.loads(body)["gitVersion"]
    except ValueError, KeyError, TypeError, RecursionError:
        return None
    return {"version": version} if isinstance(version, str) and version else None


def parse_feature_gates(lines: Iterable[bytes]) -> SettingValues | None:
    """Read feature gates from an API server's complete /metrics response (Kubernetes 1.26 and later)."""
    matches = filter(None, map(_FEATURE_GATE.fullmatch, lines))
    return {match[1].decode(): json.dumps(match[2] == b"1") for match in matches} or None


MAX_SHOWN_CHANGES = 5
"""Changes per topic in text output. JSON has up to MAX_CHANGES."""


def format_config_changes(diff: ConfigDiff) -> Iterator[str]:
    """Yield one line per change, grouped by topic."""
    omitted = dict(diff.omitted)
    for topic in ConfigTopic:
        changes = [change for change in diff.changed if change.topic is topic]
        for change in changes[:MAX_SHOWN_CHANGES]:
            label = " ".join(filter(None, (topic, change.name)))
            yield f"{label} {_format_value(change.before)} -> {_format_value(change.after)}{_format_nodes(change)}"
        if len(changes) > MAX_SHOWN_CHANGES:
            yield f"{topic}: {len(changes) - MAX_SHOWN_CHANGES + omitted.get(topic, 0)} more"


def format_unrecorded_topics(diff: ConfigDiff) -> Iterator[str]:
    """Yield at most one line."""
    if diff.unrecorded:
        topics = "; ".join(f"{entry.topic}{_format_nodes(entry)}" for entry in diff.unrecorded)
        yield f"not recorded in both runs: {topics}"


def _format_value(text: str) -> str:
    return text or '""'


def _format_nodes(entry: SettingChange | UnrecordedTopic) -> str:
    if entry.count > len(entry.nodes):
        return f" on {entry.count} nodes"
    return f" on {', '.join(entry.nodes)}" if entry.nodes else ""
