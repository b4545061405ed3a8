"""Measure the real controller and journal with events from many hosts, in virtual time.

No hosts exist; bench/abort measures the cost of SSH.
"""

import pickle
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from stressor.controller import events as ev
from stressor.controller.effects import SendHeartbeat
from stressor.controller.machine import handle_event, start_run
from stressor.controller.state import Stage
from stressor.journal.writer import JournalWriter, get_record_kind
from stressor.model import Host, Inventory, LoadResult, Phase, Plan, Role, Sample, Suite, Verdict
from stressor.plan.service import make_plan
from tests.support.journals import HEADER


@dataclass(frozen=True, slots=True)
class ControllerCost:
    """`cores` is CPU time per second of the run, and `state_bytes` the size of the controller's final state."""

    hosts: int
    length_s: int
    cores: float
    journal_bytes: int
    state_bytes: int


def build_plan(count: int, length_s: int) -> Plan:
    """Plan load on `count` hosts, three of which are the control plane."""
    control_plane, worker = frozenset({Role.CONTROL_PLANE}), frozenset({Role.WORKER})
    hosts = [Host(f"cp{n}", (), control_plane, etcd_metrics_url="u", apiserver_url="u") for n in range(3)]
    hosts += [Host(f"node{n}", (), worker) for n in range(count - 3)]
    phase = Phase("p", "soak", tuple(host.name for host in hosts), length_s, length_s + 60)
    inventory = Inventory("c", tuple(hosts))
    return make_plan(Suite("s", 0.0, (phase,)), inventory, run="r1", image="i", election_timeout_s=1.0)


def generate_events(plan: Plan, at_s: int) -> Iterator[ev.Event]:
    """Yield one second's events. As in a real run, API server metrics come every 10 s."""
    for host in plan.guarded:
        yield from (ev.GuardArmed(0, host, ()),) if at_s == 0 else ()
        yield ev.GuardAcknowledged(at_s, host, "beat", 0.012345678)
    yield from (ev.LoadCreated(1, 0),) if at_s == 1 else ()
    yield from (ev.LoadSeen(at_s, host, 2, ("x",)) for host in plan.guarded if at_s % 10 == 1)
    for signal, sources in plan.sources.items():
        value = 0.0 if signal.endswith("_count") else 0.012345678
        value = 1.0 if signal.endswith(("_ready", "_leader")) else value
        if plan.periods_s[signal] < 10 or at_s % 10 == 0:
            yield from (ev.SampleTaken(at_s, Sample(at_s, signal, item, value)) for item in sources)
    yield from (ev.Tick(at_s + quarter / 4, 0.0) for quarter in range(4))


def measure_cost(count: int, length_s: int, path: Path) -> ControllerCost:
    plan, started_s = build_plan(count, length_s), time.process_time()
    journal = JournalWriter(path, HEADER, clock=float, queue_limit=10**6)
    journal.append("note.Plan", 0.0, plan)
    state, _ = start_run(plan)
    for event in (event for at_s in range(length_s) for event in generate_events(plan, at_s)):
        state, effects = handle_event(state, event)
        for effect in (item for item in effects if not isinstance(item, SendHeartbeat)):
            journal.append(get_record_kind("effect", effect), event.at_s, effect)
        if not isinstance(event, ev.Tick):
            journal.append(get_record_kind("event", event), event.at_s, event)
    for host in plan.guarded:
        finished = ev.LoadFinished(length_s, 0, LoadResult(host, Verdict.PASS))
        journal.append(get_record_kind("event", finished), length_s, finished)
    assert (state.stage, journal.close(60.0), journal.dropped) == (Stage.LOADING, True, 0)
    cores = round((time.process_time() - started_s) / length_s, 4)
    return ControllerCost(count, length_s, cores, path.stat().st_size, len(pickle.dumps(state)))
