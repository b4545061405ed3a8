"""The `etcd-tls` profile: etcd's static pod is changed to resemble OpenShift's.

Metrics are served only on the node's address, over TLS with a client certificate. A second container runs
`etcd grpc-proxy` with the member's environment (cluster-etcd-operator, `bindata/etcd/pod.gotpl.yaml`).
"""

from collections.abc import Callable
from pathlib import Path

import yaml

from stressor.common.polling import poll_while
from stressor.lab import host as lab_host
from stressor.lab.access import home
from stressor.lab.cluster import describe_unhealthy_members, resolve_in_root
from stressor.lab.components import Component, LabNode
from stressor.lab.errors import LabError
from stressor.lab.faults import RunningLab
from stressor.lab.paths import LabHost, select_control_plane
from stressor.lab.presets import FlavourLayout
from stressor.lab.process import run_unchecked

METRICS_PORT = 9978
_METRICS_FLAG = "--listen-metrics-urls="
_RESTART_LIMIT_S = 90.0


def set_up(lab: RunningLab) -> None:
    for host in select_control_plane(lab.state.record.hosts):
        original = _get_manifest_path(lab, host).read_text()
        _get_backup_path(lab, host).write_text(original)
        _replace_manifest(lab, host, convert_manifest(original, host.address, lab.state.layout), process_count=2)
    home.write_kubeconfig(lab)
    home.write_direct_ssh_files(lab)


def tear_down(lab: RunningLab) -> None:
    for host in select_control_plane(lab.state.record.hosts):
        if (backup := _get_backup_path(lab, host)).exists():
            _replace_manifest(lab, host, backup.read_text(), process_count=1)
            backup.unlink()


def convert_manifest(manifest: str, address: str, layout: FlavourLayout) -> str:
    """Return kubeadm's etcd manifest with metrics behind TLS, without its plain HTTP probes, and with the proxy."""
    pod = yaml.safe_load(manifest)
    (member,) = pod["spec"]["containers"]
    flags = [flag for flag in member["command"] if not flag.startswith(_METRICS_FLAG)]
    member["command"] = [*flags, f"{_METRICS_FLAG}https://{address}:{METRICS_PORT}"]
    for key in ("startupProbe", "livenessProbe", "readinessProbe", "ports"):
        member.pop(key, None)
    pki = f"{layout.pki}/etcd"
    proxy_flags = {
        "endpoints": f"https://{address}:2379",
        "listen-addr": "127.0.0.1:9977",
        "advertise-client-url": "",
        "cacert": f"{pki}/ca.crt",
        "cert": f"{pki}/healthcheck-client.crt",
        "key": f"{pki}/healthcheck-client.key",
    }
    proxy = {
        "name": "etcd-metrics",
        "command": ["etcd", "grpc-proxy", "start", *(f"--{name}={value}" for name, value in proxy_flags.items())],
        "env": [{"name": "ETCD_DATA_DIR", "value": layout.etcd_data}],
        **{key: member[key] for key in ("image", "imagePullPolicy", "volumeMounts")},
    }
    pod["spec"]["containers"].append(proxy)
    return yaml.safe_dump(pod)


def _get_manifest_path(lab: RunningLab, host: LabHost) -> Path:
    return resolve_in_root(lab.paths.get_root(host), lab.state.layout.manifests) / "etcd.yaml"


def _get_backup_path(lab: RunningLab, host: LabHost) -> Path:
    return lab.paths.access / f"etcd-{host.name}.yaml"


def _replace_manifest(lab: RunningLab, host: LabHost, manifest: str, *, process_count: int) -> None:
    """Restart one member with `manifest`, and wait until it is healthy, so that the cluster keeps its quorum."""
    node, path = LabNode(lab.state, lab.paths, host), _get_manifest_path(lab, host)
    if path.read_text() == manifest:
        return
    old = set(node.find_processes(Component.ETCD))
    hidden = path.with_name(".etcd.yaml")
    hidden.write_text(manifest)
    hidden.replace(path)
    _wait_for(host, "restart", lambda: len(set(node.find_processes(Component.ETCD)) - old) == process_count)
    _wait_for(host, "become healthy", lambda: _is_member_healthy(lab, host))


def _is_member_healthy(lab: RunningLab, host: LabHost) -> bool:
    health = (*lab.state.layout.etcdctl, "endpoint", "health", "-w", "json", "--command-timeout=2s")
    result = run_unchecked([*lab_host.build_enter_prefix(lab.state, host), *health], timeout_s=8)
    return not describe_unhealthy_members(result.stdout, 1)


def _wait_for(host: LabHost, action: str, is_done: Callable[[], bool]) -> None:
    if poll_while(lambda: not is_done(), _RESTART_LIMIT_S, 0.2):
        raise LabError(f"etcd on {host.name} did not {action} within {_RESTART_LIMIT_S:g} s")
