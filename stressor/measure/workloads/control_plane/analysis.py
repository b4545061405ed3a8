"""Evaluate an etcd write phase: throughput by the criteria of `etcdctl check perf`, database growth and API
readiness."""

from collections.abc import Iterator, Mapping, Sequence

from stressor.base.common.results import Capacity, Finding, Measurement, PhaseResult
from stressor.base.common.series_names import format_step_source
from stressor.base.common.units import format_duration
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller.rate_limit import PERF_LOADS, get_load_name, is_gateway_client
from stressor.measure.workloads.base.analysis import (
    FSYNC_MEAN_SIGNAL,
    PhaseEvidence,
    StepEvidence,
    find_etcd_leaders,
    find_invalid_reasons,
    format_step_reasons,
    sort_findings,
)
from stressor.measure.workloads.base.metric import HIGHER, LOWER, OTHER, TIME, Metric
from stressor.measure.workloads.base.readiness import WRITE_MEDIAN, ApiReadiness, evaluate_readiness
from stressor.measure.workloads.base.requests import describe_first_outage
from stressor.measure.workloads.control_plane.spec import (
    MAX_WRITE_LATENCY_S,
    MIN_THROUGHPUT_RATIO,
    DbGrowth,
    DbSize,
    WritePerf,
    compute_db_growth,
    describe_missed_limits,
)

# What the load leaves in etcd: database space that needs defragmentation, and keys not confirmed deleted.

DB_BEFORE_TOPIC, DB_AFTER_TOPIC = "etcd_db_before", "etcd_db_after"
DB_RECLAIMED_TOPIC, KEYS_TOPIC = "etcd_db_given_back", "etcd_keys"
"""Fact topics: each member's database size before a step, after it and after defragmentation; remaining keys."""
MIN_RECLAIMABLE_BYTES = 2**20
"""Reclaiming less is not worth pausing a member."""
_RECLAIM_COMMANDS = ("compact", "defrag")
_MIB = 2**20
WRITE_RATE = Metric("etcd_writes_per_s", LOWER, TIME, decides=True)
WRITE_STDDEV = Metric("etcd_write_stddev_s", HIGHER, TIME, decides=True)
DB_BEFORE, DB_AFTER = Metric("etcd_db_before_bytes", HIGHER, OTHER), Metric("etcd_db_after_bytes", HIGHER, OTHER)
DB_RECLAIMED = Metric("etcd_db_given_back_bytes", HIGHER, OTHER)
METRICS = (WRITE_RATE, WRITE_STDDEV, WRITE_MEDIAN, DB_BEFORE, DB_AFTER, DB_RECLAIMED)


def count_leftover_keys(step: StepEvidence) -> int | None:
    """Return the number of the step's keys that remain in etcd, or None if unknown."""
    count = step.get_first_fact(KEYS_TOPIC).get("left")
    return count if isinstance(count, int) else None


def measure_db_growth(phase: PhaseEvidence) -> Iterator[Measurement]:
    """Yield the database sizes of the member that grew most over the phase."""
    growth = _find_largest_growth(phase)
    if growth is None:
        return
    source = f"etcd on {growth.member}"
    defragmented = _get_defragmented_size(phase, growth.member)
    yield Measurement(DB_BEFORE.name, float(growth.before_bytes), source)
    yield Measurement(DB_AFTER.name, float(growth.after_bytes), source)
    yield Measurement(DB_RECLAIMED.name, None if defragmented is None else growth.after_bytes - defragmented, source)


def report_etcd_leftovers(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report leftover keys and database growth."""
    if any(_has_load_started(step) and count_leftover_keys(step) != 0 for step in phase.steps):
        run = _get_name_for_command(phase, "run")
        text = f"keys written by the load may remain in etcd under /stressor/{run}/"
        yield Finding(Verdict.UNKNOWN, text, f"stressor cleanup --run {run}", code="etcd-keys-left-behind")
    growth = _find_largest_growth(phase)
    if growth is not None and growth.reclaimable_bytes >= MIN_RECLAIMABLE_BYTES:
        yield _report_db_growth(phase, growth)


def _has_load_started(step: StepEvidence) -> bool:
    """Guards cannot see the built-in client's writes, so other evidence is used for it."""
    if not is_gateway_client(step.params):
        return bool(step.seen)
    return step.held is not None or bool(step.get_facts(DB_BEFORE_TOPIC))


def _report_db_growth(phase: PhaseEvidence, growth: DbGrowth) -> Finding:
    size_range = f"from {_format_mib(growth.before_bytes)} to {_format_mib(growth.after_bytes)} MiB"
    defragmented = _get_defragmented_size(phase, growth.member)
    if defragmented is not None:
        text = f"etcd's database grew {size_range}; after defragmentation it is {_format_mib(defragmented)} MiB"
        return Finding(Verdict.PASS, text, code="etcd-db-defragmented")
    reclaimable = f"about {_format_mib(growth.reclaimable_bytes)} MiB per member can be reclaimed"
    name = _get_name_for_command(phase, "cluster")
    commands = (f"`stressor etcd {command} --cluster {name} --confirm {name}`" for command in _RECLAIM_COMMANDS)
    text = f"etcd's database grew {size_range} and will not shrink automatically: {reclaimable}"
    return Finding(Verdict.PASS, text, ", then ".join(commands), code="etcd-db-grown")


def _format_mib(size_bytes: int) -> str:
    """Keep one decimal below 10 MiB, so that 0.4 is not shown as 0."""
    size = size_bytes / _MIB
    return f"{size:.1f}" if size < 10 else f"{size:.0f}"


def _find_largest_growth(phase: PhaseEvidence) -> DbGrowth | None:
    before = next((size for step in phase.steps if (size := _read_db_sizes(step, DB_BEFORE_TOPIC))), ())
    after = next((size for step in reversed(phase.steps) if (size := _read_db_sizes(step, DB_AFTER_TOPIC))), ())
    return max(compute_db_growth(before, after), default=None, key=lambda growth: growth.reclaimable_bytes)


def _get_defragmented_size(phase: PhaseEvidence, member: str) -> int | None:
    sizes = (size for step in phase.steps for size in _read_db_sizes(step, DB_RECLAIMED_TOPIC))
    return next((size.size_bytes for size in sizes if size.member == member), None)


def list_loaded_members(step: StepEvidence) -> frozenset[str]:
    """Return the members of the loaded etcd that answered before the load."""
    return frozenset(size.member for size in _read_db_sizes(step, DB_BEFORE_TOPIC))


def _read_db_sizes(step: StepEvidence, topic: str) -> tuple[DbSize, ...]:
    rows = step.get_first_fact(topic).get("members")
    sizes = (_parse_db_size(row) for row in (rows if isinstance(rows, Sequence) else ()))
    return tuple(size for size in sizes if size is not None)


def _parse_db_size(row: object) -> DbSize | None:
    size = row.get("size_bytes") if isinstance(row, Mapping) else None
    if not isinstance(row, Mapping) or not isinstance(size, int):
        return None
    used = row.get("in_use_bytes")
    return DbSize(str(row.get("member")), size, used if isinstance(used, int) else None)


def _get_name_for_command(phase: PhaseEvidence, key: str) -> str:
    """Return the cluster or run name for a command, or an upper-case placeholder."""
    facts = (data for step in phase.steps for data in step.get_facts(DB_BEFORE_TOPIC))
    return str(next((data.get(key) for data in facts), key.upper()))


# The verdict of the phase.

SLOW_MEAN_FSYNC_S = 0.010
"""The etcd FAQ wants the fsync p99 below this. A mean above it means that the disk limits all writes."""
_GATEWAY_SOURCE = "own client over the JSON gateway, SSH hop included, load "


def evaluate_control_plane_phase(phase: PhaseEvidence) -> PhaseResult:
    """PASS if etcd sustained the smallest load in every step, and no API server was out of service.

    Missing a larger load is informational. A step stopped for slow fsyncs is a FAIL even without a measurement.
    """
    invalid = {
        step.index: find_invalid_reasons(phase, step, guard_visible=not is_gateway_client(step.params))
        for step in phase.steps
    }
    valid_steps = [(step, _read_write_perf(step)) for step in phase.steps if not invalid[step.index]]
    ready = evaluate_readiness(phase)
    stalled = tuple(_report_stalls(phase))
    perfs = [perf for _, perf in valid_steps]
    smallest = [perf for perf in perfs if perf.target_per_s == min(other.target_per_s for other in perfs)]
    throughput = merge_verdicts(Verdict.FAIL if describe_missed_limits(perf) else Verdict.PASS for perf in smallest)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge_verdicts((throughput, ready.verdict, *(finding.severity for finding in stalled))),
        measured=", ".join((_format_rates(perfs) or "no valid step", *_describe_outage(ready))),
        limit=_format_limit(smallest),
        bottleneck=_find_bottleneck(phase, [step for step, perf in valid_steps if describe_missed_limits(perf)]),
        confidence=f"{len(valid_steps)} of {len(phase.steps)} steps valid",
        measurements=(*_measure_writes(valid_steps), *measure_db_growth(phase), *ready.measurements),
        reasons=(*format_step_reasons(invalid), *ready.reasons),
        findings=sort_findings((*stalled, *_collect_findings(phase, valid_steps, ready.findings))),
        capacity=None if describe_first_outage(phase, phase.steps) else _find_capacity(perfs),
    )


def _find_capacity(perfs: Sequence[WritePerf]) -> Capacity | None:
    """A load is carried if it and all smaller ones met the limits in every step."""
    missed = min(filter(describe_missed_limits, perfs), key=lambda perf: perf.target_per_s, default=None)
    exceeded = None if missed is None else missed.target_per_s
    sustained = [perf for perf in perfs if perf.writes_per_s and (exceeded is None or perf.target_per_s < exceeded)]
    best = max(sustained, key=lambda perf: (perf.target_per_s, -(perf.writes_per_s or 0.0)), default=None)
    if best is None and missed is None:
        return None
    limited_by = "" if missed is None else "; ".join(describe_missed_limits(missed))
    carried = None if best is None else best.writes_per_s
    return Capacity("etcd writes", "writes/s", "for the cluster", carried, exceeded, limited_by=limited_by)


def _read_write_perf(step: StepEvidence) -> WritePerf:
    metrics = step.results[0].metrics if step.results else {}
    return WritePerf.from_metrics(get_load_name(step.params), metrics)


def _describe_outage(ready: ApiReadiness) -> Iterator[str]:
    if ready.verdict is Verdict.FAIL:
        duration = "until the end" if ready.outage_s is None else f"for {ready.outage_s:.0f} s"
        yield f"API not ready {duration}"


def _format_rates(perfs: Sequence[WritePerf]) -> str:
    """Format the lowest rate of each load."""
    lowest: dict[int, float] = {}
    for perf in perfs:
        rate = perf.writes_per_s
        if rate is not None:
            lowest[perf.target_per_s] = min(rate, lowest.get(perf.target_per_s, rate))
    return ", ".join(
        f"{rate:.0f} of {target} writes/s ({rate / target:.0%})" for target, rate in sorted(lowest.items())
    )


def _format_limit(perfs: Sequence[WritePerf]) -> str:
    if not perfs:
        return "API ready"
    rate = f"{MIN_THROUGHPUT_RATIO:.0%} of {perfs[0].target_per_s} writes/s"
    return f"{rate}, none above {MAX_WRITE_LATENCY_S:g} s, API ready"


def _find_bottleneck(phase: PhaseEvidence, failed_steps: Sequence[StepEvidence]) -> str:
    """Name the leader's disk if its fsyncs were slow in the steps that fell short."""
    slowest = _find_slowest_leader_fsync(phase, failed_steps)
    if slowest is None:
        return ""
    host, mean_s = slowest
    cause = "not the disk" if mean_s < SLOW_MEAN_FSYNC_S else "etcd's disk"
    return f"{cause}: fsync takes {format_duration(mean_s)} on {host}"


def _find_slowest_leader_fsync(phase: PhaseEvidence, steps: Sequence[StepEvidence]) -> tuple[str, float] | None:
    """Return the leader with the highest mean WAL fsync time in these steps, and that time; None if it is unknown."""
    fsyncs: list[tuple[str, float]] = []
    for step in steps:
        fsyncs.extend(_list_leader_fsyncs(phase, step))
    if not fsyncs:
        return None
    return max(fsyncs, key=lambda entry: entry[1])


def _list_leader_fsyncs(phase: PhaseEvidence, step: StepEvidence) -> Iterator[tuple[str, float]]:
    """Yield the mean WAL fsync time of each leader."""
    if step.held is None:
        return
    leading = find_etcd_leaders(phase, step.held)
    # A bystander may lead a different etcd cluster.
    leading = leading & list_loaded_members(step) or leading
    for series in phase.get_series(FSYNC_MEAN_SIGNAL):
        values = series.get_values(step.held)
        if values and series.source in leading:
            yield series.source, sum(values) / len(values)


def _report_stalls(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report steps that were stopped while fsyncs exceeded the safety gate."""
    for step in phase.steps:
        if not step.stopped or step.held is None:
            continue
        slow = phase.get_series("etcd_wal_fsync_slow_count")
        hosts = [series.source for series in slow if any(series.get_values(step.held))]
        if hosts:
            yield Finding(
                Verdict.FAIL,
                f"{_read_write_perf(step).target_per_s} writes/s had to be stopped: etcd fsyncs took "
                f"longer than half the election timeout on {', '.join(sorted(hosts))}",
                "give etcd a dedicated SSD: the next burst of writes may cause a loss of quorum",
                code="etcd-fsync-stalled",
            )


def _measure_writes(valid_steps: Sequence[tuple[StepEvidence, WritePerf]]) -> Iterator[Measurement]:
    for step, perf in valid_steps:
        client = _GATEWAY_SOURCE if is_gateway_client(step.params) else "etcdctl check perf --load="
        source = format_step_source(f"{client}{perf.load}", step.index)
        rate = perf.writes_per_s
        high = None if rate is None else rate + 1
        yield Measurement(WRITE_RATE.name, rate, source, low=rate, high=high)
        yield Measurement("etcd_write_slowest_s", perf.slowest_s, source)
        yield Measurement(WRITE_STDDEV.name, perf.stddev_s, source)


def _collect_findings(
    phase: PhaseEvidence, valid_steps: Sequence[tuple[StepEvidence, WritePerf]], ready: Sequence[Finding]
) -> Iterator[Finding]:
    smallest = min((perf.target_per_s for _, perf in valid_steps), default=0)
    for step, perf in valid_steps:
        lines = describe_missed_limits(perf)
        if lines:
            severity = Verdict.FAIL if perf.target_per_s == smallest else Verdict.PASS
            text = f"etcd did not sustain {perf.target_per_s} writes/s: {'; '.join(lines)}"
            slowest = _find_slowest_leader_fsync(phase, [step])
            is_disk_fast = slowest is not None and slowest[1] < SLOW_MEAN_FSYNC_S
            advice = _choose_advice(perf, is_disk_fast=is_disk_fast)
            code = "etcd-write-rate-not-sustained" if severity is Verdict.FAIL else "etcd-write-rate-limit-found"
            yield Finding(severity, text, advice, code=code)
    yield from ready
    yield from _report_gateway_client([step for step, _ in valid_steps if is_gateway_client(step.params)])
    yield from report_etcd_leftovers(phase)


def _report_gateway_client(steps: Sequence[StepEvidence]) -> Iterator[Finding]:
    """Report that the built-in client was used, and the latency that its SSH hop adds."""
    if not steps:
        return
    text = "written by stressor's built-in client over etcd's JSON gateway, not by etcdctl: "
    text += "each latency includes the SSH hop"
    timed = [entry.metrics for step in steps for entry in step.results if "hop_mean_s" in entry.metrics]
    if timed:
        mean_s, slowest_s = (max(entry[n] for entry in timed) for n in ("hop_mean_s", "hop_slowest_s"))
        text += f", which took {format_duration(mean_s)} on average and {format_duration(slowest_s)} at most"
    yield Finding(Verdict.PASS, text, code="etcd-gateway-client-used")


def _choose_advice(perf: WritePerf, *, is_disk_fast: bool) -> str:
    if perf.target_per_s == PERF_LOADS["s"].writes_per_s:
        other = "check the members' CPU, the network between them, and occasional slow fsyncs"
        remedy = other if is_disk_fast else "give etcd a dedicated SSD"
        return f"this is the minimum that the etcd project recommends: {remedy}"
    return "keep the cluster below the size that this load represents"
