"""One trial: start the trees, prepare a client, kill, and read both clocks."""

import os
import uuid
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import asdict, dataclass

from bench.abort.clients.base import BenchClient, KillFunction, KillTask
from bench.abort.clocks import KillResult, LatencySummary, list_elapsed_ms, summarize_latencies, watch_cgroups
from bench.abort.hosts import BenchCluster, BenchHost, kill_leftovers
from bench.abort.trees import choose_tree_size, run_trees

EMPTY_S = 10.0
"""How long the trees may take to exit after the client finishes."""


@dataclass(frozen=True, slots=True)
class TrialResult:
    """The latencies of one trial. The field names are the keys in results.json."""

    acked: LatencySummary
    emptied: LatencySummary
    proven: LatencySummary | None
    beaten: LatencySummary | None
    cpu_ms: float | None
    load_1min: float
    failed: int

    def as_json(self) -> dict[str, object]:
        return asdict(self)


def make_run_id() -> str:
    return f"b{uuid.uuid4().hex[:10]}"


def run_trial(bed: BenchCluster, client: BenchClient) -> TrialResult:
    run, count = make_run_id(), choose_tree_size(len(bed.hosts))
    with run_trees(bed, run, count):
        return measure_kill(KillTask(bed, run, count), client.prepare)


def measure_kill(
    task: KillTask,
    prepare: Callable[[KillTask], AbstractContextManager[KillFunction]],
    *,
    healthy: Iterable[BenchHost] | None = None,
    around: Callable[[], AbstractContextManager[object]] | None = None,
    empty_s: float = EMPTY_S,
) -> TrialResult:
    """Kill running trees and time it. `around` applies a fault; `healthy` limits the hosts that count."""
    counted = task.bed.hosts if healthy is None else tuple(healthy)
    load = os.getloadavg()[0]
    fault = nullcontext if around is None else around
    try:
        with prepare(task) as fire, watch_cgroups(counted) as watch, fault():
            shot = fire()
            gone = watch.wait_emptied(within_s=empty_s)
    finally:
        kill_leftovers(task.bed)
    return _summarize_trial(shot, gone, {host.name for host in counted}, load)


def _summarize_trial(shot: KillResult, gone: dict[str, float], counted: set[str], load_1min: float) -> TrialResult:
    def summarize(moments: Iterable[tuple[str, float]]) -> LatencySummary:
        counted_times = {name: at_s for name, at_s in moments if name in counted}
        return summarize_latencies(list_elapsed_ms(shot.started_s, counted_times), len(counted))

    return TrialResult(
        summarize(shot.acked.items()),
        summarize(gone.items()),
        summarize(shot.proven.items()) if shot.proven else None,
        summarize_latencies(shot.heartbeat_ms.values(), len(counted)) if shot.heartbeat_ms else None,
        None if shot.cpu_s is None else round(shot.cpu_s * 1000, 1),
        round(load_1min, 2),
        len(shot.failed),
    )
