"""Space on this machine for temporary copies of a snapshot, which hold every Secret."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from stressor.base.common.meminfo import read_available_memory_bytes
from stressor.safety.etcd.model.readings import FREE_SPACE_FACTOR
from stressor.safety.etcd.restore.model import RestoreRefused

MEMORY_DIR = Path("/dev/shm")
_MIB = 2**20


@dataclass(frozen=True, slots=True)
class ScratchSpace:
    """A directory. `advice` says how to choose another one."""

    folder: Path
    advice: str
    is_memory: bool = False

    @classmethod
    def in_temp_dir(cls) -> ScratchSpace:
        return cls(Path(tempfile.gettempdir()), "set TMPDIR to a directory with more space")

    @classmethod
    def in_memory(cls, advice: str) -> ScratchSpace:
        """Raises RestoreRefused."""
        mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
        types = [mount[2] for mount in mounts if mount[1] == str(MEMORY_DIR)]
        if types[-1:] != ["tmpfs"]:
            raise RestoreRefused("no-memory-dir", f"{MEMORY_DIR} is not a file system in memory", next_step=advice)
        return cls(MEMORY_DIR, advice, is_memory=True)

    def require_space(self, size_bytes: int) -> None:
        """Raises RestoreRefused."""
        needed_bytes, free_bytes = size_bytes * FREE_SPACE_FACTOR, shutil.disk_usage(self.folder).free
        if self.is_memory:
            available_bytes = read_available_memory_bytes()
            if available_bytes is None:
                # The size of a tmpfs does not show that the memory is there (I11).
                reason = (
                    f"the available memory is unknown (/proc/meminfo has no MemAvailable), and {self.folder} needs "
                    f"{needed_bytes / _MIB:.0f} MiB"
                )
                raise RestoreRefused("no-space", reason, next_step=self.advice)
            # The other half is for a temporary etcd, and for whatever else runs on this machine.
            free_bytes = min(free_bytes, available_bytes // 2)
        if free_bytes < needed_bytes:
            sizes = f"{free_bytes / _MIB:.0f} MiB to spare, and {needed_bytes / _MIB:.0f} MiB are needed"
            raise RestoreRefused("no-space", f"{self.folder} has {sizes}", next_step=self.advice)

    @contextmanager
    def create_file(self, size_bytes: int) -> Iterator[Path]:
        """Yield a path to a private file without a name, which not even SIGKILL leaves behind."""
        self.require_space(size_bytes)
        with tempfile.TemporaryFile(dir=self.folder) as file:
            yield Path(f"/proc/{os.getpid()}/fd/{file.fileno()}")
