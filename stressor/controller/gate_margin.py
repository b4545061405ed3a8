"""Detect that a step brought a stopping gate, or a guard's limit, near to firing.

"Near" means halfway, in value and in time: the signal used more than half of the headroom between its idle value and
the limit, for half of the gate's hold time. The next level could then use the other half. Measuring from the idle value
leaves out signals that rest at their limit, such as etcd_has_leader, and those that were already high without load.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from statistics import median

from stressor.common.text import format_signal_value
from stressor.controller.election_timeout import compute_slow_fsync_s
from stressor.controller.persistent import MonitorSet, PersistentMap
from stressor.controller.thresholds import (
    STALE_PERIODS,
    GateMonitor,
    GateState,
    apply_sample,
    evaluate_gate,
    get_last_valid_s,
)
from stressor.model import Comparison, Gate, GateAction, Plan, Sample, Step, Trip

NEAR_SHARE = 0.5
IDLE_SAMPLES = 9
"""The idle value is the median of this many samples, so that one spike does not move it."""
READY_SIGNAL = "apiserver_ready"
MAX_UNANSWERED_S = 3.5
"""Just over half of the 6 s after which readiness is stale. Two lost answers leave a gap of 3 s. A brief stall can
cause that far below the capacity, so it takes a third."""
_FSYNC_SIGNAL = "etcd_wal_fsync_p99_s"

IdleValues = PersistentMap[tuple[str, str], tuple[float, ...]]
"""The last samples before a phase, by signal and source."""


@dataclass(frozen=True, slots=True)
class MarginMonitor:
    """Watches the halfway mark of `limit`. `owner` says what enforces that limit. Without one, it watches `limit`."""

    monitor: GateMonitor
    limit: float
    owner: str

    @property
    def series(self) -> tuple[str, str]:
        return self.monitor.series


def record_idle_value(idle: IdleValues, sample: Sample) -> IdleValues:
    if sample.value is None:
        return idle
    key = sample.signal, sample.source
    return idle.with_value(key, (*idle.get(key, ())[1 - IDLE_SAMPLES :], sample.value))


def build_margin_monitors(
    plan: Plan, step: Step, monitors: Iterable[GateMonitor], idle: IdleValues
) -> MonitorSet[MarginMonitor]:
    """Return a monitor for each stopping gate among `monitors`, and for each guard limit that has a signal."""
    gates = (
        _build_margin_monitor(monitor, "the gate", step, idle)
        for monitor in monitors
        if monitor.gate.action is GateAction.STOP
    )
    trips = (_build_margin_monitor(monitor, "the guard", step, idle) for monitor in _list_trip_monitors(plan))
    return MonitorSet.from_monitors((*gates, *trips, *_list_search_margins(plan, step, idle)))


def _list_search_margins(plan: Plan, step: Step, idle: IdleValues) -> Iterator[MarginMonitor]:
    """Yield the margins that a capacity search adds for its kind of load. They apply as written."""
    ramp = plan.ramps.get(step.phase)
    if ramp is None or ramp.rules is None:
        return
    for gate in ramp.rules.margins:
        for source in plan.sources.get(gate.signal, ()):
            idle_values = idle.get((gate.signal, source))
            # The load is not the cause of such a warning, and the halfway marks still protect that host.
            if gate.action is GateAction.WARN and idle_values and _is_beyond(gate, median(idle_values)):
                continue
            yield MarginMonitor(GateMonitor(gate, source, plan.periods_s[gate.signal], 0.0), gate.limit, "")


def _is_beyond(gate: Gate, value: float) -> bool:
    return value > gate.limit if gate.comparison is Comparison.ABOVE else value < gate.limit


def _list_trip_monitors(plan: Plan) -> Iterator[GateMonitor]:
    """Express the guards' limits as gates. The disk flush time is not a signal, so the controller cannot see it."""
    for limit in plan.limits:
        signal = _FSYNC_SIGNAL if limit.trip is Trip.ETCD_FSYNC else f"{limit.trip}_ratio"
        if limit.above is None or signal not in plan.periods_s:
            continue
        for source in plan.sources.get(signal, ()):
            gate = Gate(signal, Comparison.ABOVE, limit.above, hold_s=limit.window_s)
            if limit.trip is Trip.ETCD_FSYNC:
                # One slow fsync trips the guard, and a member with a shorter election timeout has a lower limit.
                timeout_s = plan.member_timeouts_s.get(source)
                above = limit.above if timeout_s is None else min(limit.above, compute_slow_fsync_s(timeout_s))
                gate = Gate(signal, Comparison.ABOVE, above)
            yield GateMonitor(gate, source, plan.periods_s[signal], 0.0)


def _build_margin_monitor(monitor: GateMonitor, owner: str, step: Step, idle: IdleValues) -> MarginMonitor:
    gate, values = monitor.gate, idle.get((monitor.gate.signal, monitor.source))
    # A summed signal starts from what is already in its window.
    idle_value = median(values) if values and not gate.window_s else monitor.value or 0.0
    halfway = idle_value + NEAR_SHARE * (gate.limit - idle_value)
    stricter = min if gate.comparison is Comparison.ABOVE else max
    # A step that is shorter than the gate's hold time could never fire it, but a longer load at that level would.
    near = replace(gate, limit=stricter(halfway, gate.limit), hold_s=NEAR_SHARE * min(gate.hold_s, step.hold_s))
    return MarginMonitor(replace(monitor, gate=near, bad_since_s=None), gate.limit, owner)


def check_margins(margins: MonitorSet[MarginMonitor], sample: Sample) -> tuple[MonitorSet[MarginMonitor], str]:
    """Apply a sample. Also return a description of the limit that it came near to, or ""."""
    descriptions = [""]

    def update_margin(margin: MarginMonitor) -> MarginMonitor:
        monitor = apply_sample(margin.monitor, sample)
        if monitor is margin.monitor:
            return margin
        if monitor.value is not None and evaluate_gate(monitor, sample.at_s) is GateState.FIRING:
            consequence = f"{margin.owner} stops the run" if margin.owner else "the search ends a step"
            value = format_signal_value(sample.signal, monitor.value)
            limit = format_signal_value(sample.signal, margin.limit)
            descriptions.append(
                f"{sample.signal} at {sample.source} reached {value}, "
                f"and {consequence} {monitor.gate.comparison} {limit}"
            )
        return MarginMonitor(monitor, margin.limit, margin.owner)

    margins, _ = margins.update_series((sample.signal, sample.source), update_margin)
    return margins, descriptions[-1]


def describe_unanswered_server(monitors: Iterable[GateMonitor], at_s: float) -> str:
    """Describe an API server whose readiness gate is near to going stale, or return "".

    An overloaded server does not say that it is unready: its /readyz times out. That gives no value, so the halfway
    mark of the gate's limit never sees it.
    """
    for monitor in monitors:
        if monitor.gate.signal != READY_SIGNAL or monitor.gate.action is not GateAction.STOP:
            continue
        unanswered_s = at_s - get_last_valid_s(monitor)
        if unanswered_s > MAX_UNANSWERED_S:
            stale_s = STALE_PERIODS * monitor.period_s
            return (
                f"the API server on {monitor.source} did not answer /readyz for {unanswered_s:.1f} s, "
                f"and the gate stops the run after {stale_s:g} s"
            )
    return ""
