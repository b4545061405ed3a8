"""Detect that a step brought a stopping gate, or a guard's limit, near to firing.

"Near" means halfway, in value and in time: the signal used more than half of the headroom between its idle value and
the limit, for half of the gate's hold time. The next level could then use the other half. Measuring from the idle value
leaves out signals that rest at their limit, such as etcd_has_leader, and those that were already high without load.

etcd reports fsyncs in buckets, and the p99 of a scrape with under 100 fsyncs is the upper edge of the slowest one's
bucket. A margin on that signal therefore lies on a bucket edge, and one or two scrapes do not count as a percentile.
"""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from statistics import median

from stressor.base.common.need import holds_need
from stressor.base.common.signal_titles import SIGNAL_TITLES
from stressor.base.common.text import format_signal_value
from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import HEALTH_SIGNAL, Comparison, Gate, GateAction, Sample, Trip
from stressor.engine.controller.election_timeout import compute_slow_fsync_s
from stressor.engine.controller.persistent import MonitorSet, PersistentMap
from stressor.engine.controller.thresholds import (
    STALE_PERIODS,
    GateMonitor,
    GateState,
    apply_sample,
    evaluate_gate,
    get_last_valid_s,
)

NEAR_SHARE = 0.5
IDLE_SAMPLES = 9
"""The idle value is the median of this many samples, so that one spike does not move it."""
READY_SIGNAL = "apiserver_ready"
MAX_UNANSWERED_S = 3.5
"""Just over half of the 6 s after which readiness is stale. Two lost answers leave a gap of 3 s. A brief stall can
cause that far below the capacity, so it takes a third."""
MIN_SLOW_SCRAPES = 3
"""In each slow scrape, over 1% of the fsyncs are slow. So three show a slow p99 over 200 fsyncs or more, without the
wait for that many: a disk that takes 200 ms would need 40 s."""
_FSYNC_SIGNAL, _FSYNC_MEAN_SIGNAL = "etcd_wal_fsync_p99_s", "etcd_wal_fsync_mean_s"
_DB_SIZE_SIGNAL = "etcd_db_size_bytes"
_FSYNC_BUCKET_EDGES_S = tuple(0.001 * 2**exponent for exponent in range(14))

IdleValues = PersistentMap[tuple[str, str], tuple[float, ...]]
"""The last samples before a phase, by signal and source."""


@dataclass(frozen=True, slots=True)
class MarginMonitor:
    """Watches the halfway mark of `limit`. `owner` says what enforces that limit. Without one, it watches `limit`.

    `slow_scrapes` counts the step's fsync samples that were above the mark.
    """

    monitor: GateMonitor
    limit: float
    owner: str
    slow_scrapes: int = 0

    @property
    def series(self) -> tuple[str, str]:
        return self.monitor.series


@dataclass(frozen=True, slots=True)
class ReachedMargin:
    """`signal` is that of the limit. `is_transient`: one or two slow fsyncs can explain it."""

    signal: str
    description: str
    is_transient: bool


def record_idle_value(idle: IdleValues, sample: Sample) -> IdleValues:
    if sample.value is None:
        return idle
    key = sample.signal, sample.source
    return idle.with_value(key, (*idle.get(key, ())[1 - IDLE_SAMPLES :], sample.value))


def build_margin_monitors(
    plan: Plan, step: Step, monitors: Iterable[GateMonitor], idle: IdleValues
) -> MonitorSet[MarginMonitor]:
    """Return a monitor for each stopping gate among `monitors`, and for each guard limit that has a signal.

    `controller.health_checks` has the margin of a health check.
    """
    # The hold's gate on etcd's size is a search's margin already, and the plan allows its writes to come near it.
    left_out = (HEALTH_SIGNAL, _DB_SIZE_SIGNAL) if holds_need(step.params) else (HEALTH_SIGNAL,)
    gates = (
        _build_margin_monitor(monitor, "the gate", step, idle)
        for monitor in monitors
        if monitor.gate.action is GateAction.STOP and monitor.gate.signal not in left_out
    )
    trips = (_build_margin_monitor(monitor, "the guard", step, idle) for monitor in _list_trip_monitors(plan))
    margins: list[MarginMonitor] = []
    for margin in (*gates, *trips):
        gate = margin.monitor.gate
        if gate.signal == _FSYNC_SIGNAL and gate.comparison is Comparison.ABOVE:
            margins.extend(_align_fsync_margin(margin))
        else:
            margins.append(margin)
    return MonitorSet.from_monitors((*margins, *_list_search_margins(plan, step, idle)))


def _align_fsync_margin(margin: MarginMonitor) -> Iterator[MarginMonitor]:
    """Move a halfway mark to a bucket edge. Inside a bucket, it would also fire on the fsyncs below it."""
    monitor, gate = margin.monitor, margin.monitor.gate
    if gate.hold_s:
        edge_s = min((edge_s for edge_s in _FSYNC_BUCKET_EDGES_S if edge_s >= gate.limit), default=math.inf)
        # That edge may be the gate's own limit. The mean is exact, so it still shows a disk that is past halfway.
        yield replace(margin, monitor=replace(monitor, gate=replace(gate, signal=_FSYNC_MEAN_SIGNAL)))
    else:
        # One fsync over this limit stops the run. The next higher edge could leave no margin, so take the nearest.
        edge_s = min(_FSYNC_BUCKET_EDGES_S, key=lambda edge_s: abs(edge_s - gate.limit))
    yield replace(margin, monitor=replace(monitor, gate=replace(gate, limit=min(edge_s, margin.limit))))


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


def check_margins(
    margins: MonitorSet[MarginMonitor], sample: Sample
) -> tuple[MonitorSet[MarginMonitor], ReachedMargin | None]:
    """Apply a sample. Also return the margin that it reached, if any. A sustained one comes before a transient one."""
    reached: list[ReachedMargin] = []
    is_fsync = sample.signal in (_FSYNC_SIGNAL, _FSYNC_MEAN_SIGNAL)

    def update_margin(margin: MarginMonitor) -> MarginMonitor:
        monitor = apply_sample(margin.monitor, sample)
        if monitor is margin.monitor:
            return margin
        slow_scrapes = margin.slow_scrapes
        if is_fsync and monitor.bad_since_s is not None:
            slow_scrapes += 1
        if monitor.value is not None and evaluate_gate(monitor, sample.at_s) is GateState.FIRING:
            is_transient = is_fsync and slow_scrapes < MIN_SLOW_SCRAPES
            # A margin with a hold time stands for a percentile. On a quiet etcd, two fsyncs can span that time.
            if not (is_transient and monitor.gate.hold_s):
                signal = _FSYNC_SIGNAL if is_fsync else sample.signal
                reached.append(ReachedMargin(signal, _describe_margin(margin, monitor.value), is_transient))
        return MarginMonitor(monitor, margin.limit, margin.owner, slow_scrapes)

    margins, _ = margins.update_series((sample.signal, sample.source), update_margin)
    return margins, min(reversed(reached), key=lambda margin: margin.is_transient, default=None)


def _describe_margin(margin: MarginMonitor, value: float) -> str:
    gate = margin.monitor.gate
    title = SIGNAL_TITLES.get(gate.signal, gate.signal)
    consequence = f"{margin.owner} stops the run" if margin.owner else "the search ends a step"
    return (
        f"{title} on {margin.monitor.source} reached {format_signal_value(gate.signal, value)}, "
        f"and {consequence} {gate.comparison} {format_signal_value(gate.signal, margin.limit)}"
    )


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
