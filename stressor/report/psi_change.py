"""Snippets that switch PSI, for the user to paste. The value is always explicit, because the default depends on the
kernel build. Sources: OpenShift 4.21, "Enabling Pressure Stall Information (PSI) monitoring"; KEP-4205."""

from enum import StrEnum

from stressor.core.reboots import BootLoader
from stressor.probes.boot import SET_PSI_SCRIPTS

_ROLLING_REBOOT_HINT = """\
# Then, one node at a time: kubectl drain NODE --ignore-daemonsets, reboot,
# kubectl uncordon NODE. To verify: stressor psi status
# To let stressor do all this, add --dry-run, then --confirm CLUSTER
"""
_GRUB_HEADER = "# On each node, as root (Debian, Ubuntu)\n"
_GRUBBY_HEADER = "# On each node, as root (RHEL, Fedora and derivatives)\n"
_RPM_OSTREE_HEADER = "# On each node, as root. Not on OpenShift, whose operator manages the arguments\n"
# The name must sort after OpenShift's 98-…, which sets psi=0 in some versions. The last value wins.
_MACHINE_CONFIG = """\
# Apply with oc apply -f. The operator drains and reboots the role's nodes one
# at a time. For the control plane, replace worker with master in both places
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
# For Kubernetes 1.33. The gate is on by default in 1.34 and 1.35, and always
# on from 1.36. A kubelet older than 1.33 does not know this gate and fails to
# start with it
"""
_KUBELET_OFF = """\
# Only for Kubernetes 1.33 to 1.35. From 1.36 on the gate is locked: a kubelet
# with `false` does not start. Boot with psi=0 instead
"""
_KUBELET_FEATURE_GATE = """\
# kubeadm: in the ConfigMap kubelet-config of kube-system; then on each node
#   kubeadm upgrade node phase kubelet-config, and restart the kubelet
# RKE2, k3s: config.yaml, kubelet-arg: feature-gates=KubeletPSI={word}; restart
featureGates:
  KubeletPSI: {word}
"""


class PsiPlatform(StrEnum):
    """Where PSI is configured: a boot loader, OpenShift or the kubelet."""

    GRUB = "grub"
    GRUBBY = "grubby"
    RPM_OSTREE = "rpm-ostree"
    OPENSHIFT = "openshift"
    KUBELET = "kubelet"


_SWITCH_SNIPPETS = {
    PsiPlatform.GRUB: _GRUB_HEADER + SET_PSI_SCRIPTS[BootLoader.GRUB] + _ROLLING_REBOOT_HINT,
    PsiPlatform.GRUBBY: _GRUBBY_HEADER + SET_PSI_SCRIPTS[BootLoader.GRUBBY] + _ROLLING_REBOOT_HINT,
    PsiPlatform.RPM_OSTREE: _RPM_OSTREE_HEADER + SET_PSI_SCRIPTS[BootLoader.RPM_OSTREE] + _ROLLING_REBOOT_HINT,
    PsiPlatform.OPENSHIFT: _MACHINE_CONFIG,
    PsiPlatform.KUBELET: _KUBELET_FEATURE_GATE,
}


def render_switch_snippet(platform: PsiPlatform, *, on: bool) -> str:
    text = _SWITCH_SNIPPETS[platform]
    if platform is PsiPlatform.KUBELET:
        text = (_KUBELET_ON if on else _KUBELET_OFF) + text
    return text.format(bit=int(on), other=int(not on), word=str(on).lower())
