"""The work that Kubernetes' own programs count in their /metrics. Unlike a time, it does not depend on the machine."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.base import wire
from stressor.base.common.results import Finding, Measurement
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.histogram import check_process_restart
from stressor.engine.signals.etcd import iter_metric_lines
from stressor.measure.workloads.base.analysis import StepEvidence
from stressor.measure.workloads.base.process_costs import TITLES, ReadingPoint
from stressor.measure.workloads.base.process_counters import Program

WORK_TOPIC = "work_counters"
WORK_SOURCE = "the program's metrics"
"""It identifies a series in the history, so it names no host."""
NOT_PLANNED, LOST = "count-not-planned", "count-lost"
IDLE_FROM_S, IDLE_UNTIL_S = 25.0, 5.0
"""The idle kubelet is read this long before a fill. Most of its idle work repeats every 10 s, and the last seconds are
left to the allocation profile."""

ALLOCATED_BYTES = "go_memstats_alloc_bytes_total"
SENT_REQUESTS, SERVED_REQUESTS = "rest_client_requests_total", "apiserver_request_total"
FSYNC_TIME_S, FSYNCS = "etcd_disk_wal_fsync_duration_seconds_sum", "etcd_disk_wal_fsync_duration_seconds_count"
_START_TIME = "process_start_time_seconds"
COUNTERS: Mapping[Program, tuple[str, ...]] = {
    Program.KUBELET: (ALLOCATED_BYTES, SENT_REQUESTS),
    Program.API_SERVER: (ALLOCATED_BYTES, SERVED_REQUESTS),
    Program.ETCD: (ALLOCATED_BYTES, FSYNC_TIME_S, FSYNCS),
}


class Window(StrEnum):
    """What lies between two readings."""

    IDLE = "idle"
    LOAD = "load"


@wire.names()
@dataclass(frozen=True, slots=True)
class WorkReading:
    """The fact of one reading. `totals` are by metric, summed over its labels. `problem` says why there are none.

    `is_unavailable`: that is no accident, but follows from how the cluster or the run's identity is set up.
    """

    program: Program
    host: str
    window: Window
    point: ReadingPoint
    at_s: float
    totals: Mapping[str, float] = field(default_factory=dict)
    problem: str = ""
    remedy: str = ""
    is_unavailable: bool = False


@dataclass(frozen=True, slots=True)
class Work:
    """How fast each counter rose, summed over the hosts, and the mean time between a host's two readings."""

    rates_per_s: Mapping[str, float]
    length_s: float


@dataclass(frozen=True, slots=True)
class MissingWork:
    """Why there is no count. Only one that was planned keeps a phase from passing."""

    problem: str
    remedy: str
    is_planned: bool = True

    def build_measurement(self, name: str) -> Measurement:
        return Measurement(name, None, WORK_SOURCE, expected=None if self.is_planned else 0)

    def build_finding(self, names: Sequence[str]) -> Finding:
        subject = " and ".join(names)
        if self.is_planned:
            return Finding(Verdict.UNKNOWN, f"the run lost {subject}: {self.problem}", self.remedy, code=LOST)
        return Finding(Verdict.PASS, f"the run cannot count {subject}: {self.problem}", self.remedy, code=NOT_PLANNED)


def parse_totals(program: Program, page: bytes) -> dict[str, float]:
    """Return the program's counters that are on its /metrics page, and its start time."""
    names = (*COUNTERS[program], _START_TIME)
    totals: dict[str, float] = {}
    for name, _, value in iter_metric_lines(page, names):
        if name in names:
            totals[name] = totals.get(name, 0.0) + value
    return totals


def measure_work(step: StepEvidence, program: Program, window: Window = Window.LOAD) -> Work | MissingWork:
    """A sum without one of the hosts would be too low, so that host's problem is the result (I4)."""
    readings = [entry for entry in step.decode_facts(WORK_TOPIC, WorkReading) if entry.program is program]
    readings.sort(key=lambda entry: entry.at_s)
    hosts = sorted({entry.host for entry in readings})
    if not hosts:
        return MissingWork(f"the run recorded no counters of {TITLES[program]}", "run `stressor preflight`")
    for host in hosts:
        # Only the first reading can show that a count was never possible. Access that ends later is a loss.
        first = next(entry for entry in readings if entry.host == host)
        if first.is_unavailable:
            return MissingWork(f"{host}: {first.problem}", first.remedy, is_planned=False)
    rates_per_s, total_length_s = dict.fromkeys(COUNTERS[program], 0.0), 0.0
    for host in hosts:
        by_point = {entry.point: entry for entry in readings if entry.host == host and entry.window is window}
        if missing := _check_readings(program, host, by_point):
            return missing
        before, after = by_point[ReadingPoint.BEFORE], by_point[ReadingPoint.AFTER]
        length_s = after.at_s - before.at_s
        total_length_s += length_s
        for name in rates_per_s:
            rates_per_s[name] += (after.totals[name] - before.totals[name]) / length_s
    return Work(rates_per_s, total_length_s / len(hosts))


def _check_readings(program: Program, host: str, by_point: Mapping[ReadingPoint, WorkReading]) -> MissingWork | None:
    subject, advice = f"{TITLES[program]} on {host}", "run `stressor preflight`"
    for reading in by_point.values():
        if not reading.totals.keys() >= set(COUNTERS[program]):
            return MissingWork(f"the metrics of {subject} were not read: {reading.problem}", reading.remedy or advice)
    before, after = by_point.get(ReadingPoint.BEFORE), by_point.get(ReadingPoint.AFTER)
    if before is None or after is None or after.at_s <= before.at_s:
        return MissingWork(f"the metrics of {subject} did not arrive in time", advice)
    has_restarted = check_process_restart(before.totals.get(_START_TIME), after.totals.get(_START_TIME), subject)
    if has_restarted or any(after.totals[name] < before.totals[name] for name in COUNTERS[program]):
        advice = "check its log, and the kernel's log for an OOM kill"
        return MissingWork(f"{subject} restarted, or its counters were reset", advice)
    return None
