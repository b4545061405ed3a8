"""Name the component that limited a capacity search, where the recorded signals show it.

A signal counts only if it was high in the trial that ended the search, and clearly higher than both at the confirmed
level and without load. Only etcd's disk can also limit a rate of writes by being slow all the time.
A missing reading shows nothing (I4). The result is evidence, not a proof of the cause.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from statistics import median, median_low

from stressor.base.common.request_results import RequestType
from stressor.base.common.search_results import SearchTrial, TrialOutcome, find_idle_check
from stressor.base.common.text import format_name_list
from stressor.base.objective.windows import count_requests
from stressor.engine.signals.apiserver_metrics import METRICS_PERIOD_S, THROTTLED_SIGNAL, compute_scrape_interval_s
from stressor.measure.workloads.base.analysis import (
    FSYNC_MEAN_SIGNAL,
    READYZ_LATENCY_SIGNAL,
    PhaseEvidence,
    SignalSeries,
    TimeWindow,
    describe_leader_change,
)
from stressor.measure.workloads.base.slowest_webhook import SLOWEST_WEBHOOK_TOPIC, list_slowest_webhooks

MIN_RISE = 1.5
"""Of the signal's value at the confirmed level, and of that without load."""
FINAL_SPAN_S = 10.0
"""A trial that was ended early may have been healthy until shortly before. Only this last part of it is compared."""
SATURATED_WAIT_SHARE = 0.1
"""Of the objective's time. The bound on a saturating load's backlog keeps its requests at about twice this."""
MIN_SERVER_MISSES = 3
"""Fewer misses can fall on one of three API servers by chance."""
SLOW_FSYNC_S = 0.020
"""A slower disk misses the 50 sequential writes a second that etcd's hardware guide requires of every cluster."""
MIN_FSYNC_SHARE = 0.125
"""Of the median write. A write can wait for four fsyncs: its own and the running one, on the leader and on a follower.
Below this share, even four explain less than half of its time."""
_MAX_NAMED_HOSTS = 3
_ETCD_DISK, _ETCD_LEADER = "etcd's disk (fsync)", "etcd's leader"
_CPU_PRESSURE, _MEMORY_PRESSURE, _IO_PRESSURE = "CPU pressure", "memory pressure", "I/O pressure"
_FLOW_CONTROL = "API Priority and Fairness"


@dataclass(frozen=True, slots=True)
class _Rule:
    """`signal` points to `component` from the value `high` on. `is_scraped`: it comes from an API server's
    metrics, and `min_readings` of its readings must be high."""

    component: str
    signal: str
    high: float
    is_scraped: bool = False
    min_readings: int = 1


@dataclass(frozen=True, slots=True)
class _Comparison:
    """The times at which signals are compared. `disturbances` are the trials that had one stall or one slow fsync.

    A reading of an API server's metrics covers the `scrape_interval_s` before it.
    """

    at_limit: Sequence[TimeWindow]
    references: Sequence[TimeWindow]
    disturbances: Sequence[TimeWindow]
    scrape_interval_s: float
    is_saturated: bool

    def is_scrape_of_limit(self, at_s: float) -> bool:
        return self._is_scrape_of(at_s, self.at_limit) and not self._is_scrape_of(at_s, self.disturbances)

    def _is_scrape_of(self, at_s: float, windows: Sequence[TimeWindow]) -> bool:
        return any(window.from_s <= at_s <= window.to_s + self.scrape_interval_s for window in windows)


# The fsync value is the etcd FAQ's limit for the p99. The others are our own choice, at or below the warning gates.
_RULES = (
    _Rule(_ETCD_DISK, FSYNC_MEAN_SIGNAL, 0.010),
    _Rule(_CPU_PRESSURE, "psi_cpu_some_ratio", 0.4),
    _Rule(_MEMORY_PRESSURE, "psi_memory_full_ratio", 0.1),
    _Rule(_IO_PRESSURE, "psi_io_full_ratio", 0.2),
    _Rule(f"{_FLOW_CONTROL} (429 responses)", THROTTLED_SIGNAL, 5.0, is_scraped=True),
)
_COMPONENTS_BY_MARGIN_SIGNAL = {
    "etcd_wal_fsync_p99_s": _ETCD_DISK,
    "etcd_wal_fsync_slow_count": _ETCD_DISK,
    "etcd_has_leader": _ETCD_LEADER,
    "etcd_leader_changes_count": _ETCD_LEADER,
    "psi_memory_full_ratio": _MEMORY_PRESSURE,
    "psi_io_full_ratio": _IO_PRESSURE,
}


@dataclass(frozen=True, slots=True)
class LimitingComponent:
    """`names` is empty if the signals show no component."""

    names: tuple[str, ...] = ()
    includes_etcd: bool = False
    advice: str = ""
    """What to do if even the lowest level was too much, where a kind of load knows better than "check it"."""
    etcd_fsync_s: float | None = None


def find_limiting_component(
    phase: PhaseEvidence, limit: SearchTrial | None, confirmed: SearchTrial | None, *, is_write_rate: bool = False
) -> LimitingComponent:
    """Name every component that the signals show in the trial `limit`.

    `confirmed` is a trial at the answer's level. Without one, `limit` is compared only with the idle cluster.
    """
    if limit is None or not _is_at_limit(limit):
        return LimitingComponent()
    tries = _list_conclusive_tries(phase, limit)
    comparison = _build_comparison(phase, tries, confirmed)
    relevant_hosts = _list_relevant_hosts(phase, limit)
    hosts_by_component: dict[str, list[str]] = {}
    for trial in tries:
        if component := _COMPONENTS_BY_MARGIN_SIGNAL.get(trial.margin_signal):
            hosts_by_component[component] = []
    if describe_leader_change(phase, TimeWindow(limit.from_s, limit.to_s)):
        hosts_by_component[_ETCD_LEADER] = []
    for rule in (*_RULES, _build_queue_rule(phase, comparison)):
        for series in phase.get_series(rule.signal):
            is_relevant = series.source in relevant_hosts or not rule.signal.startswith("psi_")
            if rule.component == _ETCD_DISK and phase.etcd_members:
                is_relevant = series.source in phase.etcd_members  # No write waits for a bystander's etcd.
            if is_relevant and _has_risen(rule, series, comparison):
                hosts_by_component.setdefault(rule.component, []).append(series.source)
    for webhook in _list_slowed_webhooks(phase, comparison):
        hosts_by_component[f"the admission webhook {webhook}"] = []
    if limit in tries and (server := _find_only_failing_server(phase, limit)):
        hosts_by_component["the API server"] = [server]
    fsyncs_s = _measure_fsyncs(phase, _get_limit_window(phase, limit))
    # Pressure rises with any load. Every other component explains the limit better than a disk that did not change.
    is_unexplained = hosts_by_component.keys() <= {_CPU_PRESSURE, _IO_PRESSURE}
    if is_write_rate and is_unexplained and _is_disk_always_slow(phase, fsyncs_s):
        hosts_by_component = {_ETCD_DISK: [], **hosts_by_component}
    fsync_s = max(fsyncs_s.values(), default=None) if _ETCD_DISK in hosts_by_component else None
    includes_etcd = _ETCD_DISK in hosts_by_component or _ETCD_LEADER in hosts_by_component
    return LimitingComponent(tuple(_describe_components(hosts_by_component)), includes_etcd, etcd_fsync_s=fsync_s)


def _measure_fsyncs(phase: PhaseEvidence, window: TimeWindow) -> dict[str, float]:
    """Return the median of each member's mean fsync times, which one slow fsync does not move."""
    fsyncs_s = {}
    for series in phase.get_series(FSYNC_MEAN_SIGNAL):
        if series.source in phase.etcd_members and (values := series.get_values(window)):
            fsyncs_s[series.source] = median_low(values)
    return fsyncs_s


def _is_disk_always_slow(phase: PhaseEvidence, at_limit_s: dict[str, float]) -> bool:
    """Return whether every quorum has a member whose fsyncs are slow, and a large part of a write's time.

    The write is that of the idle cluster: at the limit, its time is mostly the queue of the load.
    """
    idle = find_idle_check(phase.trials)
    if idle is None or idle.p50_s is None or not phase.has_probe_writes or not phase.etcd_members:
        return False
    slow_members = 0
    for member, idle_s in _measure_fsyncs(phase, TimeWindow(idle.from_s, idle.to_s)).items():
        is_slow = member in at_limit_s and min(idle_s, at_limit_s[member]) > SLOW_FSYNC_S
        if is_slow and idle_s >= MIN_FSYNC_SHARE * idle.p50_s:
            slow_members += 1
    return slow_members >= len(phase.etcd_members) / 2


def _is_at_limit(trial: SearchTrial) -> bool:
    return trial.outcome in (TrialOutcome.MISSED, TrialOutcome.MARGIN) or (trial.is_good and trial.is_saturated)


def list_limit_tries(phase: PhaseEvidence, limit: SearchTrial) -> list[SearchTrial]:
    """Return the tries that fell short at the limit's level, and those at higher levels that reached its margin.

    A search lowers its level after a margin, so a margin that returns does so at another level.
    """
    tries = []
    for trial in phase.trials:
        is_same_signal = (trial.margin_signal, trial.failed_service) == (limit.margin_signal, limit.failed_service)
        is_same_margin = is_same_signal and trial.outcome is limit.outcome is TrialOutcome.MARGIN
        has_fallen_short = bool(trial.shortfall) or not trial.is_good
        if trial.is_pace_suspected and trial is not limit:
            continue
        if (trial.level == limit.level and has_fallen_short) or (trial.level > limit.level and is_same_margin):
            tries.append(trial)
    return tries


def _list_conclusive_tries(phase: PhaseEvidence, limit: SearchTrial) -> list[SearchTrial]:
    """Return the tries that can show a cause. A stall or a slow fsync must have come again."""
    tries = [trial for trial in list_limit_tries(phase, limit) if _is_at_limit(trial)]
    if sustained := [trial for trial in tries if not trial.is_transient]:
        return sustained
    alike = [trial for trial in tries if trial.margin_signal == limit.margin_signal]
    return alike if len(alike) > 1 else []


def _build_comparison(phase: PhaseEvidence, tries: Sequence[SearchTrial], confirmed: SearchTrial | None) -> _Comparison:
    disturbed = [trial for trial in phase.trials if trial.is_transient and trial not in tries]
    period_s = max((series.period_s for series in phase.get_series(THROTTLED_SIGNAL)), default=METRICS_PERIOD_S)
    return _Comparison(
        at_limit=[_get_limit_window(phase, trial) for trial in tries],
        references=_list_reference_windows(phase, confirmed),
        disturbances=[TimeWindow(trial.from_s, trial.to_s) for trial in disturbed],
        scrape_interval_s=compute_scrape_interval_s(period_s),
        is_saturated=any(trial.is_saturated for trial in tries),
    )


def _build_queue_rule(phase: PhaseEvidence, comparison: _Comparison) -> _Rule:
    """Any slow component fills the queues, so they count only if the wait alone takes much of a request's time."""
    component, signal = f"{_FLOW_CONTROL} (queues)", "apiserver_queue_wait_p99_s"
    within_s = phase.objective.within_s
    if comparison.is_saturated:
        # A stall that is too short for a miss can raise one p99 this far.
        return _Rule(component, signal, SATURATED_WAIT_SHARE * within_s, is_scraped=True, min_readings=2)
    return _Rule(component, signal, within_s / 2, is_scraped=True)


def _describe_components(hosts_by_component: dict[str, list[str]]) -> Iterator[str]:
    for component, hosts in hosts_by_component.items():
        yield f"{component} on {format_name_list(sorted(hosts), _MAX_NAMED_HOSTS)}" if hosts else component


def _get_limit_window(phase: PhaseEvidence, limit: SearchTrial) -> TimeWindow:
    is_cut_short = any(step.index == limit.step and step.is_cut_short for step in phase.steps)
    from_s = max(limit.from_s, limit.to_s - FINAL_SPAN_S) if is_cut_short else limit.from_s
    return TimeWindow(from_s, limit.to_s)


def _list_reference_windows(phase: PhaseEvidence, confirmed: SearchTrial | None) -> list[TimeWindow]:
    """Return the times to compare with. There are none if the idle cluster's check is missing."""
    idle_check = find_idle_check(phase.trials)
    if idle_check is None:
        return []
    trials = [idle_check] if confirmed is None else [idle_check, confirmed]
    return [TimeWindow(trial.from_s, trial.to_s) for trial in trials]


def _list_relevant_hosts(phase: PhaseEvidence, limit: SearchTrial) -> set[str]:
    """Pressure on a loaded worker can explain why the load missed its own limits, but not why the probe missed."""
    hosts: set[str] = set()
    for signal in (FSYNC_MEAN_SIGNAL, READYZ_LATENCY_SIGNAL):
        hosts.update(series.source for series in phase.get_series(signal))
    if not limit.missed:
        hosts.update(phase.steps[0].nodes)
    return hosts


def _has_risen(rule: _Rule, series: SignalSeries, comparison: _Comparison) -> bool:
    value = _measure_at_limit(rule, series, comparison)
    if value is None or value < rule.high or not comparison.references:
        return False
    for window in comparison.references:
        reference = _measure_reference(rule, series, window, comparison)
        if reference is None or value < MIN_RISE * reference:
            return False
    return True


def _measure_at_limit(rule: _Rule, series: SignalSeries, comparison: _Comparison) -> float | None:
    if not rule.is_scraped:
        values = series.get_values(*comparison.at_limit)
        return median(values) if values else None
    # The highest readings count, because a short trial shares the others with the trials around it.
    values = []
    for at_s, value in zip(series.at_s, series.values, strict=True):
        if value is not None and comparison.is_scrape_of_limit(at_s):
            values.append(value)
    return sorted(values)[-rule.min_readings] if len(values) >= rule.min_readings else None


def _measure_reference(rule: _Rule, series: SignalSeries, window: TimeWindow, comparison: _Comparison) -> float | None:
    values = []
    for at_s, value in series.get_readings(window):
        # The confirmation follows the limit's trial, so its first scrape may cover that too.
        if value is not None and not (rule.is_scraped and comparison.is_scrape_of_limit(at_s)):
            values.append(value)
    if not values:
        return None
    # A confirmation just below saturation fills its backlog at times, so its highest reading is no contrast.
    return max(values) if rule.is_scraped and not comparison.is_saturated else median(values)


def _list_slowed_webhooks(phase: PhaseEvidence, comparison: _Comparison) -> list[str]:
    """Return the names of the admission webhooks whose calls became slow on an API server."""
    # A quarter, because a trial ends soon after writes take half of the objective's time, and a scrape covers more.
    share = SATURATED_WAIT_SHARE if comparison.is_saturated else 0.25
    rule = _Rule("", SLOWEST_WEBHOOK_TOPIC, share * phase.objective.within_s, is_scraped=True)
    all_records = list_slowest_webhooks(phase)
    names = set()
    for server in {record.server for record in all_records}:
        records = [record for record in all_records if record.server == server]
        times_s, means_s = [record.at_s for record in records], [record.mean_s for record in records]
        series = SignalSeries(rule.signal, server, comparison.scrape_interval_s, times_s, means_s)
        if _has_risen(rule, series, comparison):
            at_limit = [record for record in records if comparison.is_scrape_of_limit(record.at_s)]
            names.add(max(at_limit, key=lambda record: record.mean_s).name)
    return sorted(names)


def _find_only_failing_server(phase: PhaseEvidence, limit: SearchTrial) -> str:
    """Return the API server that missed while all others were measured, and were far from missing. Otherwise ""."""
    others = {window.server for window in phase.probe} - {limit.server}
    if limit.missed < MIN_SERVER_MISSES or not others:
        return ""
    judged = RequestType.WRITES if phase.has_probe_writes else RequestType.READS
    for server in others:
        windows = [window for window in phase.probe if window.server == server]
        requests = count_requests(server, windows, [(limit.from_s, limit.to_s)], judged, phase.objective)
        is_fast = requests.p99_s is not None and requests.p99_s <= phase.objective.within_s / 4
        if requests.missed or requests.unknown or not is_fast:
            return ""
    return limit.server
