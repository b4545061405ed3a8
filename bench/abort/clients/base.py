"""The client interface, and timing of command-line clients."""

import contextlib
import os
import resource
import selectors
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from enum import StrEnum

from bench.abort.clocks import KillResult
from bench.abort.hosts import BenchCluster
from bench.abort.processes import prioritize_client

LIMIT_S = 150.0
"""A slower client is killed, and hosts that have not responded count as missing."""


class ClientKind(StrEnum):
    """What a client has set up at the time of the kill."""

    FLOOR = "floor"
    ARMED = "armed"
    WARM = "warm"
    COLD = "cold"


@dataclass(frozen=True, slots=True)
class KillTask:
    """The run to kill and the processes per tree. `awaited` limits the hosts to wait for (None: all)."""

    bed: BenchCluster
    run: str
    processes: int
    awaited: frozenset[str] | None = None


KillFunction = Callable[[], KillResult]


@dataclass(frozen=True, slots=True)
class BenchClient:
    """A way to kill the load. `note` describes its tuning."""

    name: str
    kind: ClientKind
    prepare: Callable[[KillTask], AbstractContextManager[KillFunction]]
    note: str


def read_children_cpu_s() -> float:
    """CPU seconds of all children that were waited for so far."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


@dataclass(slots=True)
class _OutputParser:
    """Splits one command's output into lines and extracts the hosts that are done."""

    parse_host: Callable[[str], str | None]
    rest: bytes = b""

    def feed(self, data: bytes) -> Iterator[str]:
        self.rest += data
        *lines, self.rest = self.rest.split(b"\n")
        for line in lines:
            name = self.parse_host(line.decode("utf-8", "replace"))
            if name is not None:
                yield name


def parse_done_host(line: str) -> str | None:
    """Return the host of a `done HOST` anywhere in the line."""
    _, mark, name = line.strip().rpartition("done ")
    return name if mark and name.startswith("h") else None


def run_commands(
    commands: Sequence[Sequence[str]],
    *,
    env: Mapping[str, str] | None = None,
    parse_host: Callable[[str], str | None] = parse_done_host,
    limit_s: float = LIMIT_S,
) -> KillResult:
    """Start all commands at once, and record when each host responds. The clock starts before the first."""
    before_s, started_s = read_children_cpu_s(), time.monotonic()
    running = [_start_process(argv, env) for argv in commands]
    acked: dict[str, float] = {}
    try:
        with selectors.DefaultSelector() as selector:
            for process in running:
                assert process.stdout is not None
                selector.register(process.stdout, selectors.EVENT_READ, _OutputParser(parse_host))
            while selector.get_map() and (remaining_s := started_s + limit_s - time.monotonic()) > 0:
                for key, _ in selector.select(remaining_s):
                    data = os.read(key.fd, 65536)
                    for name in key.data.feed(data):
                        acked.setdefault(name, time.monotonic())
                    if not data:
                        selector.unregister(key.fileobj)
    finally:
        for process in running:
            _stop_process(process)
    return KillResult(started_s, acked, cpu_s=read_children_cpu_s() - before_s)


def _start_process(argv: Sequence[str], env: Mapping[str, str] | None) -> subprocess.Popen[bytes]:
    process = subprocess.Popen(
        argv,
        env={**os.environ, **(env or {})},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
    prioritize_client(process.pid)
    return process


def _stop_process(process: subprocess.Popen[bytes]) -> None:
    """Wait briefly for a clean exit, then kill the process group."""
    try:
        process.wait(timeout=5)
    except subprocess.TimeoutExpired:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait(timeout=10)
    if process.stdout is not None:
        process.stdout.close()
