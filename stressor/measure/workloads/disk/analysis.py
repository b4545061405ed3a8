"""Evaluate a disk phase: whether the disk suits etcd, the I/O that pods get, and whether an etcd slowed down."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from math import comb
from statistics import median

from stressor.base.common.codes import Code
from stressor.base.common.results import Capacity, Finding, Measurement, PhaseResult
from stressor.base.common.units import format_duration, format_number
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.stats.inference import ALPHA
from stressor.measure.workloads.base import disk_job
from stressor.measure.workloads.base.analysis import (
    FSYNC_MEAN_SIGNAL,
    PhaseEvidence,
    SignalSeries,
    StepEvidence,
    TimeWindow,
    find_invalid_reasons,
    format_step_reasons,
    sort_findings,
)
from stressor.measure.workloads.base.disk_job import (
    BUSY_COMMITS_PER_S,
    MAX_PROBE_PER_S,
    MAX_PROBE_SHARE,
    MIN_COMMITS_PER_S,
    MIN_FSYNC_COUNT,
    compute_safe_probe_rate,
    estimate_commits_per_s,
    estimate_probe_share,
    evaluate_fsync_latency,
)
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence, describe_short_span
from stressor.measure.workloads.base.metric import HIGHER, LOWER, PERCENTILE, TIME, Metric
from stressor.measure.workloads.base.requests import describe_first_outage
from stressor.measure.workloads.base.spec import ETCD_FSYNC_P99_LIMIT_S, parse_int_param
from stressor.measure.workloads.base.written_objective import apply_objective, check_objective

FSYNC_LIMIT_TEXT = f"fsync p99 < {format_duration(ETCD_FSYNC_P99_LIMIT_S)}, >= {MIN_COMMITS_PER_S:g}/s"
_SLOW_DISK_ADVICE = "give etcd a dedicated SSD; more CPU or memory will not help"
FSYNC_RATE = Metric("fsyncs_per_s", LOWER, TIME, decides=True)
SPEEDS = {
    "iops": Metric("{profile}_iops", LOWER, TIME, decides=True),
    "bytes_per_s": Metric("{profile}_bytes_per_s", LOWER, TIME),
}
LATENCIES = {
    "p50_s": Metric("{profile}_p50_s", HIGHER, PERCENTILE, decides=True),
    "p95_s": Metric("{profile}_p95_s", HIGHER, PERCENTILE),
    "p99_s": Metric("{profile}_p99_s", HIGHER, PERCENTILE, decides=True),
    "max_s": Metric("{profile}_max_s", HIGHER, TIME),
}
"""Both are by the end of the name in fio's result."""
METRICS = (FSYNC_RATE, *SPEEDS.values(), *LATENCIES.values())


@dataclass(frozen=True, slots=True)
class NodeStepResult:
    """The evaluation of one step on one node. Among those with the same `label`, the scorecard shows the lowest
    `per_s`.

    `reason` explains UNKNOWN. `rate_limit_per_s` is a limit that was reached, so the disk can do more; None if the
    disk was the limit.
    """

    label: str
    verdict: Verdict
    per_s: float
    measured: str
    measurements: tuple[Measurement, ...]
    findings: tuple[Finding, ...] = ()
    reason: str = ""
    rate_limit_per_s: int | None = None


def _format_rate(per_s: float) -> str:
    """Format a rate to two significant digits: `23`, `1900`, `0.8`."""
    return format_number(per_s, 2) if per_s < 10 else f"{float(f'{per_s:.2g}'):.0f}"


def evaluate_fsync_probe(step: StepEvidence, result: LoadResult, etcd_mean_s: Mapping[str, float]) -> NodeStepResult:
    """Evaluate the probe on one node. `etcd_mean_s` has each etcd's baseline mean fsync, by host."""
    metrics, node = result.metrics, result.node
    mean_s, p95_s = metrics.get("fdatasync_mean_s"), metrics.get("fdatasync_p95_s")
    max_s, count = metrics.get("fdatasync_max_s"), metrics.get("fdatasync_count", 0.0)
    if not mean_s or p95_s is None or max_s is None:
        return NodeStepResult("fsync", Verdict.UNKNOWN, 0.0, "", (), (), f"{node}: no fsync latencies")
    verdict = evaluate_fsync_latency(count, mean_s, p95_s, metrics.get("fdatasync_p99_s"), max_s)
    per_s = estimate_commits_per_s(mean_s)
    tail = "p99" if "fdatasync_p99_s" in metrics else "p95"
    tail_s = metrics[f"fdatasync_{tail}_s"]
    return NodeStepResult(
        label="fsync",
        verdict=verdict,
        per_s=per_s,
        measured=f"fsync {tail} {format_duration(tail_s)}, {_format_rate(per_s)}/s",
        measurements=tuple(_measure_fsyncs(step, result)),
        findings=(
            *_report_etcd_suitability(node, verdict, mean_s, f"{tail} {format_duration(tail_s)}", etcd_mean_s),
            *_report_probe_impact(metrics.get("write_iops"), etcd_mean_s),
        ),
        reason=_explain_too_few_fsyncs(node, count) if verdict is Verdict.UNKNOWN else "",
    )


def _measure_fsyncs(step: StepEvidence, result: LoadResult) -> Iterator[Measurement]:
    metrics, source = result.metrics, f"fio on {result.node}"
    count, runtime_s = round(metrics["fdatasync_count"]), metrics.get("runtime_s")
    target = step.params.get("rate_iops", MAX_PROBE_PER_S)
    expected = round(target * runtime_s) if runtime_s is not None and isinstance(target, int) else None
    for name, metric in LATENCIES.items():
        if (value := metrics.get(f"fdatasync_{name}")) is not None:
            yield Measurement(metric.name.format(profile="fsync"), value, source, count, expected)
    per_s = estimate_commits_per_s(metrics["fdatasync_mean_s"])
    yield Measurement(FSYNC_RATE.name, per_s, source, count, expected)


def _report_etcd_suitability(
    node: str, verdict: Verdict, mean_s: float, tail: str, etcd_mean_s: Mapping[str, float]
) -> Iterator[Finding]:
    """Report what the fsyncs mean for etcd. The cluster's etcd may be on another disk, so it is called storage-bound
    only if its metrics agree."""
    per_s = estimate_commits_per_s(mean_s)
    latency = f"an fsync takes {format_duration(mean_s)} on {node} ({tail})"
    commits = f"etcd can commit {_format_rate(per_s)} sequential writes/s"
    if per_s < MIN_COMMITS_PER_S:
        slow_members = {host: member_s for host, member_s in etcd_mean_s.items() if member_s > 1 / MIN_COMMITS_PER_S}
        subject = "the control plane is" if slow_members else "an etcd on this disk would be"
        minimum = f"minimum {MIN_COMMITS_PER_S:g}, {BUSY_COMMITS_PER_S:g} for a busy cluster"
        confirmation = ", ".join(f"{format_duration(member_s)} on {host}" for host, member_s in slow_members.items())
        confirmation = f"; etcd's metrics agree: {confirmation}" if slow_members else ""
        yield Finding(
            Verdict.FAIL,
            f"{subject} storage-bound: {latency}, so {commits} ({minimum}){confirmation}",
            _SLOW_DISK_ADVICE,
            code=Code.FSYNC_RATE_BELOW_MINIMUM,
        )
    elif verdict is Verdict.FAIL:
        text = (
            f"intermittently too slow for etcd: {latency}; the p99 limit is {format_duration(ETCD_FSYNC_P99_LIMIT_S)}"
        )
        yield Finding(Verdict.FAIL, text, _SLOW_DISK_ADVICE, code=Code.FSYNC_P99_ABOVE_LIMIT)
    elif verdict is Verdict.PASS:
        busy = "" if per_s >= BUSY_COMMITS_PER_S else f"; a busy cluster needs {BUSY_COMMITS_PER_S:g}"
        yield Finding(Verdict.PASS, f"{latency}: {commits}{busy}", code="fsync-within-limits")


def _report_probe_impact(per_s: float | None, etcd_mean_s: Mapping[str, float]) -> Iterator[Finding]:
    """Report if the probe itself was a significant load, judging by etcd's baseline fsyncs."""
    impact = None if per_s is None else estimate_probe_share(per_s, etcd_mean_s)
    if impact is None:
        text = "the probe's impact on etcd's disk is unknown: too few baseline fsync readings"
        advice = "check that etcd's metrics can be read, with at least 10s of idle time before the phase"
        yield Finding(Verdict.PASS, text, advice, code=Code.FSYNC_PROBE_IMPACT_UNKNOWN)
    elif impact[1] >= MAX_PROBE_SHARE:
        host, used = impact
        safe_rate = max(1, compute_safe_probe_rate(etcd_mean_s[host]))
        text = f"the probe used {used:.0%} of the fsync capacity of etcd's disk on {host}"
        advice = f"lower the rate to {safe_rate} IOPS"
        settings = (f"params.rate_iops={safe_rate}",)
        yield Finding(
            Verdict.PASS, f"{text}, if they share a disk", advice, code="fsync-probe-intrusive", settings=settings
        )


def _explain_too_few_fsyncs(node: str, count: float) -> str:
    if count < MIN_FSYNC_COUNT:
        return f"{node}: only {count:.0f} fsyncs (minimum {MIN_FSYNC_COUNT})"
    return f"{node}: {count:.0f} fsyncs are too few to determine the p99"


# etcd's fsyncs under load, compared with the idle time around it. This does not establish the cause: there is no
# randomisation and no sham, and CPU work alone has slowed fsyncs 3.6 times. The `isolation` workload does.

MIN_SLOWDOWN = 2.0
"""The same as for isolation pulses."""
MIN_READINGS = 3
"""Both idle and under load, at one per second: a single long fsync is not a slowdown."""


@dataclass(frozen=True, slots=True)
class _FsyncComparison:
    """One etcd's fsync readings while idle and during one step."""

    host: str
    step: StepEvidence
    idle_s: Sequence[float]
    loaded_s: Sequence[float]

    @property
    def slowdown(self) -> float:
        return median(self.loaded_s) / median(self.idle_s)

    @property
    def p_value(self) -> float:
        """The probability that as many of the slowest readings fall in the step by chance. Adjacent readings are
        correlated, so this is a filter, not a proof."""
        loaded, longest_s = len(self.loaded_s), max(self.idle_s)
        beyond = sum(value_s > longest_s for value_s in self.loaded_s)
        return comb(loaded, beyond) / comb(loaded + len(self.idle_s), beyond)


def compute_baseline_fsync_s(phase: PhaseEvidence) -> Mapping[str, float]:
    """Return each etcd's median of per-second mean fsyncs before the load, where there are enough readings."""
    by_host = {
        series.source: _get_positive_values(series, phase.before) for series in phase.get_series(FSYNC_MEAN_SIGNAL)
    }
    return {host: median(values) for host, values in by_host.items() if len(values) >= MIN_READINGS}


def report_etcd_slowdowns(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report the worst step of each etcd whose fsyncs slowed significantly (5 %, Bonferroni-corrected). Stopped steps
    count too, because a slowdown is what stops them."""
    pairs = list(_iter_comparisons(phase))
    worst: dict[str, _FsyncComparison] = {}
    for comparison in sorted(pairs, key=lambda pair: pair.slowdown):
        if comparison.slowdown >= MIN_SLOWDOWN and comparison.p_value * len(pairs) <= ALPHA:
            worst[comparison.host] = comparison
    yield from map(_build_slowdown_finding, worst.values())


def _iter_comparisons(phase: PhaseEvidence) -> Iterator[_FsyncComparison]:
    """Skip etcds with too few readings, and steps whose load no guard saw."""
    for series in phase.get_series(FSYNC_MEAN_SIGNAL):
        idle_s = _get_positive_values(series, phase.before) + _get_positive_values(series, phase.after)
        for step in phase.steps:
            loaded_s = _get_positive_values(series, step.held) if any(step.seen.values()) else []
            if min(len(idle_s), len(loaded_s)) >= MIN_READINGS:
                yield _FsyncComparison(series.source, step, idle_s, loaded_s)


def _get_positive_values(series: SignalSeries, window: TimeWindow | None) -> list[float]:
    return [value for value in series.get_values(window) if value]


def _build_slowdown_finding(comparison: _FsyncComparison) -> Finding:
    latencies = (
        f"{format_duration(median(comparison.idle_s))} idle, {format_duration(median(comparison.loaded_s))} under load"
    )
    return Finding(
        Verdict.UNKNOWN,
        f"fsyncs of etcd on {comparison.host} took {comparison.slowdown:.1f} times as long during "
        f"step {comparison.step.index} ({latencies}): it shares the load's disk, or other work was running",
        "run the `isolation` suite to find out; until then, keep storage load away from this etcd",
        code=Code.ETCD_FSYNC_SLOWED,
    )


# The phase, and the profiles other than the probe.

MIN_IOPS_RATIO = 0.9
"""Of the requested IOPS. Below this, the disk was the limit."""


def is_paced_sync(params: Mapping[str, object]) -> bool:
    """Return whether these are synced writes at a set rate. Only they must meet a written `objective`."""
    return "rate_iops" in params and params.get("profile", disk_job.DEFAULTS["profile"]) == disk_job.DiskProfile.SYNC


def evaluate_disk_phase(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate each step on each node. FAIL if the fsync probe finds a disk too slow for etcd. UNKNOWN if a step is
    invalid or an etcd slowed down by a multiple."""
    invalid = {step.index: reasons for step in phase.steps if (reasons := find_invalid_reasons(phase, step))}
    etcd_mean_s = compute_baseline_fsync_s(phase)
    parts = [
        _evaluate_node_step(step, result, etcd_mean_s)
        for step in phase.steps
        for result in step.results
        if step.index not in invalid
    ]
    slowdowns = tuple(report_etcd_slowdowns(phase))
    is_judged = phase.is_objective_written and not phase.ramp and all(is_paced_sync(s.params) for s in phase.steps)
    if is_judged:
        # The objective says whether the slowdown did harm. It remains a fix, as in a search.
        slowdowns = tuple(replace(finding, severity=Verdict.PASS) for finding in slowdowns)
    findings = dict.fromkeys([*(finding for part in parts for finding in part.findings), *slowdowns])
    if phase.workers_only and not phase.get_series(FSYNC_MEAN_SIGNAL):
        # No baseline would help: there is no etcd to read.
        findings = dict.fromkeys(finding for finding in findings if finding.code != Code.FSYNC_PROBE_IMPACT_UNKNOWN)
    verdict = merge_verdicts(
        [
            *(part.verdict for part in parts),
            *(Verdict.UNKNOWN for _ in invalid),
            *(finding.severity for finding in slowdowns),
        ]
    )
    evaluated = PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=verdict,
        measured="; ".join(_summarize_profiles(tuple(_select_slowest(parts)))) or _describe_no_measurement(phase),
        limit=FSYNC_LIMIT_TEXT if any(part.label == "fsync" for part in parts) else "",
        bottleneck="the disk" if verdict is Verdict.FAIL else "",
        confidence=_format_confidence(parts),
        measurements=tuple(measurement for part in parts for measurement in part.measurements),
        reasons=(*format_step_reasons(invalid), *(part.reason for part in parts if part.reason)),
        findings=sort_findings(findings),
        capacity=None
        if verdict is Verdict.UNKNOWN or describe_first_outage(phase, phase.steps)
        else _find_capacity(tuple(_select_slowest(parts))),
    )
    if not is_judged:
        return evaluated
    check = check_objective(phase, "disk load")
    if check.failures or check.gaps:
        evaluated = replace(evaluated, capacity=None)
    return apply_objective(evaluated, check)


def _find_capacity(slowest: Sequence[NodeStepResult]) -> Capacity | None:
    """Return the slowest node's sequential fsyncs, or without the probe the IOPS of its slowest profile."""
    if probe := next((part for part in slowest if part.label == "fsync"), None):
        return Capacity("disk", "fsyncs/s", "in sequence", probe.per_s, None)
    part = min(slowest, key=lambda entry: entry.per_s, default=None)
    if part is None:
        return None
    return Capacity("disk", "IOPS", f"per pod, profile {part.label}", part.per_s, None, paced_at=part.rate_limit_per_s)


def _describe_no_measurement(phase: PhaseEvidence) -> str:
    stopped = any(step.stopped for step in phase.steps)
    return "aborted before a valid measurement" if stopped else "no valid measurement"


def _evaluate_node_step(step: StepEvidence, result: LoadResult, etcd_mean_s: Mapping[str, float]) -> NodeStepResult:
    if step.params.get("profile") == "fsync":
        return evaluate_fsync_probe(step, result, etcd_mean_s)
    return _evaluate_profile(str(step.params.get("profile", "sync")), step, result)


def _evaluate_profile(profile: str, step: StepEvidence, result: LoadResult) -> NodeStepResult:
    """These profiles have no limit, so any measurement passes."""
    metrics = result.metrics
    direction = "read" if "read_iops" in metrics else "write"
    per_s, target = metrics.get(f"{direction}_iops"), _get_target_iops(step)
    if per_s is None:
        reason = f"{result.node}: fio reported no metrics for {profile}"
        return NodeStepResult(profile, Verdict.UNKNOWN, 0.0, "", (), (), reason)
    is_disk_limited = target is None or per_s < MIN_IOPS_RATIO * target
    return NodeStepResult(
        label=profile,
        verdict=Verdict.PASS,
        per_s=per_s,
        measured=f"{profile} {_format_rate(per_s)}",
        measurements=tuple(_measure_profile(profile, direction, step, result)),
        findings=tuple(_report_low_iops(profile, per_s, target, result.node)),
        rate_limit_per_s=None if is_disk_limited else target,
    )


def _measure_profile(profile: str, direction: str, step: StepEvidence, result: LoadResult) -> Iterator[Measurement]:
    metrics, source = result.metrics, f"fio on {result.node}"
    event = "fdatasync" if "fdatasync_count" in metrics else direction
    target, runtime_s = _get_target_iops(step), metrics.get("runtime_s")
    expected = None if target is None or runtime_s is None else round(target * runtime_s)
    count = metrics.get(f"{event}_count")
    n = None if count is None else round(count)
    speeds = {f"{direction}_{name}": metric for name, metric in SPEEDS.items()}
    latencies = {f"{event}_{name}": metric for name, metric in LATENCIES.items()}
    for key, metric in (speeds | latencies).items():
        if key in metrics:
            yield Measurement(metric.name.format(profile=profile), metrics[key], source, n, expected)


def _get_target_iops(step: StepEvidence) -> int | None:
    """Return the rate limit of all fio jobs in a pod together, or None if there is none."""
    pace, jobs = step.params.get("rate_iops"), step.params.get("jobs", 1)
    return pace * jobs if isinstance(pace, int) and isinstance(jobs, int) else None


def _report_low_iops(profile: str, per_s: float, target: int | None, node: str) -> Iterator[Finding]:
    if target is not None and per_s < MIN_IOPS_RATIO * target:
        text = f"{node} reached {_format_rate(per_s)} of the requested {target} {profile} IOPS"
        yield Finding(Verdict.PASS, f"{text}: the disk is the limit", code=Code.DISK_IOPS_BELOW_TARGET)


def _summarize_profiles(parts: Sequence[NodeStepResult]) -> Iterator[str]:
    """Summarize the probe, then disk-limited profiles, then rate-limited ones."""
    yield from (part.measured for part in parts if part.label == "fsync")
    disk_limited = [part for part in parts if part.label != "fsync" and part.rate_limit_per_s is None]
    if disk_limited:
        yield f"{', '.join(part.measured for part in disk_limited)} IOPS"
    rate_limited = [part for part in parts if part.rate_limit_per_s is not None]
    if rate_limited:
        subject = rate_limited[0].label if len(rate_limited) == 1 else f"{len(rate_limited)} profiles"
        paces = {part.rate_limit_per_s for part in rate_limited}
        pace = f"{rate_limited[0].rate_limit_per_s} IOPS" if len(paces) == 1 else "the requested rates"
        yield f"{subject} paced at {pace}"


def _select_slowest(parts: Iterable[NodeStepResult]) -> Iterable[NodeStepResult]:
    """Return the slowest result of each profile, in order of appearance."""
    by_label: dict[str, NodeStepResult] = {}
    for part in parts:
        if part.measured and (part.label not in by_label or part.per_s < by_label[part.label].per_s):
            by_label[part.label] = part
    return by_label.values()


def _format_confidence(parts: Iterable[NodeStepResult]) -> str:
    """Format the number of fsyncs behind the probe's verdict."""
    counts = [part.measurements[0].n for part in parts if part.label == "fsync" and part.measurements]
    return f"{min(n or 0 for n in counts)} fsyncs" if counts else ""


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    """fio also counts the fsyncs of the warm-up."""
    phase = planned.phase
    for params in planned.list_step_params():
        if params.get("profile") == disk_job.DiskProfile.FSYNC:
            rate_per_s = parse_int_param(params.get("rate_iops", disk_job.MAX_PROBE_PER_S))
            needed_s = math.ceil(disk_job.MIN_FSYNC_COUNT / rate_per_s) - phase.warm_up_s
            yield from describe_short_span(planned, "hold", phase.hold_s, needed_s, "fsyncs")
