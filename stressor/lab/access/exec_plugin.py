"""The `exec-plugin` profile: the kubeconfig's only credential is a plug-in with short-lived tokens."""

import sys

from stressor.lab.access import home, kubectl, services, token_plugin
from stressor.lab.access.token_plugin import ACCOUNT, NAMESPACE
from stressor.lab.cluster import resolve_in_root
from stressor.lab.faults import RunningLab
from stressor.lab.state import write_atomic

_ACCOUNT = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": ACCOUNT, "namespace": NAMESPACE}}
_BINDING = {
    "apiVersion": "rbac.authorization.k8s.io/v1",
    "kind": "ClusterRoleBinding",
    "metadata": {"name": ACCOUNT},
    "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
    "subjects": [{"kind": "ServiceAccount", "name": ACCOUNT, "namespace": NAMESPACE}],
}


def set_up(lab: RunningLab) -> None:
    write_plugin_kubeconfig(lab)
    home.write_direct_ssh_files(lab)


def tear_down(lab: RunningLab) -> None:
    objects = (f"serviceaccount/{ACCOUNT}", f"clusterrolebinding/{ACCOUNT}")
    kubectl.run(lab, "delete", "--ignore-not-found", "--namespace", NAMESPACE, *objects)


def write_plugin_kubeconfig(lab: RunningLab) -> None:
    kubectl.apply(lab, _ACCOUNT, _BINDING)
    uid = kubectl.run(lab, "get", "serviceaccount", ACCOUNT, "--namespace", NAMESPACE, "-o", "jsonpath={.metadata.uid}")
    pki = resolve_in_root(lab.paths.get_root(lab.state.record.hosts[0]), lab.state.layout.pki)
    write_atomic(lab.paths.access / token_plugin.KEY_FILE, (pki / "sa.key").read_text(), 0o600)
    plugin = {
        "apiVersion": token_plugin.API_VERSION,
        "command": sys.executable,
        "args": ["-m", token_plugin.__name__, str(lab.paths.access), uid],
        "env": [{"name": "PYTHONPATH", "value": services.PACKAGE_ROOT}],
        "interactiveMode": "Never",
    }
    home.write_kubeconfig(lab, user={"exec": plugin})
