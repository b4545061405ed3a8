"""Evaluate a disk phase: whether the disk suits etcd, the I/O that pods get, and whether an etcd slowed down."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from stressor.common.results import Finding, Measurement, PhaseResult
from stressor.common.verdict import merge_verdicts
from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.validity import find_invalid_reasons
from stressor.findings import fsync
from stressor.findings.order import format_step_reasons, sort_findings
from stressor.findings.part import NodeStepResult, format_step_rate
from stressor.findings.slowed import compute_baseline_fsync_s, report_etcd_slowdowns
from stressor.model import LoadResult, Verdict

MIN_IOPS_RATIO = 0.9
"""Of the requested IOPS. Below this, the disk was the limit."""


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
    findings = dict.fromkeys([*(finding for part in parts for finding in part.findings), *slowdowns])
    verdict = merge_verdicts(
        [
            *(part.verdict for part in parts),
            *(Verdict.UNKNOWN for _ in invalid),
            *(finding.severity for finding in slowdowns),
        ]
    )
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=verdict,
        measured="; ".join(_summarize_profiles(tuple(_select_slowest(parts)))) or _describe_no_measurement(phase),
        limit=fsync.FSYNC_LIMIT_TEXT if any(part.label == "fsync" for part in parts) else "",
        bottleneck="the disk" if verdict is Verdict.FAIL else "",
        confidence=_format_confidence(parts),
        measurements=tuple(measurement for part in parts for measurement in part.measurements),
        reasons=(*format_step_reasons(invalid), *(part.reason for part in parts if part.reason)),
        findings=sort_findings(findings),
    )


def _describe_no_measurement(phase: PhaseEvidence) -> str:
    stopped = any(step.stopped for step in phase.steps)
    return "aborted before a valid measurement" if stopped else "no valid measurement"


def _evaluate_node_step(step: StepEvidence, result: LoadResult, etcd_mean_s: Mapping[str, float]) -> NodeStepResult:
    if step.params.get("profile") == "fsync":
        return fsync.evaluate_fsync_probe(step, result, etcd_mean_s)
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
        measured=f"{profile} {format_step_rate(per_s)}",
        measurements=tuple(_measure_profile(profile, direction, step, result)),
        findings=tuple(_report_low_iops(profile, per_s, target, result.node)),
        pace_per_s=None if is_disk_limited else target,
    )


def _measure_profile(profile: str, direction: str, step: StepEvidence, result: LoadResult) -> Iterator[Measurement]:
    metrics, source = result.metrics, f"fio on {result.node}"
    event = "fdatasync" if "fdatasync_count" in metrics else direction
    target, runtime_s = _get_target_iops(step), metrics.get("runtime_s")
    expected = None if target is None or runtime_s is None else round(target * runtime_s)
    count = metrics.get(f"{event}_count")
    n = None if count is None else round(count)
    speeds = {name: f"{direction}_{name}" for name in ("iops", "bytes_per_s")}
    latencies = {name: f"{event}_{name}" for name in ("p50_s", "p95_s", "p99_s", "max_s")}
    for name, metric in (speeds | latencies).items():
        if metric in metrics:
            yield Measurement(f"{profile}_{name}", metrics[metric], source, n, expected)


def _get_target_iops(step: StepEvidence) -> int | None:
    """Return the rate limit of all fio jobs in a pod together, or None if there is none."""
    pace, jobs = step.params.get("rate_iops"), step.params.get("jobs", 1)
    return pace * jobs if isinstance(pace, int) and isinstance(jobs, int) else None


def _report_low_iops(profile: str, per_s: float, target: int | None, node: str) -> Iterator[Finding]:
    if target is not None and per_s < MIN_IOPS_RATIO * target:
        text = f"{node} reached {format_step_rate(per_s)} of the requested {target} {profile} IOPS"
        yield Finding(Verdict.PASS, f"{text}: the disk is the limit", code="disk-iops-below-target")


def _summarize_profiles(parts: Sequence[NodeStepResult]) -> Iterator[str]:
    """Summarize the probe, then disk-limited profiles, then rate-limited ones."""
    yield from (part.measured for part in parts if part.label == "fsync")
    disk_limited = [part for part in parts if part.label != "fsync" and part.pace_per_s is None]
    if disk_limited:
        yield f"{', '.join(part.measured for part in disk_limited)} IOPS"
    rate_limited = [part for part in parts if part.pace_per_s is not None]
    if rate_limited:
        subject = rate_limited[0].label if len(rate_limited) == 1 else f"{len(rate_limited)} profiles"
        paces = {part.pace_per_s for part in rate_limited}
        pace = f"{rate_limited[0].pace_per_s} IOPS" if len(paces) == 1 else "rates"
        yield f"{subject} reached the requested {pace}"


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
