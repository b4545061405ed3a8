"""Collect the cluster's configuration from preflight results and from each API server.

Collection never blocks a run: anything that does not arrive in time is recorded as unknown.
"""

import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from http import HTTPStatus

from stressor.cli.clusters import login_for
from stressor.core.nodes import match_nodes
from stressor.core.setups import CLUSTER, Group, Settings, Setup, Topic, bounded, settings_of
from stressor.errors import ConfigError, KubeError
from stressor.kube.base import NodeFacts
from stressor.kube.metrics import stream_metrics
from stressor.kube.pods import NodeRequests
from stressor.kube.readyz import ApiServerCredentials, load_credentials, open_response
from stressor.model import Inventory
from stressor.probes import setups as probe
from stressor.remote.deadline import Deadline

API_DEADLINE_S = 5.0
PATIENCE_S = 0.25
"""How long a run that is ready to start waits for outstanding API server responses."""
_VERSION_BYTES = 64 * 1024
_LABELS = {
    "node.kubernetes.io/instance-type": "instance type",
    "topology.kubernetes.io/zone": "zone",
    "kubernetes.io/arch": "architecture",
}


@dataclass(frozen=True, slots=True)
class Notebook:
    """Thread-safe collector of settings. Identical settings are stored once."""

    _heard: dict[tuple[Topic, Settings], list[str]] = field(default_factory=dict)
    _asking: list[threading.Thread] = field(default_factory=list)
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _closed: threading.Event = field(default_factory=threading.Event)

    def note(self, topic: Topic, host: str, values: Mapping[str, str] | None) -> None:
        """Record the settings of an inventory host. None means unknown."""
        settings = None if values is None else settings_of(values)
        if settings is not None:
            with self._lock:
                self._heard.setdefault((topic, settings), []).append(host)

    def note_images(self, nodes: Iterable[NodeRequests]) -> None:
        """Record system images for the whole cluster, because pod placement is arbitrary."""
        found = dict[str, set[str]]()
        for name, image in (pair for node in nodes for pair in node.images):
            found.setdefault(name, set()).add(image)
        images = {name: " and ".join(sorted(some)) for name, some in found.items()}
        self.note(Topic.IMAGES, CLUSTER, images)

    def ask_api_servers(self, inventory: Inventory) -> None:
        """Query the API servers in background threads, which finish within API_DEADLINE_S."""
        try:
            login = load_credentials(login_for(inventory))
        except (ConfigError, KubeError):
            return
        for host in inventory.hosts:
            if host.apiserver_url:
                words = (host.name, host.apiserver_url, login)
                thread = threading.Thread(target=self._ask, args=words, name="setup", daemon=True)
                with suppress(RuntimeError):
                    thread.start()
                    self._asking.append(thread)

    def close(self, inventory: Inventory, nodes: Sequence[NodeFacts]) -> Setup:
        """Return the snapshot collected so far. Hosts that are nodes appear under their node name."""
        end = Deadline.after(PATIENCE_S)
        for thread in self._asking:
            thread.join(end.remaining_s())
        self._closed.set()
        names = {host: node.name for host, node in match_nodes(inventory.hosts, nodes).items()}
        for host in inventory.hosts:
            self.note(Topic.HYPERVISOR, host.name, {"": host.hypervisor} if host.hypervisor else None)
        self.note(Topic.CLUSTER, CLUSTER, {"nodes": str(len(nodes))})
        for node in nodes:
            self.note(Topic.NODE, node.name, _of_node(node) or None)
        with self._lock:
            return bounded(
                Group(topic, _renamed(hosts, {} if topic is Topic.NODE else names), settings)
                for (topic, settings), hosts in self._heard.items()
            )

    def _ask(self, host: str, url: str, login: ApiServerCredentials) -> None:
        """Read /version, which needs no permissions, and /metrics, which the run reads anyway."""
        end = Deadline.after(API_DEADLINE_S)
        with suppress(KubeError):
            with open_response(url, "/version", login, end.remaining_s(), "application/json") as answer:
                body = answer.read(_VERSION_BYTES) if answer.status == HTTPStatus.OK else b""
            self.note(Topic.API_SERVER, host, probe.of_api_server(body))
            if not self._closed.is_set():
                with closing(stream_metrics(url, login, end.remaining_s())) as lines:
                    self.note(Topic.API_GATES, host, probe.gates(self._while_open(lines)))

    def _while_open(self, lines: Iterable[bytes]) -> Iterator[bytes]:
        """Stop reading a long response once the run has started to measure."""
        for line in lines:
            if self._closed.is_set():
                raise KubeError("the run has started")
            yield line


def _renamed(hosts: Iterable[str], names: Mapping[str, str]) -> tuple[str, ...]:
    return tuple(sorted({names.get(host, host) for host in hosts}))


def _of_node(node: NodeFacts) -> dict[str, str]:
    memory = None if node.memory_bytes is None else probe.size(node.memory_bytes)
    told = {
        "allocatable cpu": None if node.cpu_cores is None else f"{node.cpu_cores:g}",
        "allocatable memory": memory,
        "allocatable pods": node.pod_limit,
        **{name: node.labels.get(label) for label, name in _LABELS.items()},
    }
    return {name: str(value) for name, value in told.items() if value is not None}
