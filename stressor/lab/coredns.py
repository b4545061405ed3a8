"""Install CoreDNS from kubeadm's manifests, and stop and start it. `kubeadm init` itself installs kube-proxy."""

import re
from pathlib import Path
from typing import Any

import yaml

from stressor.base.common.polling import poll_while
from stressor.lab import host as lab_host
from stressor.lab.cluster import find_dns_problems, run_kubectl
from stressor.lab.errors import LabError
from stressor.lab.paths import IMAGE_REPOSITORY, LabPaths
from stressor.lab.state import LabState
from stressor.lab.versions import COREDNS_RELEASE

_REPLICAS = 2
"""As kubeadm sets it."""
_WAIT_LIMIT_S = 120.0
_POLL_INTERVAL_S = 0.5
_DNS_PODS = ("pods", "--selector=k8s-app=kube-dns")
_FORWARD_DIRECTIVE = re.compile(r"^ *forward [^{\n]*(\{[^}]*\})?\n", re.MULTILINE)
_CONTROL_PLANE_PREFERENCE = {
    "weight": 100,
    "preference": {"matchExpressions": [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}]},
}


def adapt_coredns_manifests(text: str) -> list[dict[str, Any]]:
    """Return the objects that `kubeadm init phase addon coredns --print-manifest` printed, changed for the lab."""
    manifests = [manifest for manifest in yaml.safe_load_all(text) if manifest]
    for manifest in manifests:
        if manifest["kind"] == "ConfigMap":
            # No query may leave the lab. Also, on a node without a name server, CoreDNS would forward to itself and
            # exit. The lab's CoreDNS lacks the plugin, so a directive that this misses fails at the start.
            manifest["data"]["Corefile"] = _FORWARD_DIRECTIVE.sub("", manifest["data"]["Corefile"])
        elif manifest["kind"] == "Deployment":
            pod_spec = manifest["spec"]["template"]["spec"]
            pod_spec["containers"][0]["image"] = f"{IMAGE_REPOSITORY}/coredns:{COREDNS_RELEASE}"
            # A new kubeadm cluster has CoreDNS on its first node. Restarted pods would move to the workers, and the
            # CPU that is free there would depend on the lab's history.
            affinity = pod_spec.setdefault("affinity", {})
            affinity["nodeAffinity"] = {"preferredDuringSchedulingIgnoredDuringExecution": [_CONTROL_PLANE_PREFERENCE]}
    return manifests


def install_coredns(state: LabState, paths: LabPaths) -> None:
    """Raises LabError."""
    # Older kubeadm refuses --config here. Without a version, it would ask the internet for one.
    version = f"--kubernetes-version={state.record.releases.kubernetes}"
    argv = ["kubeadm", "init", "phase", "addon", "coredns", version, "--print-manifest"]
    manifests = adapt_coredns_manifests(lab_host.run_in_host(state, state.record.hosts[0], argv))
    _run_in_kube_system(state, paths, "create", "--validate=false", "--filename=-", stdin=yaml.safe_dump_all(manifests))


def stop_dns(state: LabState, paths: LabPaths) -> None:
    """Scale CoreDNS to zero, and wait until its pods are gone. Raises LabError."""
    _run_in_kube_system(state, paths, "scale", "deployment/coredns", "--replicas=0")

    def list_pods() -> list[str]:
        return _run_in_kube_system(state, paths, "get", *_DNS_PODS, "--output=name").split()

    if pods := poll_while(list_pods, _WAIT_LIMIT_S, _POLL_INTERVAL_S):
        raise LabError(f"{', '.join(pods)} did not end within {_WAIT_LIMIT_S:g} s: run `stressor lab heal`")


def start_dns(state: LabState, paths: LabPaths) -> None:
    """Scale CoreDNS up again, and wait until it answers. Idempotent. Raises LabError."""
    _run_in_kube_system(state, paths, "scale", "deployment/coredns", f"--replicas={_REPLICAS}")
    if problems := poll_while(lambda: find_dns_problems(state), _WAIT_LIMIT_S, _POLL_INTERVAL_S):
        raise LabError(f"after {_WAIT_LIMIT_S:g} s, {problems[0]}")


def reschedule_dns(state: LabState, paths: LabPaths) -> None:
    """Replace CoreDNS's pods after the set of nodes has changed. Raises LabError."""
    _run_in_kube_system(state, paths, "delete", *_DNS_PODS, timeout_s=_WAIT_LIMIT_S)


def _run_in_kube_system(
    state: LabState, paths: LabPaths, *argv: str, timeout_s: float = 30.0, stdin: str | None = None
) -> str:
    kubectl = Path(state.record.facts["programs"]["kubectl"])
    return run_kubectl(paths, kubectl, "--namespace=kube-system", *argv, timeout_s=timeout_s, stdin=stdin)
