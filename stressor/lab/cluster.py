"""Bootstrap Kubernetes on the lab's hosts, and check its health."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from stressor.lab import host as hosting
from stressor.lab import kubeadm
from stressor.lab import places as p
from stressor.lab.errors import LabError, LabSick
from stressor.lab.flavours import Layout
from stressor.lab.kubeadm import Capacity
from stressor.lab.ledger import Ledger
from stressor.lab.shell import attempt, run

_CONFIG = "etc/kubernetes/stressor-kubeadm.yaml"
_INIT_LIMIT_S = 240.0
"""`kubeadm init` takes 7-9 s on an idle machine, a join 9-30 s."""
_READY_LIMIT_S = 90.0
_SHARED_PKI = ("ca.crt ca.key sa.key sa.pub front-proxy-ca.crt front-proxy-ca.key etcd/ca.crt etcd/ca.key").split()
"""Files that all control-plane nodes of a stacked cluster must share."""
_ELSEWHERE = ("kube-controller-manager.yaml", "kube-scheduler.yaml")
"""Static pods that run only on the first node."""
_MEMBER_PAPERS = ("etcd-server", "etcd-peer", "etcd-healthcheck-client", "apiserver-etcd-client")
"""kubeadm's names for the certificates of an etcd member and its two clients."""


def below(root: Path, path: str) -> Path:
    """Map a node's absolute `path` into `root`. It must contain no symlinks, which would escape `root`."""
    return root / path.lstrip("/")


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o600)


def _hand_over(source: Path, target: Path, names: Iterable[str]) -> None:
    for name in names:
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(source / name, target / name)


def start_members(ledger: Ledger, places: p.Places, nodes: tuple[p.Host, ...], whole: Capacity) -> None:
    """Create certificates for systemd-managed etcd members and start all at once, as none is ready alone."""
    layout = ledger.layout
    folders = [below(places.root(node), layout.pki) for node in nodes]
    for node, folder in zip(nodes, folders, strict=True):
        config = kubeadm.init_config(node, nodes, whole, layout, ledger.profile, certificates=True)
        _write(places.root(node) / _CONFIG, config)
        if node != nodes[0]:
            _hand_over(folders[0], folder, ("etcd/ca.crt", "etcd/ca.key"))
        for paper in (*(("etcd-ca",) if node == nodes[0] else ()), *_MEMBER_PAPERS):
            phase = ["kubeadm", "init", "phase", "certs", paper, f"--config=/{_CONFIG}"]
            hosting.inside(ledger, node, phase)
    for node in nodes:
        hosting.inside(ledger, node, ["systemctl", "start", "--no-block", layout.etcd_unit])


def init(ledger: Ledger, places: p.Places, nodes: tuple[p.Host, ...], whole: Capacity) -> None:
    """Run `kubeadm init` on the first node and write the operator's kubeconfig."""
    root, layout = places.root(nodes[0]), ledger.layout
    config = kubeadm.init_config(nodes[0], nodes, whole, layout, ledger.profile)
    _write(root / _CONFIG, config)
    argv = ["kubeadm", "init", f"--config=/{_CONFIG}"]
    hosting.inside(ledger, nodes[0], argv, timeout_s=_INIT_LIMIT_S)
    _settle(root, layout)
    admin = (root / "etc/kubernetes/admin.conf").read_text()
    draft = places.kubeconfig.with_name(".kubeconfig.part")
    draft.write_text(admin)
    draft.chmod(0o600)
    draft.rename(places.kubeconfig)


def join(ledger: Ledger, places: p.Places, first: p.Host, host: p.Host) -> None:
    """Run `kubeadm join`, after copying the shared certificates to a control-plane node."""
    source, root, layout = places.root(first), places.root(host), ledger.layout
    if host.is_control_plane:
        _hand_over(below(source, layout.pki), below(root, layout.pki), _SHARED_PKI)
    _write(root / kubeadm.DISCOVERY, (source / "etc/kubernetes/admin.conf").read_text())
    _write(root / _CONFIG, kubeadm.join_config(host, layout, ledger.profile))
    argv = ["kubeadm", "join", f"--config=/{_CONFIG}"]
    hosting.inside(ledger, host, argv, timeout_s=_INIT_LIMIT_S)
    if host.is_control_plane:
        for name in _ELSEWHERE:
            (below(root, layout.manifests) / name).unlink()
        _settle(root, layout)


def _settle(root: Path, layout: Layout) -> None:
    """Remove the symlink that redirected kubeadm's manifests, and add the flavour's certificate names."""
    if (root / kubeadm.MANIFESTS).is_symlink():
        (root / kubeadm.MANIFESTS).unlink()
    for name, target in layout.paper_names.items():
        (below(root, layout.pki) / "etcd" / name).symlink_to(target)


def kubectl(places: p.Places, program: Path, *argv: str, timeout_s: float = 10.0) -> str:
    """Run kubectl with the operator's kubeconfig. Raises LabError."""
    limit = f"--request-timeout={timeout_s:g}s"
    return run(
        [str(program), "--kubeconfig", str(places.kubeconfig), limit, *argv],
        timeout_s=timeout_s + 5,
    )


def unready_nodes(node_list: str, wanted: frozenset[str]) -> frozenset[str]:
    """Return the `expected` nodes that are not Ready in the output of `kubectl get nodes -o json`."""
    ready = {
        item["metadata"]["name"]
        for item in json.loads(node_list)["items"]
        for condition in item["status"].get("conditions", [])
        if condition["type"] == "Ready" and condition["status"] == "True"
    }
    return wanted - ready


def sick_members(health: str, wanted: int) -> str:
    """Describe the problem in the output of `etcdctl endpoint health --cluster -w json`; empty if none."""
    try:
        members = json.loads(health or "[]")
    except ValueError:
        return f"etcd does not answer: {health.strip()[-300:]}"
    bad = [str(m.get("endpoint")) for m in members if not m.get("health")]
    if bad:
        return f"etcd is not healthy at {', '.join(sorted(bad))}"
    if len(members) != wanted:
        return f"etcd has {len(members)} of {wanted} members"
    return ""


def faults(ledger: Ledger, places: p.Places, kubectl_path: Path, hosts: tuple[p.Host, ...]) -> tuple[str, ...]:
    nodes = tuple(host for host in hosts if host.kubernetes)
    found: list[str] = []
    try:
        listed = kubectl(places, kubectl_path, "get", "nodes", "-o", "json", timeout_s=3)
        unready = unready_nodes(listed, frozenset(host.name for host in nodes))
        if unready:
            found.append(f"not Ready: {', '.join(sorted(unready))}")
    except LabError as silent:
        found.append(f"the API of {nodes[0].name} does not answer: {silent}")
    control_plane = p.select_control_plane(hosts)
    found += [fault for host in control_plane if (fault := _api_fault(places, kubectl_path, host))]
    found += _etcd_faults(ledger, control_plane)
    return tuple(found)


def _api_fault(places: p.Places, kubectl_path: Path, host: p.Host) -> str:
    """Return why the API server is not ready, or "". A new one returns 403 until it has loaded RBAC."""
    ask = ("--server", host.api_url, "get", "--raw", "/readyz")
    try:
        kubectl(places, kubectl_path, *ask, timeout_s=3)
    except LabError as silent:
        return f"the API server of {host.name} is not ready: {silent}"
    return ""


def _etcd_faults(ledger: Ledger, nodes: tuple[p.Host, ...]) -> list[str]:
    ask = ("endpoint", "health", "--cluster", "-w", "json", "--command-timeout=3s")
    with suppress(LabError):
        enter = hosting.entering(ledger, nodes[0])
        done = attempt([*enter, *ledger.layout.etcdctl, *ask], timeout_s=8)
        said = sick_members(done.stdout, len(nodes))
        return [said] if said else []
    return ["etcd cannot be queried"]


def wait_healthy(ledger: Ledger, places: p.Places, kubectl_path: Path, hosts: tuple[p.Host, ...]) -> None:
    """Wait until all nodes are Ready and all members healthy; raises LabSick after 90 s."""
    limit = time.monotonic() + _READY_LIMIT_S
    while found := faults(ledger, places, kubectl_path, hosts):
        if time.monotonic() > limit:
            raise LabSick("the lab did not become healthy: " + "; ".join(found))
        time.sleep(0.5)
