"""Process file descriptors through the C library: conda-forge builds Python without `os.pidfd_open`."""

import ctypes
import os

_LIBC = ctypes.CDLL(None, use_errno=True)


def _check(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def open_pidfd(pid: int) -> int:
    return _check(_LIBC.pidfd_open(pid, 0))


def signal_pidfd(pidfd: int, number: int) -> None:
    _check(_LIBC.pidfd_send_signal(pidfd, int(number), None, 0))
