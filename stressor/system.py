"""What is asked of this machine in the same way by every Python that stressor runs on."""

import errno
import os
from pathlib import Path

_MFD_CLOEXEC = 1
"""linux/memfd.h."""
_ABSENT = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP})


def exists(path: Path) -> bool:
    """Whether something is there. Raises OSError where that cannot be told: from Python 3.14 on,
    `Path.exists` says no for a disk that fails, too."""
    try:
        path.stat()
    except OSError as error:
        if error.errno not in _ABSENT:
            raise
        return False
    except ValueError:
        return False  # A NUL in it: no file has such a name.
    return True


def memory_file(name: str) -> int:
    """The descriptor of a new file that no folder shows and no disk holds (memfd_create(2)), closed
    on exec. Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name, _MFD_CLOEXEC)
    # A Python that was built against an old C library, as conda-forge's is.
    import ctypes

    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor
