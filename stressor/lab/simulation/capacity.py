"""A simulated capacity search under the real controller and gates: a CPU ramp on one node of a healthy control plane.

All readings are synthetic.
"""

import random
from dataclasses import replace

from stressor.controller import schedule
from stressor.lab.simulation.cluster import READYZ_SIGNAL, SimCluster
from stressor.lab.simulation.incident import ELECTION_TIMEOUT_S
from stressor.lab.simulation.latency import LatencyModel
from stressor.lab.simulation.ramps import PROBE_RATE_PER_S, make_cpu_phase, make_cpu_ramp
from stressor.model import Extension, Host, Inventory, Plan, Role, Suite
from stressor.signals.registry import SIGNALS
from stressor.workloads.base.spec import build_safety_gates

CONTROL_PLANE = ("cp-1", "cp-2", "cp-3")
KNEE_CORES = 2.7
SEED = 1


class HealthyCluster(SimCluster):
    """A cluster whose etcd stays healthy, with the last member as its leader."""

    def read_signal(self, signal: str, source: str) -> float | None:
        if signal == READYZ_SIGNAL:
            return super().read_signal(signal, source)
        return {
            "etcd_wal_fsync_p99_s": 0.006 * self.rng.uniform(1.0, 1.3),
            "etcd_has_leader": 1.0,
            "etcd_is_leader": float(source == CONTROL_PLANE[-1]),
            "apiserver_ready": 1.0,
        }.get(signal, 0.0)


def create_capacity_search(run: str, seed: int = SEED) -> HealthyCluster:
    """Create the deterministic search, ready to run. Its node has 4 cores."""
    latency = LatencyModel(KNEE_CORES, noise=0.1)
    return HealthyCluster(seed, random.Random(seed), _build_capacity_plan(run), latency=latency)


def _build_capacity_plan(run: str) -> Plan:
    roles, url = frozenset({Role.CONTROL_PLANE}), "simulated"
    hosts = tuple(Host(name, (), roles, etcd_metrics_url=url, apiserver_url=url) for name in CONTROL_PLANE)
    phase = make_cpu_phase(
        "cpu-ramp", ramp=make_cpu_ramp(stride=5, max_steps=10), extension=Extension(20.0, 16.0, 20.0)
    )
    gates = build_safety_gates(ELECTION_TIMEOUT_S)
    names = {READYZ_SIGNAL, "etcd_is_leader", *(gate.signal for gate in gates)}
    plan = schedule.build_plan(
        Suite("cpu", 10.0, (replace(phase, nodes=CONTROL_PLANE[:1]),)),
        Inventory("simulated", hosts),
        run=run,
        image="none",
        signals=[spec for spec in SIGNALS if spec.name in names],
        safety_gates=gates,
    )
    return replace(plan, probe_rate_per_s=PROBE_RATE_PER_S, probe_write_phases=(phase.name,))
