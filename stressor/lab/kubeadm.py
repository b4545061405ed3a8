"""kubeadm's configuration for the lab's nodes, as pure data."""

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
"""Where kubeadm writes them, whatever the kubelet was told."""
_GIB = 1 << 30
_API = {"apiVersion": "kubeadm.k8s.io/v1beta4"}


@dataclass(frozen=True, slots=True)
class Capacity:
    """What the machine has, and each kubelet takes for its own."""

    memory_bytes: int
    cpus: int


def memory_share_bytes(total_bytes: int, nodes: int) -> int:
    """What one host may use, with 4 GiB left to the machine around the lab."""
    return max(2 * _GIB, (total_bytes - 4 * _GIB) // nodes)


def _reserved(whole: Capacity, nodes: int, profile: Profile) -> dict[str, str]:
    """What a kubelet leaves to the others, and what the profile keeps from pods."""
    memory = max(0, whole.memory_bytes - memory_share_bytes(whole.memory_bytes, nodes))
    reserved = {"memory": f"{memory >> 20}Mi"}
    if profile.pods_cpu_m is not None:
        reserved["cpu"] = f"{max(0, 1000 * whole.cpus - profile.pods_cpu_m)}m"
    return reserved


def kubelet_config(whole: Capacity, nodes: int, layout: Layout, profile: Profile) -> dict[str, Any]:
    """A kubelet that leaves room to the others: each sees the whole machine's memory as its own."""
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
        # Nothing can pull an image again: never let the collector delete one.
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
    """Scheduler and controllers run on the first node only, and elect nobody. Those that do end
    when the API is away, and the kubelet starts them later each time: after some faults a lab that
    was healed had none for over a minute."""
    return _arguments({"leader-elect": "false"})


def _etcd(nodes: tuple[p.Host, ...], layout: Layout) -> dict[str, Any]:
    """Who kubeadm takes for the cluster's etcd: its own pods, or units that run already."""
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
    """kubeadm's configuration for `kubeadm init` on `host`. With `certificates`: for the phases
    that issue those of an etcd member, which kubeadm does only for a member of its own."""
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
    """kubeadm's configuration for a further control-plane node or a worker."""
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
