"""Lab presets. A flavour sets paths and units; a profile sets the hosts and how slow they are.

The `rke2` flavour imitates RKE2's paths and static pods (see `stressor.lab.rke2`) under one unit like
`rke2-server.service`. With KillMode=process, a stop ends containerd and the kubelet but not the containers.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from types import MappingProxyType

from stressor.lab import places as p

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
    etcd_data: str = p.ETCD_DATA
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


_LAYOUTS: Mapping[Flavour, FlavourLayout] = MappingProxyType(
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
