"""The `managed` profile: the API lists only the workers, as on EKS, GKE and AKS.

The control plane's Node objects are deleted while its static pods keep running, and the workers get a label of EKS.
CoreDNS moves to the workers.
The operator logs in to the API with a credential plug-in, and to the workers through a ProxyCommand that stands in for
a provider's session manager.
"""

import json
from typing import Any

from stressor.lab import cluster, coredns
from stressor.lab.access import exec_plugin, home, kubectl
from stressor.lab.faults import RunningLab
from stressor.lab.paths import LabHost, select_control_plane
from stressor.lab.state import write_atomic

_SAVED_NODES = "control-plane-nodes.json"
_KUBELET_FLAGS = "var/lib/kubelet/kubeadm-flags.env"
_FLAGS_START = 'KUBELET_KUBEADM_ARGS="'
_DO_NOT_REGISTER = "--register-node=false "
_PROVIDER_LABEL = "eks.amazonaws.com/nodegroup"


def set_up(lab: RunningLab) -> None:
    control_plane = select_control_plane(lab.state.record.hosts)
    names = [host.name for host in control_plane]
    nodes = [_strip_node(json.loads(kubectl.run(lab, "get", "node", name, "-o", "json"))) for name in names]
    write_atomic(lab.paths.access / _SAVED_NODES, json.dumps(nodes))
    for host in control_plane:
        _set_registration(lab, host, enabled=False)
    # CoreDNS moves first. Otherwise the garbage collector would delete its pods a minute later, and DNS would fail.
    kubectl.run(lab, "cordon", *names)
    coredns.reschedule_dns(lab.state, lab.paths)
    kubectl.run(lab, "delete", "node", *names)
    kubectl.run(lab, "label", "nodes", "--all", "--overwrite", f"{_PROVIDER_LABEL}=lab")
    exec_plugin.write_plugin_kubeconfig(lab)
    home.write_direct_ssh_files(lab, "  ProxyCommand busybox nc %h %p\n")


def tear_down(lab: RunningLab) -> None:
    kubectl.run(lab, "label", "nodes", "--all", f"{_PROVIDER_LABEL}-")
    for host in select_control_plane(lab.state.record.hosts):
        _set_registration(lab, host, enabled=True)
    kubectl.apply(lab, *json.loads((lab.paths.access / _SAVED_NODES).read_text()))
    exec_plugin.tear_down(lab)
    cluster.wait_healthy(lab.state, lab.paths, kubectl.get_program(lab), lab.state.record.hosts)
    coredns.reschedule_dns(lab.state, lab.paths)


def _strip_node(node: dict[str, Any]) -> dict[str, Any]:
    """Keep what is needed to create the Node again. Its kubelet fills in the status."""
    metadata = {key: node["metadata"].get(key, {}) for key in ("name", "labels", "annotations")}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": node["spec"]}


def _set_registration(lab: RunningLab, host: LabHost, *, enabled: bool) -> None:
    """A running kubelet never registers twice, but one that is restarted would."""
    path = lab.paths.get_root(host) / _KUBELET_FLAGS
    flags = path.read_text().replace(_DO_NOT_REGISTER, "")
    path.write_text(flags if enabled else flags.replace(_FLAGS_START, _FLAGS_START + _DO_NOT_REGISTER))
