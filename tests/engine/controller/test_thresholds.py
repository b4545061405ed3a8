"""Gates against samples at given times."""

from dataclasses import replace

import pytest

from stressor.base.model.signals import Comparison, Gate, Sample
from stressor.engine.controller.thresholds import (
    GateMonitor,
    GateState,
    apply_sample,
    build_monitors,
    detect_breach,
    evaluate_gate,
)

ABOVE = Gate("x_s", Comparison.ABOVE, 1.0)
HELD = replace(ABOVE, hold_s=5.0)
COUNT = Gate("slow_fsyncs", Comparison.ABOVE, 3.0, window_s=10.0)


def build_monitor(gate: Gate, *readings: tuple[float, float | None]) -> GateMonitor:
    """Return a monitor with a 2 s period, started at time 0, after these (time, value) readings."""
    monitor = GateMonitor(gate, "a", 2.0, 0.0)
    for at_s, value in readings:
        monitor = apply_sample(monitor, Sample(at_s, gate.signal, "a", value))
    return monitor


@pytest.mark.parametrize(
    ("comparison", "value", "state"),
    [
        (Comparison.ABOVE, 1.0, GateState.INACTIVE),
        (Comparison.ABOVE, 1.0001, GateState.FIRING),
        (Comparison.BELOW, 1.0, GateState.INACTIVE),
        (Comparison.BELOW, 0.9999, GateState.FIRING),
        (Comparison.ABOVE, float("inf"), GateState.FIRING),
        (Comparison.BELOW, float("-inf"), GateState.FIRING),
    ],
)
def test_complaint_40_value_at_the_limit_does_not_fire(comparison: Comparison, value: float, state: GateState) -> None:
    assert evaluate_gate(build_monitor(replace(ABOVE, comparison=comparison), (1.0, value)), 1.0) is state


def test_gate_fires_after_the_hold_duration() -> None:
    bad = [(float(t), 2.0) for t in range(6)]
    assert evaluate_gate(build_monitor(HELD, *bad[:5]), 4.0) is GateState.PENDING
    assert evaluate_gate(build_monitor(HELD, *bad), 5.0) is GateState.FIRING


def test_hold_restarts_after_a_good_sample() -> None:
    monitor = build_monitor(HELD, (0.0, 2.0), (3.0, 0.5), (4.0, 2.0), (8.0, 2.0))
    assert evaluate_gate(monitor, 8.0) is GateState.PENDING
    assert monitor.bad_since_s == 4.0


def test_hold_is_not_filled_by_time_without_samples() -> None:
    assert evaluate_gate(build_monitor(HELD, (0.0, 2.0)), 5.9) is GateState.PENDING


def test_sample_without_value_does_not_affect_the_hold() -> None:
    monitor = build_monitor(HELD, (0.0, 2.0), (2.0, None), (4.0, float("nan")), (5.0, 2.0))
    assert evaluate_gate(monitor, 5.0) is GateState.FIRING
    assert monitor.last_good_s == 5.0


def test_a_firing_gate_recovers() -> None:
    assert evaluate_gate(build_monitor(ABOVE, (1.0, 2.0), (2.0, 0.5)), 2.0) is GateState.INACTIVE


def test_stale_after_three_periods_from_the_newest_good_sample() -> None:
    monitor = build_monitor(ABOVE, (1.0, 0.5), (6.9, None))
    assert evaluate_gate(monitor, 7.0) is GateState.INACTIVE
    assert evaluate_gate(monitor, 7.001) is GateState.STALE
    assert evaluate_gate(build_monitor(ABOVE), 6.0) is GateState.INACTIVE
    assert evaluate_gate(build_monitor(ABOVE), 6.001) is GateState.STALE


def test_stale_breach_has_a_start_time_and_no_value() -> None:
    detected = detect_breach(build_monitor(ABOVE, (1.0, 2.0)), 9.0)
    assert detected is not None
    assert (detected.value, detected.since_s, detected.stale) == (None, 1.0, True)


def test_stale_recovers_with_a_good_sample() -> None:
    monitor = apply_sample(build_monitor(ABOVE, (1.0, 0.5)), Sample(20.0, "x_s", "a", 0.5))
    assert detect_breach(monitor, 20.0) is None


def test_a_window_sums_what_is_inside_it() -> None:
    monitor = build_monitor(COUNT, (0.0, 2.0), (4.0, 1.0), (9.9, 1.0))
    assert (monitor.value, evaluate_gate(monitor, 9.9)) == (4.0, GateState.FIRING)
    later = apply_sample(monitor, Sample(10.0, "slow_fsyncs", "a", 0.0))
    assert (later.value, evaluate_gate(later, 10.0)) == (2.0, GateState.INACTIVE)


def test_samples_of_other_signals_or_sources_are_ignored() -> None:
    monitor = build_monitor(ABOVE)
    assert apply_sample(monitor, Sample(1.0, "y_s", "a", 2.0)) is monitor
    assert apply_sample(monitor, Sample(1.0, "x_s", "b", 2.0)) is monitor


def test_each_gate_and_source_gets_a_monitor_and_existing_are_reused() -> None:
    existing = build_monitor(ABOVE, (1.0, 0.5))
    monitors = build_monitors((ABOVE, HELD), {"x_s": ("a", "b")}, {"x_s": 2.0}, 3.0, (existing,))
    assert [(w.gate, w.source, w.last_good_s) for w in monitors] == [
        (ABOVE, "a", 1.0),
        (ABOVE, "b", None),
        (HELD, "a", None),
        (HELD, "b", None),
    ]
    assert monitors[0] is existing
    assert monitors[1].since_s == 3.0
