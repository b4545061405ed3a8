"""Observe from outside the lab's hosts when processes exit, with less delay and CPU than polling a host."""

import os
import select
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.support.pidfd import open_pidfd


@contextmanager
def record_exit_times(program: str) -> Iterator[list[float]]:
    """Yield a list that receives the CLOCK_BOOTTIME at which each process named `program` exits."""
    times_s, stop = [], threading.Event()
    with ThreadPoolExecutor(1) as pool:
        watcher = pool.submit(_watch_exits, program, stop, times_s)
        try:
            yield times_s
        finally:
            stop.set()
        watcher.result()


def _watch_exits(program: str, stop: threading.Event, times_s: list[float]) -> None:
    seen, pidfds = set(), []
    try:
        while not stop.is_set():
            for folder in set(Path("/proc").glob("[0-9]*")) - seen:
                with suppress(FileNotFoundError, ProcessLookupError):
                    if (folder / "comm").read_bytes() == f"{program}\n".encode():
                        pidfds.append(open_pidfd(int(folder.name)))
                        seen.add(folder)
            for pidfd in select.select(pidfds, [], [], 0.5)[0]:
                times_s.append(time.clock_gettime(time.CLOCK_BOOTTIME))
                pidfds.remove(pidfd)
                os.close(pidfd)
    finally:
        for pidfd in pidfds:
            os.close(pidfd)
