"""Time a kill until each host responds, and until the kernel reports its cgroup empty.

All times are CLOCK_MONOTONIC seconds, which all processes share.
"""

import contextlib
import json
import math
import os
import select
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from bench.abort.hosts import BenchHost

WATCH_S = 180.0


@dataclass(frozen=True, slots=True)
class KillResult:
    """One kill of all trees, with each host's acknowledgement and proof times.

    `cpu_s` includes children. `heartbeat_ms` is an armed client's round trip just before, without any work.
    """

    started_s: float
    acked: Mapping[str, float]
    proven: Mapping[str, float] = field(default_factory=dict)
    cpu_s: float | None = None
    failed: Mapping[str, str] = field(default_factory=dict)
    heartbeat_ms: Mapping[str, float] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class LatencySummary:
    """Percentiles over the hosts, in ms. `missing` hosts are not in any percentile."""

    median_ms: float | None
    p99_ms: float | None
    max_ms: float | None
    hosts: int
    missing: int


def summarize_latencies(times_ms: Iterable[float], expected: int) -> LatencySummary:
    """Percentiles by nearest rank. Over 3 or 16 hosts the 99th is the slowest host."""
    ordered = sorted(times_ms)
    if not ordered:
        return LatencySummary(None, None, None, 0, expected)

    def get_percentile(share: float) -> float:
        return round(ordered[math.ceil(share * len(ordered)) - 1], 2)

    count = len(ordered)
    return LatencySummary(get_percentile(0.5), get_percentile(0.99), round(ordered[-1], 2), count, expected - count)


def list_elapsed_ms(started_s: float, moments: Mapping[str, float]) -> list[float]:
    """Milliseconds from the order to each moment."""
    return [(at_s - started_s) * 1000 for at_s in moments.values()]


class CgroupWatcher:
    """A process that waits for the cgroups of hosts to become empty."""

    def __init__(self, hosts: Iterable[BenchHost]) -> None:
        trees = {host.name: str(host.tree) for host in hosts}
        argv = (sys.executable, "-m", "bench.abort.clocks")
        pipe = subprocess.PIPE
        self._child = subprocess.Popen(argv, stdin=pipe, stdout=pipe, text=True)
        assert self._child.stdin is not None
        assert self._child.stdout is not None
        self._child.stdin.write(json.dumps(trees) + "\n")
        self._child.stdin.flush()
        if self._child.stdout.readline() != "ready\n":
            raise RuntimeError("the watch of the cgroups did not start")

    def wait_emptied(self, *, within_s: float) -> dict[str, float]:
        """Return when each cgroup became empty, omitting those that did not."""
        # The process may already have exited, which `communicate` handles.
        out, _ = self._child.communicate(f"{within_s}\n", timeout=within_s + 10)
        emptied_at: dict[str, float] = json.loads(out)
        return emptied_at

    def close(self) -> None:
        self._child.kill()
        self._child.communicate()


@contextlib.contextmanager
def watch_cgroups(hosts: Iterable[BenchHost]) -> Iterator[CgroupWatcher]:
    watch = CgroupWatcher(hosts)
    try:
        yield watch
    finally:
        watch.close()


def _is_populated(descriptor: int) -> bool:
    return b"populated 1" in os.pread(descriptor, 200, 0)


def _run_watcher() -> None:
    """In the watcher process: poll cgroup.events for `populated 0` (POLLPRI; see cgroup-v2.rst)."""
    # Its few microseconds must not wait behind hundreds of dying processes.
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    trees: dict[str, str] = json.loads(sys.stdin.readline())
    poll, emptied = select.poll(), dict[str, float]()
    names: dict[int, str] = {}
    for name, tree in trees.items():
        descriptor = os.open(Path(tree) / "cgroup.events", os.O_RDONLY)
        _is_populated(descriptor)
        names[descriptor] = name
        poll.register(descriptor, select.POLLPRI)
    poll.register(0, select.POLLIN)
    print("ready", flush=True)
    until_s = time.monotonic() + WATCH_S
    while len(emptied) < len(names) and (left_s := until_s - time.monotonic()) > 0:
        for descriptor, _ in poll.poll(left_s * 1000):
            if descriptor == 0:
                poll.unregister(0)
                until_s = time.monotonic() + float(sys.stdin.readline() or 0)
            elif not _is_populated(descriptor):
                emptied.setdefault(names[descriptor], time.monotonic())
                poll.unregister(descriptor)
    print(json.dumps(emptied), flush=True)


if __name__ == "__main__":
    _run_watcher()
