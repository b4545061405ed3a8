"""One-line fixes for each distribution, from the kubeadm, k3s, OpenShift and Talos documentation.

Flags override drop-ins, which override the --config file. A drop-in is merged key by key; a flag or the file replaces
all thresholds or reservations at once.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.etcd.model import Distro

_KUBELET_CONFIG_HEADER = "apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration"
_FLAG_BY_SETTING = {"evictionHard": ("eviction-hard", "<"), "systemReserved": ("system-reserved", "=")}
_DROP_IN_BY_SETTING = {"evictionHard": "50-eviction.conf", "systemReserved": "50-reserved.conf"}
"""One file per setting, so that no fix overwrites another."""


@dataclass(frozen=True, slots=True)
class KubeletConfigSource:
    """Where a kubelet reads its settings: its drop-in directory, if any, and its flags without dashes."""

    distro: Distro | None = None
    drop_in_dir: str = ""
    flags: frozenset[str] = frozenset()


def format_kubelet_fix(
    origin: KubeletConfigSource, setting: str, missing: Mapping[str, str], complete: Mapping[str, str]
) -> str:
    """Return the change that adds `missing` to a setting, so that it becomes `complete`."""
    name, separator = _FLAG_BY_SETTING[setting]
    # The kubelet accepts spaces after the commas, and they let a terminal wrap the line.
    flag = f"{name}={', '.join(f'{key}{separator}{value}' for key, value in complete.items())}"
    merged, replaced = f"{setting}: {_format_yaml_map(missing)}", f"{setting}: {_format_yaml_map(complete)}"
    match origin.distro:
        case Distro.RKE2 | Distro.K3S:
            server = "rke2-server" if origin.distro is Distro.RKE2 else "k3s"
            unit = f"restart {server} or {origin.distro}-agent"
            if origin.drop_in_dir and name not in origin.flags:
                file = f"{origin.drop_in_dir.rstrip('/')}/{_DROP_IN_BY_SETTING[setting]}"
                return f"{file}: {{{_KUBELET_CONFIG_HEADER}, {merged}}}; {unit}"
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


def format_sysctl_fix(name: str, value: int) -> str:
    """Return the change that sets a sysctl now and after a reboot."""
    return f"/etc/sysctl.d/90-kubelet.conf: {name} = {value}; sysctl --system"


def _format_yaml_map(values: Mapping[str, str]) -> str:
    return "{" + ", ".join(f"{key}: {value}" for key, value in values.items()) + "}"
