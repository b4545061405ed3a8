"""When a step counts as having come near a gate or a guard's limit."""

from collections.abc import Sequence

import pytest

from stressor.base.model.signals import Comparison, Gate, GateAction, Sample, Trip, TripLimit
from stressor.engine.controller.gate_margin import build_margin_monitors, check_margins
from stressor.engine.controller.thresholds import GateMonitor
from stressor.lab.simulation.scenarios import make_plan, make_step

FSYNC = Gate("etcd_wal_fsync_p99_s", Comparison.ABOVE, 0.128, hold_s=10.0)
LATENCY = Gate("apiserver_readyz_s", Comparison.ABOVE, 0.128, hold_s=10.0)
LEADER = Gate("etcd_has_leader", Comparison.BELOW, 1.0, hold_s=3.0)
ELECTIONS = Gate("etcd_leader_changes_count", Comparison.ABOVE, 1.0, window_s=300.0)


def find_near_limit(signal: str, monitors: Sequence[GateMonitor], idle: float, values: Sequence[float], **plan) -> str:
    sampled = make_plan(sources={signal: ("cp",)}, periods_s={signal: 1.0}, **plan)
    margins = build_margin_monitors(sampled, make_step(hold_s=8.0), monitors, {(signal, "cp"): (idle, 9.0, idle)})
    for second, value in enumerate(values):
        margins, reached = check_margins(margins, Sample(float(second), signal, "cp", value))
        if reached:
            return reached.description
    return ""


@pytest.mark.parametrize(
    ("gate", "idle", "values", "is_near"),
    [
        pytest.param(LATENCY, 0.008, [0.08] * 8, True, id="past halfway"),
        pytest.param(FSYNC, 0.008, [0.128] * 8, False, id="a bucket that contains halfway"),
        pytest.param(FSYNC, 0.008, [0.2] * 5, True, id="beyond the limit without firing"),
        pytest.param(LATENCY, 0.008, [0.06] * 8, False, id="below halfway"),
        pytest.param(FSYNC, 0.008, [0.01, 0.2, 0.2, 0.01] * 2, False, id="spikes"),
        pytest.param(LATENCY, 0.1, [0.11] * 8, False, id="as high when idle"),
        pytest.param(FSYNC, 0.5, [0.2] * 8, True, id="beyond the limit when idle"),
        pytest.param(LEADER, 1.0, [1.0] * 8, False, id="healthy at its limit"),
        pytest.param(LEADER, 1.0, [1.0, 0.0, 0.0, 0.0, 1.0], True, id="no leader for a while"),
        pytest.param(ELECTIONS, 0.0, [0.0, 1.0], True, id="one more election fires"),
        pytest.param(Gate("x", Comparison.ABOVE, 1.0, action=GateAction.WARN), 0.0, [5.0], False, id="only warns"),
    ],
)
def test_near_means_halfway_from_the_idle_value(gate: Gate, idle: float, values: list[float], is_near: bool) -> None:
    assert bool(find_near_limit(gate.signal, [GateMonitor(gate, "cp", 1.0, 0.0)], idle, values)) is is_near


def test_election_before_the_step_is_not_blamed_on_it() -> None:
    monitor = GateMonitor(ELECTIONS, "cp", 1.0, 0.0, value=1.0, window=((-5.0, 1.0),))
    assert find_near_limit(ELECTIONS.signal, [monitor], 0.0, [0.0] * 8) == ""


def test_guard_limits_count_like_gates() -> None:
    limits = (TripLimit(Trip.PSI_MEMORY_FULL, 0.6, 30.0), TripLimit(Trip.ETCD_FSYNC, 0.5, 30.0))
    description = find_near_limit("psi_memory_full_ratio", [], 0.0, [0.4] * 8, limits=limits)
    assert description == "Memory pressure (full) on cp reached 40 %, and the guard stops the run above 60 %"
    assert not find_near_limit(FSYNC.signal, [], 0.0, [0.2], limits=limits)
    assert find_near_limit(FSYNC.signal, [], 0.0, [0.2], limits=limits, member_timeouts_s={"cp": 0.5})
