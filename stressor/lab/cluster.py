"""Bootstrap Kubernetes on the lab's hosts, and check its health."""

import json
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from stressor.base.common.polling import poll_while
from stressor.lab import host as lab_host
from stressor.lab import kubeadm, network
from stressor.lab.components import LabNode
from stressor.lab.errors import LabError, LabUnhealthy
from stressor.lab.kubeadm import MachineCapacity
from stressor.lab.paths import BASTION, DNS_ADDRESS, LabHost, LabPaths, select_control_plane
from stressor.lab.presets import FlavourLayout
from stressor.lab.process import run_checked, run_unchecked
from stressor.lab.state import LabState, write_atomic

_KUBEADM_CONFIG = "etc/kubernetes/stressor-kubeadm.yaml"
_INIT_LIMIT_S = 240.0
"""`kubeadm init` takes 7-9 s on an idle machine, a join 9-30 s."""
_READY_LIMIT_S = 150.0
_UNREADY_TAINTS = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
_API_NAME = "kubernetes.default.svc.cluster.local"
_SHARED_PKI = ("ca.crt ca.key sa.key sa.pub front-proxy-ca.crt front-proxy-ca.key etcd/ca.crt etcd/ca.key").split()
"""Files that all control-plane nodes of a stacked cluster must share."""
_FIRST_NODE_PODS = ("kube-controller-manager", "kube-scheduler")
"""Static pods that run only on the first node."""
_MEMBER_CERTIFICATES = ("etcd-server", "etcd-peer", "etcd-healthcheck-client", "apiserver-etcd-client")
"""kubeadm's names for the certificates of an etcd member and its two clients."""


def resolve_in_root(root: Path, path: str) -> Path:
    """Map a node's absolute `path` into `root`. It must contain no symlinks, which would escape `root`."""
    return root / path.lstrip("/")


def _write_private_file(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o600)


def _copy_files(source: Path, target: Path, names: Iterable[str]) -> None:
    for name in names:
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(source / name, target / name)


def write_patches(state: LabState, paths: LabPaths, nodes: tuple[LabHost, ...], capacity: MachineCapacity) -> None:
    """Write kubeadm's patches to every node. A worker uses none, but its join reads the directory."""
    patches = kubeadm.render_patches(capacity, len(nodes), state.profile, state.record.releases)
    for node in nodes:
        for name, text in patches.items():
            _write_private_file(paths.get_root(node) / name, text)


def start_etcd_units(state: LabState, paths: LabPaths, nodes: tuple[LabHost, ...], capacity: MachineCapacity) -> None:
    """Create certificates for systemd-managed etcd members and start all at once, as none is ready alone."""
    layout, releases = state.layout, state.record.releases
    folders = [resolve_in_root(paths.get_root(node), layout.pki) for node in nodes]
    for node, folder in zip(nodes, folders, strict=True):
        config = kubeadm.render_init_config(node, nodes, capacity, layout, state.profile, releases, certificates=True)
        _write_private_file(paths.get_root(node) / _KUBEADM_CONFIG, config)
        if node != nodes[0]:
            _copy_files(folders[0], folder, ("etcd/ca.crt", "etcd/ca.key"))
        for certificate in (*(("etcd-ca",) if node == nodes[0] else ()), *_MEMBER_CERTIFICATES):
            phase = ["kubeadm", "init", "phase", "certs", certificate, f"--config=/{_KUBEADM_CONFIG}"]
            lab_host.run_in_host(state, node, phase)
    for node in nodes:
        lab_host.run_in_host(state, node, ["systemctl", "start", "--no-block", layout.etcd_unit])


def init_cluster(state: LabState, paths: LabPaths, nodes: tuple[LabHost, ...], capacity: MachineCapacity) -> None:
    """Run `kubeadm init` on the first node and write the operator's kubeconfig."""
    root, layout = paths.get_root(nodes[0]), state.layout
    config = kubeadm.render_init_config(nodes[0], nodes, capacity, layout, state.profile, state.record.releases)
    _write_private_file(root / _KUBEADM_CONFIG, config)
    argv = ["kubeadm", "init", f"--config=/{_KUBEADM_CONFIG}"]
    lab_host.run_in_host(state, nodes[0], argv, timeout_s=_INIT_LIMIT_S)
    _apply_flavour_paths(root, layout)
    write_atomic(paths.kubeconfig, (root / "etc/kubernetes/admin.conf").read_text(), 0o600)


def join_node(state: LabState, paths: LabPaths, first: LabHost, host: LabHost) -> None:
    """Run `kubeadm join`, after copying the shared certificates to a control-plane node."""
    source, root, layout = paths.get_root(first), paths.get_root(host), state.layout
    if host.is_control_plane:
        _copy_files(resolve_in_root(source, layout.pki), resolve_in_root(root, layout.pki), _SHARED_PKI)
    _write_private_file(root / kubeadm.DISCOVERY_FILE, (source / "etc/kubernetes/admin.conf").read_text())
    config = kubeadm.render_join_config(host, layout, state.profile, state.record.releases)
    _write_private_file(root / _KUBEADM_CONFIG, config)
    argv = ["kubeadm", "join", f"--config=/{_KUBEADM_CONFIG}"]
    lab_host.run_in_host(state, host, argv, timeout_s=_INIT_LIMIT_S)
    if host.is_control_plane:
        for name in _FIRST_NODE_PODS:
            (resolve_in_root(root, layout.manifests) / f"{name}.yaml").unlink()
        _apply_flavour_paths(root, layout)


def _apply_flavour_paths(root: Path, layout: FlavourLayout) -> None:
    """Remove the symlink that redirected kubeadm's manifests, and add the flavour's certificate names."""
    if (root / kubeadm.KUBEADM_MANIFESTS_DIR).is_symlink():
        (root / kubeadm.KUBEADM_MANIFESTS_DIR).unlink()
    for name, target in layout.certificate_aliases.items():
        (resolve_in_root(root, layout.pki) / "etcd" / name).symlink_to(target)


def run_kubectl(paths: LabPaths, program: Path, *argv: str, timeout_s: float = 10.0, stdin: str | None = None) -> str:
    """Run kubectl with the lab's kubeconfig, on the bastion if there is one. Raises LabError."""
    prefix = ("ip", "netns", "exec", BASTION.namespace) if network.has_host(BASTION) else ()
    flags = ("--kubeconfig", str(paths.kubeconfig), f"--request-timeout={timeout_s:g}s")
    return run_checked([*prefix, str(program), *flags, *argv], timeout_s=timeout_s + 5, stdin=stdin)


def find_unready_nodes(node_list: str, expected: frozenset[str]) -> frozenset[str]:
    """Return the `expected` nodes that are not Ready in the output of `kubectl get nodes -o json`.

    A node keeps its not-ready taint for some seconds after it became Ready, and preflight refuses it until then.
    """
    ready = set()
    for node in json.loads(node_list)["items"]:
        conditions = {condition["type"]: condition["status"] for condition in node["status"].get("conditions", [])}
        taints = {taint["key"] for taint in node.get("spec", {}).get("taints", [])}
        if conditions.get("Ready") == "True" and taints.isdisjoint(_UNREADY_TAINTS):
            ready.add(node["metadata"]["name"])
    return expected - ready


def describe_unhealthy_members(health: str, expected_count: int) -> str:
    """Describe the problem in the output of `etcdctl endpoint health --cluster -w json`; empty if none."""
    try:
        members = json.loads(health or "[]")
    except ValueError:
        return f"etcd does not answer: {health.strip()[-300:]}"
    unhealthy = [str(m.get("endpoint")) for m in members if not m.get("health")]
    if unhealthy:
        return f"etcd is not healthy at {', '.join(sorted(unhealthy))}"
    if len(members) != expected_count:
        return f"etcd has {len(members)} of {expected_count} members"
    return ""


def find_cluster_problems(
    state: LabState, paths: LabPaths, kubectl_path: Path, hosts: tuple[LabHost, ...]
) -> tuple[str, ...]:
    nodes = tuple(host for host in hosts if host.is_node)
    problems: list[str] = []
    try:
        listed = run_kubectl(paths, kubectl_path, "get", "nodes", "-o", "json", timeout_s=3)
        registered = (host.name for host in nodes if host.worker_only or state.profile.lists_control_plane)
        unready = find_unready_nodes(listed, frozenset(registered))
        if unready:
            problems.append(f"not Ready: {', '.join(sorted(unready))}")
    except LabError as error:
        problems.append(f"the API of {nodes[0].name} does not answer: {error}")
    control_plane = select_control_plane(hosts)
    problems += [problem for host in control_plane if (problem := _check_apiserver(paths, kubectl_path, host))]
    problems += _check_etcd(state, control_plane)
    if state.profile.has_addons:
        problems += find_dns_problems(state)
    return tuple(problems)


def find_dns_problems(state: LabState) -> list[str]:
    """Query the DNS Service from each worker, which also tests its kube-proxy."""
    problems = []
    for host in state.record.hosts:
        if host.worker_only:
            argv = ("timeout", "3", "busybox", "nslookup", "-type=a", _API_NAME, DNS_ADDRESS)
            try:
                lab_host.run_in_host(state, host, argv, timeout_s=10)
            except LabError:
                problems.append(f"DNS at {DNS_ADDRESS} does not answer on {host.name}")
    return problems


def _check_apiserver(paths: LabPaths, kubectl_path: Path, host: LabHost) -> str:
    """Return why the API server is not ready, or "". A new one returns 403 until it has loaded RBAC."""
    args = ("--server", host.api_url, "get", "--raw", "/readyz")
    try:
        run_kubectl(paths, kubectl_path, *args, timeout_s=3)
    except LabError as error:
        return f"the API server of {host.name} is not ready: {error}"
    return ""


def _check_etcd(state: LabState, nodes: tuple[LabHost, ...]) -> list[str]:
    args = ("endpoint", "health", "--cluster", "-w", "json", "--command-timeout=3s")
    with suppress(LabError):
        enter = lab_host.build_enter_prefix(state, nodes[0])
        result = run_unchecked([*enter, *state.layout.etcdctl, *args], timeout_s=8)
        problem = describe_unhealthy_members(result.stdout, len(nodes))
        return [problem] if problem else []
    return ["etcd cannot be queried"]


def wait_healthy(state: LabState, paths: LabPaths, kubectl_path: Path, hosts: tuple[LabHost, ...]) -> None:
    """Wait until all nodes are Ready, all members are healthy and DNS, if any, answers. Raises LabUnhealthy."""
    if problems := poll_while(lambda: find_cluster_problems(state, paths, kubectl_path, hosts), _READY_LIMIT_S, 0.5):
        raise LabUnhealthy("the lab did not become healthy: " + "; ".join(problems))


def wait_for_extra_controllers(state: LabState, paths: LabPaths, joined: tuple[LabHost, ...]) -> None:
    """Wait until the controller managers and schedulers that `kubeadm join` started have exited. Raises LabUnhealthy.

    The lab has no leader election, so a second controller manager could give a Job a second pod.
    """

    def list_running() -> list[str]:
        running = []
        for host in joined:
            for name in _FIRST_NODE_PODS:
                if LabNode(state, paths, host).find_program(name):
                    running.append(f"{name} on {host.name}")
        return running

    if running := poll_while(list_running, _READY_LIMIT_S, 0.2):
        raise LabUnhealthy(f"{', '.join(running)} did not exit within {_READY_LIMIT_S:g} s")


def wait_for_controller_manager(paths: LabPaths, kubectl_path: Path) -> None:
    """Wait until it gives a new namespace its service account, as every run needs. Raises LabError.

    After an API outage, each of its watches comes back by itself, up to two minutes later.
    """
    namespace = "lab-start"
    account = ("serviceaccount", "default", "--namespace", namespace, "--ignore-not-found")
    run_kubectl(paths, kubectl_path, "create", "namespace", namespace)
    if poll_while(lambda: not run_kubectl(paths, kubectl_path, "get", *account).strip(), _READY_LIMIT_S, 0.5):
        raise LabUnhealthy(f"the lab's controller manager did not start within {_READY_LIMIT_S:g} s")
    run_kubectl(paths, kubectl_path, "delete", "namespace", namespace, timeout_s=_READY_LIMIT_S)
