"""kubeadm configuration for the lab's nodes. No I/O."""

import math
from dataclasses import dataclass
from typing import Any

import yaml

from stressor.lab import images, paths
from stressor.lab.cpu_quota import compute_default_cores
from stressor.lab.presets import FlavourLayout, LabProfile

DISCOVERY_FILE = "etc/kubernetes/discovery.conf"
KUBEADM_MANIFESTS_DIR = "etc/kubernetes/manifests"
"""kubeadm always writes here, whatever the kubelet's staticPodPath is."""
_GIB = 1 << 30
_API = {"apiVersion": "kubeadm.k8s.io/v1beta4"}


@dataclass(frozen=True, slots=True)
class MachineCapacity:
    """The machine's resources, all of which each kubelet reports as its capacity."""

    memory_bytes: int
    cpus: int


def memory_share_bytes(total_bytes: int, nodes: int) -> int:
    """Return one host's memory limit, leaving 4 GiB for the rest of the machine."""
    return max(2 * _GIB, (total_bytes - 4 * _GIB) // nodes)


def _compute_reserved(capacity: MachineCapacity, nodes: int, profile: LabProfile) -> dict[str, str]:
    """Return systemReserved: the other nodes' memory, and the CPU that the profile withholds from pods."""
    memory = max(0, capacity.memory_bytes - memory_share_bytes(capacity.memory_bytes, nodes))
    reserved = {"memory": f"{memory >> 20}Mi"}
    if profile.pods_cpu_m is not None:
        reserved["cpu"] = f"{max(0, 1000 * capacity.cpus - profile.pods_cpu_m)}m"
    return reserved


def build_kubelet_config(
    capacity: MachineCapacity, nodes: int, layout: FlavourLayout, profile: LabProfile
) -> dict[str, Any]:
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "cgroupDriver": "cgroupfs",
        "failSwapOn": False,
        "failCgroupV1": False,
        # cgroup v1 refuses a pod's CPU limit above its node's quota, and the pod would not start.
        "cpuCFSQuota": False,
        # Renewed every 4 s. Without leader election, nothing else writes to etcd as often as in a real cluster, and
        # a run stops when a member has completed no fsync for 6 s.
        "nodeLeaseDurationSeconds": 16,
        "resolvConf": "",
        "staticPodPath": layout.manifests,
        "systemReserved": _compute_reserved(capacity, nodes, profile),
        "evictionHard": dict(profile.eviction_hard),
        # Images cannot be pulled again, so garbage collection must never delete one.
        "imageGCHighThresholdPercent": 100,
        "imageGCLowThresholdPercent": 99,
    }


def _build_registration(host: paths.LabHost, layout: FlavourLayout, profile: LabProfile) -> dict[str, Any]:
    """Without a `taints` key, kubeadm taints a control-plane node and leaves a worker untainted."""
    return {
        "criSocket": f"unix://{layout.runtime_socket}",
        "name": host.name,
        **({} if profile.taint_control_plane else {"taints": []}),
        "ignorePreflightErrors": ["all"],
        "kubeletExtraArgs": [{"name": "node-ip", "value": host.address}],
    }


def _build_extra_args(flags: dict[str, str]) -> list[dict[str, str]]:
    return [{"name": name, "value": value} for name, value in flags.items()]


def _disable_leader_election() -> list[dict[str, str]]:
    """The scheduler and controller manager run on the first node only.

    With leader election they exit when the API is down, and the kubelet's back-off kept them down for over a minute
    after a heal.
    """
    return _build_extra_args({"leader-elect": "false"})


def _limit_go_threads(capacity: MachineCapacity, nodes: int, profile: LabProfile) -> dict[str, Any]:
    """Match GOMAXPROCS to the node's CPU quota. Go sees every core, and wakes a thread on another for each request."""
    cores = math.ceil(compute_default_cores(capacity.cpus, nodes, profile))
    return {"extraEnvs": [{"name": "GOMAXPROCS", "value": str(cores)}]}


def _build_etcd_section(
    nodes: tuple[paths.LabHost, ...], layout: FlavourLayout, environment: dict[str, Any]
) -> dict[str, Any]:
    """Return local (static pod) or external (systemd unit) etcd settings."""
    if not layout.etcd_unit:
        local = {"dataDir": layout.etcd_data, "imageTag": images.ETCD_TAG, **environment}
        return {"local": {**local, "extraArgs": _build_extra_args(dict(layout.etcd_flags))}}
    client = f"{layout.pki}/apiserver-etcd-client"
    return {
        "external": {
            "endpoints": [f"https://{node.address}:2379" for node in paths.select_control_plane(nodes)],
            "caFile": f"{layout.pki}/etcd/ca.crt",
            "certFile": f"{client}.crt",
            "keyFile": f"{client}.key",
        }
    }


def render_init_config(
    host: paths.LabHost,
    nodes: tuple[paths.LabHost, ...],
    capacity: MachineCapacity,
    layout: FlavourLayout,
    profile: LabProfile,
    *,
    certificates: bool = False,
) -> str:
    """Render the `kubeadm init` configuration.

    `certificates` declares etcd as local, because kubeadm issues member certificates only for a local etcd.
    """
    environment = _limit_go_threads(capacity, len(nodes), profile)
    etcd = _build_etcd_section(nodes, layout, environment)
    cluster = {
        **_API,
        "kind": "ClusterConfiguration",
        "clusterName": "lab",
        "kubernetesVersion": paths.KUBERNETES_VERSION,
        "controlPlaneEndpoint": f"{nodes[0].address}:{paths.API_PORT}",
        "imageRepository": paths.IMAGE_REPOSITORY,
        "certificatesDir": layout.pki,
        "etcd": {"local": {"dataDir": layout.etcd_data}} if certificates else etcd,
        "apiServer": environment,
        "controllerManager": {"extraArgs": _disable_leader_election(), **environment},
        "scheduler": {"extraArgs": _disable_leader_election(), **environment},
    }
    init = {
        **_API,
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": host.address, "bindPort": paths.API_PORT},
        "nodeRegistration": _build_registration(host, layout, profile),
        "skipPhases": ["addon", "preflight"],
    }
    kubelet = build_kubelet_config(capacity, len(nodes), layout, profile)
    return yaml.safe_dump_all([init, cluster, kubelet])


def render_join_config(host: paths.LabHost, layout: FlavourLayout, profile: LabProfile) -> str:
    """Render the `kubeadm join` configuration for a control-plane node or a worker."""
    endpoint = {"localAPIEndpoint": {"advertiseAddress": host.address, "bindPort": paths.API_PORT}}
    join = {
        **_API,
        "kind": "JoinConfiguration",
        # The kubelet's clientCAFile is in the cluster's certificatesDir, and it exits without that file. By default,
        # kubeadm writes a worker's CA to /etc/kubernetes/pki, whatever that directory is.
        "caCertPath": f"{layout.pki}/ca.crt",
        "discovery": {"file": {"kubeConfigPath": f"/{DISCOVERY_FILE}"}},
        **({"controlPlane": endpoint} if host.is_control_plane else {}),
        "nodeRegistration": _build_registration(host, layout, profile),
        "skipPhases": ["preflight"],
    }
    return yaml.safe_dump(join)
