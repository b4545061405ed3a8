"""kubeadm configuration for the lab's nodes. No I/O."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import yaml

from stressor.lab import images
from stressor.lab import places as p
from stressor.lab.flavours import Layout
from stressor.lab.profiles import Profile

DISCOVERY = "etc/kubernetes/discovery.conf"
MANIFESTS = "etc/kubernetes/manifests"
"""kubeadm always writes here, whatever the kubelet's staticPodPath is."""
_GIB = 1 << 30
_API = {"apiVersion": "kubeadm.k8s.io/v1beta4"}


@dataclass(frozen=True, slots=True)
class Capacity:
    """The machine's resources, all of which each kubelet reports as its capacity."""

    memory_bytes: int
    cpus: int


def memory_share_bytes(total_bytes: int, nodes: int) -> int:
    """Return one host's memory limit, leaving 4 GiB for the rest of the machine."""
    return max(2 * _GIB, (total_bytes - 4 * _GIB) // nodes)


def _reserved(whole: Capacity, nodes: int, profile: Profile) -> dict[str, str]:
    """Return systemReserved: the other nodes' memory, and the CPU that the profile withholds from pods."""
    memory = max(0, whole.memory_bytes - memory_share_bytes(whole.memory_bytes, nodes))
    reserved = {"memory": f"{memory >> 20}Mi"}
    if profile.pods_cpu_m is not None:
        reserved["cpu"] = f"{max(0, 1000 * whole.cpus - profile.pods_cpu_m)}m"
    return reserved


def kubelet_config(whole: Capacity, nodes: int, layout: Layout, profile: Profile) -> dict[str, Any]:
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "cgroupDriver": "cgroupfs",
        "failSwapOn": False,
        "failCgroupV1": False,
        "resolvConf": "",
        "staticPodPath": layout.manifests,
        "systemReserved": _reserved(whole, nodes, profile),
        "evictionHard": dict(profile.eviction_hard),
        # Images cannot be pulled again, so garbage collection must never delete one.
        "imageGCHighThresholdPercent": 100,
        "imageGCLowThresholdPercent": 99,
    }


def _registration(host: p.Host, layout: Layout, profile: Profile) -> dict[str, Any]:
    """Without a `taints` key, kubeadm taints a control-plane node and leaves a worker untainted."""
    return {
        "criSocket": f"unix://{layout.runtime_socket}",
        "name": host.name,
        **({} if profile.taint_control_plane else {"taints": []}),
        "ignorePreflightErrors": ["all"],
        "kubeletExtraArgs": [{"name": "node-ip", "value": host.address}],
    }


def _arguments(flags: dict[str, str]) -> list[dict[str, str]]:
    return [{"name": name, "value": value} for name, value in flags.items()]


def _alone() -> list[dict[str, str]]:
    """The scheduler and controller manager run on the first node only.

    With leader election they exit when the API is down, and the kubelet's back-off kept them down for over a minute
    after a heal.
    """
    return _arguments({"leader-elect": "false"})


def _etcd(nodes: tuple[p.Host, ...], layout: Layout) -> dict[str, Any]:
    """Return local (static pod) or external (systemd unit) etcd settings."""
    if not layout.etcd_unit:
        local = {"dataDir": layout.etcd_data, "imageTag": images.ETCD_TAG}
        return {"local": {**local, "extraArgs": _arguments(dict(layout.etcd_flags))}}
    client = f"{layout.pki}/apiserver-etcd-client"
    return {
        "external": {
            "endpoints": [f"https://{node.address}:2379" for node in p.select_control_plane(nodes)],
            "caFile": f"{layout.pki}/etcd/ca.crt",
            "certFile": f"{client}.crt",
            "keyFile": f"{client}.key",
        }
    }


def init_config(
    host: p.Host,
    nodes: tuple[p.Host, ...],
    whole: Capacity,
    layout: Layout,
    profile: Profile,
    *,
    certificates: bool = False,
) -> str:
    """Render the `kubeadm init` configuration.

    `certificates` declares etcd as local, because kubeadm issues member certificates only for a local etcd.
    """
    cluster = {
        **_API,
        "kind": "ClusterConfiguration",
        "clusterName": "lab",
        "kubernetesVersion": p.KUBERNETES_VERSION,
        "controlPlaneEndpoint": f"{nodes[0].address}:{p.API_PORT}",
        "imageRepository": p.IMAGE_REPOSITORY,
        "certificatesDir": layout.pki,
        "etcd": {"local": {"dataDir": layout.etcd_data}} if certificates else _etcd(nodes, layout),
        "controllerManager": {"extraArgs": _alone()},
        "scheduler": {"extraArgs": _alone()},
    }
    init = {
        **_API,
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": host.address, "bindPort": p.API_PORT},
        "nodeRegistration": _registration(host, layout, profile),
        "skipPhases": ["addon", "preflight"],
    }
    kubelet = kubelet_config(whole, len(nodes), layout, profile)
    return yaml.safe_dump_all([init, cluster, kubelet])


def join_config(host: p.Host, layout: Layout, profile: Profile) -> str:
    """Render the `kubeadm join` configuration for a control-plane node or a worker."""
    endpoint = {"localAPIEndpoint": {"advertiseAddress": host.address, "bindPort": p.API_PORT}}
    join = {
        **_API,
        "kind": "JoinConfiguration",
        "discovery": {"file": {"kubeConfigPath": f"/{DISCOVERY}"}},
        **({"controlPlane": endpoint} if host.is_control_plane else {}),
        "nodeRegistration": _registration(host, layout, profile),
        "skipPhases": ["preflight"],
    }
    return yaml.safe_dump(join)
