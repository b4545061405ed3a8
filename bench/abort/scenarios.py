"""Fault scenarios: frozen hosts, CPU-starved logins, no forks and slow storage."""

import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Protocol

from bench.abort.clients import floor
from bench.abort.clients.base import BenchClient, ClientKind, KillFunction, KillTask
from bench.abort.clocks import KillResult
from bench.abort.controllers import (
    LIGHT_SHARES,
    SSH_SHARES,
    ControllerUnavailable,
    forbid_forks,
    move_processes,
    raise_load_weight,
    temporary_cgroup,
    throttle_writes,
)
from bench.abort.hosts import BenchCluster, freeze_host
from bench.abort.processes import poll_until
from bench.abort.roster import CLIENTS
from bench.abort.trees import BUSY, IDLE, choose_tree_size, count_processes, run_trees
from bench.abort.trial import TrialResult, make_run_id, measure_kill

ScenarioResult = dict[str, object]


class WithHosts(Protocol):
    """Runs `work` on `count` hosts. `weights` lets guards raise their CPU weight."""

    def __call__(
        self, count: int, work: Callable[[BenchCluster], ScenarioResult], *, weights: bool = False
    ) -> ScenarioResult: ...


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


def _select_clients(*names: str) -> tuple[BenchClient, ...]:
    results = {client.name: client for client in CLIENTS}
    return tuple(results[name] for name in names)


ARMED = ("stressor, armed, paramiko", "stressor, armed, OpenSSH")


def measure_frozen_hosts(with_hosts: WithHosts) -> ScenarioResult:
    """Freeze two of 16 hosts after arming, and measure the effect on the others."""

    def work(bed: BenchCluster) -> ScenarioResult:
        bad, good = bed.hosts[:FROZEN], bed.hosts[FROZEN:]

        @contextmanager
        def freeze() -> Iterator[None]:
            with ExitStack() as stack:
                for host in bad:
                    stack.enter_context(freeze_host(host))
                yield

        def measure_both(client: BenchClient) -> ScenarioResult:
            def measure_once(around: Callable[[], AbstractContextManager[object]] | None) -> TrialResult:
                awaited = frozenset(host.name for host in good)
                task = KillTask(bed, make_run_id(), choose_tree_size(len(bed.hosts)), awaited)
                with run_trees(bed, task.run, task.processes):
                    return measure_kill(task, client.prepare, healthy=good, around=around)

            times = range(REPEATS)
            return {
                "all_well": [measure_once(None).as_json() for _ in times],
                "two_frozen": [measure_once(freeze).as_json() for _ in times],
            }

        return {"hosts": len(bed.hosts), "clients": {c.name: measure_both(c) for c in _select_clients(*ARMED)}}

    return with_hosts(16, work)


def measure_cpu_starvation(with_hosts: WithHosts) -> ScenarioResult:
    """Three hosts, 50 busy processes each, whose CPU weight is 64 times that of sshd and guard."""

    def work(bed: BenchCluster) -> ScenarioResult:
        with temporary_cgroup(bed, "cpu", "ssh", "load") as path:
            (path / "ssh/cpu.shares").write_text(str(SSH_SHARES))
            (path / "load/cpu.shares").write_text(str(LIGHT_SHARES))
            move_processes(path / "ssh", [host.init.pid for host in bed.hosts])
            names = ("floor", *ARMED, "ssh, ControlMaster", "ssh", "stressor abort, cold")
            clients = _select_clients(*names, "ansible raw")
            load = path / "load"
            return _measure_clients(bed, clients, command=BUSY, also=(load,), around=lambda: raise_load_weight(load))

    return with_hosts(3, work, weights=True)


def measure_cannot_fork(with_hosts: WithHosts) -> ScenarioResult:
    """Three hosts on which sshd and guard can start no process any more."""

    def work(bed: BenchCluster) -> ScenarioResult:
        with temporary_cgroup(bed, "pids") as path:
            move_processes(path, [host.init.pid for host in bed.hosts])
            clients = _select_clients(*ARMED, "ssh, ControlMaster", "ssh", "asyncssh", "ansible raw")
            return _measure_clients(bed, clients, around=lambda: forbid_forks(path))

    return with_hosts(3, work)


def _measure_clients(
    bed: BenchCluster,
    clients: Sequence[BenchClient],
    *,
    command: str = IDLE,
    also: Sequence[Path] = (),
    around: Callable[[], AbstractContextManager[object]] | None = None,
) -> ScenarioResult:
    def measure_once(client: BenchClient) -> ScenarioResult:
        task = KillTask(bed, make_run_id(), choose_tree_size(len(bed.hosts)))
        print(f"  {client.name}", file=sys.stderr, flush=True)
        try:
            with run_trees(bed, task.run, task.processes, extra_cgroups=also, command=command):
                return measure_kill(task, client.prepare, around=around).as_json()
        except (RuntimeError, OSError) as error:
            return {"error": str(error)}

    results = {c.name: [measure_once(c) for _ in range(_count_repeats(c))] for c in clients}
    return {"hosts": len(bed.hosts), "clients": results}


def _count_repeats(client: BenchClient) -> int:
    """Cold clients take minutes or fail here, so one trial is enough."""
    return 1 if client.kind is ClientKind.COLD else REPEATS


def measure_throttled_fio(with_hosts: WithHosts) -> ScenarioResult:
    """One host, fio behind a limit of 128 KiB/s: SIGKILL waits for its outstanding writes."""

    def work(bed: BenchCluster) -> ScenarioResult:
        with temporary_cgroup(bed, "blkio", bed.hosts[0].name) as path:
            limited = path / bed.hosts[0].name
            lifted = BenchClient(
                "floor, limit lifted", ClientKind.FLOOR, _make_unthrottling_client(limited), "lift, kill"
            )
            clients = (*_select_clients("floor", *ARMED, "ssh"), lifted)
            results = {client.name: [_measure_fio(bed, client, limited)] for client in clients}
            return {"hosts": 1, "limit_bytes_per_s": LIMIT_BYTES_PER_S, "clients": results}

    return with_hosts(1, work)


def _make_unthrottling_client(limited: Path) -> Callable[[KillTask], AbstractContextManager[KillFunction]]:
    """The floor client, which lifts the throttle first."""

    @contextmanager
    def ready(task: KillTask) -> Iterator[KillFunction]:
        folder = task.bed.folder / task.bed.hosts[0].name
        with floor.prepare_client(task) as kill:

            def fire() -> KillResult:
                started_s = time.monotonic()
                throttle_writes(limited, folder, 0)
                return replace(kill(), started_s=started_s)

            yield fire

    return ready


def _measure_fio(bed: BenchCluster, client: BenchClient, limited: Path) -> ScenarioResult:
    host = bed.hosts[0]
    folder = bed.folder / host.name / "fio"
    folder.mkdir(exist_ok=True)
    throttle_writes(limited, folder, LIMIT_BYTES_PER_S)
    task = KillTask(bed, make_run_id(), 2)
    command = FIO.format(folder=folder)
    try:
        with run_trees(bed, task.run, 2, command=command, extra_cgroups=(limited,)):
            if not poll_until(lambda: _count_waiting(host.tree) >= WRITERS, within_s=20):
                return {"error": f"{count_processes(host.tree)} processes, {_count_waiting(host.tree)} in D"}
            return measure_kill(task, client.prepare, empty_s=FIO_EMPTY_S).as_json()
    finally:
        throttle_writes(limited, folder, 0)


def _count_waiting(tree: Path) -> int:
    """Processes of the tree that wait for the disk."""
    count = 0
    for pid in (tree / "cgroup.procs").read_text().split():
        try:
            stat = Path(f"/proc/{pid}/stat").read_text()
        except FileNotFoundError, ProcessLookupError:
            continue
        count += stat.rpartition(") ")[2].startswith("D")
    return count


def _skip_if_unavailable(scenario: Callable[[WithHosts], ScenarioResult]) -> Callable[[WithHosts], ScenarioResult]:
    """Wrap a scenario so that it reports why it cannot run on this machine."""

    def run(with_hosts: WithHosts) -> ScenarioResult:
        try:
            return scenario(with_hosts)
        except ControllerUnavailable as error:
            return {"not_measured": str(error)}

    return run


SCENARIOS: dict[str, Callable[[WithHosts], ScenarioResult]] = {
    "two_frozen_hosts": measure_frozen_hosts,
    "cpu_weight_64_to_1": _skip_if_unavailable(measure_cpu_starvation),
    "cannot_fork": _skip_if_unavailable(measure_cannot_fork),
    "throttled_fio": _skip_if_unavailable(measure_throttled_fio),
}
