"""Simulated clusters whose plans and faults are drawn from a seed."""

import math
import random
from dataclasses import replace

from stressor.base.model.plans import Phase
from stressor.engine.journal.reader import Journal
from stressor.lab.simulation.api_models import API_MODELS
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import make_cpu_search, make_memory_search
from stressor.lab.simulation.cluster import SimCluster, SimFault
from stressor.lab.simulation.incident import to_journal_records
from stressor.lab.simulation.latency import LatencyModel
from tests.support.capacity_plans import (
    NODE_CORES,
    NODE_MEMORY_GIB,
    SHORT_HOLD_S,
    make_fixed_phase,
    make_repeating_phase,
    make_short_plan,
)
from tests.support.journals import HEADER


def to_journal(sim: SimCluster) -> Journal:
    return Journal(HEADER, tuple(to_journal_records(sim)), is_truncated=False)


def create_seeded_memory_search(seed: int) -> CapacityCluster:
    """Create a search and a later phase, with the time of the OOM kill and up to two faults drawn from the seed."""
    rng = random.Random(seed)
    plan = make_short_plan(make_memory_search(NODE_MEMORY_GIB[0], SHORT_HOLD_S), make_fixed_phase("next"))
    faults = {fault: round(rng.uniform(0.0, 60.0), 2) for fault in rng.sample(tuple(SimFault), rng.randint(0, 2))}
    unreadable_s = rng.choice((math.inf, math.inf, math.inf, rng.uniform(0.0, 50.0)))
    api = replace(API_MODELS["sharp knee"], knee=2.0)
    return CapacityCluster(
        seed, rng, plan, faults, api=api, out_of_memory_s=rng.uniform(10.0, 48.0), unreadable_s=unreadable_s
    )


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
    suites = ([search], [search, second_search], [search, make_fixed_phase("next", needs)])
    return rng.choice((*suites, [make_fixed_phase("first"), search], [search, make_repeating_phase()]))


def create_seeded_cluster(seed: int) -> SimCluster:
    """Create a cluster with up to three faults drawn from the seed."""
    rng = random.Random(seed)
    chosen = rng.sample(tuple(SimFault), rng.randint(0, 3))
    faults = {fault: round(rng.uniform(0.0, 40.0), 2) for fault in chosen}
    return SimCluster(seed, rng, faults=faults)
