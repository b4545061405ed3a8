"""The demo's capacity search under the real controller and gates: CPU load on one node of a healthy control plane.

All readings are synthetic.
"""

import random

from stressor.engine.controller.gate_margin import READY_SIGNAL
from stressor.lab.simulation.api_models import ApiModel, Curve
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import CONTROL_PLANE, make_capacity_plan, make_cpu_search

NODE_CORES = 4
KNEE_CORES = 2.7
SEED = 1
_FSYNC_SIGNAL, _IS_LEADER_SIGNAL = "etcd_wal_fsync_p99_s", "etcd_is_leader"


class HealthyCluster(CapacityCluster):
    """A cluster whose etcd stays healthy, with the loaded node as its leader."""

    def read_signal(self, signal: str, source: str) -> float | None:
        if signal == _FSYNC_SIGNAL:
            return 0.006 * self.rng.uniform(1.0, 1.3)
        if signal == _IS_LEADER_SIGNAL:
            return float(source == CONTROL_PLANE[0])
        return super().read_signal(signal, source)


def create_capacity_search(run: str, seed: int = SEED) -> HealthyCluster:
    """Create the deterministic search, ready to run. It starts at half of the node, which keeps the demo short."""
    phase = make_cpu_search(NODE_CORES, start="50%")
    plan = make_capacity_plan(phase, signals=(READY_SIGNAL, _FSYNC_SIGNAL, _IS_LEADER_SIGNAL), run=run)
    api = ApiModel(Curve.SHARP, knee=KNEE_CORES / NODE_CORES, error_share=0.0)
    return HealthyCluster(seed, random.Random(seed), plan, api=api)
