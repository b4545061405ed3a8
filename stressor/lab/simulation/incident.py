"""A simulated outage under the real controller and gates: disk load on two workers slows another cluster's etcd.

All readings are synthetic, except that the slowest fsync is from the real outage (docs/concepts.md).
"""

import math
import random
from collections.abc import Iterator
from dataclasses import replace

from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import Phase, Plan, Suite
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller import schedule
from stressor.engine.controller.election_timeout import compute_slow_fsync_s
from stressor.engine.journal.records import JournalRecord
from stressor.engine.journal.writer import encode_value, get_record_kind
from stressor.engine.signals.registry import SIGNALS
from stressor.lab.simulation.cluster import SimCluster
from stressor.measure.workloads.base.spec import build_safety_gates

NEIGHBOUR = "mgmt-1"
WORKERS = ("work-1", "work-2")
SLOWEST_FSYNC_S = 1.258
ELECTION_TIMEOUT_S = 1.0
FSYNC_GROWTH = 1.75
"""Growth factor of the neighbour's fsync latency per second of load. The limit is reached after about 8 s."""
SEED = 3


class SimulatedIncident(SimCluster):
    """A cluster whose neighbour's fsync latency grows once load starts."""

    def read_signal(self, signal: str, source: str) -> float | None:
        ages_s = (self.at_s - h.started_s for h in self._hosts.values() if h.has_load(self.at_s))
        loaded_s = max(ages_s, default=0.0) if source in (NEIGHBOUR, *WORKERS) else 0.0
        fsync_s, noise = (min(SLOWEST_FSYNC_S, 0.006 * math.pow(FSYNC_GROWTH, loaded_s)), self.rng.uniform(1.0, 1.3))
        return {
            "etcd_wal_fsync_slow_count": float(fsync_s > compute_slow_fsync_s(ELECTION_TIMEOUT_S)),
            "etcd_wal_fsync_p99_s": fsync_s * noise,
            "etcd_has_leader": 1.0,
            "apiserver_ready": 1.0,
            "psi_io_full_ratio": (0.005 + 0.03 * loaded_s) * noise,
        }.get(signal, 0.0)


def create_incident(run: str) -> SimulatedIncident:
    """Create the deterministic incident, ready to run."""
    return SimulatedIncident(SEED, random.Random(SEED), _build_incident_plan(run))


def _build_incident_plan(run: str) -> Plan:
    control_plane, url = frozenset({Role.CONTROL_PLANE}), "simulated"
    hosts = (
        Host("cp-1", (), control_plane, etcd_metrics_url=url, apiserver_url=url),
        Host(NEIGHBOUR, (), frozenset({Role.BYSTANDER}), etcd_metrics_url=url),
        *(Host(name, (), frozenset({Role.WORKER})) for name in WORKERS),
    )
    disk = Phase("disk", "disk", WORKERS, 60.0, 120.0, params={"jobs": 32})
    gates = build_safety_gates(ELECTION_TIMEOUT_S)
    override = "accepted: another pool"
    plan = schedule.build_plan(
        Suite("incident", 2.0, (disk,)),
        Inventory("simulated", hosts),
        run=run,
        image="none",
        signals=[spec for spec in SIGNALS if any(gate.signal == spec.name for gate in gates)],
        safety_gates=gates,
        storage_notes=(f"storage of load and of etcd on {NEIGHBOUR}: unknown; {override}",),
    )
    return replace(plan, storage_overrides=(override,))


def to_journal_records(sim: SimCluster) -> Iterator[JournalRecord]:
    """Yield the journal records of a finished simulation. Ticks, heartbeats and probe grants are omitted."""
    at_s = 0.0
    for family, item in (("note", sim.plan), *sim.history):
        at_s = item.at_s if isinstance(item, ev.Event) else at_s
        if not isinstance(item, ev.Tick | fx.SendHeartbeat | fx.GrantProbe):
            data = encode_value(item)
            assert isinstance(data, dict)
            yield JournalRecord(at_s, get_record_kind(family, item), data)
