"""How each distribution runs etcd. The sources are listed in docs/recovery.md."""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType

from stressor.core.ladder import ByHand
from stressor.core.member import Distro


@dataclass(frozen=True, slots=True)
class Place:
    """How one distribution runs etcd. `programs` are the possible executable names.

    `is_unit_process`: etcd is the unit's main process, so stopping the unit stops it.
    `is_static_pod`: the kubelet starts it in a container, next to an API server.
    `has_embedded_runtime`: the container runtime exits with the unit and leaves its socket behind.
    """

    programs: tuple[str, ...]
    own_unit: bool
    contained: bool
    own_runtime: bool


PLACES: Mapping[Distro, Place] = MappingProxyType(
    {
        Distro.KUBEADM: Place(("etcd",), own_unit=False, contained=True, own_runtime=False),
        Distro.RKE2: Place(("etcd",), own_unit=False, contained=True, own_runtime=True),
        Distro.K3S: Place(("k3s", "k3s-server"), own_unit=True, contained=False, own_runtime=True),
        Distro.SYSTEMD: Place(("etcd",), own_unit=True, contained=False, own_runtime=False),
    }
)
"""The distributions that stressor can recover."""

VENDOR: Mapping[Distro, tuple[ByHand, ...]] = MappingProxyType(
    {
        Distro.OPENSHIFT: (
            ByHand("any machine with oc", "oc get etcd cluster -o yaml"),
            ByHand("each control-plane host", "sudo crictl ps -a --name etcd"),
        ),
        Distro.TALOS: (
            ByHand("any machine with talosctl", "talosctl -n IP,IP,IP service etcd"),
            ByHand("any machine with talosctl", "talosctl -n IP,IP,IP etcd status"),
        ),
    }
)
"""Read-only commands for the distributions on which stressor changes nothing."""
