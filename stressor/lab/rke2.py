"""Convert a kubeadm control plane into the lab's imitation of RKE2.

kubeadm bootstraps the cluster. Its static pods are then rewritten to match what RKE2 generates
(k3s `pkg/etcd/etcd.go` and `pkg/daemons/control/server.go`, rke2 `pkg/executor/staticpod`): etcd
reads a configuration file and serves HTTP on a separate port, and the API server rejects anonymous
requests. The supervisor in `host_files` installs the API server's manifest from a template.
"""

import secrets
from collections.abc import Sequence
from typing import Any

import yaml

from stressor.lab.cluster import resolve_in_root
from stressor.lab.components import LabNode, restart_control_plane
from stressor.lab.presets import FlavourLayout

_TEXT_FLAGS = (
    "name",
    "data-dir",
    "advertise-client-urls",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "initial-cluster-state",
    "listen-client-urls",
    "listen-metrics-urls",
    "listen-peer-urls",
)
_INTEGER_FLAGS = ("election-timeout", "heartbeat-interval", "snapshot-count")
_PROBES = ("startupProbe", "livenessProbe", "readinessProbe")
_TOKEN_FILE = "probe-token.csv"


def convert_etcd_manifest(manifest: str, layout: FlavourLayout) -> tuple[str, str]:
    """Return kubeadm's etcd manifest without its flags, and the file that replaces them."""
    pod = yaml.safe_load(manifest)
    container = pod["spec"]["containers"][0]
    program, *arguments = container["command"]
    flags = dict(argument.removeprefix("--").split("=", 1) for argument in arguments)
    config = {
        **{name: flags[name] for name in _TEXT_FLAGS if name in flags},
        **{name: int(flags[name]) for name in _INTEGER_FLAGS},
        "listen-client-http-urls": f"https://127.0.0.1:{layout.gateway_port}",
        "client-transport-security": _build_tls_section(layout, "server-client", "server-ca"),
        "peer-transport-security": _build_tls_section(layout, "peer-server-client", "peer-ca"),
        "experimental-initial-corrupt-check": True,
        "logger": "zap",
        "log-outputs": ["stderr"],
    }
    container["command"] = [program]
    container["args"] = [f"--config-file={layout.etcd_data}/config"]
    return yaml.safe_dump(pod), yaml.safe_dump(config)


def _build_tls_section(layout: FlavourLayout, certificate: str, authority: str) -> dict[str, Any]:
    directory = f"{layout.pki}/etcd"
    return {
        "cert-file": f"{directory}/{certificate}.crt",
        "key-file": f"{directory}/{certificate}.key",
        "trusted-ca-file": f"{directory}/{authority}.crt",
        "client-cert-auth": True,
    }


def convert_apiserver_manifest(manifest: str, layout: FlavourLayout, token: str) -> str:
    """Return kubeadm's API server manifest with anonymous authentication off.

    RKE2's probes run kubectl with a client certificate. The lab's image has no kubectl, so its
    probes send `token`, which belongs to a user without any role binding.
    """
    pod = yaml.safe_load(manifest)
    container = pod["spec"]["containers"][0]
    token_file = f"{layout.pki}/{_TOKEN_FILE}"
    container["command"] += ["--anonymous-auth=false", f"--token-auth-file={token_file}"]
    for probe in _PROBES:
        header = {"name": "Authorization", "value": f"Bearer {token}"}
        container[probe]["httpGet"]["httpHeaders"] = [header]
    return yaml.safe_dump(pod)


def convert_control_plane(nodes: Sequence[LabNode]) -> None:
    """Rewrite the static pods of all control-plane nodes and restart them. Does not wait."""
    restart_control_plane(nodes, _write_configuration)


def _write_configuration(node: LabNode) -> None:
    layout, root = node.state.layout, node.paths.get_root(node.host)
    manifests = resolve_in_root(root, layout.manifests)
    manifest, config = convert_etcd_manifest((manifests / "etcd.yaml").read_text(), layout)
    (node.paths.slow_disk_mount / node.host.name / "etcd" / "config").write_text(config)
    (manifests / "etcd.yaml").write_text(manifest)

    token = secrets.token_hex(16)
    (resolve_in_root(root, layout.pki) / _TOKEN_FILE).write_text(f"{token},kubelet-probe,kubelet-probe\n")
    original = (manifests / "kube-apiserver.yaml").read_text()
    template = resolve_in_root(root, layout.apiserver_template_dir) / "kube-apiserver.yaml"
    template.parent.mkdir(parents=True, exist_ok=True)
    template.write_text(convert_apiserver_manifest(original, layout, token))
