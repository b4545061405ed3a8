"""After the operator's machine resumes from suspend, the first late tick stops the run for good."""

import pytest

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import StopReason
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.machine import LATENESS_LIMIT_S
from stressor.lab.simulation.cluster import SimCluster, SimFault
from tests.support.seeded_clusters import create_seeded_cluster


def simulate_suspend(seed: int) -> SimCluster:
    """Pause the controller during load, for 0.5 to 20 s."""
    sim = create_seeded_cluster(seed)
    sim.faults = {SimFault.DECIDER_PAUSED: 7.0}
    return sim


@pytest.mark.parametrize("seed", range(12))
def test_i3_a_resumed_run_stops_and_starts_nothing_complaint_05(seed: int) -> None:
    sim = simulate_suspend(seed)
    code = sim.run()
    late = [e for _, e in sim.history if isinstance(e, ev.Tick) and e.lateness_s > LATENESS_LIMIT_S]
    stops = [index for index, (_, e) in enumerate(sim.history) if isinstance(e, fx.StopLoad)]
    if not late:
        assert code == ExitCode.PASS, "a short pause must not stop the run"
        return
    assert (code, len(stops)) == (ExitCode.BREACH, 1)
    after = [e for _, e in sim.history[stops[0] + 1 :]]
    assert not any(isinstance(e, fx.StartLoad | fx.ArmGuards | fx.SendHeartbeat) for e in after)


@pytest.mark.slow
def test_stop_reason_is_late_tick_unless_a_guard_tripped_first() -> None:
    """After a pause longer than the heartbeat timeout, the guards have already killed the load."""
    reasons = set()
    for seed in range(40):
        sim = simulate_suspend(seed)
        sim.run()
        reasons |= {e.reason for _, e in sim.history if isinstance(e, fx.StopLoad)}
    assert StopReason.LATE_TICK in reasons
    assert reasons <= {StopReason.LATE_TICK, StopReason.GUARD_TRIPPED, StopReason.GUARD_LOST}
