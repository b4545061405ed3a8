"""The gates that every step has."""

from stressor.base.model.signals import GateAction
from stressor.engine.controller.election_timeout import compute_slow_fsync_s
from stressor.engine.signals.registry import SIGNALS
from stressor.measure.workloads.base.spec import STORAGE_GATES, build_safety_gates


def test_a_slow_fsync_stops_at_once() -> None:
    (gate,) = [g for g in build_safety_gates(1.0) if g.signal == "etcd_wal_fsync_slow_count"]
    assert (gate.limit, gate.hold_s, gate.window_s, gate.action) == (0.0, 0.0, 0.0, GateAction.STOP)
    assert compute_slow_fsync_s(1.0) == 0.5


def test_leader_gate_holds_longer_than_election_timeout() -> None:
    holds = [
        gate.hold_s
        for timeout_s in (1.0, 5.0)
        for gate in build_safety_gates(timeout_s)
        if gate.signal == "etcd_has_leader"
    ]
    assert holds == [3.0, 7.0]


def test_two_leader_changes_in_five_minutes_stop() -> None:
    (gate,) = [g for g in build_safety_gates(1.0) if g.signal == "etcd_leader_changes_count"]
    assert (gate.limit, gate.window_s, gate.action) == (1.0, 300.0, GateAction.STOP)


def test_pressure_alone_only_warns() -> None:
    gates = build_safety_gates(1.0)
    assert {g.action for g in gates if g.signal.startswith("psi_")} == {GateAction.WARN}
    assert {g.action for g in gates if not g.signal.startswith("psi_")} == {GateAction.STOP}


def test_every_gate_has_a_signal_that_a_probe_reports() -> None:
    gates = [*build_safety_gates(1.0), *STORAGE_GATES]
    assert len(gates) > 7
    assert {gate.signal for gate in gates} <= {spec.name for spec in SIGNALS}
