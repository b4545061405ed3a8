"""The read-only root filesystem that all hosts share, built once with debootstrap."""

import hashlib
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from stressor.lab.errors import LabError
from stressor.lab.paths import OPERATOR_USER, LabPaths
from stressor.lab.process import run_checked, run_unchecked

SUITE = "bookworm"
PACKAGES = (
    "systemd systemd-sysv dbus openssh-server iproute2 iptables procps containerd runc "
    "containernetworking-plugins conntrack ethtool socat fio stress-ng ca-certificates kmod mount "
    "util-linux iperf3 python3-minimal busybox curl sudo"
).split()
"""Packages for the kubelet, the guards and the faults. Pods take their tools from the load image."""
_LIMIT_S = 1800.0
_ROOTFS_VERSION = "3"
"""Part of the cache key. Increment it when `_finalize_rootfs` changes."""


def get_rootfs_path(paths: LabPaths) -> Path:
    text = " ".join([_ROOTFS_VERSION, SUITE, *PACKAGES])
    return paths.cache / "lab" / f"rootfs-{hashlib.sha256(text.encode()).hexdigest()[:12]}"


def find_apt_mirror() -> str | None:
    """Return the mirror that this machine already uses for the suite, if any."""
    output_format = "$(REPO_URI) $(CREATED_BY) $(RELEASE) $(COMPONENT)"
    with suppress(LabError):
        listed = run_unchecked(["apt-get", "indextargets", "--format", output_format], timeout_s=20).stdout
        for line in listed.splitlines():
            uri, *kind = line.split()
            if kind == ["Packages", SUITE, "main"] and uri.startswith("http"):
                return uri
    return None


def unmount_inside(root: Path) -> None:
    """Unmount the /proc and /sys that an interrupted debootstrap leaves behind."""
    points = [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    for point in reversed(points):
        if point.startswith(f"{root}/"):
            run_unchecked(["umount", "--lazy", point], timeout_s=10)


def _finalize_rootfs(root: Path) -> None:
    """Remove per-host files (keys, resolver) and unused ones, and add the operator user."""
    for key in (root / "etc/ssh").glob("ssh_host_*"):
        key.unlink()
    for name in ("var/cache/apt/archives", "var/lib/apt/lists", "usr/share/man", "usr/share/doc"):
        shutil.rmtree(root / name, ignore_errors=True)
    (root / "etc/machine-id").write_text("")
    run_checked(["chroot", str(root), "useradd", "--create-home", "--shell=/bin/bash", OPERATOR_USER])
    (root / "etc/resolv.conf").write_text("")


def bootstrap_debian(target: Path, suite: str, packages: Sequence[str] = ()) -> Path:
    """Install Debian beside `target`, and return that directory for the caller to rename. Raises LabError."""
    partial = target.with_name(f".{target.name}.part")
    partial.parent.mkdir(parents=True, exist_ok=True)
    unmount_inside(partial)
    shutil.rmtree(partial, ignore_errors=True)
    argv = ["debootstrap", "--variant=minbase"]
    if packages:
        argv.append(f"--include={','.join(packages)}")
    argv += [suite, str(partial)]
    if mirror := find_apt_mirror():
        argv.append(mirror)
    run_checked(argv, timeout_s=_LIMIT_S, cwd=Path("/"))
    unmount_inside(partial)
    return partial


def build_rootfs(paths: LabPaths, progress: Callable[[str], None]) -> Path:
    """Build the root filesystem unless it is cached. Raises LabError with debootstrap's output."""
    target = get_rootfs_path(paths)
    if target.exists():
        return target
    progress("root filesystem of the hosts (debootstrap): usually 2-3 min")
    partial = bootstrap_debian(target, SUITE, PACKAGES)
    _finalize_rootfs(partial)
    partial.rename(target)
    return target
