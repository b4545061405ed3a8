"""How each distribution runs etcd. The layouts of RKE2 and k3s follow their units and backup guides."""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover.model import ManualCommand


@dataclass(frozen=True, slots=True)
class DistroLayout:
    """How one distribution runs etcd. `programs` are the possible executable names.

    `is_unit_process`: etcd is the unit's main process, so stopping the unit stops it.
    `is_static_pod`: the kubelet starts it in a container, next to an API server.
    `has_embedded_runtime`: the container runtime exits with the unit and leaves its socket behind.
    """

    programs: tuple[str, ...]
    is_unit_process: bool
    is_static_pod: bool
    has_embedded_runtime: bool


DISTRO_LAYOUTS: Mapping[Distro, DistroLayout] = {
    Distro.KUBEADM: DistroLayout(("etcd",), is_unit_process=False, is_static_pod=True, has_embedded_runtime=False),
    Distro.RKE2: DistroLayout(("etcd",), is_unit_process=False, is_static_pod=True, has_embedded_runtime=True),
    Distro.K3S: DistroLayout(
        ("k3s", "k3s-server"), is_unit_process=True, is_static_pod=False, has_embedded_runtime=True
    ),
    Distro.SYSTEMD: DistroLayout(("etcd",), is_unit_process=True, is_static_pod=False, has_embedded_runtime=False),
}
"""The distributions that stressor can recover."""

VENDOR_COMMANDS: Mapping[Distro, tuple[ManualCommand, ...]] = {
    Distro.OPENSHIFT: (
        ManualCommand("any machine with oc", "oc get etcd cluster -o yaml"),
        ManualCommand("each control-plane host", "sudo crictl ps -a --name etcd"),
    ),
    Distro.TALOS: (
        ManualCommand("any machine with talosctl", "talosctl -n IP,IP,IP service etcd"),
        ManualCommand("any machine with talosctl", "talosctl -n IP,IP,IP etcd status"),
    ),
}
"""Read-only commands for the distributions on which stressor changes nothing."""
