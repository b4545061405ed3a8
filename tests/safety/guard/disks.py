"""A loop-mounted disk that tests can freeze."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.safety.guard.trees import eventually, new_run_id


@contextmanager
def mount_small_disk() -> Iterator[tuple[Path, Path]]:
    """An ext4 file system on a loop device, and a folder beside it: writers go into state D when
    it is frozen (fsfreeze -f). Always thawed and unmounted."""
    base = Path("/run") / f"guardtest-disk-{new_run_id()}"
    mount, image = base / "mnt", base / "img"
    mount.mkdir(parents=True)
    with image.open("wb") as file:
        file.truncate(32 << 20)
    subprocess.run(["mkfs.ext4", "-q", str(image)], check=True, timeout=30)
    subprocess.run(["mount", "-o", "loop", str(image), str(mount)], check=True, timeout=30)
    try:
        yield mount, base
    finally:
        subprocess.run(["fsfreeze", "-u", str(mount)], check=False, timeout=30, capture_output=True)
        eventually(
            lambda: subprocess.run(["umount", str(mount)], check=False, timeout=30).returncode == 0,
            within_s=10,
            every_s=0.3,
        )
        shutil.rmtree(base, ignore_errors=True)
