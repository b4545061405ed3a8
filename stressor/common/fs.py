"""File system helpers that behave the same on every supported Python version."""

import errno
import os
from pathlib import Path

_MFD_CLOEXEC = 1
"""From linux/memfd.h."""
_NOT_FOUND_ERRNOS = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP})


def path_exists(path: Path) -> bool:
    """Return whether `path` exists. Raises OSError if that cannot be determined.

    Since Python 3.14, `Path.exists` also returns False for a failing disk.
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
