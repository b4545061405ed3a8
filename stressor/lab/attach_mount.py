"""`attach_mount.py SOURCE PID TARGET` binds the mount SOURCE to TARGET in the mount namespace of PID.

mount(8) cannot bind across namespaces. This is a process of its own, because it enters that namespace. It needs
Linux 5.2 and only the standard library.
"""

import ctypes
import os
import sys

_SYS_OPEN_TREE, _SYS_MOVE_MOUNT = 428, 429
_AT_FDCWD = -100
_OPEN_TREE_CLONE = 0x1
_MOVE_MOUNT_F_EMPTY_PATH = 0x4
_CLONE_NEWNS = 0x20000


def _check_result(call: str, result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{call}: {os.strerror(number)}")
    return result


def attach_mount(source: str, pid: int, target: str) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    source_path, target_path = os.fsencode(source), os.fsencode(target)
    namespace = os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY)
    tree = _check_result("open_tree", libc.syscall(_SYS_OPEN_TREE, _AT_FDCWD, source_path, _OPEN_TREE_CLONE))
    _check_result("setns", libc.setns(namespace, _CLONE_NEWNS))
    moved = libc.syscall(_SYS_MOVE_MOUNT, tree, b"", _AT_FDCWD, target_path, _MOVE_MOUNT_F_EMPTY_PATH)
    _check_result("move_mount", moved)


if __name__ == "__main__":
    try:
        attach_mount(sys.argv[1], int(sys.argv[2]), sys.argv[3])
    except OSError as error:
        sys.exit(str(error))
