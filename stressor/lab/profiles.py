"""Profiles. `lab heal` restores the profile's delays, not the defaults."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from types import MappingProxyType

from stressor.lab import places as p
from stressor.lab.flavours import Flavour
from stressor.lab.spindle import DEFAULT_DELAY_MS


class ProfileName(StrEnum):
    """The values of `lab up --profile`."""

    PLAIN = "plain"
    STOCK = "stock"
    REPORT_003 = "report-003"


_EVICTION = MappingProxyType({"memory.available": "100Mi", "nodefs.available": "1%", "imagefs.available": "1%"})
"""The upstream memory threshold. Disk thresholds are minimal, because the disk is the machine's."""


@dataclass(frozen=True, slots=True)
class LabProfile:
    """The hosts of a lab and their intentional slowness.

    `flavour` is the default flavour. `pods_cpu_m` is the allocatable CPU per node in millicores (None: all).
    `pod_start_s` is the CNI delay per pod, applied serially. `overlay` uses VXLAN without offloads instead of routes.
    `hypervisor` is written to the inventory if set. `list_hosts` takes the number of control-plane nodes.
    `taint_control_plane` keeps kubeadm's `NoSchedule` taint.
    """

    description: tuple[str, ...]
    flavour: Flavour = Flavour.KUBEADM
    flush_ms: float = DEFAULT_DELAY_MS
    eviction_hard: Mapping[str, str] = field(default_factory=lambda: _EVICTION)
    pods_cpu_m: int | None = None
    pod_start_s: float = 0.0
    overlay: bool = False
    hypervisor: str = ""
    list_hosts: Callable[[int], tuple[p.LabHost, ...]] = p.list_default_hosts
    taint_control_plane: bool = False

    @property
    def is_slow(self) -> bool:
        """Whether flushes or pod starts are delayed beyond the default."""
        return self.flush_ms > DEFAULT_DELAY_MS or self.pod_start_s > 0


PROFILES: Mapping[ProfileName, LabProfile] = MappingProxyType(
    {
        ProfileName.PLAIN: LabProfile(description=("a small healthy cluster with 1 ms flushes",)),
        ProfileName.STOCK: LabProfile(
            description=(
                "a cluster as kubeadm installs it by default:",
                "control-plane nodes cp-a, cp-b and cp-c with the NoSchedule taint",
                "workers worker-a and worker-b, and no bystander",
            ),
            list_hosts=p.list_stock_hosts,
            taint_control_plane=True,
        ),
        ProfileName.REPORT_003: LabProfile(
            description=(
                "a model of a production cluster whose bottleneck is its storage:",
                "all etcd members share one disk with serialised 20 ms flushes",
                "RKE2's kubelet defaults: no eviction under memory pressure",
                "1.2 allocatable cores per node, which limits pod density",
                "a network plugin that starts 0.36 pods a second on each node",
                "VXLAN between the nodes' pods, in software; all nodes on one hypervisor",
                "no StorageClass",
            ),
            flavour=Flavour.RKE2,
            # The real cluster's fsyncs took 43 ms. Here four etcd members queue for one disk, so 20 ms flushes give a
            # mean idle fsync of 50 ms. 43 ms would give about 180 ms, which preflight rejects.
            flush_ms=20.0,
            # As RKE2 and k3s set it (k3s, pkg/daemons/agent).
            eviction_hard=MappingProxyType({"imagefs.available": "5%", "nodefs.available": "5%"}),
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
