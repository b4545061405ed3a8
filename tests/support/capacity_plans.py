"""Plan simulated capacity searches on each API model, and short ones for seeded faults."""

import random
from collections.abc import Collection, Mapping
from dataclasses import replace

from stressor.base.model.plans import Phase, Plan, RampRange
from stressor.engine.controller.gate_margin import READY_SIGNAL
from stressor.lab.simulation.api_models import DRIFT_PERIOD_S, ApiModel
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_invariants import LEADER_CHANGES_SIGNAL
from stressor.lab.simulation.capacity_runs import (
    CONTROL_PLANE,
    GIB,
    HOLD_S,
    make_capacity_plan,
    make_cpu_search,
    make_memory_search,
    make_search_phase,
)
from stressor.lab.simulation.cluster import READYZ_SIGNAL
from stressor.lab.simulation.scenarios import FSYNC_GATE
from stressor.load.plan.levels import resolve_levels
from stressor.measure.workloads.api_distributed.budget import fit_to_etcd_space
from stressor.measure.workloads.base.etcd_space import remove_size_margin
from stressor.measure.workloads.base.spec import Params

ETCD_SIZE_BYTES, ETCD_QUOTA_BYTES = GIB // 4, 2 * GIB
NODE_CORES = (2, 4, 8, 16, 32, 64, 128)
NODE_MEMORY_GIB = (4, 16, 64, 256, 512)
SHORT_HOLD_S = 12.0
"""A hold that keeps a run with faults cheap."""
KNEE_RANGES: Mapping[str, tuple[float, float]] = {"api": (0.05, 0.6), "cpu": (0.2, 0.6), "memory": (0.3, 0.9)}
"""By resource, as a share of the ceiling. A memory search has no level below a fifth of it."""


def make_api_search(hold_s: float = HOLD_S) -> Phase:
    """Build a search of the default range, with the built-in suite's share of writes."""
    phase = replace(make_search_phase("api", "api_distributed", hold_s), ramp_range=RampRange())
    params: Params = {"pods": 1, "writes": "30%", "servers": f"https://{CONTROL_PLANE[0]}.invalid"}
    fitted = fit_to_etcd_space(replace(phase, params=params), ETCD_SIZE_BYTES, ETCD_QUOTA_BYTES)
    assert fitted is not None
    assert fitted.ramp_range is not None
    # The budget of writes applies, but etcd's size is not simulated.
    return resolve_levels(replace(fitted, ramp_range=remove_size_margin(fitted.ramp_range)), {})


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
    servers = [f"cp-{number + 1}" for number in range(model.servers)]
    return CapacityCluster(seed, rng, make_capacity_plan(phase, signals=signals, servers=servers), api=api)


def make_short_plan(*phases: Phase, baseline_s: float = 6.0) -> Plan:
    """Plan `phases` for one server, with the signals that faults and elections need."""
    signals = (READY_SIGNAL, READYZ_SIGNAL, LEADER_CHANGES_SIGNAL, FSYNC_GATE.signal)
    return make_capacity_plan(*phases, signals=signals, servers=CONTROL_PLANE[:1], baseline_s=baseline_s)


def make_fixed_phase(name: str, needs: tuple[str, ...] = ()) -> Phase:
    """Build a CPU phase of one short step, for suites that mix searches with other load."""
    return Phase(name, "cpu", CONTROL_PLANE[:1], 8.0, 25.0, cool_down_s=1.0, needs=needs)


def make_repeating_phase(name: str = "network") -> Phase:
    """Build a phase of two short steps, one of which may be repeated after a stall."""
    nodes = (CONTROL_PLANE[0], "other")
    steps = ({"path": "host"}, {"path": "pod"})
    return replace(make_fixed_phase(name), kind="network", nodes=nodes, steps=steps, repeats_after_stall=True)
