"""Check that this machine can run the lab. Each problem comes with a remedy."""

import os
import shutil
from collections.abc import Callable, Iterable
from importlib.util import find_spec
from pathlib import Path

from stressor.base.common.installation import format_install_command
from stressor.base.common.meminfo import read_available_memory_bytes
from stressor.lab import cgroups, golang, slow_disk
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.paths import LabPaths
from stressor.lab.process import run_unchecked

COLD_DISK_GIB = 16
"""Go caches 5.4, programs and root filesystem 1, images and seeds 2.3, the load image 4; the rest for nodes."""
WARM_DISK_GIB = 3
MEMORY_GIB = 6
"""Three nodes take 1.4 GiB idle and the linker 1.9 GiB; the rest is for load."""
_GIB = 1 << 30

_PACKAGES_BY_PROGRAM = {
    "systemd-nspawn": "systemd-container",
    "debootstrap": "debootstrap",
    "ip": "iproute2",
    "gcc": "gcc",
    "nsenter": "util-linux",
    "ssh-keygen": "openssh-client",
    "mkfs.ext4": "e2fsprogs",
    "chroot": "coreutils",
}
_V1_CONTROLLERS = frozenset({"memory", "cpu", "cpuacct", "cpuset", "pids", "freezer", "devices"})


def check_programs(which: Callable[[str], str | None]) -> list[str]:
    return [
        f"program {name} is missing: apt-get install {package}"
        for name, package in _PACKAGES_BY_PROGRAM.items()
        if which(name) is None
    ]


def _find_existing_ancestor(folder: Path) -> Path:
    while not folder.exists():
        folder = folder.parent
    return folder


def check_disk_space(paths: LabPaths, is_cache_cold: bool) -> list[str]:
    required_gib = COLD_DISK_GIB if is_cache_cold else WARM_DISK_GIB
    problems = []
    for folder in {_find_existing_ancestor(paths.cache), _find_existing_ancestor(paths.state)}:
        free = shutil.disk_usage(folder).free / _GIB
        if free < required_gib:
            problems.append(
                f"{free:.1f} GiB free under {folder}, {required_gib} GiB needed: free some space, or set "
                "STRESSOR_CACHE and STRESSOR_STATE to folders on a larger disk"
            )
    return problems


def _check_memory() -> list[str]:
    available_bytes = read_available_memory_bytes()
    if available_bytes is None:
        return [
            f"available memory is unknown, {MEMORY_GIB} GiB needed: use a kernel with MemAvailable in /proc/meminfo"
        ]
    free = available_bytes / _GIB
    if free >= MEMORY_GIB:
        return []
    return [f"{free:.1f} GiB of memory available, {MEMORY_GIB} GiB needed: stop other programs"]


def _has_filesystem(name: str) -> bool:
    """Return whether the kernel has the filesystem, or a module that the first mount will load, as on Debian."""
    if name in Path("/proc/filesystems").read_text().split():
        return True
    try:
        return run_unchecked(["modprobe", "--dry-run", name], timeout_s=10).returncode == 0
    except LabError:
        return False


_BRIDGE_PROBE = (
    "ip link add name veth0 type veth peer name veth1"
    " && ip link add name bridge0 type bridge && ip link set dev veth0 master bridge0"
)
_VXLAN_PROBE = "ip link add name vxlan0 type vxlan id 1 dstport 8472"


def _can_create_links(script: str) -> bool:
    """Run `script` in a temporary network namespace."""
    try:
        return run_unchecked(["unshare", "--net", "sh", "-c", script], timeout_s=10).returncode == 0
    except LabError:
        return False


def _check_kernel(overlay: bool) -> Iterable[str]:
    if not _has_filesystem("overlay"):
        yield "kernel feature overlayfs is missing: modprobe overlay, or another kernel"
    if not _has_filesystem("fuse") or not Path("/dev/fuse").exists():
        yield "kernel feature FUSE (/dev/fuse) is missing: modprobe fuse, or another kernel"
    if not slow_disk.has_libfuse():
        yield "library libfuse is missing: apt-get install libfuse2"
    if find_spec("mfusepy") is None:
        yield f"library mfusepy is missing: {format_install_command('mfusepy')}"
    yield from check_network_devices(overlay)
    yield from _check_cgroups()


def check_network_devices(overlay: bool) -> Iterable[str]:
    """Check for veth and bridge support, and for VXLAN if `overlay` is set."""
    if not _can_create_links(_BRIDGE_PROBE):
        yield "network namespaces with veth and bridge do not work: modprobe veth bridge, as root"
    elif overlay and not _can_create_links(_VXLAN_PROBE):
        yield "network devices of type vxlan do not work: modprobe vxlan, or --profile plain"


def _check_cgroups() -> Iterable[str]:
    mounted = cgroups.read_hierarchies()
    names = {name for entry in mounted for name in entry.controllers.split(",")}
    if cgroups.is_cgroup_v1(mounted):
        missing = _V1_CONTROLLERS - names
        if missing:
            yield f"cgroup controllers {', '.join(sorted(missing))} are not mounted: mount them"
    elif not any(entry.is_unified for entry in mounted):
        yield "no cgroups are mounted: mount -t cgroup2 none /sys/fs/cgroup"


def check_requirements(paths: LabPaths, is_cache_cold: bool, *, overlay: bool = False, addons: bool = False) -> None:
    """Raise LabRefused with everything that is missing. `overlay` also requires VXLAN, and `addons` br_netfilter."""
    if os.geteuid() != 0:
        raise LabRefused("the lab needs root (namespaces, mounts, cgroups): run it with sudo")
    problems = [
        *check_programs(shutil.which),
        *_check_kernel(overlay),
        *check_disk_space(paths, is_cache_cold),
        *_check_memory(),
    ]
    # Without it, a pod cannot use a Service whose endpoint is on the same node.
    if addons and not Path("/proc/sys/net/bridge").exists():
        problems.append("kernel module br_netfilter is not loaded: modprobe br_netfilter, or --profile plain")
    if is_cache_cold and shutil.which("buildah") is None:
        problems.append("program buildah, which builds the load image, is missing: apt-get install buildah")
    if is_cache_cold and golang.find_go() is None and not _can_install_go():
        version = ".".join(map(str, golang.read_min_go_version()))
        problems.append(f"Go {version} or newer is missing: install it, or use a virtual environment")
    if problems:
        raise LabRefused("this machine cannot run the lab:\n  " + "\n  ".join(problems))


def _can_install_go() -> bool:
    import sys

    return sys.prefix != sys.base_prefix
