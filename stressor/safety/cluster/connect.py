"""Connect to an inventory's Kubernetes API, resolving the kubeconfig as kubectl does."""

import os

from stressor.access.kube.client import connect_cluster
from stressor.access.kube.kubeconfig import Kubeconfig, build_login, load_kubeconfig
from stressor.access.kube.model import Kube, KubeLogin
from stressor.access.kube.nodes import has_node_role, match_nodes
from stressor.access.state.lifeline import RunEntry
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Inventory

API_DEADLINE_S = 5.0


def fetch_hostname_labels(inventory: Inventory, kube: Kube, deadline_s: float) -> dict[str, str]:
    """Return the kubernetes.io/hostname label of each host that is a node, matched by address or name."""
    nodes = match_nodes(filter(has_node_role, inventory.hosts), kube.list_nodes(deadline_s=deadline_s))
    return {name: node.hostname for name, node in nodes.items()}


def load_inventory_kubeconfig(inventory: Inventory) -> Kubeconfig:
    """Load the kubeconfig that kubectl would use for this inventory. Raises ConfigError."""
    return load_kubeconfig(inventory.kubeconfig_path, os.environ, context=inventory.context)


def load_inventory_credentials(inventory: Inventory) -> KubeLogin:
    """Raises ConfigError."""
    return build_login(load_inventory_kubeconfig(inventory))


def open_cluster(inventory: Inventory) -> Kube:
    """Create an API client without sending a request. Raises ConfigError or KubeError."""
    return connect_cluster(load_inventory_credentials(inventory), inventory.object_metadata)


def open_run_cluster(entry: RunEntry) -> Kube:
    """Create a client for the cluster that a run used, whatever the current context. Raises as `open_cluster`."""
    env = {**os.environ, "KUBECONFIG": entry.kubeconfig_path or os.environ.get("KUBECONFIG", "")}
    return connect_cluster(build_login(load_kubeconfig(None, env, context=entry.context)))


def open_pinned_cluster(inventory: Inventory) -> Kube:
    """Connect to the inventory's API. Raises ConfigError if the cluster UID differs from the pinned one."""
    kube = open_cluster(inventory)
    if inventory.cluster_uid is not None:
        uid = kube.get_cluster_uid(deadline_s=API_DEADLINE_S)
        if uid != inventory.cluster_uid:
            message = f"stressor_cluster_uid is {inventory.cluster_uid}, but the API reports cluster {uid}"
            raise ConfigError((f"{inventory.source_path}: {message}",))
    return kube
