"""Where each distribution wants a setting of its kubelets, as one line to write.

Flags beat drop-ins, and those beat the file of --config (kubelet, cmd/kubelet/app/server.go). A
drop-in is merged key by key; a flag, and the file, replace all thresholds or reserves at once.
Sources: kubeadm's page on reconfiguring a cluster; k3s' page on its configuration; OpenShift's and
Talos' on theirs.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from stressor.core.member import Distro

_KIND = "apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration"
_FLAGS = {"evictionHard": ("eviction-hard", "<"), "systemReserved": ("system-reserved", "=")}
_FILES = {"evictionHard": "50-eviction.conf", "systemReserved": "50-reserved.conf"}
"""One each, so that no fix writes over another; short enough for a line of a terminal."""


@dataclass(frozen=True, slots=True)
class Origin:
    """How a kubelet gets its settings. `drop_ins`: the folder of files that it merges, if it has
    one; `flags`: those on its command line, without dashes."""

    distro: Distro | None = None
    drop_ins: str = ""
    flags: frozenset[str] = frozenset()


def kubelet_fix(origin: Origin, setting: str, missing: Mapping[str, str], whole: Mapping[str, str]) -> str:
    """What to write to add `missing` to a setting that shall be `whole` afterwards."""
    name, sign = _FLAGS[setting]
    # Blanks behind the commas: the kubelet takes them, and a terminal can fold the line.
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
            return f'where the kubelet is started: "--{flag}"; restart kubelet'
        case _:
            return f"the file of the kubelet's --config: {replaced}; restart kubelet"


def kernel_fix(name: str, value: int) -> str:
    """A sysctl, now and after the next boot."""
    return f"/etc/sysctl.d/90-kubelet.conf: {name} = {value}; sysctl --system"


def _map(values: Mapping[str, str]) -> str:
    return "{" + ", ".join(f"{key}: {value}" for key, value in values.items()) + "}"
