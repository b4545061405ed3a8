import os
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path

from stressor.checks.blast_radius import Own, mount_of

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_MOUNTS = Path("/proc/self/mountinfo")
_SYS = Path("/sys")
_LAYERS = 8
"""Maximum depth of stacked block devices to follow."""


def own(state: Path, env: Mapping[str, str], sys: Path = _SYS) -> Own:
    """Read facts about the local machine; None where unreadable, as on macOS. `sys` is the sysfs mount point."""
    mounts = _text(_MOUNTS)
    found = None if mounts is None else mount_of(os.path.realpath(state), mounts)
    return Own(
        boot_id=(_text(_BOOT_ID) or "").strip() or None,
        filesystem=None if found is None else found.filesystem,
        source=None if found is None else found.source,
        in_pod="KUBERNETES_SERVICE_HOST" in env,
        disks=() if found is None else disks(found.device, sys),
    )


def free_bytes(state: Path) -> int | None:
    """Return the free space in `state`, or None if it cannot be read."""
    try:
        return shutil.disk_usage(state).free
    except OSError:
        return None


def disks(device: str, sys: Path = _SYS) -> tuple[str, ...]:
    """Return the sorted sysfs paths of block device MAJOR:MINOR and the devices below it (LVM, LUKS, multipath, md).

    Empty if it is not a block device, as for tmpfs.
    """
    return tuple(sorted(set(_below(os.path.realpath(sys / "dev/block" / device), _LAYERS))))


def _below(path: str, layers: int) -> Iterator[str]:
    if layers and os.path.isdir(path):
        yield path
        try:
            under = os.listdir(os.path.join(path, "slaves"))
        except OSError:
            return
        for name in under:
            yield from _below(os.path.realpath(os.path.join(path, "slaves", name)), layers - 1)


def _text(path: Path) -> str | None:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return None
