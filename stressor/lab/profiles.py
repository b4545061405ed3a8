"""What a lab may be set up like: values for `lab up` that differ from one real cluster to another.

A flavour sets paths and units; a profile sets the hosts and how fast they are. A lab keeps its
profile: `heal` restores the profile's own delays, not the default ones.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from types import MappingProxyType

from stressor.lab import places as p
from stressor.lab.flavours import Flavour
from stressor.lab.spindle import DEFAULT_DELAY_MS


class ProfileName(StrEnum):
    """What `lab up --profile` takes."""

    PLAIN = "plain"
    STOCK = "stock"
    REPORT_003 = "report-003"


_EVICTION = MappingProxyType({"memory.available": "100Mi", "nodefs.available": "1%", "imagefs.available": "1%"})
"""Upstream's for memory; the disk is the machine's, and may be as full as it likes."""


@dataclass(frozen=True, slots=True)
class Profile:
    """How the hosts of a lab are set up, and how slow they are on purpose.

    `flavour` is the usual one.  `eviction_hard` are the kubelets' thresholds.  `pods_cpu_m`: what
    all pods of a node may ask for, in thousandths of a core; None: all that the machine has.
    `pod_start_s`: what a node's network plugin takes for each pod, one after the other.
    `overlay`: pods of different nodes reach each other through a VXLAN tunnel, which no device
    helps with, instead of by routes.  `hypervisor`: what the inventory says that all hosts stand
    on; empty: nothing. `list_hosts` gives the hosts for a number of control-plane nodes.
    `taint_control_plane` keeps kubeadm's `NoSchedule` taint on those nodes.
    """

    about: tuple[str, ...]
    flavour: Flavour = Flavour.KUBEADM
    flush_ms: float = DEFAULT_DELAY_MS
    eviction_hard: Mapping[str, str] = field(default_factory=lambda: _EVICTION)
    pods_cpu_m: int | None = None
    pod_start_s: float = 0.0
    overlay: bool = False
    hypervisor: str = ""
    list_hosts: Callable[[int], tuple[p.Host, ...]] = p.hosts
    taint_control_plane: bool = False

    @property
    def is_slow(self) -> bool:
        """Whether flushes or pod starts are delayed beyond the default."""
        return self.flush_ms > DEFAULT_DELAY_MS or self.pod_start_s > 0


PROFILES: Mapping[ProfileName, Profile] = MappingProxyType(
    {
        ProfileName.PLAIN: Profile(about=("an ordinary small cluster: flushes of 1 ms, and nothing that is wrong",)),
        ProfileName.STOCK: Profile(
            about=(
                "a cluster as kubeadm installs it by default:",
                "control-plane nodes cp-a, cp-b and cp-c with the NoSchedule taint",
                "workers worker-a and worker-b, and no bystander",
            ),
            list_hosts=p.list_stock_hosts,
            taint_control_plane=True,
        ),
        ProfileName.REPORT_003: Profile(
            about=(
                "the cluster of field report 003, whose every wall was its storage:",
                "one spindle under all etcds: flushes of 20 ms that wait for each other",
                "kubelets as RKE2 ships them: memory that runs out evicts nobody",
                "pods may ask for 1.2 cores a node, and that is what they run out of",
                "a network plugin that starts 0.36 pods a second on each node",
                "VXLAN between the nodes' pods, in software; all nodes on one hypervisor",
                "no StorageClass",
            ),
            flavour=Flavour.RKE2,
            # The report's fsyncs took 43 ms. Here four etcds share the spindle, so that each waits
            # for others, too: with 20 ms their fsyncs took 50 ms in the mean, without any load.
            # With 43 ms it would be about 180, and preflight refuses to load an etcd like that.
            flush_ms=20.0,
            # As RKE2 and k3s set it (k3s, pkg/daemons/agent).
            eviction_hard=MappingProxyType({"imagefs.available": "5%", "nodefs.available": "5%"}),
            # node1's own static pods ask for 0.65 of them.
            pods_cpu_m=1200,
            pod_start_s=2.8,
            overlay=True,
            hypervisor="compute1",
        ),
    }
)


def profile(name: str) -> Profile:
    """The profile of a name as the ledger has it; raises ValueError for an unknown one."""
    return PROFILES[ProfileName(name)]
