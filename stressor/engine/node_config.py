"""Collect node settings over SSH and from the kubelets' /configz, for the node-config check."""

from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from stressor.checks import node_config as check
from stressor.checks.base import CheckFinding, HostReading
from stressor.core.node_config import Kubelet
from stressor.core.nodes import match_nodes
from stressor.core.setups import Topic
from stressor.errors import KubeError
from stressor.kube.base import AccessQuery, Kube
from stressor.model import Host, Inventory
from stressor.probes import node_config as probe
from stressor.probes import setups
from stressor.remote.deadline import Deadline

AT_ONCE = 8
_PROXY = AccessQuery("get", "nodes", subresource="proxy")

Note = Callable[[Topic, str, Mapping[str, str] | None], None]
"""Receives a host's settings for a topic, or None if they are unknown."""


@dataclass(frozen=True, slots=True)
class NodeCheck:
    """The node-config host check. If `get_live_config` returns None for a host, its files are used.

    With `record`, the host is also queried for the settings that a run records.
    """

    live: Callable[[str], Kubelet | None] = lambda _: None
    note: Note | None = None
    NAME = check.NAME

    def build_command(self, host: Host) -> tuple[str, ...]:
        """Return the command to run on the host."""
        return probe.argv() if self.note is None else probe.argv(setups.SCRIPT, *setups.FILES)

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        """Record and audit the settings in the command's output."""
        if self.note is not None:
            for topic, values in setups.of_host(reading.facts).items():
                self.note(topic, reading.host, values)
        return check.judge(reading.host, probe.of(reading.facts), self.live(reading.host))


def live_kubelets(kube: Kube, hosts: Inventory, deadline_s: float, note: Note | None = None) -> Mapping[str, Kubelet]:
    """Return each running kubelet's configuration by host name, omitting hosts that cannot be queried.

    `get nodes/proxy` also allows running commands in pods, so it is used if granted but never required. `deadline_s`
    covers all queries. `record` receives each kubelet's full configuration.
    """
    end = Deadline.after(deadline_s)
    try:
        if hosts.cluster_uid not in (None, kube.get_cluster_uid(deadline_s=end.remaining_s())):
            return {}
        (access,) = kube.review_access((_PROXY,), deadline_s=end.remaining_s())
        nodes = kube.list_nodes(deadline_s=end.remaining_s()) if access.allowed else ()
    except KubeError:
        return {}
    named = {host: node.name for host, node in match_nodes(hosts.hosts, nodes).items()}
    with ThreadPoolExecutor(AT_ONCE, thread_name_prefix="configz") as pool:
        told = pool.map(lambda host: _live(kube, host, named[host], end, note), named)
        return {host: own for host, own in zip(named, told, strict=True) if own is not None}


def _live(kube: Kube, host: str, node: str, end: Deadline, note: Note | None) -> Kubelet | None:
    try:
        told = kube.read_configz(node, deadline_s=end.remaining_s())
    except KubeError:
        return None
    if note is not None:
        note(Topic.KUBELET, host, setups.of_kubelet(told))
    return probe.live(told)
