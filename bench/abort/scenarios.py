"""Fault scenarios: frozen hosts, CPU-starved logins, no forks and slow storage."""

import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Protocol

from bench.abort.clients import floor
from bench.abort.clients.base import Client, Fire, Kind, Task
from bench.abort.clocks import Shot
from bench.abort.controllers import (
    LIGHT_SHARES,
    SSH_SHARES,
    NotHere,
    group,
    heavy,
    move,
    no_forks,
    throttle,
)
from bench.abort.hosts import Bed, frozen
from bench.abort.processes import eventually
from bench.abort.roster import CLIENTS
from bench.abort.trees import BUSY, IDLE, planted, population, small
from bench.abort.trial import Measured, fresh_run, measure

Found = dict[str, object]


class WithHosts(Protocol):
    """Runs `work` on `count` hosts. `weights` lets guards raise their CPU weight."""

    def __call__(self, count: int, work: Callable[[Bed], Found], *, weights: bool = False) -> Found: ...


REPEATS = 3
FROZEN = 2
LIMIT_BYTES_PER_S = 128 * 1024
FIO = (
    "fio --name=w --directory={folder} --rw=write --bs=256k --direct=1 --ioengine=psync "
    "--numjobs=8 --size=32m --time_based --runtime=120"
)
"""Eight writers with 256 KiB in flight each: 2 MiB, or 16 s at the limit."""
WRITERS = 8
FIO_EMPTY_S = 40.0


def _named(*names: str) -> tuple[Client, ...]:
    found = {client.name: client for client in CLIENTS}
    return tuple(found[name] for name in names)


ARMED = ("stressor, armed, paramiko", "stressor, armed, OpenSSH")


def frozen_hosts(with_hosts: WithHosts) -> Found:
    """Freeze two of 16 hosts after arming, and measure the effect on the others."""

    def work(bed: Bed) -> Found:
        bad, good = bed.hosts[:FROZEN], bed.hosts[FROZEN:]

        @contextmanager
        def freeze() -> Iterator[None]:
            with ExitStack() as stack:
                for host in bad:
                    stack.enter_context(frozen(host))
                yield

        def pair(client: Client) -> Found:
            def one(around: Callable[[], AbstractContextManager[object]] | None) -> Measured:
                awaited = frozenset(host.name for host in good)
                task = Task(bed, fresh_run(), small(len(bed.hosts)), awaited)
                with planted(bed, task.run, task.processes):
                    return measure(task, client.ready, healthy=good, around=around)

            times = range(REPEATS)
            return {
                "all_well": [one(None).as_json() for _ in times],
                "two_frozen": [one(freeze).as_json() for _ in times],
            }

        return {"hosts": len(bed.hosts), "clients": {c.name: pair(c) for c in _named(*ARMED)}}

    return with_hosts(16, work)


def weighted(with_hosts: WithHosts) -> Found:
    """Three hosts, 50 busy processes each, whose CPU weight is 64 times that of sshd and guard."""

    def work(bed: Bed) -> Found:
        with group(bed, "cpu", "ssh", "load") as path:
            (path / "ssh/cpu.shares").write_text(str(SSH_SHARES))
            (path / "load/cpu.shares").write_text(str(LIGHT_SHARES))
            move(path / "ssh", [host.init.pid for host in bed.hosts])
            names = ("floor", *ARMED, "ssh, ControlMaster", "ssh", "stressor abort, cold")
            clients = _named(*names, "ansible raw")
            load = path / "load"
            return _each(bed, clients, command=BUSY, also=(load,), around=lambda: heavy(load))

    return with_hosts(3, work, weights=True)


def cannot_fork(with_hosts: WithHosts) -> Found:
    """Three hosts on which sshd and guard can start no process any more."""

    def work(bed: Bed) -> Found:
        with group(bed, "pids") as path:
            move(path, [host.init.pid for host in bed.hosts])
            clients = _named(*ARMED, "ssh, ControlMaster", "ssh", "asyncssh", "ansible raw")
            return _each(bed, clients, around=lambda: no_forks(path))

    return with_hosts(3, work)


def _each(
    bed: Bed,
    clients: Sequence[Client],
    *,
    command: str = IDLE,
    also: Sequence[Path] = (),
    around: Callable[[], AbstractContextManager[object]] | None = None,
) -> Found:
    def one(client: Client) -> Found:
        task = Task(bed, fresh_run(), small(len(bed.hosts)))
        print(f"  {client.name}", file=sys.stderr, flush=True)
        try:
            with planted(bed, task.run, task.processes, also=also, command=command):
                return measure(task, client.ready, around=around).as_json()
        except (RuntimeError, OSError) as error:
            return {"error": str(error)}

    found = {c.name: [one(c) for _ in range(_times(c))] for c in clients}
    return {"hosts": len(bed.hosts), "clients": found}


def _times(client: Client) -> int:
    """Cold clients take minutes or fail here, so one trial is enough."""
    return 1 if client.kind is Kind.COLD else REPEATS


def throttled_fio(with_hosts: WithHosts) -> Found:
    """One host, fio behind a limit of 128 KiB/s: SIGKILL waits for its outstanding writes."""

    def work(bed: Bed) -> Found:
        with group(bed, "blkio", bed.hosts[0].name) as path:
            limited = path / bed.hosts[0].name
            lifted = Client("floor, limit lifted", Kind.FLOOR, _lifting(limited), "lift, kill")
            clients = (*_named("floor", *ARMED, "ssh"), lifted)
            found = {client.name: [_fio(bed, client, limited)] for client in clients}
            return {"hosts": 1, "limit_bytes_per_s": LIMIT_BYTES_PER_S, "clients": found}

    return with_hosts(1, work)


def _lifting(limited: Path) -> Callable[[Task], AbstractContextManager[Fire]]:
    """The floor client, which lifts the throttle first."""

    @contextmanager
    def ready(task: Task) -> Iterator[Fire]:
        folder = task.bed.folder / task.bed.hosts[0].name
        with floor.ready(task) as kill:

            def fire() -> Shot:
                started_s = time.monotonic()
                throttle(limited, folder, 0)
                return replace(kill(), started_s=started_s)

            yield fire

    return ready


def _fio(bed: Bed, client: Client, limited: Path) -> Found:
    host = bed.hosts[0]
    folder = bed.folder / host.name / "fio"
    folder.mkdir(exist_ok=True)
    throttle(limited, folder, LIMIT_BYTES_PER_S)
    task = Task(bed, fresh_run(), 2)
    command = FIO.format(folder=folder)
    try:
        with planted(bed, task.run, 2, command=command, also=(limited,)):
            if not eventually(lambda: _waiting(host.tree) >= WRITERS, within_s=20):
                return {"error": f"{population(host.tree)} processes, {_waiting(host.tree)} in D"}
            return measure(task, client.ready, empty_s=FIO_EMPTY_S).as_json()
    finally:
        throttle(limited, folder, 0)


def _waiting(tree: Path) -> int:
    """Processes of the tree that wait for the disk."""
    count = 0
    for pid in (tree / "cgroup.procs").read_text().split():
        try:
            stat = Path(f"/proc/{pid}/stat").read_text()
        except (FileNotFoundError, ProcessLookupError):
            continue
        count += stat.rpartition(") ")[2].startswith("D")
    return count


def _measured_here(scenario: Callable[[WithHosts], Found]) -> Callable[[WithHosts], Found]:
    """Wrap a scenario so that it reports why it cannot run on this machine."""

    def run(with_hosts: WithHosts) -> Found:
        try:
            return scenario(with_hosts)
        except NotHere as error:
            return {"not_measured": str(error)}

    return run


SCENARIOS: dict[str, Callable[[WithHosts], Found]] = {
    "two_frozen_hosts": frozen_hosts,
    "cpu_weight_64_to_1": _measured_here(weighted),
    "cannot_fork": _measured_here(cannot_fork),
    "throttled_fio": _measured_here(throttled_fio),
}
