"""Disks that hang, stall or flush slowly."""

import fcntl
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from stressor.lab.slow_disk import set_delay_ms

_STALL_GAP_S = 0.03
"""The gap between two stalls, in which waiting writes complete."""


@contextmanager
def hanging_program(path: Path) -> Iterator[str]:
    """Yield a program whose open() blocks on a file lease (fcntl(2), F_SETLEASE), as on a hung disk."""
    path.write_text("#!/bin/sh\n")
    path.chmod(0o755)
    before = signal.signal(signal.SIGIO, signal.SIG_IGN)
    lease = os.open(path, os.O_RDONLY)
    try:
        fcntl.fcntl(lease, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        yield str(path)
    finally:
        os.close(lease)
        signal.signal(signal.SIGIO, before)


@contextmanager
def frozen_disk(folder: Path, limit_s: float = 90.0, *, size_mib: int = 32) -> Iterator[Callable[[], None]]:
    """Mount a disk at `folder`, and yield a function that freezes it for `limit_s`. Needs root.

    Writers to a frozen filesystem cannot be killed (fsfreeze(8)).
    """
    with _mount_loop_disk(folder, size_mib):
        limit = threading.Timer(limit_s, lambda: _set_frozen(folder, False))

        def freeze() -> None:
            _set_frozen(folder, True)
            limit.start()

        try:
            yield freeze
        finally:
            limit.cancel()


@contextmanager
def stalling_disk(folder: Path, *, size_mib: int = 32) -> Iterator[Callable[[float], None]]:
    """Mount a disk that stalls repeatedly, and yield a setter for the stall length in ms (0: none).

    Writers wait in state D, as on a real device. Needs root.
    """
    changed, stopped, stall_s = threading.Event(), threading.Event(), [0.0]

    def set_stall_ms(stall_ms: float) -> None:
        stall_s[0] = stall_ms / 1000.0
        changed.set()

    def stall() -> None:
        while not stopped.is_set():
            changed.clear()
            span_s = 0.0 if stopped.is_set() else stall_s[0]
            if span_s > 0.0:
                _set_frozen(folder, True)
                changed.wait(span_s)
                _set_frozen(folder, False)
            stopped.wait(_STALL_GAP_S)

    with _mount_loop_disk(folder, size_mib):
        thread = threading.Thread(target=stall)
        thread.start()
        try:
            yield set_stall_ms
        finally:
            stopped.set()
            changed.set()
            thread.join()


@contextmanager
def mount_tmpfs(folder: Path) -> Iterator[None]:
    """Mount a tmpfs at `folder`, so that flushes do not depend on this machine's disk. Needs root."""
    folder.mkdir(parents=True, exist_ok=True)
    _run("mount", "-t", "tmpfs", "-o", "size=4g", "stressor-test", str(folder))
    try:
        yield
    finally:
        _run("umount", "--lazy", str(folder))


@contextmanager
def _mount_loop_disk(folder: Path, size_mib: int) -> Iterator[None]:
    """Mount a new ext4 at `folder`, and thaw it before unmounting."""
    folder.mkdir()
    image = folder.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate(size_mib * 1024 * 1024)
    _run("mkfs.ext4", "-q", str(image))
    _run("mount", "-o", "loop", str(image), str(folder))
    try:
        yield
    finally:
        _set_frozen(folder, False)
        # Blocked writers now finish and release it.
        _run("umount", "--lazy", str(folder))


def _set_frozen(folder: Path, frozen: bool) -> None:
    """Freeze or thaw. Thawing a filesystem that is not frozen is not an error."""
    _run("fsfreeze", "--freeze" if frozen else "--unfreeze", str(folder), check=frozen)


def _run(*argv: str, check: bool = True) -> None:
    subprocess.run(argv, check=check, timeout=20, capture_output=True)


@contextmanager
def slow_disk(folder: Path) -> Iterator[Callable[[float], None]]:
    """Mount the lab's slow disk at `folder`, and yield a setter for its fsync delay in ms. Needs root and FUSE."""
    backing, delay_file = folder.with_suffix(".backing"), folder.with_suffix(".delay")
    folder.mkdir()
    backing.mkdir()
    set_delay_ms(delay_file, 0.0)
    argv = (sys.executable, "-m", "stressor.lab.slow_disk", *map(str, (backing, folder, delay_file)))
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL) as server:
        try:
            end_s = time.monotonic() + 20.0
            while not os.path.ismount(folder) and time.monotonic() < end_s:
                time.sleep(0.02)
            yield lambda delay_ms: set_delay_ms(delay_file, delay_ms)
        finally:
            set_delay_ms(delay_file, 0.0)
            _run("umount", "--lazy", str(folder))
            server.terminate()
