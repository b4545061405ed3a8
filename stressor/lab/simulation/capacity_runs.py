"""Plan simulated capacity searches with the real planning code: on each API model, and with seeded faults."""

import random
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from stressor.controller import schedule
from stressor.controller.gate_margin import READY_SIGNAL
from stressor.lab.simulation.api_models import DRIFT_PERIOD_S, ApiModel
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_invariants import LEADER_CHANGES_SIGNAL
from stressor.lab.simulation.cluster import READYZ_SIGNAL
from stressor.lab.simulation.incident import ELECTION_TIMEOUT_S
from stressor.lab.simulation.ramps import PROBE_RATE_PER_S, make_cpu_phase, make_cpu_ramp
from stressor.lab.simulation.scenarios import FSYNC_GATE
from stressor.model import (
    DEFAULT_OBJECTIVE,
    Host,
    Inventory,
    Phase,
    Plan,
    RampRange,
    Role,
    SignalSpec,
    SignalSubject,
    Suite,
)
from stressor.plan.levels import resolve_levels
from stressor.plan.search_ranges import DEFAULT_GROWTH
from stressor.probe.planning import share_probe_budget
from stressor.signals.registry import SIGNALS
from stressor.workloads.api_distributed.budget import fit_to_etcd_space
from stressor.workloads.base.etcd_space import remove_size_margin
from stressor.workloads.base.scaling import UsableResources
from stressor.workloads.base.spec import Params, build_safety_gates

CONTROL_PLANE = ("cp-1", "cp-2", "cp-3")
GIB = 2**30
ETCD_SIZE_BYTES, ETCD_QUOTA_BYTES = GIB // 4, 2 * GIB
NODE_CORES = (2, 4, 8, 16, 32, 64, 128)
NODE_MEMORY_GIB = (4, 16, 64, 256, 512)
HOLD_S, SHORT_HOLD_S = 120.0, 12.0
"""The built-in suite's hold, and one that keeps a run with faults cheap."""
KNEE_RANGES: Mapping[str, tuple[float, float]] = {"api": (0.05, 0.6), "cpu": (0.2, 0.6), "memory": (0.3, 0.9)}
"""By resource, as a share of the ceiling. A memory search has no level below a quarter of it."""
_FSYNC_SIGNAL = SignalSpec(FSYNC_GATE.signal, SignalSubject.ETCD, 1.0, "fsync latency")


def make_cpu_search(cores: int, hold_s: float = HOLD_S, name: str = "cpu", start: str | None = None) -> Phase:
    phase = replace(_make_phase(name, "cpu", hold_s), ramp_range=RampRange(start=start, growth=DEFAULT_GROWTH))
    return resolve_levels(phase, {CONTROL_PLANE[0]: UsableResources(cores, cores)})


def make_memory_search(memory_gib: int, hold_s: float = HOLD_S) -> Phase:
    phase = replace(_make_phase("memory", "memory", hold_s), ramp_range=RampRange(growth=DEFAULT_GROWTH))
    return resolve_levels(phase, {CONTROL_PLANE[0]: UsableResources(memory_bytes=memory_gib * GIB)})


def make_api_search(hold_s: float = HOLD_S) -> Phase:
    """Build a search of the default range, with the built-in suite's share of writes."""
    phase = replace(_make_phase("api", "api_distributed", hold_s), ramp_range=RampRange(growth=DEFAULT_GROWTH))
    params: Params = {"pods": 1, "writes": "30%", "servers": f"https://{CONTROL_PLANE[0]}.invalid"}
    fitted = fit_to_etcd_space(replace(phase, params=params), ETCD_SIZE_BYTES, ETCD_QUOTA_BYTES)
    assert fitted is not None
    assert fitted.ramp_range is not None
    # The budget of writes applies, but etcd's size is not simulated.
    return resolve_levels(replace(fitted, ramp_range=remove_size_margin(fitted.ramp_range)), {})


def _make_phase(name: str, kind: str, hold_s: float) -> Phase:
    return Phase(name, kind, CONTROL_PLANE[:1], hold_s, hold_s + 60.0, warm_up_s=1.0, objective=DEFAULT_OBJECTIVE)


def make_capacity_plan(
    *phases: Phase,
    signals: Collection[str] = (READY_SIGNAL,),
    servers: Sequence[str] = CONTROL_PLANE,
    baseline_s: float = 2.0,
    run: str = "r1",
) -> Plan:
    """Plan `phases` with the safety gates on `signals`. A bystander keeps its tombstone if a single server reboots."""
    roles, url = frozenset({Role.CONTROL_PLANE}), "simulated"
    hosts = [Host(name, (), roles, etcd_metrics_url=url, apiserver_url=url) for name in servers]
    if len(hosts) == 1:
        hosts.append(Host("other", (), frozenset({Role.BYSTANDER})))
    inventory = Inventory("simulated", tuple(hosts))
    gates = (*build_safety_gates(ELECTION_TIMEOUT_S), FSYNC_GATE)
    plan = schedule.build_plan(
        Suite("capacity", baseline_s, phases),
        inventory,
        run=run,
        image="none",
        signals=[spec for spec in (*SIGNALS, _FSYNC_SIGNAL) if spec.name in signals],
        safety_gates=tuple(gate for gate in gates if gate.signal in signals),
    )
    plan = replace(plan, probe_rate_per_s=PROBE_RATE_PER_S, probe_write_phases=tuple(phase.name for phase in phases))
    return share_probe_budget(plan, inventory)


def create_model_search(
    model: ApiModel, resource: str, seed: int, signals: Collection[str] = (READY_SIGNAL,)
) -> CapacityCluster:
    """Create a full-length search without faults. The knee and the size of the node are drawn from the seed."""
    rng = random.Random(seed)
    api = replace(model, knee=rng.uniform(*KNEE_RANGES[resource]), drift_offset_s=rng.uniform(0.0, DRIFT_PERIOD_S))
    if resource == "cpu":
        phase = make_cpu_search(rng.choice(NODE_CORES))
    elif resource == "memory":
        phase = make_memory_search(rng.choice(NODE_MEMORY_GIB))
    else:
        phase = make_api_search()
    return CapacityCluster(seed, rng, make_capacity_plan(phase, signals=signals), api=api)


def make_short_plan(*phases: Phase, baseline_s: float = 6.0) -> Plan:
    """Plan `phases` for one server, with the signals that faults, elections and ramps by latency need."""
    signals = (READY_SIGNAL, READYZ_SIGNAL, LEADER_CHANGES_SIGNAL, FSYNC_GATE.signal)
    return make_capacity_plan(*phases, signals=signals, servers=CONTROL_PLANE[:1], baseline_s=baseline_s)


def make_latency_ramp(name: str, needs: tuple[str, ...] = ()) -> Phase:
    """Build a short ramp by latency, for suites that mix both kinds of ramp."""
    return make_cpu_phase(name, nodes=CONTROL_PLANE[:1], needs=needs, ramp=make_cpu_ramp(1, 2, 1, 2))
