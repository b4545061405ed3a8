"""A lab host: create its root filesystem and SSH keys, boot it with systemd-nspawn, and run commands in it."""

import os
import shutil
import socket
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from stressor.base.common.polling import poll_while
from stressor.lab import cgroups, host_files
from stressor.lab.build import LabArtifacts
from stressor.lab.errors import LabError
from stressor.lab.golang import CONTAINERD_PROGRAMS
from stressor.lab.launch import launch_recorded
from stressor.lab.paths import ETCD_DATA, FREEZABLE_DIR, SCRATCH_DIR, LabHost, LabPaths
from stressor.lab.presets import CgroupDriver, FlavourLayout
from stressor.lab.process import run_checked
from stressor.lab.state import LabProcess, LabState, read_start_time

# SSH keys: one client key and one key per host, generated once.


def ensure_key_pair(path: Path, comment: str) -> None:
    if path.exists():
        return
    partial = path.with_name(f".{path.name}.part")
    for stale in (partial, partial.with_name(f"{partial.name}.pub")):
        stale.unlink(missing_ok=True)
    run_checked(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", comment, "-f", str(partial)])
    partial.with_name(f"{partial.name}.pub").rename(path.with_name(f"{path.name}.pub"))
    partial.rename(path)


def get_host_key_path(paths: LabPaths, host: LabHost) -> Path:
    return paths.keys / f"{host.name}_ed25519"


def read_public_key(path: Path) -> str:
    """Return the public key for the private key at `path`, without its comment."""
    fields = path.with_name(f"{path.name}.pub").read_text().split()
    return " ".join(fields[:2])


def ensure_ssh_keys(paths: LabPaths, hosts: tuple[LabHost, ...]) -> None:
    """Generate missing keys and pin all host keys in `known_hosts`."""
    paths.keys.mkdir(parents=True, exist_ok=True, mode=0o700)
    paths.keys.chmod(0o700)
    ensure_key_pair(paths.client_key, "stressor-lab")
    for host in hosts:
        ensure_key_pair(get_host_key_path(paths, host), host.name)
    lines = [f"{host.address} {read_public_key(get_host_key_path(paths, host))}\n" for host in hosts]
    paths.known_hosts.write_text("".join(lines))


_EXTRA_SYSCALLS = "@known add_key bpf keyctl perf_event_open request_key setns unshare"
"""System calls that containerd, runc and the tools need beyond nspawn's defaults."""
_BOOT_LIMIT_S = 30.0
"""A host answers on port 22 in under 2 s on an idle machine."""
_FROZEN_MIB = 32


def mount_recorded(state: LabState, argv: Sequence[str], point: Path) -> None:
    """Record the mount point in the state file, then mount it."""
    point.mkdir(parents=True, exist_ok=True)
    state.append("mounts", str(point))
    run_checked(["mount", *argv, str(point)], timeout_s=20)


def _mount_root_overlay(state: LabState, paths: LabPaths, host: LabHost, artifacts: LabArtifacts) -> Path:
    folder = paths.get_node_dir(host)
    for name in ("upper", "work"):
        (folder / name).mkdir(parents=True, exist_ok=True)
    options = f"lowerdir={artifacts.root},upperdir={folder}/upper,workdir={folder}/work"
    mount_recorded(state, ["-t", "overlay", "stressor-lab", "-o", options], paths.get_root(host))
    return paths.get_root(host)


def _write_files(
    state: LabState,
    root: Path,
    host: LabHost,
    hosts: tuple[LabHost, ...],
    paths: LabPaths,
) -> None:
    layout = state.layout
    identity = host_files.SshIdentity(
        host_key=get_host_key_path(paths, host).read_text(), authorized_key=read_public_key(paths.client_key)
    )
    for entry in host_files.list_host_files(host, hosts, identity, layout, state.profile):
        path = root / entry.path
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(entry.text)
        path.chmod(entry.mode)
    (root / "root/.ssh").chmod(0o700)
    (root / layout.manifests.lstrip("/")).mkdir(parents=True, exist_ok=True)
    for name, target in host_files.list_symlinks(host, layout):
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        path.symlink_to(target)


def copy_seed(seed: Path, target: Path) -> None:
    """Give a host a containerd store. Blobs and layers are immutable and hard-linked; databases are copied."""

    def link_or_copy(source: str, destination: str) -> str:
        if source.endswith(".db"):
            return shutil.copy2(source, destination)
        try:
            os.link(source, destination, follow_symlinks=False)
        except OSError:
            return shutil.copy2(source, destination, follow_symlinks=False)
        return destination

    shutil.copytree(seed, target, symlinks=True, copy_function=link_or_copy, dirs_exist_ok=True)


def _create_disk_dirs(paths: LabPaths, host: LabHost) -> None:
    """Create the host's directories on the slow disk. `scratch` is world-writable."""
    for name, mode in (("etcd", 0o700), ("scratch", 0o1777)):
        folder = paths.slow_disk_backing / host.name / name
        folder.mkdir(parents=True, exist_ok=True)
        folder.chmod(mode)


def _create_freezable_disk(state: LabState, paths: LabPaths, host: LabHost) -> None:
    """Mount a small ext4 loop device for `fsfreeze`, if loop devices work here."""
    image = paths.get_node_dir(host) / "frozen.img"
    point = paths.get_freezable_mount(host)
    point.mkdir(parents=True, exist_ok=True)
    with image.open("wb") as handle:
        handle.truncate(_FROZEN_MIB << 20)
    with suppress(LabError):
        run_checked(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0", "-O", "^has_journal", str(image)])
        mount_recorded(state, ["-o", "loop", str(image)], point)
    point.chmod(0o1777)


def prepare_host(
    state: LabState,
    paths: LabPaths,
    host: LabHost,
    hosts: tuple[LabHost, ...],
    artifacts: LabArtifacts,
) -> None:
    """Create everything on disk that `host` needs to boot."""
    paths.get_node_dir(host).mkdir(parents=True, exist_ok=True)
    root = _mount_root_overlay(state, paths, host, artifacts)
    _write_files(state, root, host, hosts, paths)
    _create_disk_dirs(paths, host)
    if host.is_node:
        copy_seed(artifacts.seed, paths.get_node_dir(host) / "containerd")
        _create_freezable_disk(state, paths, host)


def _build_bind_args(paths: LabPaths, host: LabHost, artifacts: LabArtifacts, layout: FlavourLayout) -> list[str]:
    pool = paths.slow_disk_mount / host.name
    read_only = {
        artifacts.programs["etcdctl"]: "/usr/local/bin/etcdctl",
        artifacts.programs["etcdutl"]: "/usr/local/bin/etcdutl",
        artifacts.programs["etcd"]: "/usr/local/bin/etcd",
    }
    writable = {Path("/dev/kmsg"): "/dev/kmsg", Path("/dev/fuse"): "/dev/fuse", pool / "scratch": SCRATCH_DIR}
    if not host.worker_only:
        writable[pool / "etcd"] = layout.etcd_data if host.is_node else ETCD_DATA
    if host.is_node:
        writable[paths.get_node_dir(host) / "containerd"] = layout.runtime_root
        writable[paths.get_freezable_mount(host)] = FREEZABLE_DIR
        for name in ("kubelet", "kubeadm", "kubectl"):
            read_only[artifacts.programs[name]] = f"/usr/bin/{name}"
        if artifacts.releases.has_compiled_containerd:
            for program in CONTAINERD_PROGRAMS:
                read_only[artifacts.programs[program.name]] = f"/usr/bin/{program.name}"
    return [
        *(f"--bind-ro={source}:{target}" for source, target in read_only.items()),
        *(f"--bind={source}:{target}" for source, target in writable.items()),
    ]


def build_nspawn_command(
    paths: LabPaths,
    host: LabHost,
    artifacts: LabArtifacts,
    is_cgroup_v1: bool,
    layout: FlavourLayout,
    driver: CgroupDriver,
) -> tuple[list[str], dict[str, str]]:
    """Return the command line and extra environment that boot `host`."""
    argv = [
        "systemd-nspawn", "--quiet", f"--machine={host.namespace}", "--register=no",
        "--keep-unit", "--boot", "--console=pipe", "-D", str(paths.get_root(host)),
        f"--network-namespace-path=/run/netns/{host.namespace}",
        f"--hostname={host.name}", "--resolv-conf=off", "--timezone=off", "--link-journal=no",
        "--capability=all", f"--system-call-filter={_EXTRA_SYSCALLS}",
        *_build_bind_args(paths, host, artifacts, layout),
    ]  # fmt: skip
    env = {"SYSTEMD_NSPAWN_API_VFS_WRITABLE": "1"}
    if is_cgroup_v1:
        argv.append("systemd.unified_cgroup_hierarchy=0")
    # Without this variable a host gets the machine's layout, and there is no other way to ask for the hybrid one. The
    # systemd driver needs it: in a container, systemd learns that a scope is empty only from the v2 hierarchy.
    if not is_cgroup_v1 or driver is CgroupDriver.CGROUPFS:
        env["SYSTEMD_NSPAWN_UNIFIED_HIERARCHY"] = "0" if is_cgroup_v1 else "1"
    return argv, env


def boot_host(state: LabState, paths: LabPaths, host: LabHost, artifacts: LabArtifacts, memory_bytes: int) -> None:
    """Start `host` in separate cgroups, without waiting for it to boot."""
    mounted = cgroups.read_hierarchies()
    tree_paths = cgroups.list_tree_paths(mounted, host.cgroup_name)
    state.append("cgroups", *map(str, tree_paths))
    state.append("cgroup_copies", *map(str, cgroups.list_mirror_paths(mounted, host.cgroup_name)))
    state.append("root_controllers", *cgroups.list_disabled_root_controllers(mounted))
    for folder in tree_paths:
        cgroups.create_tree(folder)
    cgroups.limit_memory(tree_paths, memory_bytes)
    is_cgroup_v1 = cgroups.is_cgroup_v1(mounted)
    argv, env = build_nspawn_command(paths, host, artifacts, is_cgroup_v1, state.layout, state.profile.cgroup_driver)
    launch_recorded(
        state,
        f"host {host.name}",
        argv,
        paths.logs / f"{host.name}.log",
        env=env,
        prepare=lambda pid: cgroups.add_process(pid, tree_paths),
    )


def list_host_cgroups(state: LabState, host: LabHost) -> tuple[Path, ...]:
    """Return the host's cgroup in each hierarchy."""
    names = map(Path, state.record.cgroups)
    return tuple(path for path in names if path.name == host.cgroup_name)


def list_host_pids(state: LabState, host: LabHost) -> frozenset[int]:
    """Return the pids in the host's cgroups, in this process's pid namespace."""
    result: frozenset[int] = frozenset()
    for folder in list_host_cgroups(state, host):
        result |= cgroups.list_pids(folder)
    return result


def read_namespace_pids(pid: int) -> tuple[int, ...]:
    """Return the pid in each nested pid namespace, outermost first; empty if the process is gone."""
    with suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith("NSpid:"):
                return tuple(map(int, line.split()[1:]))
    return ()


def find_init_pid(state: LabState, host: LabHost) -> int:
    """Return the outer pid of the host's init. Raises LabError if the host is not running."""
    for pid in list_host_pids(state, host):
        if read_namespace_pids(pid)[1:] == (1,):
            return pid
    raise LabError(f"{host.name} is not running")


# Joins a cgroup, then execs the command.
_JOIN_CGROUP_SCRIPT = 'echo $$ >"$1" && shift && exec "$@"'


def _ensure_guest_cgroup(state: LabState, host: LabHost) -> Path:
    """Return the cgroup for commands run in `host`, so that `down` finds them too.

    At shutdown a host stops all its processes. `nsenter` then stops with its child and never reaps it, and the host's
    init waits forever. The v1 freezer is avoided, because a command there could not be killed.
    """
    candidates = [tree for tree in list_host_cgroups(state, host) if not (tree / "freezer.state").exists()]
    folder = candidates[-1] / "lab-guest"
    if not cgroups.is_cgroup_v1(cgroups.read_hierarchies()):
        # `payload` is the root of the host's cgroup namespace. With `nsdelegate`, as systemd mounts cgroup v2, the host
        # could not move a command from outside it into a scope.
        folder = candidates[-1] / "payload" / "lab-guest"
    folder.mkdir(exist_ok=True)
    for name in ("cpuset.cpus", "cpuset.mems"):
        if (folder / "cgroup.clone_children").exists() and (folder / name).exists():
            (folder / name).write_text((candidates[-1] / name).read_text())
    return folder


def build_enter_prefix(state: LabState, host: LabHost) -> tuple[str, ...]:
    """Return an argv prefix that runs a command as root in the namespaces of `host`."""
    pid = str(find_init_pid(state, host))
    procs = str(_ensure_guest_cgroup(state, host) / "cgroup.procs")
    namespaces = ("--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup")
    path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    join_cgroup = ("/bin/sh", "-c", _JOIN_CGROUP_SCRIPT, "lab-enter", procs)
    return (*join_cgroup, "nsenter", "--target", pid, *namespaces, "--", "env", "-i", path)


def run_in_host(state: LabState, host: LabHost, argv: Sequence[str], *, timeout_s: float = 30.0) -> str:
    """Run `argv` as root in `host` and return its output. Raises LabError."""
    return run_checked([*build_enter_prefix(state, host), *argv], timeout_s=timeout_s)


def import_image(state: LabState, paths: LabPaths, host: LabHost, tar: Path) -> None:
    """Import an image into the containerd of a running node."""
    inner = f"var/tmp/{tar.name}"
    shutil.copyfile(tar, paths.get_root(host) / inner)
    try:
        address = f"--address={state.layout.runtime_socket}"
        argv = ["ctr", address, "-n", "k8s.io", "images", "import", f"/{inner}"]
        run_in_host(state, host, argv, timeout_s=120)
    finally:
        (paths.get_root(host) / inner).unlink()


def find_process_by_inner_pid(state: LabState, host: LabHost, inner: int) -> LabProcess:
    """Raises LabError if `host` has no such process."""
    for pid in list_host_pids(state, host):
        started = read_start_time(pid)
        if read_namespace_pids(pid)[1:] == (inner,) and started is not None:
            return LabProcess(f"{host.name} pid {inner}", pid, started)
    raise LabError(f"{host.name} has no process {inner}")


def has_ssh_banner(address: str, port: int, timeout_s: float) -> bool:
    """Return whether an SSH server answers. False if it is silent or unreachable."""
    with suppress(OSError), socket.create_connection((address, port), timeout_s) as peer:
        return peer.recv(64).startswith(b"SSH-")
    return False


def wait_booted(paths: LabPaths, host: LabHost) -> None:
    """Wait for sshd; raises LabError that names the boot log after 30 s."""
    if poll_while(lambda: not has_ssh_banner(host.address, 22, 1.0), _BOOT_LIMIT_S, 0.1):
        raise LabError(f"{host.name} sent no SSH banner within {_BOOT_LIMIT_S:g} s: see {paths.logs}/{host.name}.log")
