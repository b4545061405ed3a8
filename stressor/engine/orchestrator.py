import os
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

from stressor.checks.blast_radius import LocalMachine, find_mount

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_MOUNTS = Path("/proc/self/mountinfo")
_SYS = Path("/sys")
_MAX_DEVICE_DEPTH = 8
"""Maximum depth of stacked block devices to follow."""


def read_local_machine(state: Path, env: Mapping[str, str], sys: Path = _SYS) -> LocalMachine:
    """Read facts about the local machine; None where unreadable, as on macOS. `sys` is the sysfs mount point."""
    mounts = _read_text_or_none(_MOUNTS)
    mount = None if mounts is None else find_mount(os.path.realpath(state), mounts)
    return LocalMachine(
        boot_id=(_read_text_or_none(_BOOT_ID) or "").strip() or None,
        filesystem=None if mount is None else mount.filesystem,
        source=None if mount is None else mount.source,
        in_pod="KUBERNETES_SERVICE_HOST" in env,
        disks=() if mount is None else list_backing_disks(mount.device, sys),
    )


def read_free_bytes(state: Path) -> int | None:
    """Return the free space in `state`, or None if it cannot be read."""
    try:
        return shutil.disk_usage(state).free
    except OSError:
        return None


def list_backing_disks(device: str, sys: Path = _SYS) -> tuple[str, ...]:
    """Return the sorted sysfs paths of block device MAJOR:MINOR and the devices below it (LVM, LUKS, multipath, md).

    Empty if it is not a block device, as for tmpfs.
    """
    return tuple(sorted(set(_walk_block_devices(os.path.realpath(sys / "dev/block" / device), _MAX_DEVICE_DEPTH))))


def _walk_block_devices(path: str, layers: int) -> Iterator[str]:
    if layers and os.path.isdir(path):
        yield path
        try:
            under = os.listdir(os.path.join(path, "slaves"))
        except OSError:
            return
        for name in under:
            yield from _walk_block_devices(os.path.realpath(os.path.join(path, "slaves", name)), layers - 1)


def _read_text_or_none(path: Path) -> str | None:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return None
