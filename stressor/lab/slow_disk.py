"""A slow disk shared by several hosts: a FUSE pass-through that serialises flushes.

`python -m stressor.lab.slow_disk BACKING MOUNT DELAY_FILE` serves BACKING at MOUNT. Every fsync and fdatasync takes one
lock and sleeps for the milliseconds currently in DELAY_FILE. Reads and writes are not delayed. One host's flushes can
be held, which leaves its writers in state D, as on a failed disk.
"""

import contextlib
import ctypes.util
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

DEFAULT_DELAY_MS = 1.0
"""Gives each etcd member WAL fsyncs of about 2–4 ms: an ordinary virtual machine's disk."""
MAX_DELAY_MS = 60_000.0
_THREADS = 256
"""libfuse 3 allows 10 threads by default; 64 sleeping flushes of one fio job would stop reads."""

HOLD_POLL_S = 0.05
"""How often a held flush checks whether it is released."""

_UNLINKED_PREFIX = ".fuse_hidden"
"""libfuse gives this name to a file that is unlinked while open. The kernel reports a close only later, so this also
happens to a file that was just closed. etcd does that to test a new directory, then requires it to be empty."""

_STAT_FIELDS = (
    "st_atime_ns st_ctime_ns st_mtime_ns st_gid st_mode st_nlink st_size st_uid st_ino st_blocks st_blksize st_rdev"
).split()
_STATVFS_FIELDS = ("f_bavail f_bfree f_blocks f_bsize f_favail f_ffree f_files f_flag f_frsize f_namemax").split()


def read_delay_ms(path: Path) -> float:
    """Return the configured delay, or the default if it is unreadable or out of range."""
    try:
        value = float(path.read_text())
    except OSError, ValueError:
        return DEFAULT_DELAY_MS
    return value if 0.0 <= value <= MAX_DELAY_MS else DEFAULT_DELAY_MS


class PassThroughOperations:
    """FUSE operations on a backing directory. Paths are relative to the mount point. Subclasses delay the flushes."""

    use_ns = True

    def __init__(self, backing: Path, caller: Callable[[], tuple[int, int, int]]) -> None:
        self._backing = os.fspath(backing)
        self._caller = caller

    def _to_backing_path(self, path: str) -> str:
        return self._backing + path

    def _chown_to_caller(self, path: str) -> None:
        uid, gid, _ = self._caller()
        os.lchown(self._to_backing_path(path), uid, gid)

    def _flush_file(self, path: str | None, sync: Callable[[int], None], handle: int) -> int:
        sync(handle)
        return 0

    def init(self, path: str) -> None:
        """Nothing to prepare; the backing folder exists."""

    def destroy(self, path: str) -> None:
        """Nothing to finish; every write went straight through."""

    def getattr(self, path: str, fh: int | None = None) -> dict[str, Any]:
        stat_result = os.lstat(self._to_backing_path(path)) if fh is None else os.fstat(fh)
        fields = {name: getattr(stat_result, name) for name in _STAT_FIELDS}
        for name in ("st_atime", "st_ctime", "st_mtime"):
            fields[name] = fields.pop(f"{name}_ns")
        return fields

    def statfs(self, path: str) -> dict[str, int]:
        stat_result = os.statvfs(self._to_backing_path(path))
        return {name: getattr(stat_result, name) for name in _STATVFS_FIELDS}

    def readdir(self, path: str, fh: int) -> Iterator[str]:
        yield from (".", "..")
        for name in os.listdir(self._to_backing_path(path)):
            if not name.startswith(_UNLINKED_PREFIX):
                yield name

    def readlink(self, path: str) -> str:
        return os.readlink(self._to_backing_path(path))

    def mkdir(self, path: str, mode: int) -> int:
        os.mkdir(self._to_backing_path(path), mode)
        self._chown_to_caller(path)
        return 0

    def mknod(self, path: str, mode: int, dev: int) -> int:
        os.mknod(self._to_backing_path(path), mode, dev)
        self._chown_to_caller(path)
        return 0

    def symlink(self, target: str, source: str) -> int:
        os.symlink(source, self._to_backing_path(target))
        self._chown_to_caller(target)
        return 0

    def link(self, target: str, source: str) -> int:
        os.link(self._to_backing_path(source), self._to_backing_path(target))
        return 0

    def unlink(self, path: str) -> int:
        os.unlink(self._to_backing_path(path))
        return 0

    def rmdir(self, path: str) -> int:
        directory = Path(self._to_backing_path(path))
        entries = list(directory.iterdir())
        if all(entry.name.startswith(_UNLINKED_PREFIX) for entry in entries):
            for entry in entries:
                entry.unlink(missing_ok=True)
        directory.rmdir()
        return 0

    def rename(self, old: str, new: str) -> int:
        os.rename(self._to_backing_path(old), self._to_backing_path(new))
        return 0

    def chmod(self, path: str, mode: int) -> int:
        os.chmod(self._to_backing_path(path), mode)
        return 0

    def chown(self, path: str, uid: int, gid: int) -> int:
        keep = 0xFFFFFFFF
        owner = tuple(-1 if value in (keep, -1) else value for value in (uid, gid))
        os.lchown(self._to_backing_path(path), *owner)
        return 0

    def utimens(self, path: str, times: tuple[int, int] | None = None) -> int:
        if times is None:
            os.utime(self._to_backing_path(path), follow_symlinks=False)
        else:
            os.utime(self._to_backing_path(path), ns=times, follow_symlinks=False)
        return 0

    def create(self, path: str, mode: int, fi: int | None = None) -> int:
        handle = os.open(self._to_backing_path(path), os.O_RDWR | os.O_CREAT, mode)
        self._chown_to_caller(path)
        return handle

    def open(self, path: str, flags: int) -> int:
        # O_APPEND would make pwrite ignore offsets; the kernel already computed them. O_DIRECT is
        # handled by the kernel; here it would refuse Python's buffers, which are not aligned.
        return os.open(self._to_backing_path(path), flags & ~(os.O_APPEND | os.O_DIRECT))

    def read(self, path: str, size: int, offset: int, fh: int) -> bytes:
        return os.pread(fh, size, offset)

    def write(self, path: str, data: bytes, offset: int, fh: int) -> int:
        return os.pwrite(fh, data, offset)

    def truncate(self, path: str, length: int, fh: int | None = None) -> int:
        os.truncate(self._to_backing_path(path) if fh is None else fh, length)
        return 0

    def fallocate(self, path: str, mode: int, offset: int, size: int, fh: int) -> int:
        if mode:
            import errno

            raise OSError(errno.EOPNOTSUPP, "only plain allocation")
        os.posix_fallocate(fh, offset, size)
        return 0

    def flush(self, path: str, fh: int) -> int:
        return 0

    def release(self, path: str, fh: int) -> int:
        os.close(fh)
        return 0

    def fsync(self, path: str, datasync: int, fh: int) -> int:
        return self._flush_file(path, os.fdatasync if datasync else os.fsync, fh)

    def fsyncdir(self, path: str, datasync: int, fh: int) -> int:
        handle = os.open(self._to_backing_path(path), os.O_RDONLY | os.O_DIRECTORY)
        try:
            return self._flush_file(path, os.fsync, handle)
        finally:
            os.close(handle)


class SlowDiskOperations(PassThroughOperations):
    def __init__(
        self,
        backing: Path,
        delay_file: Path,
        caller: Callable[[], tuple[int, int, int]],
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        super().__init__(backing, caller)
        self._delay_file = delay_file
        self._sleep = sleep
        # Not `lock`: FUSE would take that name for its record-locking operation.
        self._flush_lock = threading.Lock()

    def _flush_file(self, path: str | None, sync: Callable[[int], None], handle: int) -> int:
        host = (path or "").strip("/").partition("/")[0]
        while host and _get_hold_file(self._delay_file, host).exists():
            self._sleep(HOLD_POLL_S)
        with self._flush_lock:
            # The delay is the whole flush. A real one would wait for every node's writes to the machine's disk, so a
            # worker's pod starts would stall etcd. No lab outlives a reboot, so its data need not be durable.
            self._sleep(read_delay_ms(self._delay_file) / 1000.0)
        return 0


def has_libfuse() -> bool:
    return bool(ctypes.util.find_library("fuse") or ctypes.util.find_library("fuse3"))


def serve_slow_disk(backing: Path, mount: Path, delay_file: Path) -> None:
    """Serve until unmounted or signalled. Needs root."""
    import mfusepy

    serve_filesystem(SlowDiskOperations(backing, delay_file, mfusepy.fuse_get_context), mount, "stressor-spindle")


def serve_filesystem(operations: PassThroughOperations, mount: Path, source_name: str) -> None:
    import mfusepy

    os.umask(0)
    options: dict[str, Any] = {"default_permissions": True, "allow_other": True}
    if mfusepy.fuse_version_major >= 3:
        options["max_threads"] = _THREADS
    mfusepy.FUSE(operations, os.fspath(mount), foreground=True, fsname=source_name, **options)


def set_delay_ms(path: Path, delay_ms: float) -> None:
    """Change the delay of a running disk. Raises ValueError outside 0 to 60,000 ms."""
    if not 0.0 <= delay_ms <= MAX_DELAY_MS:
        raise ValueError(f"a delay of {delay_ms:g} ms is not within 0…{MAX_DELAY_MS:g}")
    partial = path.with_name(f".{path.name}.{os.getpid()}")
    partial.write_text(f"{delay_ms:g}\n")
    partial.replace(path)


def _get_hold_file(delay_file: Path, host: str) -> Path:
    return delay_file.with_name(f"held-{host}")


def set_flushes_held(delay_file: Path, host: str, held: bool) -> None:
    """Hold or release all flushes of one host. Other hosts are not affected."""
    if held:
        _get_hold_file(delay_file, host).touch()
    else:
        _get_hold_file(delay_file, host).unlink(missing_ok=True)


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt):
        serve_slow_disk(Path(sys.argv[1]), Path(sys.argv[2]), Path(sys.argv[3]))
