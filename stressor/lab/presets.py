"""Lab presets. A flavour sets paths and units; a profile sets the hosts and how slow they are.

The `rke2` flavour imitates RKE2's paths and static pods (see `stressor.lab.rke2`) under one unit like
`rke2-server.service`. With KillMode=process, a stop ends containerd and the kubelet but not the containers.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from stressor.lab import paths
from stressor.lab.slow_disk import DEFAULT_DELAY_MS

_RKE2_DIR = "/var/lib/rancher/rke2"


class Flavour(StrEnum):
    """The values of `lab up --flavour`."""

    KUBEADM = "kubeadm"
    RKE2 = "rke2"
    SYSTEMD = "systemd"


@dataclass(frozen=True, slots=True)
class FlavourLayout:
    """The paths and units of a flavour, as seen on a node.

    `etcd_unit` is empty if etcd is a static pod. With `has_supervisor`, `kubelet_unit` is not ready until the API
    server is.
    """

    pki: str = "/etc/kubernetes/pki"
    manifests: str = "/etc/kubernetes/manifests"
    etcd_data: str = paths.ETCD_DATA
    runtime_socket: str = "/run/containerd/containerd.sock"
    runtime_root: str = "/var/lib/containerd"
    runtime_unit: str = "containerd.service"
    kubelet_unit: str = "kubelet.service"
    etcd_unit: str = ""
    has_supervisor: bool = False
    gateway_port: int = 2379
    """The port of etcd's JSON gateway."""
    apiserver_template_dir: str = ""
    """Where the supervisor takes the API server's manifest from; empty without a supervisor."""
    etcd_flags: Mapping[str, str] = field(default_factory=dict)
    certificate_aliases: Mapping[str, str] = field(default_factory=dict)
    """Alternative names for files in the `etcd` directory of `pki`, mapped to their targets."""

    @property
    def etcdctl(self) -> tuple[str, ...]:
        """The etcdctl argv prefix for the node's local member."""
        pki = f"{self.pki}/etcd"
        return (
            "etcdctl",
            "--endpoints=https://127.0.0.1:2379",
            f"--cacert={pki}/ca.crt",
            f"--cert={pki}/healthcheck-client.crt",
            f"--key={pki}/healthcheck-client.key",
        )


_LAYOUTS: Mapping[Flavour, FlavourLayout] = frozendict(
    {
        Flavour.KUBEADM: FlavourLayout(),
        Flavour.RKE2: FlavourLayout(
            pki=f"{_RKE2_DIR}/server/tls",
            manifests=f"{_RKE2_DIR}/agent/pod-manifests",
            etcd_data=f"{_RKE2_DIR}/server/db/etcd",
            runtime_socket="/run/k3s/containerd/containerd.sock",
            runtime_root=f"{_RKE2_DIR}/agent/containerd",
            runtime_unit="rke2-server.service",
            kubelet_unit="rke2-server.service",
            has_supervisor=True,
            gateway_port=2382,
            apiserver_template_dir="/usr/local/lib/stressor-lab/templates",
            # What k3s' and RKE2's etcd run with (k3s, pkg/etcd).
            etcd_flags={"heartbeat-interval": "500", "election-timeout": "5000"},
            certificate_aliases={
                "server-ca.crt": "ca.crt",
                "server-client.crt": "server.crt",
                "server-client.key": "server.key",
                "peer-ca.crt": "ca.crt",
                "peer-server-client.crt": "peer.crt",
                "peer-server-client.key": "peer.key",
                "client.crt": "healthcheck-client.crt",
                "client.key": "healthcheck-client.key",
            },
        ),
        Flavour.SYSTEMD: FlavourLayout(etcd_unit="etcd.service"),
    }
)


def get_layout(flavour: str) -> FlavourLayout:
    """Raises ValueError for an unknown flavour."""
    return _LAYOUTS[Flavour(flavour)]


# Profiles. `lab heal` restores the profile's delays, not the defaults.


class ProfileName(StrEnum):
    """The values of `lab up --profile`."""

    PLAIN = "plain"
    STOCK = "stock"
    BASTION = "bastion"
    RANCHER = "rancher"
    EXEC_PLUGIN = "exec-plugin"
    MANAGED = "managed"
    IN_USE = "in-use"
    ETCD_TLS = "etcd-tls"
    STORAGE_BOUND = "storage-bound"


_EVICTION = frozendict({"memory.available": "100Mi", "nodefs.available": "1%", "imagefs.available": "1%"})
"""The upstream memory threshold. Disk thresholds are minimal, because the disk is the machine's."""


class CgroupDriver(StrEnum):
    """The values of the kubelet's `cgroupDriver`."""

    CGROUPFS = "cgroupfs"
    SYSTEMD = "systemd"


@dataclass(frozen=True, slots=True)
class LabProfile:
    """The hosts of a lab and their intentional slowness.

    `flavour` is the default flavour. `pods_cpu_m` is the allocatable CPU per node in millicores (None: all).
    `pod_start_s` is the CNI delay per pod, applied serially. `overlay` uses VXLAN without offloads instead of routes.
    `hypervisor` is written to the inventory if set. `list_hosts` takes the number of control-plane nodes.
    `taint_control_plane` keeps kubeadm's `NoSchedule` taint. An access profile (see `stressor.lab.access`) is applied
    to a running lab of the profile `base`. `flavours` are those that the profile can have.
    """

    description: tuple[str, ...]
    flavour: Flavour = Flavour.KUBEADM
    cgroup_driver: CgroupDriver = CgroupDriver.CGROUPFS
    flush_ms: float = DEFAULT_DELAY_MS
    eviction_hard: Mapping[str, str] = _EVICTION
    pods_cpu_m: int | None = None
    pod_start_s: float = 0.0
    overlay: bool = False
    hypervisor: str = ""
    list_hosts: Callable[[int], tuple[paths.LabHost, ...]] = paths.list_default_hosts
    taint_control_plane: bool = False
    base: ProfileName | None = None
    lists_control_plane: bool = True
    flavours: tuple[Flavour, ...] = tuple(Flavour)
    has_addons: bool = False
    """Whether kube-proxy and CoreDNS run."""
    min_kubernetes: str | None = None
    """The oldest minor version of Kubernetes that the profile works with."""

    @property
    def is_slow(self) -> bool:
        """Whether flushes or pod starts are delayed beyond the default."""
        return self.flush_ms > DEFAULT_DELAY_MS or self.pod_start_s > 0


_STOCK = LabProfile(
    description=(
        "a cluster as kubeadm installs it by default:",
        "control-plane nodes cp-a, cp-b and cp-c with the NoSchedule taint",
        "workers worker-a and worker-b, and no bystander",
        "the systemd cgroup driver, kube-proxy and CoreDNS",
    ),
    cgroup_driver=CgroupDriver.SYSTEMD,
    list_hosts=paths.list_stock_hosts,
    taint_control_plane=True,
    has_addons=True,
)
_ACCESS = replace(_STOCK, base=ProfileName.STOCK)

PROFILES: Mapping[ProfileName, LabProfile] = frozendict(
    {
        ProfileName.PLAIN: LabProfile(description=("a small healthy cluster with 1 ms flushes",)),
        ProfileName.STOCK: _STOCK,
        ProfileName.BASTION: replace(
            _ACCESS,
            description=(
                "stock, reachable only through a bastion:",
                "host names in ssh_config that only the bastion resolves, and a user with sudo",
                "a key with a passphrase, in an agent",
            ),
        ),
        ProfileName.RANCHER: replace(
            _ACCESS, description=("stock, behind an imitation of Rancher's proxy with its own CA, token and path",)
        ),
        ProfileName.EXEC_PLUGIN: replace(
            _ACCESS, description=("stock, with a credential plug-in whose tokens expire after 20 s",)
        ),
        ProfileName.MANAGED: replace(
            _ACCESS,
            description=(
                "stock, as an imitation of a managed cluster:",
                "the API lists only the workers",
                "the same credential plug-in, and SSH through a ProxyCommand",
            ),
            lists_control_plane=False,
        ),
        ProfileName.IN_USE: replace(
            _ACCESS,
            description=(
                "stock, as a staging cluster that others use:",
                "Node objects of a NotReady worker and a Windows worker, whose machines do not exist",
                "a policy that requires an owner label, and a webhook that injects a sidecar",
                "another team's pods on both workers, and 2,000 pods that are never scheduled",
            ),
            # The first version that serves ValidatingAdmissionPolicy by default.
            min_kubernetes="1.30",
        ),
        ProfileName.ETCD_TLS: replace(
            _ACCESS,
            description=("stock, with etcd's metrics only behind TLS and a grpc-proxy sidecar, as on OpenShift",),
            flavours=(Flavour.KUBEADM,),
        ),
        ProfileName.STORAGE_BOUND: LabProfile(
            description=(
                "a model of a production cluster whose bottleneck is its storage:",
                "all etcd members share one disk with serialised 12.5 ms flushes",
                "RKE2's kubelet defaults: no eviction under memory pressure",
                "1.2 allocatable cores per node, which limits pod density",
                "a network plugin that starts 0.36 pods a second on each node",
                "VXLAN between the nodes' pods, in software; all nodes on one hypervisor",
                "no StorageClass",
            ),
            flavour=Flavour.RKE2,
            # The real cluster's fsyncs took 43 ms. Here four etcd members queue for one disk, so the mean fsync with a
            # search's probe running is over three times the flush. With 20 ms, the disk is too slow for any load.
            flush_ms=12.5,
            # As RKE2 and k3s set it (k3s, pkg/daemons/agent).
            eviction_hard=frozendict({"imagefs.available": "5%", "nodefs.available": "5%"}),
            # node1's static pods request 650m of this.
            pods_cpu_m=1200,
            pod_start_s=2.8,
            overlay=True,
            hypervisor="compute1",
        ),
    }
)


def get_profile(name: str) -> LabProfile:
    """Raises ValueError for an unknown profile."""
    return PROFILES[ProfileName(name)]


def get_base_profile(name: str) -> ProfileName:
    """Return the profile that is booted for `name`: its base if it is an access profile, or else itself."""
    return get_profile(name).base or ProfileName(name)
