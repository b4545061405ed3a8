"""Measure the real controller and journal with events from many hosts, in virtual time.

No hosts exist; bench/abort measures the cost of SSH.
"""

import pickle
import random
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, fields, replace
from pathlib import Path

from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Phase, Plan, Suite
from stressor.base.model.signals import ProbeVerb, ProbeWindow, Sample
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import events as ev
from stressor.engine.controller.effects import SendHeartbeat
from stressor.engine.controller.machine import handle_event, start_run
from stressor.engine.controller.state import Stage
from stressor.engine.journal.notes import RunVerdict
from stressor.engine.journal.packing import PackingJournal
from stressor.engine.journal.reader import PACKED_SCHEMA
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.summarizing import SoakHold
from stressor.engine.journal.writer import JournalWriter, get_record_kind
from stressor.load.plan.service import make_plan
from stressor.load.run.execution import RULES_VERSION
from stressor.measure.registry import SOAK_KINDS, TRAITS_BY_KIND
from stressor.measure.report.live.requests import LiveRequests
from tests.support.journals import HEADER

_FIXED_VALUES = {
    **dict.fromkeys(("apiserver_ready", "etcd_has_leader", "etcd_is_leader"), 1.0),
    **dict.fromkeys(("etcd_wal_fsync_slow_count", "etcd_leader_changes_count", "apiserver_throttled_count"), 0.0),
}


@dataclass(frozen=True, slots=True)
class ControllerCost:
    """`cores` is CPU time per second of the run. `state_bytes` is the final size of the controller's state, the
    journal's buffers and the live count of misses."""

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


def list_scrapes(plan: Plan) -> dict[tuple[str, str, float], list[str]]:
    """Return the signals that arrive together, by source, program and period."""
    scrapes = defaultdict(list)
    for signal, sources in plan.sources.items():
        for source in sources:
            scrapes[source, signal.partition("_")[0], plan.periods_s[signal]].append(signal)
    return scrapes


def generate_events(plan: Plan, scrapes: dict[tuple[str, str, float], list[str]], second: int) -> Iterator[ev.Event]:
    """Yield one second's events. As in a real run, each guard acknowledges a heartbeat and a request for samples, and
    API server metrics come every 10 s."""
    at_s, noise = second + 0.0123, 0.001 + second * 0.6180339 % 0.01
    for host in plan.guarded:
        yield from (ev.GuardArmed(0, host, ()),) if second == 0 else ()
        yield ev.GuardAcknowledged(at_s, host, "beat", noise)
        yield ev.GuardAcknowledged(at_s, host, "sample", noise)
    yield from (ev.LoadCreated(at_s, 0),) if second == 1 else ()
    yield from (ev.LoadSeen(at_s, host, 2, ("x",)) for host in plan.guarded if second % 10 == 1)
    for (source, _, period_s), signals in scrapes.items():
        for signal in signals if period_s < 10 or second % 10 == 0 else ():
            yield ev.SampleTaken(at_s + 0.1, Sample(at_s, signal, source, _FIXED_VALUES.get(signal, noise)))
    yield from (ev.Tick(second + quarter / 4, 0.0) for quarter in range(1, 5))


def build_probe_event(second: int, rng: random.Random, error_share: float = 0.0) -> ev.ProbeMeasured:
    """Return a second of the latency probe: ten requests to each of three servers, of about 18 ms each."""
    windows = []
    for server in ("cp0", "cp1", "cp2"):
        for verb, size in ((ProbeVerb.GET, 3), (ProbeVerb.LIST, 1), (ProbeVerb.WRITE, 6)):
            errors = sum(rng.random() < error_share for _ in range(size))
            counts = count_by_bucket(rng.lognormvariate(-4.0, 0.4) for _ in range(size - errors))
            error = f"HTTP 500 at {second} s" if errors else ""
            windows.append(ProbeWindow(server, verb, second - 1, second, counts, errors=errors, first_error=error))
    return ev.ProbeMeasured(second, tuple(windows))


def measure_cost(
    count: int,
    length_s: int,
    path: Path,
    *,
    is_packed: bool = True,
    has_probe: bool = False,
    error_share: float = 0.0,
    planned_s: int | None = None,
) -> ControllerCost:
    """Without `is_packed`, the journal has one line per record, as in release 0.1.0."""
    plan, started_s, rng = build_plan(count, planned_s or length_s), time.process_time(), random.Random(1)
    writer = JournalWriter(path, replace(HEADER, schema=PACKED_SCHEMA), clock=float, queue_limit=10**6)
    journal = PackingJournal(writer, SoakHold(plan, SOAK_KINDS)) if is_packed else writer
    journal.append("note.Plan", 0.0, plan)
    journal.append(RecordKind.VERDICT_RULES, 0.0, {"version": RULES_VERSION})
    requests = LiveRequests()
    (state, _), scrapes = start_run(plan, TRAITS_BY_KIND), list_scrapes(plan)
    for event in (event for at_s in range(length_s) for event in generate_events(plan, scrapes, at_s)):
        state, effects = handle_event(state, event)
        for effect in (item for item in effects if not isinstance(item, SendHeartbeat)):
            journal.append(get_record_kind("effect", effect), event.at_s, effect)
        if not isinstance(event, ev.Tick):
            journal.append(get_record_kind("event", event), event.at_s, event)
        elif is_packed:
            if has_probe and event.at_s % 1 == 0:
                measured = build_probe_event(round(event.at_s), rng, error_share)
                state, _ = handle_event(state, measured)
                journal.append(RecordKind.PROBE_MEASURED, event.at_s, measured)
                requests.add_windows(measured.windows, plan.get_objective("p"))
            journal.flush_if_due(event.at_s)
    buffers = [getattr(journal, entry.name) for entry in fields(journal) if entry.name != "writer"] if is_packed else []
    state_bytes = len(pickle.dumps((state, buffers, requests)))
    for host in plan.guarded:
        finished = ev.LoadFinished(length_s, 0, LoadResult(host, Verdict.PASS))
        journal.append(get_record_kind("event", finished), length_s, finished)
    for kind in ("effect.Finish", RecordKind.VERDICT):
        journal.append(kind, length_s, RunVerdict(0, "all steps completed"))
    assert (state.stage, writer.close(60.0), writer.dropped) == (Stage.LOADING, True, 0)
    cores = round((time.process_time() - started_s) / length_s, 4)
    return ControllerCost(count, length_s, cores, path.stat().st_size, state_bytes)
