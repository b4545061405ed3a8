"""kubeadm configuration for the lab's nodes. No I/O."""

import math
from dataclasses import dataclass
from typing import Any

import yaml

from stressor.lab import paths
from stressor.lab.cpu_quota import compute_default_cores
from stressor.lab.presets import FlavourLayout, LabProfile
from stressor.lab.versions import DEFAULT_RELEASES, LabReleases, parse_version

DISCOVERY_FILE = "etc/kubernetes/discovery.conf"
KUBEADM_MANIFESTS_DIR = "etc/kubernetes/manifests"
"""kubeadm always writes here, whatever the kubelet's staticPodPath is."""
_GIB = 1 << 30
_PATCHES_DIR = "etc/kubernetes/stressor-patches"
_STATIC_PODS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
_V1BETA4_SINCE = (1, 31)
"""Older kubeadm reads only v1beta3, where extra arguments are a map and a component has no `extraEnvs`."""
_FAIL_CGROUP_V1_SINCE = (1, 31)


@dataclass(frozen=True, slots=True)
class MachineCapacity:
    """The machine's resources, all of which each kubelet reports as its capacity."""

    memory_bytes: int
    cpus: int


def memory_share_bytes(total_bytes: int, nodes: int) -> int:
    """Return one host's memory limit, leaving 4 GiB for the rest of the machine."""
    return max(2 * _GIB, (total_bytes - 4 * _GIB) // nodes)


def _has_v1beta4(releases: LabReleases) -> bool:
    return parse_version(releases.kubernetes) >= _V1BETA4_SINCE


def _build_header(kind: str, releases: LabReleases) -> dict[str, str]:
    api_version = "v1beta4" if _has_v1beta4(releases) else "v1beta3"
    return {"apiVersion": f"kubeadm.k8s.io/{api_version}", "kind": kind}


def _compute_reserved(capacity: MachineCapacity, nodes: int, profile: LabProfile) -> dict[str, str]:
    """Return systemReserved: the other nodes' memory, and the CPU that the profile withholds from pods."""
    memory = max(0, capacity.memory_bytes - memory_share_bytes(capacity.memory_bytes, nodes))
    reserved = {"memory": f"{memory >> 20}Mi"}
    if profile.pods_cpu_m is not None:
        reserved["cpu"] = f"{max(0, 1000 * capacity.cpus - profile.pods_cpu_m)}m"
    return reserved


def build_kubelet_config(
    capacity: MachineCapacity,
    nodes: int,
    layout: FlavourLayout,
    profile: LabProfile,
    releases: LabReleases = DEFAULT_RELEASES,
) -> dict[str, Any]:
    config: dict[str, Any] = {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "cgroupDriver": profile.cgroup_driver.value,
        "failSwapOn": False,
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
    if parse_version(releases.kubernetes) >= _FAIL_CGROUP_V1_SINCE:
        config["failCgroupV1"] = False
    return config


def _build_node_settings(
    host: paths.LabHost, layout: FlavourLayout, profile: LabProfile, releases: LabReleases
) -> dict[str, Any]:
    """Return what `init` and `join` share. Without a `taints` key, kubeadm taints only a control-plane node."""
    registration: dict[str, Any] = {
        "criSocket": f"unix://{layout.runtime_socket}",
        "name": host.name,
        "kubeletExtraArgs": _build_extra_args({"node-ip": host.address}, releases),
    }
    if not profile.taint_control_plane:
        registration["taints"] = []
    if _has_v1beta4(releases):
        # Some older kubeadm versions refuse `all` in a file. They need no entry, because preflight is skipped.
        registration["ignorePreflightErrors"] = ["all"]
        return {"nodeRegistration": registration}
    return {"nodeRegistration": registration, "patches": {"directory": f"/{_PATCHES_DIR}"}}


def _build_extra_args(flags: dict[str, str], releases: LabReleases) -> list[dict[str, str]] | dict[str, str]:
    if not _has_v1beta4(releases):
        return flags
    return [{"name": name, "value": value} for name, value in flags.items()]


def _disable_leader_election(releases: LabReleases) -> list[dict[str, str]] | dict[str, str]:
    """The scheduler and controller manager run on the first node only.

    With leader election they exit when the API is down, and the kubelet's back-off kept them down for over a minute
    after a heal.
    """
    return _build_extra_args({"leader-elect": "false"}, releases)


def _limit_go_threads(capacity: MachineCapacity, nodes: int, profile: LabProfile) -> list[dict[str, str]]:
    """Match GOMAXPROCS to the node's CPU quota. Go sees every core, and wakes a thread on another for each request."""
    cores = math.ceil(compute_default_cores(capacity.cpus, nodes, profile))
    return [{"name": "GOMAXPROCS", "value": str(cores)}]


def render_patches(capacity: MachineCapacity, nodes: int, profile: LabProfile, releases: LabReleases) -> dict[str, str]:
    """Render the patches that stand in for `extraEnvs` in v1beta3, by their path below a node's root."""
    if _has_v1beta4(releases):
        return {}
    patches = {}
    for name in _STATIC_PODS:
        container = {"name": name, "env": _limit_go_threads(capacity, nodes, profile)}
        patches[f"{_PATCHES_DIR}/{name}+strategic.yaml"] = yaml.safe_dump({"spec": {"containers": [container]}})
    return patches


def _build_etcd_section(
    nodes: tuple[paths.LabHost, ...], layout: FlavourLayout, environment: dict[str, Any], releases: LabReleases
) -> dict[str, Any]:
    """Return local (static pod) or external (systemd unit) etcd settings."""
    if not layout.etcd_unit:
        local = {"dataDir": layout.etcd_data, "imageTag": releases.etcd_image_tag, **environment}
        return {"local": {**local, "extraArgs": _build_extra_args(dict(layout.etcd_flags), releases)}}
    client = f"{layout.pki}/apiserver-etcd-client"
    return {
        "external": {
            "endpoints": [f"https://{node.address}:2379" for node in paths.select_control_plane(nodes)],
            "caFile": f"{layout.pki}/etcd/ca.crt",
            "certFile": f"{client}.crt",
            "keyFile": f"{client}.key",
        }
    }


def _build_kube_proxy_config() -> dict[str, Any]:
    return {
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clusterCIDR": paths.POD_SUBNET,
        # 0 leaves a setting as it is. The size of the conntrack table belongs to the whole machine.
        "conntrack": {"maxPerCore": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
    }


def render_init_config(
    host: paths.LabHost,
    nodes: tuple[paths.LabHost, ...],
    capacity: MachineCapacity,
    layout: FlavourLayout,
    profile: LabProfile,
    releases: LabReleases = DEFAULT_RELEASES,
    *,
    certificates: bool = False,
) -> str:
    """Render the `kubeadm init` configuration.

    `certificates` declares etcd as local, because kubeadm issues member certificates only for a local etcd.
    """
    environment = {}
    if _has_v1beta4(releases):
        environment["extraEnvs"] = _limit_go_threads(capacity, len(nodes), profile)
    etcd = _build_etcd_section(nodes, layout, environment, releases)
    cluster = {
        **_build_header("ClusterConfiguration", releases),
        "clusterName": "lab",
        "kubernetesVersion": releases.kubernetes,
        "controlPlaneEndpoint": f"{nodes[0].address}:{paths.API_PORT}",
        "imageRepository": paths.IMAGE_REPOSITORY,
        "certificatesDir": layout.pki,
        "etcd": {"local": {"dataDir": layout.etcd_data}} if certificates else etcd,
        "apiServer": environment,
        "controllerManager": {"extraArgs": _disable_leader_election(releases), **environment},
        "scheduler": {"extraArgs": _disable_leader_election(releases), **environment},
    }
    init = {
        **_build_header("InitConfiguration", releases),
        "localAPIEndpoint": {"advertiseAddress": host.address, "bindPort": paths.API_PORT},
        **_build_node_settings(host, layout, profile, releases),
        "skipPhases": ["addon", "preflight"],
    }
    kubelet = build_kubelet_config(capacity, len(nodes), layout, profile, releases)
    if not profile.has_addons:
        return yaml.safe_dump_all([init, cluster, kubelet])
    # `coredns.install_coredns` runs that phase later.
    init["skipPhases"] = ["addon/coredns", "preflight"]
    return yaml.safe_dump_all([init, cluster, kubelet, _build_kube_proxy_config()])


def render_join_config(
    host: paths.LabHost, layout: FlavourLayout, profile: LabProfile, releases: LabReleases = DEFAULT_RELEASES
) -> str:
    """Render the `kubeadm join` configuration for a control-plane node or a worker."""
    endpoint = {"localAPIEndpoint": {"advertiseAddress": host.address, "bindPort": paths.API_PORT}}
    join = {
        **_build_header("JoinConfiguration", releases),
        # The kubelet's clientCAFile is in the cluster's certificatesDir, and it exits without that file. By default,
        # kubeadm writes a worker's CA to /etc/kubernetes/pki, whatever that directory is.
        "caCertPath": f"{layout.pki}/ca.crt",
        "discovery": {"file": {"kubeConfigPath": f"/{DISCOVERY_FILE}"}},
        **({"controlPlane": endpoint} if host.is_control_plane else {}),
        **_build_node_settings(host, layout, profile, releases),
        "skipPhases": ["preflight"],
    }
    return yaml.safe_dump(join)
