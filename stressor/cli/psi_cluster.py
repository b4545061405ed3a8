"""TODO"""

import os
from dataclasses import dataclass
from pathlib import Path

from stressor.cluster.connect import open_pinned_cluster
from stressor.config.settings import load_settings, resolve_settings
from stressor.core.psi_cost import NodeCgroups
from stressor.core.psi_status import NodePsiStatus
from stressor.engine.cadvisor import count_node_cgroups
from stressor.engine.psi import collect_psi_statuses
from stressor.errors import ConfigError, KubeError
from stressor.inventory.loader import open_inventory
from stressor.kube.client import connect_cluster
from stressor.kube.kubeconfig import build_login, load_kubeconfig
from stressor.kube.model import Kube
from stressor.model import Role
from stressor.ssh.connect import connect_with_fallback


@dataclass(frozen=True, slots=True)
class ClusterSelection:
    """The options that select a cluster."""

    inventory: str | None = None
    kubeconfig: str | None = None
    context: str | None = None


def count_cluster_cgroups(selection: ClusterSelection, timeout_s: float) -> tuple[NodeCgroups, ...]:
    """Count the cgroups of the selected cluster. Raises ConfigError, or KubeError if the API does not respond."""
    return count_node_cgroups(_open_selected_cluster(selection), timeout_s)


def collect_inventory_statuses(inventory: str | None, timeout_s: float) -> tuple[NodePsiStatus, ...]:
    """Return the PSI status of the inventory's nodes. Raises ConfigError.

    If the API is unavailable, the kubelet part of each status is unknown.
    """
    hosts = open_inventory(load_settings(os.environ, inventory_flag=inventory).inventory_path)
    node_hosts = [h for h in hosts.hosts if Role.BYSTANDER not in h.roles and not h.is_dedicated_etcd]
    kube: Kube | str
    try:
        kube = open_pinned_cluster(hosts)
    except (ConfigError, KubeError) as error:
        kube = str(error)
    return collect_psi_statuses(
        node_hosts, lambda host, route: connect_with_fallback(host, route=route), kube, timeout_s
    )


def _open_selected_cluster(selection: ClusterSelection) -> Kube:
    """Use an explicit kubeconfig, else the inventory's, else kubectl's default."""
    path = resolve_settings(os.environ, flags={"inventory": selection.inventory}).get_effective("inventory").value
    if selection.kubeconfig or selection.context or path is None:
        kubeconfig = load_kubeconfig(selection.kubeconfig, os.environ, context=selection.context)
        return connect_cluster(build_login(kubeconfig))
    return open_pinned_cluster(open_inventory(Path(str(path))))
