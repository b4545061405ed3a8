"""Evaluate gates against samples.

The states are those of Prometheus alerting rules (inactive, pending, firing, with a hold duration) plus stale, because
missing data counts as a breach (I4).
"""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import StrEnum

from stressor.base.model.signals import Breach, Comparison, Gate, Sample
from stressor.engine.controller.persistent import MonitorSet

STALE_PERIODS = 3.0
"""A signal is stale when its latest valid sample is older than this many sampling periods."""


class GateState(StrEnum):
    """The state of a gate at one source."""

    INACTIVE = "inactive"
    PENDING = "pending"
    FIRING = "firing"
    STALE = "stale"


@dataclass(frozen=True, slots=True)
class GateMonitor:
    """One gate at one source. Staleness counts from `since_s` until the first valid sample. `window` holds the (at_s,
    value) pairs of the last `gate.window_s`."""

    gate: Gate
    source: str
    period_s: float
    since_s: float
    last_good_s: float | None = None
    bad_since_s: float | None = None
    value: float | None = None
    window: tuple[tuple[float, float], ...] = ()

    @property
    def series(self) -> tuple[str, str]:
        return self.gate.signal, self.source


def build_monitors(
    gates: Iterable[Gate],
    sources: dict[str, tuple[str, ...]],
    periods_s: dict[str, float],
    at_s: float,
    existing: Iterable[GateMonitor] = (),
    adjust: Callable[[Gate, str], Gate] = lambda gate, _: gate,
) -> tuple[GateMonitor, ...]:
    """Return a monitor for each gate and source, reusing those in `existing` with their history.

    A gate without sources gets no monitor; `validate_plan` rejects that for stopping gates. `adjust` returns a gate as
    it applies to one source.
    """
    old = {(monitor.gate, monitor.source): monitor for monitor in existing}
    pairs = ((adjust(gate, source), source) for gate in gates for source in sources.get(gate.signal, ()))
    return tuple(
        old.get((gate, source), GateMonitor(gate, source, periods_s[gate.signal], at_s)) for gate, source in pairs
    )


def apply_sample(monitor: GateMonitor, sample: Sample) -> GateMonitor:
    """Update a monitor. A missing or NaN value changes nothing, so the signal goes stale."""
    if sample.signal != monitor.gate.signal or sample.source != monitor.source:
        return monitor
    if sample.value is None or math.isnan(sample.value):
        return monitor
    window, value = monitor.window, sample.value
    if monitor.gate.window_s:
        window = (*_trim_window(monitor, sample.at_s), (sample.at_s, sample.value))
        value = sum(v for _, v in window)
    bad_since_s = _update_violation_start(monitor, value, sample.at_s)
    # This runs for every sample, and `replace` takes three times as long.
    gate, source = monitor.gate, monitor.source
    return GateMonitor(gate, source, monitor.period_s, monitor.since_s, sample.at_s, bad_since_s, value, window)


def apply_sample_to_all(
    monitors: MonitorSet[GateMonitor], sample: Sample
) -> tuple[MonitorSet[GateMonitor], list[GateMonitor]]:
    """Return all monitors after `sample`, and those of its series."""
    return monitors.update_series((sample.signal, sample.source), lambda monitor: apply_sample(monitor, sample))


def evaluate_gate(monitor: GateMonitor, at_s: float) -> GateState:
    if at_s - get_last_valid_s(monitor) > STALE_PERIODS * monitor.period_s:
        return GateState.STALE
    if monitor.bad_since_s is None:
        return GateState.INACTIVE
    held = get_last_valid_s(monitor) - monitor.bad_since_s
    return GateState.FIRING if held >= monitor.gate.hold_s else GateState.PENDING


def detect_breach(monitor: GateMonitor, at_s: float) -> Breach | None:
    """Return the breach if the gate is firing or stale at `at_s`."""
    state = evaluate_gate(monitor, at_s)
    if state is GateState.STALE:
        return Breach(at_s, monitor.gate, monitor.source, None, get_last_valid_s(monitor), stale=True)
    if state is GateState.FIRING and monitor.bad_since_s is not None:
        return Breach(at_s, monitor.gate, monitor.source, monitor.value, monitor.bad_since_s)
    return None


def get_last_valid_s(monitor: GateMonitor) -> float:
    return monitor.since_s if monitor.last_good_s is None else monitor.last_good_s


def _trim_window(monitor: GateMonitor, at_s: float) -> tuple[tuple[float, float], ...]:
    return tuple(item for item in monitor.window if at_s - item[0] < monitor.gate.window_s)


def _update_violation_start(monitor: GateMonitor, value: float, at_s: float) -> float | None:
    is_violated = value > monitor.gate.limit
    if monitor.gate.comparison is Comparison.BELOW:
        is_violated = value < monitor.gate.limit
    if not is_violated:
        return None
    return at_s if monitor.bad_since_s is None else monitor.bad_since_s
