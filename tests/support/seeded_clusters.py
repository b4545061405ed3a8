"""Simulated clusters whose plans and faults are drawn from a seed."""

import math
import random
from collections.abc import Iterable
from dataclasses import replace

from stressor.lab.simulation.api_models import API_MODELS
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import make_cpu_search, make_memory_search
from stressor.lab.simulation.cluster import SimCluster, SimFault
from stressor.lab.simulation.latency import LatencyModel
from stressor.lab.simulation.memory_ramp import MemoryRampCluster
from stressor.model import (
    Extension,
    Phase,
)
from tests.support.capacity_plans import NODE_CORES, NODE_MEMORY_GIB, SHORT_HOLD_S, make_latency_ramp, make_short_plan
from tests.support.ramp_plans import make_cpu_phase, make_cpu_ramp, make_search_plan


def create_seeded_search(seed: int) -> SimCluster:
    """Create a run whose ramp or extensions, latencies and up to three faults are drawn from the seed."""
    rng = random.Random(seed)
    phases = tuple(_draw_ramp_phases(rng))
    latency = LatencyModel(
        knee_cores=rng.uniform(0.2, 6.0),
        noise=rng.choice((0.1, 0.3, 1.0)),
        linger_s=rng.choice((0.0, 0.0, 0.0, 6.0, 50.0)),
        noisy_step=rng.choice((None, None, 0, 1, 2)),
        slow_fsync_cores=rng.choice((math.inf, math.inf, rng.uniform(0.2, 4.0))),
        probe_until_s=rng.choice((math.inf, math.inf, math.inf, rng.uniform(0.0, 60.0))),
    )
    faults = {fault: round(rng.uniform(0.0, 80.0), 2) for fault in rng.sample(tuple(SimFault), rng.randint(0, 3))}
    return SimCluster(seed, rng, make_search_plan(*phases, has_probe=rng.random() < 0.8), faults, latency=latency)


def _draw_ramp_phases(rng: random.Random) -> Iterable[Phase]:
    extension = rng.choice((None, Extension(12.0, 16.0, 15.0), Extension(0.0, 24.0, 0.0)))
    if extension is not None and rng.random() < 0.25:
        yield make_cpu_phase(steps=({"workers": 1, "load": "50%"}, {"workers": 3, "load": "100%"}), extension=extension)
    else:
        ramp = make_cpu_ramp(levels=rng.choice((1, 5, 10)), stride=rng.randint(1, 5), max_steps=rng.randint(1, 7))
        yield make_cpu_phase(ramp=ramp, extension=extension)
    if rng.random() < 0.3:
        yield make_cpu_phase("next", needs=("cpu",), extension=extension and replace(extension, hold_s=0.0))


def create_seeded_memory_ramp(seed: int) -> MemoryRampCluster:
    """Create a ramp and a later phase, with the time of the OOM kill and up to two faults drawn from the seed."""
    rng = random.Random(seed)
    # The controller knows a memory ramp by this field alone, and the simulated latencies follow CPU levels.
    ramp = replace(make_cpu_ramp(levels=4, stride=1, max_steps=4), fills_memory=True)
    plan = make_search_plan(make_cpu_phase(ramp=ramp, hold_s=15.0, deadline_s=30.0), make_cpu_phase("next"))
    faults = {fault: round(rng.uniform(0.0, 60.0), 2) for fault in rng.sample(tuple(SimFault), rng.randint(0, 2))}
    unreadable_s = rng.choice((math.inf, math.inf, math.inf, rng.uniform(0.0, 50.0)))
    return MemoryRampCluster(seed, rng, plan, faults, out_of_memory_s=rng.uniform(0.0, 50.0), unreadable_s=unreadable_s)


def create_seeded_capacity_run(seed: int) -> CapacityCluster:
    """Create a run with short holds. Its phases, its API model and up to two faults are drawn from the seed."""
    rng = random.Random(seed)
    plan = make_short_plan(*_draw_capacity_phases(rng))
    if rng.random() < 0.2:
        plan = replace(plan, probe_write_phases=plan.probe_write_phases[1:])

    def draw_rarely(low: float, high: float) -> float:
        return rng.uniform(low, high) if rng.random() < 0.15 else math.inf

    faults = {fault: round(rng.uniform(0.0, 150.0), 2) for fault in rng.sample(tuple(SimFault), rng.randint(0, 2))}
    return CapacityCluster(
        seed,
        rng,
        plan,
        faults,
        latency=LatencyModel(probe_until_s=draw_rarely(0.0, 120.0), slow_fsync_cores=draw_rarely(0.5, 8.0)),
        out_of_memory_s=draw_rarely(0.0, 80.0),
        api=replace(rng.choice(tuple(API_MODELS.values())), knee=rng.uniform(0.3, 1.1)),
        leader_change_load=draw_rarely(0.4, 1.0),
        unhealthy_s=draw_rarely(0.0, 150.0),
    )


def _draw_capacity_phases(rng: random.Random) -> list[Phase]:
    if rng.random() < 0.25:
        search = make_memory_search(rng.choice(NODE_MEMORY_GIB[:2]), SHORT_HOLD_S)
    else:
        search = make_cpu_search(rng.choice(NODE_CORES), SHORT_HOLD_S, start="60%")
    needs = rng.choice(((), (search.name,)))
    second_search = replace(make_cpu_search(4, SHORT_HOLD_S, "next", start="100%"), needs=needs)
    suites = ([search], [search, second_search], [search, make_latency_ramp("next", needs)])
    return rng.choice((*suites, [make_latency_ramp("first"), search]))


def create_seeded_cluster(seed: int) -> SimCluster:
    """Create a cluster with up to three faults drawn from the seed."""
    rng = random.Random(seed)
    chosen = rng.sample(tuple(SimFault), rng.randint(0, 3))
    faults = {fault: round(rng.uniform(0.0, 40.0), 2) for fault in chosen}
    return SimCluster(seed, rng, faults=faults)
