"""Disks that hang."""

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

from stressor.lab.spindle import set_delay_ms

_BREATH_S = 0.03
"""Between two stalls of a disk: enough for what has waited."""


@contextmanager
def hanging_program(path: Path) -> Iterator[str]:
    """A program that does not start, as on a disk that hangs: whoever opens it waits until we give
    back a lease on it (fcntl(2), F_SETLEASE)."""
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
    """A disk of its own at `folder`, and what freezes it for `limit_s`: until then every write
    there waits, and no signal ends whoever makes it (fsfreeze(8)). Needs root."""
    with _own_disk(folder, size_mib):
        limit = threading.Timer(limit_s, lambda: _frozen(folder, False))

        def freeze() -> None:
            _frozen(folder, True)
            limit.start()

        try:
            yield freeze
        finally:
            limit.cancel()


@contextmanager
def stalling_disk(folder: Path, *, size_mib: int = 32) -> Iterator[Callable[[float], None]]:
    """A disk of its own at `folder` that stands still again and again, each time for as long as the
    function that is given says, in milliseconds; 0: no more. Whoever writes meanwhile waits in D,
    as for a real device, and goes on afterwards. Needs root."""
    turned, over, stall_s = threading.Event(), threading.Event(), [0.0]

    def turn(stall_ms: float) -> None:
        stall_s[0] = stall_ms / 1000.0
        turned.set()

    def stall() -> None:
        while not over.is_set():
            turned.clear()
            span_s = 0.0 if over.is_set() else stall_s[0]
            if span_s > 0.0:
                _frozen(folder, True)
                turned.wait(span_s)
                _frozen(folder, False)
            over.wait(_BREATH_S)

    with _own_disk(folder, size_mib):
        thread = threading.Thread(target=stall)
        thread.start()
        try:
            yield turn
        finally:
            over.set()
            turned.set()
            thread.join()


@contextmanager
def in_memory(folder: Path) -> Iterator[None]:
    """A file system in memory at `folder`: flushes there do not wait for this machine's own disk.
    What is in it is gone afterwards. Needs root."""
    folder.mkdir(parents=True, exist_ok=True)
    _run("mount", "-t", "tmpfs", "-o", "size=4g", "stressor-test", str(folder))
    try:
        yield
    finally:
        _run("umount", "--lazy", str(folder))


@contextmanager
def _own_disk(folder: Path, size_mib: int) -> Iterator[None]:
    """An ext4 of its own at `folder`, which does not stay frozen."""
    folder.mkdir()
    image = folder.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate(size_mib * 1024 * 1024)
    _run("mkfs.ext4", "-q", str(image))
    _run("mount", "-o", "loop", str(image), str(folder))
    try:
        yield
    finally:
        _frozen(folder, False)
        # Whoever waited for it ends now, and lets go of it.
        _run("umount", "--lazy", str(folder))


def _frozen(folder: Path, frozen: bool) -> None:
    """Freeze or thaw (fsfreeze(8)); that it is so already is no failure when it thaws."""
    _run("fsfreeze", "--freeze" if frozen else "--unfreeze", str(folder), check=frozen)


def _run(*argv: str, check: bool = True) -> None:
    subprocess.run(argv, check=check, timeout=20, capture_output=True)


@contextmanager
def slow_disk(folder: Path) -> Iterator[Callable[[float], None]]:
    """A folder whose fsyncs take as long as the function that is given says, in milliseconds: the
    lab's spindle, by itself (stressor.lab.spindle). Needs root and FUSE."""
    backing, knob = folder.with_suffix(".backing"), folder.with_suffix(".delay")
    folder.mkdir()
    backing.mkdir()
    set_delay_ms(knob, 0.0)
    words = (sys.executable, "-m", "stressor.lab.spindle", *map(str, (backing, folder, knob)))
    with subprocess.Popen(words, stdin=subprocess.DEVNULL) as served:
        try:
            end_s = time.monotonic() + 20.0
            while not os.path.ismount(folder) and time.monotonic() < end_s:
                time.sleep(0.02)
            yield lambda delay_ms: set_delay_ms(knob, delay_ms)
        finally:
            set_delay_ms(knob, 0.0)
            _run("umount", "--lazy", str(folder))
            served.terminate()
