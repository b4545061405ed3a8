"""Collect the cluster's configuration from preflight results and from each API server.

Collection never blocks a run: anything that does not arrive in time is recorded as unknown.
"""

import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http import HTTPStatus

from stressor.access.kube.apiserver import fetch_path
from stressor.access.kube.model import NodeFacts, NodeRequests
from stressor.access.kube.nodes import match_nodes
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import ConfigError, KubeError
from stressor.base.model.hosts import Inventory
from stressor.safety.cluster import config_snapshot
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.cluster.config_snapshot import (
    CLUSTER_SCOPE,
    ConfigSnapshot,
    ConfigTopic,
    Settings,
    SettingsGroup,
    limit_snapshot_size,
    normalize_settings,
)
from stressor.safety.cluster.connect import API_DEADLINE_S

COLLECTION_GRACE_S = 0.25
"""How long a run that is ready to start waits for outstanding API server responses."""
_VERSION_BYTES = 64 * 1024
_LABELS = {
    "node.kubernetes.io/instance-type": "instance type",
    "topology.kubernetes.io/zone": "zone",
    "kubernetes.io/arch": "architecture",
}


@dataclass(frozen=True, slots=True)
class ConfigCollector:
    """Thread-safe collector of settings. Identical settings are stored once."""

    _hosts_by_settings: dict[tuple[ConfigTopic, Settings], list[str]] = field(default_factory=dict)
    _threads: list[threading.Thread] = field(default_factory=list)
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _closed: threading.Event = field(default_factory=threading.Event)

    def record_settings(self, topic: ConfigTopic, host: str, values: Mapping[str, str] | None) -> None:
        """Record the settings of an inventory host. None means unknown."""
        settings = None if values is None else normalize_settings(values)
        if settings is not None:
            with self._lock:
                self._hosts_by_settings.setdefault((topic, settings), []).append(host)

    def record_images(self, nodes: Iterable[NodeRequests]) -> None:
        """Record system images for the whole cluster, because pod placement is arbitrary."""
        images_by_name = dict[str, set[str]]()
        for name, image in (pair for node in nodes for pair in node.images):
            images_by_name.setdefault(name, set()).add(image)
        images = {name: " and ".join(sorted(versions)) for name, versions in images_by_name.items()}
        self.record_settings(ConfigTopic.IMAGES, CLUSTER_SCOPE, images)

    def query_api_servers(self, servers: ApiServers) -> None:
        """Query the API servers in background threads. Each finishes within API_DEADLINE_S of selecting its access."""
        for source in servers.sources:
            args = (servers, source)
            thread = threading.Thread(target=self._query_api_server, args=args, name="config-snapshot", daemon=True)
            with suppress(RuntimeError):
                thread.start()
                self._threads.append(thread)

    def close(self, inventory: Inventory, nodes: Sequence[NodeFacts]) -> ConfigSnapshot:
        """Return the snapshot collected so far. Hosts that are nodes appear under their node name."""
        deadline = Deadline.after(COLLECTION_GRACE_S)
        for thread in self._threads:
            thread.join(deadline.remaining_s())
        self._closed.set()
        names = {host: node.name for host, node in match_nodes(inventory.hosts, nodes).items()}
        for host in inventory.hosts:
            self.record_settings(ConfigTopic.HYPERVISOR, host.name, {"": host.hypervisor} if host.hypervisor else None)
        self.record_settings(ConfigTopic.CLUSTER, CLUSTER_SCOPE, {"nodes": str(len(nodes))})
        for node in nodes:
            self.record_settings(ConfigTopic.NODE, node.name, _extract_node_settings(node) or None)
        with self._lock:
            return limit_snapshot_size(
                SettingsGroup(topic, _map_to_node_names(hosts, {} if topic is ConfigTopic.NODE else names), settings)
                for (topic, settings), hosts in self._hosts_by_settings.items()
            )

    def _query_api_server(self, servers: ApiServers, source: str) -> None:
        """Read /version, which needs the kubeconfig's identity, and /metrics, which the run reads anyway."""
        with suppress(ConfigError, KubeError):
            access, deadline = servers.select_access(source), Deadline.after(API_DEADLINE_S)
            if access.target is not None:
                status, body = fetch_path(
                    access.target, "/version", deadline_s=API_DEADLINE_S, limit_bytes=_VERSION_BYTES
                )
                version = config_snapshot.parse_apiserver_version(body if status == HTTPStatus.OK else b"")
                self.record_settings(ConfigTopic.API_SERVER, source, version)
            if not self._closed.is_set():
                with closing(access.probe.stream_metrics(deadline.remaining_s())) as lines:
                    gates = config_snapshot.parse_feature_gates(self._read_until_closed(lines))
                    self.record_settings(ConfigTopic.API_GATES, source, gates)

    def _read_until_closed(self, lines: Iterable[bytes]) -> Iterator[bytes]:
        """Stop reading a long response once the run has started to measure."""
        for line in lines:
            if self._closed.is_set():
                raise KubeError("the run has started")
            yield line


def _map_to_node_names(hosts: Iterable[str], names: Mapping[str, str]) -> tuple[str, ...]:
    return tuple(sorted({names.get(host, host) for host in hosts}))


def _extract_node_settings(node: NodeFacts) -> dict[str, str]:
    memory = None if node.memory_bytes is None else config_snapshot.format_gib(node.memory_bytes)
    settings = {
        "allocatable cpu": None if node.cpu_cores is None else f"{node.cpu_cores:g}",
        "allocatable memory": memory,
        "allocatable pods": node.pod_limit,
        **{name: node.labels.get(label) for label, name in _LABELS.items()},
    }
    return {name: str(value) for name, value in settings.items() if value is not None}
