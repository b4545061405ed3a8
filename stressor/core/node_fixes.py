"""One-line fixes for each distribution, from the kubeadm, k3s, OpenShift and Talos documentation.

Flags override drop-ins, which override the --config file. A drop-in is merged key by key; a flag or the file replaces
all thresholds or reservations at once.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.core.member import Distro

_KIND = "apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration"
_FLAGS = {"evictionHard": ("eviction-hard", "<"), "systemReserved": ("system-reserved", "=")}
_FILES = {"evictionHard": "50-eviction.conf", "systemReserved": "50-reserved.conf"}
"""One file per setting, so that no fix overwrites another."""


@dataclass(frozen=True, slots=True)
class Origin:
    """Where a kubelet reads its settings: its drop-in directory, if any, and its flags without dashes."""

    distro: Distro | None = None
    drop_ins: str = ""
    flags: frozenset[str] = frozenset()


def kubelet_fix(origin: Origin, setting: str, missing: Mapping[str, str], whole: Mapping[str, str]) -> str:
    """Return the change that adds `missing` to a setting, so that it becomes `complete`."""
    name, sign = _FLAGS[setting]
    # The kubelet accepts spaces after the commas, and they let a terminal wrap the line.
    flag = f"{name}={', '.join(f'{key}{sign}{value}' for key, value in whole.items())}"
    merged, replaced = f"{setting}: {_map(missing)}", f"{setting}: {_map(whole)}"
    match origin.distro:
        case Distro.RKE2 | Distro.K3S:
            server = "rke2-server" if origin.distro is Distro.RKE2 else "k3s"
            unit = f"restart {server} or {origin.distro}-agent"
            if origin.drop_ins and name not in origin.flags:
                file = f"{origin.drop_ins.rstrip('/')}/{_FILES[setting]}"
                return f"{file}: {{{_KIND}, {merged}}}; {unit}"
            return f'/etc/rancher/{origin.distro}/config.yaml, to kubelet-arg: "{flag}"; {unit}'
        case Distro.OPENSHIFT:
            return f"a KubeletConfig with spec: {{kubeletConfig: {{{replaced}}}}}"
        case Distro.TALOS:
            return f"machine config: {{machine: {{kubelet: {{extraConfig: {{{replaced}}}}}}}}}"
        case Distro.KUBEADM if name not in origin.flags:
            edit = "kubectl edit -n kube-system configmap kubelet-config"
            update = "on each node kubeadm upgrade node phase kubelet-config"
            return f"{edit}: {replaced}; {update}; restart kubelet"
        case _ if name in origin.flags:
            return f'add to the kubelet command line: "--{flag}"; restart kubelet'
        case _:
            return f"in the kubelet's --config file: {replaced}; restart kubelet"


def kernel_fix(name: str, value: int) -> str:
    """Return the change that sets a sysctl now and after a reboot."""
    return f"/etc/sysctl.d/90-kubelet.conf: {name} = {value}; sysctl --system"


def _map(values: Mapping[str, str]) -> str:
    return "{" + ", ".join(f"{key}: {value}" for key, value in values.items()) + "}"
