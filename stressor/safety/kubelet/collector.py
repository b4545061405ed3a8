"""Collect node settings over SSH and from the kubelets' /configz, for the node-config check."""

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace

from stressor.access.kube.images import is_local_image
from stressor.access.kube.job import LoadRequirements
from stressor.access.kube.model import AccessQuery, Kube
from stressor.access.kube.nodes import match_nodes
from stressor.base.common.checks import CheckFinding, HostReading
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import KubeError
from stressor.base.model.hosts import Host, Inventory
from stressor.safety.cluster import config_snapshot
from stressor.safety.cluster.config_snapshot import ConfigTopic
from stressor.safety.kubelet import audit, parse, throttling
from stressor.safety.kubelet.audit import KubeletConfig, NodeConfig

MAX_CONCURRENT_QUERIES = 8
_NODE_PROXY_ACCESS = AccessQuery("get", "nodes", subresource="proxy")

SettingsRecorder = Callable[[ConfigTopic, str, Mapping[str, str] | None], None]
"""Receives a host's settings for a topic, or None if they are unknown."""


@dataclass(frozen=True, slots=True)
class NodeConfigCheck:
    """The node-config host check. If `get_live_config` returns None for a host, its files are used.

    With `record`, the host is also queried for the settings that a run records. `image` is the load image.
    `configs` receives each host's effective settings. `memory_loads` are the planned pods that hold memory, by host.
    """

    get_live_config: Callable[[str], KubeletConfig | None] = lambda _: None
    record: SettingsRecorder | None = None
    image: str = ""
    is_managed: bool = False
    configs: dict[str, NodeConfig] = field(default_factory=dict)
    memory_loads: Mapping[str, Sequence[LoadRequirements]] = field(default_factory=dict)
    NAME = audit.NODE_CONFIG_CHECK

    def build_command(self, host: Host) -> tuple[str, ...]:
        """Return the command to run on the host."""
        if self.record is None:
            return parse.build_node_config_command()
        return parse.build_node_config_command(config_snapshot.SETTINGS_SCRIPT, *config_snapshot.SETTINGS_FILES)

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        """Record and audit the settings in the command's output."""
        if self.record is not None:
            for topic, values in config_snapshot.parse_host_settings(reading.facts).items():
                self.record(topic, reading.host, values)
            # Flags that are not known stay unrecorded. The audit below says why.
            with suppress(ValueError):
                flags = config_snapshot.select_kubelet_flags(parse.parse_kubelet_flags(reading.facts))
                self.record(ConfigTopic.KUBELET_FLAGS, reading.host, flags)
        config = parse.parse_node_config(reading.facts)
        # The running kubelet's configuration takes precedence over its files.
        kubelet = self.get_live_config(reading.host) or config.kubelet
        config = replace(config, kubelet=kubelet, origin=replace(config.origin, is_managed=self.is_managed))
        self.configs[reading.host] = config
        findings = audit.check_node_config(reading.host, config)
        if kubelet is not None and is_local_image(self.image):
            findings += audit.check_imported_image(reading.host, kubelet, self.image)
        if kubelet is not None:
            loads = self.memory_loads.get(reading.host, ())
            findings += throttling.check_memory_throttling(reading.host, kubelet, loads)
        return findings


def fetch_kubelet_configs(
    kube: Kube, hosts: Inventory, deadline_s: float, record: SettingsRecorder | None = None
) -> Mapping[str, KubeletConfig]:
    """Return each running kubelet's configuration by host name, omitting hosts that cannot be queried.

    `get nodes/proxy` also allows running commands in pods, so it is used if granted but never required. `deadline_s`
    covers all queries. `record` receives each kubelet's full configuration.
    """
    deadline = Deadline.after(deadline_s)
    try:
        if hosts.cluster_uid not in (None, kube.get_cluster_uid(deadline_s=deadline.remaining_s())):
            return {}
        (access,) = kube.review_access((_NODE_PROXY_ACCESS,), deadline_s=deadline.remaining_s())
        nodes = kube.list_nodes(deadline_s=deadline.remaining_s()) if access.allowed else ()
    except KubeError:
        return {}
    node_by_host = {host: node.name for host, node in match_nodes(hosts.hosts, nodes).items()}
    with ThreadPoolExecutor(MAX_CONCURRENT_QUERIES, thread_name_prefix="configz") as pool:
        configs = pool.map(
            lambda host: _fetch_kubelet_config(kube, host, node_by_host[host], deadline, record), node_by_host
        )
        return {host: config for host, config in zip(node_by_host, configs, strict=True) if config is not None}


def _fetch_kubelet_config(
    kube: Kube, host: str, node: str, deadline: Deadline, record: SettingsRecorder | None
) -> KubeletConfig | None:
    try:
        document = kube.read_configz(node, deadline_s=deadline.remaining_s())
    except KubeError:
        return None
    if record is not None:
        record(ConfigTopic.KUBELET, host, config_snapshot.parse_kubelet_settings(document))
    return parse.parse_configz(document)
