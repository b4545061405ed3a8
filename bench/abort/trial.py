"""One trial: start the trees, prepare a client, kill, and read both clocks."""

import os
import uuid
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import asdict, dataclass

from bench.abort.clients.base import Client, Fire, Task
from bench.abort.clocks import Shot, Spread, since, spread, watching
from bench.abort.hosts import Bed, BenchHost, emptied
from bench.abort.trees import planted, small

EMPTY_S = 10.0
"""How long the trees may take to exit after the client finishes."""


@dataclass(frozen=True, slots=True)
class Measured:
    """The latencies of one trial. The field names are the keys in results.json."""

    acked: Spread
    emptied: Spread
    proven: Spread | None
    beaten: Spread | None
    cpu_ms: float | None
    load_1min: float
    failed: int

    def as_json(self) -> dict[str, object]:
        return asdict(self)


def fresh_run() -> str:
    return f"b{uuid.uuid4().hex[:10]}"


def trial(bed: Bed, client: Client) -> Measured:
    run, count = fresh_run(), small(len(bed.hosts))
    with planted(bed, run, count):
        return measure(Task(bed, run, count), client.ready)


def measure(
    task: Task,
    ready: Callable[[Task], AbstractContextManager[Fire]],
    *,
    healthy: Iterable[BenchHost] | None = None,
    around: Callable[[], AbstractContextManager[object]] | None = None,
    empty_s: float = EMPTY_S,
) -> Measured:
    """Kill running trees and time it. `around` applies a fault; `healthy` limits the hosts that count."""
    counted = task.bed.hosts if healthy is None else tuple(healthy)
    load = os.getloadavg()[0]
    fault = nullcontext if around is None else around
    try:
        with ready(task) as fire, watching(counted) as watch, fault():
            shot = fire()
            gone = watch.emptied(within_s=empty_s)
    finally:
        emptied(task.bed)
    return _measured(shot, gone, {host.name for host in counted}, load)


def _measured(shot: Shot, gone: dict[str, float], counted: set[str], load_1min: float) -> Measured:
    def over(moments: Iterable[tuple[str, float]]) -> Spread:
        kept = {name: at_s for name, at_s in moments if name in counted}
        return spread(since(shot.started_s, kept), len(counted))

    return Measured(
        over(shot.acked.items()),
        over(gone.items()),
        over(shot.proven.items()) if shot.proven else None,
        spread(shot.beaten_ms.values(), len(counted)) if shot.beaten_ms else None,
        None if shot.cpu_s is None else round(shot.cpu_s * 1000, 1),
        round(load_1min, 2),
        len(shot.failed),
    )
