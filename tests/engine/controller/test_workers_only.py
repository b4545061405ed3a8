"""The controller on a simulated cluster in workers-only mode, with the built-in gates."""

import random
from dataclasses import replace

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import Phase, Suite
from stressor.base.model.signals import API_ENDPOINT_SOURCE
from stressor.engine.controller import effects as fx
from stressor.lab.simulation.cluster import SimCluster, SimFault
from tests.support.workers_only import MANAGED, WITH_BYSTANDER, plan_suite

SUITE = Suite("s", 2.0, (Phase("p", "cpu", ("w1", "w2"), 20.0, 60.0),))


class ManagedCluster(SimCluster):
    """Healthy, except that `failure` (signal, source, value) applies from `failure_at_s`."""

    failure: tuple[str, str, float | None] = ("", "", None)
    failure_at_s = 10.0

    def read_signal(self, signal: str, source: str) -> float | None:
        if (signal, source) == self.failure[:2] and self.at_s >= self.failure_at_s:
            return self.failure[2]
        return 1.0 if signal in ("apiserver_ready", "etcd_has_leader") else 0.0


def create_cluster(inventory=MANAGED, seed=1):
    plan = plan_suite(SUITE, inventory)
    gated = {gate.signal: plan.sources[gate.signal] for gate in plan.steps[0].gates}
    return ManagedCluster(seed, random.Random(seed), replace(plan, sources=gated))


def list_effects(cluster, kind):
    return [item for _, item in cluster.history if isinstance(item, kind)]


def test_healthy_run_passes():
    assert create_cluster().run() == ExitCode.PASS


@pytest.mark.parametrize(
    ("failure", "reason"),
    [
        (("apiserver_ready", API_ENDPOINT_SOURCE, 0.0), StopReason.THRESHOLD),
        (("apiserver_ready", API_ENDPOINT_SOURCE, None), StopReason.STALE),
        (("etcd_wal_fsync_slow_count", "b1", 1.0), StopReason.THRESHOLD),
    ],
)
def test_i4_failing_endpoint_or_bystander_stops_the_load(failure, reason):
    cluster = create_cluster(WITH_BYSTANDER)
    cluster.failure = failure
    assert cluster.run() == 99
    (stop,) = list_effects(cluster, fx.StopLoad)
    assert (stop.reason, stop.breach.source) == (reason, failure[1])


def test_i1_no_load_starts_without_an_answer_from_the_endpoint():
    cluster = create_cluster()
    cluster.failure, cluster.failure_at_s = ("apiserver_ready", API_ENDPOINT_SOURCE, None), 0.0
    assert cluster.run() == ExitCode.REFUSED
    assert not list_effects(cluster, fx.StartLoad)


@pytest.mark.parametrize("fault", SimFault)
def test_no_fault_breaks_an_invariant(fault):
    """The simulator checks the invariants after every event."""
    cluster = create_cluster()
    cluster.faults = {fault: 8.0}
    assert cluster.run() is not None or cluster.killed_s is not None
