"""`lab up`: start a healthy cluster from the cached artifacts, recording every resource."""

import os
import sys
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from stressor.access.state import known_clusters
from stressor.access.state.lifeline import read_or_create_lifeline
from stressor.base.common.polling import poll_while
from stressor.lab import (
    binaries,
    cluster,
    coredns,
    cpu_quota,
    inventory,
    kernel_settings,
    kubeadm,
    network,
    requirements,
    rke2,
    slow_disk,
)
from stressor.lab import build as lab_build
from stressor.lab import host as lab_host
from stressor.lab import load_image as lab_load_image
from stressor.lab.access.services import has_exited_service
from stressor.lab.access.switch import switch_profile
from stressor.lab.components import LabNode
from stressor.lab.down import take_down
from stressor.lab.errors import LabError, LabRefused, LabUnhealthy
from stressor.lab.faults import RunningLab
from stressor.lab.launch import DISK_SERVER_PRIORITY, launch_recorded
from stressor.lab.paths import SUBNET, LabHost, LabPaths, select_control_plane
from stressor.lab.presets import Flavour, ProfileName, get_base_profile, get_profile
from stressor.lab.state import LabRecord, LabState, is_alive, read_boot_id, write_atomic
from stressor.lab.versions import LabVersions, parse_version

_MOUNT_LIMIT_S = 15.0
_TMPFS_SIZE = "size=4g"
"""Four etcds take 0.3 GiB, and the largest load of the demo 0.5 GiB."""
_RECOVERY_LIMIT_S = 60.0
"""How long a running lab may take to become healthy, e.g. after `heal`, before it is replaced."""
ProgressCallback = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class LabSpec:
    """The options of `lab up`."""

    nodes: int = 3
    flavour: Flavour | None = None
    """None: the existing lab's, or the new profile's default if the profile changes."""
    profile: ProfileName | None = None
    """None: the existing lab's, or else plain."""
    kubernetes: str | None = None
    """A minor version. None: the existing lab's, or else the default."""
    etcd: str | None = None
    """Likewise."""

    def resolve_versions(self, record: LabRecord | None) -> LabVersions:
        defaults = LabVersions() if record is None else record.releases.versions
        return LabVersions(self.kubernetes or defaults.kubernetes, self.etcd or defaults.etcd)

    def resolve_defaults(self, record: LabRecord | None) -> LabSpec:
        existing = None if record is None else ProfileName(record.profile)
        name = self.profile or existing or ProfileName.PLAIN
        default_flavour = get_profile(name).flavour
        if record is not None and name is existing:
            default_flavour = Flavour(record.flavour)
        return replace(self, profile=name, flavour=self.flavour or default_flavour)


def _read_capacity() -> kubeadm.MachineCapacity:
    memory_bytes = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return kubeadm.MachineCapacity(memory_bytes, os.sysconf("SC_NPROCESSORS_ONLN"))


def _collect_facts(paths: LabPaths, hosts: tuple[LabHost, ...], artifacts: lab_build.LabArtifacts) -> dict[str, Any]:
    return {
        "kubernetes": artifacts.releases.kubernetes,
        "etcd": artifacts.releases.etcd,
        "load_image": artifacts.load_image,
        "images": list(artifacts.images),
        "programs": {name: str(path) for name, path in artifacts.programs.items()},
        "kubeconfig": str(paths.kubeconfig),
        "inventory": str(paths.inventory),
        "known_hosts": str(paths.known_hosts),
        "client_key": str(paths.client_key),
        "spindle_delay_file": str(paths.slow_disk_delay_file),
        "api_endpoints": [host.api_url for host in select_control_plane(hosts)],
        "addresses": {host.name: host.address for host in hosts},
    }


def _mount_backing_tmpfs(state: LabState, paths: LabPaths) -> None:
    """Back the slow disk with memory, so that only the configured delay counts.

    On the machine's disk, an idle etcd saw flushes over 0.5 s whenever other programs wrote.
    """
    lab_host.mount_recorded(state, ["-t", "tmpfs", "-o", _TMPFS_SIZE, "stressor-lab"], paths.slow_disk_backing)


def _start_slow_disk(state: LabState, paths: LabPaths) -> None:
    """Start the shared slow disk and wait until it is mounted."""
    paths.slow_disk_mount.mkdir(parents=True, exist_ok=True)
    slow_disk.set_delay_ms(paths.slow_disk_delay_file, slow_disk.DEFAULT_DELAY_MS)
    state.append("mounts", str(paths.slow_disk_mount))
    path_args = map(str, (paths.slow_disk_backing, paths.slow_disk_mount, paths.slow_disk_delay_file))
    argv = [*DISK_SERVER_PRIORITY, sys.executable, "-m", "stressor.lab.slow_disk", *path_args]
    package_root = str(Path(__file__).resolve().parents[2])
    env = {"PYTHONPATH": package_root, "PYTHONDONTWRITEBYTECODE": "1"}
    process = launch_recorded(state, "spindle", argv, paths.logs / "spindle.log", env=env)
    poll_while(lambda: is_alive(process) and not os.path.ismount(paths.slow_disk_mount), _MOUNT_LIMIT_S, 0.05)
    if not os.path.ismount(paths.slow_disk_mount):
        raise LabError(f"the slow disk did not mount: see {paths.logs}/spindle.log")


def _run_in_parallel(work: Callable[[LabHost], None], hosts: Iterable[LabHost]) -> None:
    """Run `work` for all hosts. Raises the first error after all have finished."""
    with ThreadPoolExecutor(max_workers=8) as pool:
        for future in [pool.submit(work, host) for host in hosts]:
            future.result()


def _disable_tunnel_offloads(state: LabState, node: LabHost) -> None:
    for argv in network.NO_TUNNEL_OFFLOADS:
        lab_host.run_in_host(state, node, argv)


def _start_cluster(
    state: LabState,
    paths: LabPaths,
    hosts: tuple[LabHost, ...],
    artifacts: lab_build.LabArtifacts,
    progress: ProgressCallback,
) -> None:
    nodes = tuple(host for host in hosts if host.is_node)
    capacity = _read_capacity()
    share = kubeadm.memory_share_bytes(capacity.memory_bytes, len(nodes))
    progress("slow disk, network and host folders: usually 2 s")
    network.create_network(state, hosts)
    _mount_backing_tmpfs(state, paths)
    _run_in_parallel(lambda host: lab_host.prepare_host(state, paths, host, hosts, artifacts), hosts)
    _start_slow_disk(state, paths)
    progress(f"{len(hosts)} hosts: usually 3 s")
    _run_in_parallel(lambda host: lab_host.boot_host(state, paths, host, artifacts, share), hosts)
    _run_in_parallel(lambda host: lab_host.wait_booted(paths, host), hosts)
    if state.profile.overlay:
        _run_in_parallel(lambda node: _disable_tunnel_offloads(state, node), nodes)
    cluster.write_patches(state, paths, nodes, capacity)
    if state.layout.etcd_unit:
        progress("etcd as a unit on each control-plane node: usually 3 s")
        cluster.start_etcd_units(state, paths, select_control_plane(nodes), capacity)
    progress(f"kubeadm init on {nodes[0].name}: usually 8 s")
    cluster.init_cluster(state, paths, nodes, capacity)
    if state.profile.has_addons:
        coredns.install_coredns(state, paths)
    for node in select_control_plane(nodes)[1:]:
        progress(f"kubeadm join of {node.name}: usually 10-20 s")
        cluster.join_node(state, paths, nodes[0], node)
    if workers := tuple(node for node in nodes if node.worker_only):
        progress(f"kubeadm join of {len(workers)} workers: usually 3 s")
        _run_in_parallel(lambda worker: cluster.join_node(state, paths, nodes[0], worker), workers)
    if state.record.flavour == Flavour.RKE2:
        progress("restarting the control plane as an imitation of RKE2: usually 45 s")
        control_plane = select_control_plane(nodes)
        rke2.convert_control_plane([LabNode(state, paths, node) for node in control_plane])
    dns = ", and until DNS answers" if state.profile.has_addons else ""
    progress(f"waiting until all nodes are Ready and all etcd members healthy{dns}")
    cluster.wait_healthy(state, paths, artifacts.programs["kubectl"], hosts)
    cluster.wait_for_extra_controllers(state, paths, select_control_plane(nodes)[1:])
    if state.record.flavour == Flavour.RKE2:
        cluster.wait_for_controller_manager(paths, artifacts.programs["kubectl"])
    # Not earlier: on a slow disk a join would take minutes.
    slow_disk.set_delay_ms(paths.slow_disk_delay_file, state.profile.flush_ms)
    _limit_cpu(state, nodes, cpu_quota.compute_default_cores(capacity.cpus, len(nodes), state.profile), progress)


def _limit_cpu(state: LabState, nodes: Iterable[LabHost], cores: float, progress: ProgressCallback) -> None:
    try:
        for node in nodes:
            trees = lab_host.list_host_cgroups(state, node)
            cpu_quota.set_cpu_quota(trees, cores)
            if not node.is_control_plane:
                cpu_quota.lower_worker_weight(trees)
    except LabError as error:
        progress(f"the nodes share all CPUs, so load on one slows the others: {error}")


def find_lab_problems(state: LabState, paths: LabPaths) -> tuple[str, ...]:
    """Return the lab's problems; empty if it is healthy. Never raises."""
    record = state.record
    if record.boot_id != read_boot_id():
        return ("the machine has rebooted since the lab started",)
    if record.phase != "up":
        return (f"the lab is {record.phase}",)
    dead = [entry.role for entry in record.processes if not is_alive(entry)]
    if dead:
        return (f"processes exited: {', '.join(dead)}",)
    return cluster.find_cluster_problems(state, paths, Path(record.facts["programs"]["kubectl"]), record.hosts)


def has_requested_versions(record: LabRecord, paths: LabPaths, spec: LabSpec) -> bool:
    """Return whether the lab runs the minor versions of `spec`, and the release in the user's directory, if any."""
    versions = spec.resolve_versions(record)
    if record.releases.versions != versions:
        return False
    if paths.binaries is None:
        return True
    return record.releases.kubernetes == binaries.read_directory_release(paths.binaries, versions.kubernetes)


def _can_reuse_lab(state: LabState, paths: LabPaths, spec: LabSpec, progress: ProgressCallback) -> bool:
    """Return whether the existing lab matches `spec` and is healthy."""
    record = state.record
    existing = (record.nodes, record.flavour, record.profile)
    if record.phase == "up" and existing != (spec.nodes, spec.flavour, spec.profile):
        progress(f"replacing the lab with {record.nodes} nodes ({record.flavour}, {record.profile})")
        return False
    if record.phase == "up" and not has_requested_versions(record, paths, spec):
        progress(f"replacing the lab with Kubernetes {record.releases.kubernetes} and etcd {record.releases.etcd}")
        return False
    problems = find_lab_problems(state, paths)
    if not problems:
        return True
    running = record.boot_id == read_boot_id() and all(map(is_alive, record.processes))
    if record.phase == "up" and running:
        if paths.faults_file.exists():
            raise LabUnhealthy("the lab has injected faults; run `stressor lab heal` first: " + problems[0])
        progress("the lab is running but not healthy yet: " + "; ".join(problems))
        problems = poll_while(lambda: find_lab_problems(state, paths), _RECOVERY_LIMIT_S, 1.0)
        if not problems:
            return True
    progress("cleaning up an earlier lab: " + "; ".join(problems))
    return False


def _switch_access_profile(state: LabState, paths: LabPaths, spec: LabSpec, progress: ProgressCallback) -> None:
    """Change the profile without a restart if only its access differs, or restart its exited services."""
    record, name = state.record, ProfileName(str(spec.profile))
    is_running = record.phase == "up" and record.boot_id == read_boot_id()
    existing = (record.nodes, record.flavour, get_base_profile(record.profile))
    if not is_running or existing != (spec.nodes, spec.flavour, get_base_profile(name)):
        return
    if not has_requested_versions(record, paths, spec):
        return
    if record.profile == name and not has_exited_service(record):
        return
    if paths.faults_file.exists():
        raise LabUnhealthy("the lab has injected faults; run `stressor lab heal` first")
    progress(f"changing the running lab to {name}: usually 2 s, or up to 40 s with in-use or etcd-tls")
    switch_profile(RunningLab(state, paths), name)


def _write_inventory(state: LabState, paths: LabPaths, hosts: tuple[LabHost, ...], load_image: str) -> None:
    hypervisor = state.profile.hypervisor
    text = inventory.render_lab_inventory(paths, hosts, load_image, state.layout, hypervisor)
    write_atomic(paths.inventory, text)


def _renew_load_image(state: LabState, paths: LabPaths, progress: ProgressCallback) -> None:
    """Import a new load image into the running nodes if its build files have changed."""
    facts = state.record.facts
    image = lab_load_image.compute_image_name()
    if image == facts["load_image"]:
        return
    tar = lab_load_image.build_load_image(paths, progress)
    progress(f"importing {image} into the running nodes: usually 5 s")
    hosts = state.record.hosts
    nodes = tuple(host for host in hosts if host.is_node)
    _run_in_parallel(lambda host: lab_host.import_image(state, paths, host, tar), nodes)
    _write_inventory(state, paths, hosts, image)
    state.update(facts={**facts, "load_image": image})


def bring_up(paths: LabPaths, spec: LabSpec, progress: ProgressCallback) -> LabRecord:
    """Start the lab unless it is already healthy, and return its record.

    Raises LabRefused (requirements not met, names in use), LabUnhealthy or LabError.
    """
    state = LabState.load(paths.state_file)
    existing = None if state is None else state.record
    spec = spec.resolve_defaults(existing)
    versions = spec.resolve_versions(existing)
    lab_profile = get_profile(str(spec.profile))
    if spec.flavour not in lab_profile.flavours:
        raise LabRefused(f"the profile {spec.profile} needs --flavour {' or '.join(lab_profile.flavours)}")
    if lab_profile.min_kubernetes and parse_version(versions.kubernetes) < parse_version(lab_profile.min_kubernetes):
        raise LabRefused(
            f"the profile {spec.profile} does not work with Kubernetes {versions.kubernetes}: "
            f"pass --kubernetes-version {lab_profile.min_kubernetes} or newer"
        )
    if state is not None:
        _switch_access_profile(state, paths, spec, progress)
        if _can_reuse_lab(state, paths, spec, progress):
            _renew_load_image(state, paths, progress)
            return state.record
        if not has_requested_versions(state.record, paths, spec):
            # First, so that a version that cannot be obtained does not cost the running lab.
            binaries.obtain_kubernetes(paths, versions.kubernetes, progress)
        take_down(paths, progress)
    requirements.check_requirements(
        paths, lab_build.is_cache_cold(paths, versions), overlay=lab_profile.overlay, addons=lab_profile.has_addons
    )
    hosts = lab_profile.list_hosts(spec.nodes)
    network.require_names_free(hosts)
    artifacts = lab_build.build_artifacts(paths, versions, progress, with_addons=lab_profile.has_addons)
    lab_host.ensure_ssh_keys(paths, hosts)
    forget_previous_lab(paths.state.parent)
    record = LabRecord(
        boot_id=read_boot_id(),
        phase="starting",
        nodes=spec.nodes,
        flavour=str(spec.flavour),
        profile=get_base_profile(str(spec.profile)).value,
        folders=(str(paths.nodes), str(paths.slow_disk_backing.parent)),
        facts=_collect_facts(paths, hosts, artifacts),
    )
    state = LabState(paths.state_file, record)
    state.update()
    _write_inventory(state, paths, hosts, artifacts.load_image)
    try:
        kernel_settings.raise_limits(state, progress)
        _start_cluster(state, paths, hosts, artifacts, progress)
        state.update(phase="up")
    finally:
        # The hosts of a failed start stay for inspection, but need no limits for pods.
        if state.record.phase != "up":
            kernel_settings.restore_limits(state, progress)
    _switch_access_profile(state, paths, spec, progress)
    return state.record


def forget_previous_lab(state_dir: Path) -> None:
    """Let a new lab, which has a new UID, use the old name. A real cluster with that name keeps its UID."""
    addresses: list[str] = []
    for host in read_or_create_lifeline(state_dir, inventory.LAB_CLUSTER_NAME).hosts:
        addresses.extend(route.address for route in host.routes)
    if not addresses or any(address.startswith(f"{SUBNET}.") for address in addresses):
        known_clusters.forget_cluster_uid(state_dir, inventory.LAB_CLUSTER_NAME)
