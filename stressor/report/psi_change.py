"""How pressure (PSI) is switched on or off, for whoever starts the kernel or the kubelet: commands
and YAML to paste, with comments. Nobody here runs them.

The value is always written out: what a kernel does without the argument is its maker's choice.
Sources: OpenShift 4.21, "Enabling Pressure Stall Information (PSI) monitoring"; KEP-4205.
"""

from enum import StrEnum

from stressor.core.reboots import Loader
from stressor.probes.boot import SETTINGS

_ONE_BY_ONE = """\
# Then one node after the other: kubectl drain NODE --ignore-daemonsets, reboot,
# kubectl uncordon NODE. To look: stressor psi status
# Or have all of it done: add --dry-run, and then --confirm CLUSTER
"""
_GRUB = "# On each node, as root (Debian, Ubuntu)\n"
_GRUBBY = "# On each node, as root (RHEL, Fedora and their kin)\n"
_RPM_OSTREE = "# On each node, as root. Not on OpenShift, whose operator manages the arguments\n"
# By the name: OpenShift's own 98-… says psi=0 in some versions, and the last one counts.
_OPENSHIFT = """\
# For oc apply -f. The operator then drains and reboots the nodes of the role,
# one by one. For the control plane write master for worker, in both places
apiVersion: machineconfiguration.openshift.io/v1
kind: MachineConfig
metadata:
  name: 99-worker-psi
  labels:
    machineconfiguration.openshift.io/role: worker
spec:
  kernelArguments:
    - psi={bit}
"""
_KUBELET_ON = """\
# For Kubernetes 1.33. In 1.34 and 1.35 it is on unless somebody switched it
# off, from 1.36 on it is always on. Before 1.33 a kubelet does not know this
# gate, and with it does not start
"""
_KUBELET_OFF = """\
# Only for Kubernetes 1.33 to 1.35. From 1.36 on the gate is locked: a kubelet
# that reads `false` does not start. Boot with psi=0 there
"""
_KUBELET = """\
# kubeadm: in the ConfigMap kubelet-config of kube-system; then on each node
#   kubeadm upgrade node phase kubelet-config, and restart the kubelet
# RKE2, k3s: config.yaml, kubelet-arg: feature-gates=KubeletPSI={word}; restart
featureGates:
  KubeletPSI: {word}
"""


class Platform(StrEnum):
    """Who is told: what starts the kernel, or the kubelet."""

    GRUB = "grub"
    GRUBBY = "grubby"
    RPM_OSTREE = "rpm-ostree"
    OPENSHIFT = "openshift"
    KUBELET = "kubelet"


_TEXTS = {
    Platform.GRUB: _GRUB + SETTINGS[Loader.GRUB] + _ONE_BY_ONE,
    Platform.GRUBBY: _GRUBBY + SETTINGS[Loader.GRUBBY] + _ONE_BY_ONE,
    Platform.RPM_OSTREE: _RPM_OSTREE + SETTINGS[Loader.RPM_OSTREE] + _ONE_BY_ONE,
    Platform.OPENSHIFT: _OPENSHIFT,
    Platform.KUBELET: _KUBELET,
}


def change(platform: Platform, *, on: bool) -> str:
    """What to do there, ending in a newline."""
    text = _TEXTS[platform]
    if platform is Platform.KUBELET:
        text = (_KUBELET_ON if on else _KUBELET_OFF) + text
    return text.format(bit=int(on), other=int(not on), word=str(on).lower())
