"""Detect the Kubernetes distribution, and guess its etcd locations, which preflight verifies.

Sources: kubeadm's etcd manifest (listen-metrics-urls, data-dir); RKE2 and k3s (pkg/etcd: metrics on loopback, 5 s
election timeout); kubespray's etcd_defaults role; OpenShift's cluster-etcd-operator; the Talos documentation; the
k0s FAQ; MicroK8s' default kubelet arguments. etcd's default election timeout is 1 s.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from stressor.access.kube.model import NodeFacts
from stressor.access.kube.nodes import is_windows_node
from stressor.base.common.metrics_url import DEFAULT_URL
from stressor.safety.etcd.model.readings import Distro

API_PORT = 6443
"""The default kube-apiserver port of kubeadm, RKE2 and k3s."""

_OPENSHIFT_IMAGES = ("Red Hat Enterprise Linux CoreOS", "CentOS Stream CoreOS")
_OPENSHIFT_LABEL = "node.openshift.io/os_id"
_UPSTREAM_VERSION = re.compile(r"v\d+\.\d+\.\d+")
_RANCHER_VERSION = re.compile(r"v\d+\.\d+\.\d+\+(rke2r|k3s)\d+")


@dataclass(frozen=True, slots=True)
class EtcdDefaults:
    """A distribution's default etcd settings.

    `name` is the value of `--distro`. kubespray has no fixed metrics URL, so it is left to discovery.
    """

    name: str
    etcd_metrics_url: str | None
    etcd_data_dir: str
    election_timeout_s: float


ETCD_DEFAULTS: Mapping[Distro, EtcdDefaults] = frozendict(
    {
        Distro.KUBEADM: EtcdDefaults("kubeadm", DEFAULT_URL, "/var/lib/etcd", 1.0),
        Distro.RKE2: EtcdDefaults("rke2", DEFAULT_URL, "/var/lib/rancher/rke2/server/db/etcd", 5.0),
        Distro.K3S: EtcdDefaults("k3s", DEFAULT_URL, "/var/lib/rancher/k3s/server/db/etcd", 5.0),
        Distro.SYSTEMD: EtcdDefaults("kubespray", None, "/var/lib/etcd", 5.0),
        Distro.OPENSHIFT: EtcdDefaults("openshift", "https://127.0.0.1:9978/metrics", "/var/lib/etcd", 1.0),
        Distro.TALOS: EtcdDefaults("talos", DEFAULT_URL, "/var/lib/etcd", 1.0),
    }
)
DISTROS_BY_NAME: Mapping[str, Distro] = frozendict({layout.name: distro for distro, layout in ETCD_DEFAULTS.items()})


@dataclass(frozen=True, slots=True)
class UnsupportedDistro:
    """A distribution that stressor recognises but has no etcd defaults for. `limitation` says what prevents a run."""

    name: str
    limitation: str
    api_port: int = API_PORT

    def describe_limitation(self) -> str:
        return f"stressor does not support {self.name}: {self.limitation}"


_K0S = UnsupportedDistro(
    "k0s",
    "its controllers are missing from the API's nodes unless they run with --enable-worker, "
    "and a run needs every control-plane host to be a node",
)
_MICROK8S = UnsupportedDistro(
    "MicroK8s", "its default datastore is dqlite, and a run needs an etcd that the gates can watch", api_port=16443
)


def detect_unsupported_distro(nodes: Iterable[NodeFacts]) -> UnsupportedDistro | None:
    """Recognise k0s by its version suffix, and MicroK8s, whose kubelet version looks like kubeadm's, by its label."""
    for node in nodes:
        if "+k0s" in node.kubelet_version:
            return _K0S
        if "microk8s.io/cluster" in node.labels:
            return _MICROK8S
    return None


def detect_node_os(nodes: Iterable[NodeFacts]) -> tuple[Distro, str] | None:
    """Return OpenShift or Talos with the evidence; their kubelet versions look like kubeadm's.

    One node is enough: OpenShift's workers may run RHEL.
    """
    for node in nodes:
        if node.os_image.startswith("Talos"):
            return Distro.TALOS, f"node {node.name} runs {node.os_image}"
        if node.os_image.startswith(_OPENSHIFT_IMAGES):
            return Distro.OPENSHIFT, f"node {node.name} runs {node.os_image}"
        if _OPENSHIFT_LABEL in node.labels:
            return Distro.OPENSHIFT, f"node {node.name} has the label {_OPENSHIFT_LABEL}"
    return None


def detect_distro_from_versions(kubelet_versions: Iterable[str]) -> Distro | None:
    """Detect RKE2 or k3s by version suffix, and kubeadm by its absence. None if mixed, missing or unknown."""
    distros = {_classify_version(version) for version in kubelet_versions}
    return distros.pop() if len(distros) == 1 else None


def _classify_version(version: str) -> Distro | None:
    if _UPSTREAM_VERSION.fullmatch(version):
        return Distro.KUBEADM
    match = _RANCHER_VERSION.fullmatch(version)
    return {"rke2r": Distro.RKE2, "k3s": Distro.K3S}[match[1]] if match else None


def detect_distro(
    distro_option: str | None, nodes: Sequence[NodeFacts] | None, *, is_kubespray: bool = False
) -> tuple[Distro | None, str]:
    """Return the distribution, or None, and the evidence."""
    if distro_option is not None:
        return DISTROS_BY_NAME[distro_option], "--distro"
    # A Windows node runs no part of the control plane, and its kubelet may be another build.
    nodes = [node for node in nodes or () if not is_windows_node(node)]
    if unsupported := detect_unsupported_distro(nodes):
        return None, f"stressor has no defaults for {unsupported.name}"
    if by_os := detect_node_os(nodes):
        return by_os
    distro = detect_distro_from_versions(node.kubelet_version for node in nodes)
    if is_kubespray and (not nodes or distro is Distro.KUBEADM):
        return DISTROS_BY_NAME["kubespray"], "the inventory has kubespray's groups"
    if not nodes:
        return None, "the distribution is unknown because no nodes were read"
    versions = ", ".join(sorted({node.kubelet_version or "unknown" for node in nodes}))
    if distro is None:
        return None, f"the kubelet versions ({versions}) do not identify a distribution"
    return distro, f"kubelet {versions}"
