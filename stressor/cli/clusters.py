"""Connect to an inventory's Kubernetes API, resolving the kubeconfig as kubectl does."""

import os

from stressor.kube.client import connect_cluster
from stressor.kube.kubeconfig import Kubeconfig, build_login, load_kubeconfig
from stressor.kube.model import Kube, KubeLogin
from stressor.model import Inventory
from stressor.state.lifeline import RunEntry


def load_inventory_kubeconfig(inventory: Inventory) -> Kubeconfig:
    """Load the kubeconfig that kubectl would use for this inventory. Raises ConfigError."""
    return load_kubeconfig(inventory.kubeconfig_path, os.environ, context=inventory.context)


def load_inventory_credentials(inventory: Inventory) -> KubeLogin:
    """Raises ConfigError."""
    return build_login(load_inventory_kubeconfig(inventory))


def open_cluster(inventory: Inventory) -> Kube:
    """Create an API client without sending a request. Raises ConfigError or KubeError."""
    return connect_cluster(load_inventory_credentials(inventory))


def open_run_cluster(entry: RunEntry) -> Kube:
    """Create a client for the cluster that a run used, whatever the current context. Raises as `open_cluster`."""
    env = {**os.environ, "KUBECONFIG": entry.kubeconfig_path or os.environ.get("KUBECONFIG", "")}
    return connect_cluster(build_login(load_kubeconfig(None, env, context=entry.context)))
