"""The `etcd-tls` profile: etcd's static pod is changed to resemble OpenShift's.

Metrics are served only on the node's address, over TLS with a client certificate. A second container runs
`etcd grpc-proxy` with the member's environment (cluster-etcd-operator, `bindata/etcd/pod.gotpl.yaml`).
"""

from pathlib import Path

import yaml

from stressor.lab.access import certificates, home
from stressor.lab.cluster import resolve_in_root
from stressor.lab.components import LabNode, restart_control_plane
from stressor.lab.faults import RunningLab
from stressor.lab.paths import select_control_plane
from stressor.lab.presets import FlavourLayout
from stressor.lab.state import write_atomic

METRICS_PORT = 9978
_PROXY_CERTIFICATE, _PROXY_KEY = "grpc-proxy.crt", "grpc-proxy.key"
_METRICS_FLAG = "--listen-metrics-urls="


def set_up(lab: RunningLab) -> None:
    restart_control_plane(_list_members(lab), _install_manifest)
    home.write_kubeconfig(lab)
    home.write_direct_ssh_files(lab)


def tear_down(lab: RunningLab) -> None:
    restart_control_plane(_list_members(lab), _restore_manifest)


def convert_manifest(manifest: str, address: str, layout: FlavourLayout) -> str:
    """Return kubeadm's etcd manifest with metrics behind TLS, without its plain HTTP probes, and with the proxy."""
    pod = yaml.safe_load(manifest)
    (member,) = pod["spec"]["containers"]
    flags = [flag for flag in member["command"] if not flag.startswith(_METRICS_FLAG)]
    member["command"] = [*flags, f"{_METRICS_FLAG}https://{address}:{METRICS_PORT}"]
    for key in ("startupProbe", "livenessProbe", "readinessProbe", "ports"):
        member.pop(key, None)
    proxy_flags = {
        "endpoints": f"https://{address}:2379",
        "listen-addr": "127.0.0.1:9977",
        "advertise-client-url": "",
        "cacert": f"{layout.pki}/etcd/ca.crt",
        "cert": f"{layout.pki}/etcd/{_PROXY_CERTIFICATE}",
        "key": f"{layout.pki}/etcd/{_PROXY_KEY}",
    }
    proxy = {
        "name": "etcd-metrics",
        "command": ["etcd", "grpc-proxy", "start", *(f"--{name}={value}" for name, value in proxy_flags.items())],
        "env": [{"name": "ETCD_DATA_DIR", "value": layout.etcd_data}],
        **{key: member[key] for key in ("image", "imagePullPolicy", "volumeMounts")},
    }
    pod["spec"]["containers"].append(proxy)
    return yaml.safe_dump(pod)


def _list_members(lab: RunningLab) -> list[LabNode]:
    return [LabNode(lab.state, lab.paths, host) for host in select_control_plane(lab.state.record.hosts)]


def _issue_proxy_certificate(node: LabNode) -> None:
    """The proxy refuses a client certificate with a common name, which all of kubeadm's have."""
    pki = resolve_in_root(node.paths.get_root(node.host), node.state.layout.pki) / "etcd"
    authority = certificates.KeyPair((pki / "ca.crt").read_text(), (pki / "ca.key").read_text())
    issued = certificates.issue_certificate(authority, node.host.address)
    write_atomic(pki / _PROXY_CERTIFICATE, issued.certificate)
    write_atomic(pki / _PROXY_KEY, issued.key, 0o600)


def _install_manifest(node: LabNode) -> None:
    _issue_proxy_certificate(node)
    original = _get_manifest_path(node).read_text()
    _get_backup_path(node).write_text(original)
    _get_manifest_path(node).write_text(convert_manifest(original, node.host.address, node.state.layout))


def _restore_manifest(node: LabNode) -> None:
    _get_manifest_path(node).write_text(_get_backup_path(node).read_text())


def _get_manifest_path(node: LabNode) -> Path:
    return resolve_in_root(node.paths.get_root(node.host), node.state.layout.manifests) / "etcd.yaml"


def _get_backup_path(node: LabNode) -> Path:
    return node.paths.access / f"etcd-{node.host.name}.yaml"
