"""File system helpers that behave the same on every supported Python version."""

import errno
import os
from pathlib import Path

_MFD_CLOEXEC = 1
"""From linux/memfd.h."""
_NOT_FOUND_ERRNOS = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP})


def path_exists(path: Path) -> bool:
    """Return whether `path` exists. Raises OSError if that cannot be determined.

    `Path.exists` also returns False for a failing disk.
    """
    try:
        path.stat()
    except OSError as error:
        if error.errno not in _NOT_FOUND_ERRNOS:
            raise
        return False
    except ValueError:
        return False  # The path contains a NUL byte.
    return True


def write_atomically(path: Path, data: bytes, mode: int = 0o600, *, overwrite: bool = True) -> None:
    """Write `path` durably with exactly `mode`. Readers see the old file or the new one. Raises OSError.

    Without `overwrite`, raises FileExistsError even if another process has only just created the file.
    """
    # Another user may own the directory and plant a symlink, so the name is unpredictable. Its suffix differs from the
    # file's, so that a reader of *.json or *.prom never opens it.
    temporary = path.with_name(f".{path.name}.{os.urandom(4).hex()}")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with open(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            if mode != 0o600:
                os.fchmod(descriptor, mode)
            os.fsync(descriptor)
        if overwrite:
            temporary.replace(path)
        else:
            os.link(temporary, path)
    finally:
        temporary.unlink(missing_ok=True)


def write_report_file(path: Path, text: str, mode: str = "w") -> None:
    """Write or append to a file that the operator named, which may be /dev/stdout. Raises OSError.

    A new file gets mode 0600. An existing one keeps the mode that the operator gave it.
    """
    with open(path, mode, encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(text)


def create_memory_file(name: str) -> int:
    """Create an anonymous in-memory file (memfd_create(2)) that is closed on exec. Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name, _MFD_CLOEXEC)
    # Python was built against an old C library, as conda-forge's is.
    import ctypes

    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


def open_private(path: str, flags: int) -> int:
    """An `opener` for `open` that uses mode 0600 and does not follow symlinks. Raises OSError.

    The mode keeps files next to a journal private even in a copy of their directory.
    """
    return os.open(path, flags | os.O_NOFOLLOW, 0o600)
