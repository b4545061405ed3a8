"""The fsync probe: whether the disk is fast enough for etcd."""

from collections.abc import Iterator, Mapping

from stressor.common.results import Finding, Measurement
from stressor.core.etcd_disk import (
    BUSY_COMMITS_PER_S,
    ETCD_FSYNC_P99_LIMIT_S,
    MAX_PROBE_PER_S,
    MAX_PROBE_SHARE,
    MIN_COMMITS_PER_S,
    MIN_FSYNC_COUNT,
    compute_safe_probe_rate,
    estimate_commits_per_s,
    estimate_probe_share,
    evaluate_fsync_latency,
)
from stressor.core.evidence import StepEvidence
from stressor.findings.part import NodeStepResult, format_latency, format_step_rate
from stressor.model import LoadResult, Verdict

FSYNC_LIMIT_TEXT = f"fsync p99 < {format_latency(ETCD_FSYNC_P99_LIMIT_S)}, >= {MIN_COMMITS_PER_S:g}/s"
_SLOW_DISK_ADVICE = "give etcd a dedicated SSD; more CPU or memory will not help"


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
        measured=f"fsync {tail} {format_latency(tail_s)}, {format_step_rate(per_s)}/s",
        measurements=tuple(_measure_fsyncs(step, result)),
        findings=(
            *_report_etcd_suitability(node, verdict, mean_s, f"{tail} {format_latency(tail_s)}", etcd_mean_s),
            *_report_probe_impact(metrics.get("write_iops"), etcd_mean_s),
        ),
        reason=_explain_too_few_fsyncs(node, count) if verdict is Verdict.UNKNOWN else "",
    )


def _measure_fsyncs(step: StepEvidence, result: LoadResult) -> Iterator[Measurement]:
    metrics, source = result.metrics, f"fio on {result.node}"
    count, runtime_s = round(metrics["fdatasync_count"]), metrics.get("runtime_s")
    target = step.params.get("rate_iops", MAX_PROBE_PER_S)
    expected = None
    if runtime_s is not None and isinstance(target, int):
        expected = round(target * runtime_s)
    for name in ("p50_s", "p95_s", "p99_s", "max_s"):
        if (value := metrics.get(f"fdatasync_{name}")) is not None:
            yield Measurement(f"fsync_{name}", value, source, count, expected)
    per_s = estimate_commits_per_s(metrics["fdatasync_mean_s"])
    yield Measurement("fsyncs_per_s", per_s, source, count, expected)


def _report_etcd_suitability(
    node: str, verdict: Verdict, mean_s: float, tail: str, etcd_mean_s: Mapping[str, float]
) -> Iterator[Finding]:
    """Report what the fsyncs mean for etcd. The cluster's etcd may be on another disk, so it is called storage-bound
    only if its metrics agree."""
    per_s = estimate_commits_per_s(mean_s)
    latency = f"an fsync takes {format_latency(mean_s)} on {node} ({tail})"
    commits = f"etcd can commit {format_step_rate(per_s)} sequential writes/s"
    if per_s < MIN_COMMITS_PER_S:
        slow_members = {host: member_s for host, member_s in etcd_mean_s.items() if member_s > 1 / MIN_COMMITS_PER_S}
        subject = "the control plane is" if slow_members else "an etcd on this disk would be"
        minimum = f"minimum {MIN_COMMITS_PER_S:g}, {BUSY_COMMITS_PER_S:g} for a busy cluster"
        confirmation = ", ".join(f"{format_latency(member_s)} on {host}" for host, member_s in slow_members.items())
        confirmation = f"; etcd's metrics agree: {confirmation}" if slow_members else ""
        yield Finding(
            Verdict.FAIL,
            f"{subject} storage-bound: {latency}, so {commits} ({minimum}){confirmation}",
            _SLOW_DISK_ADVICE,
            code="fsync-rate-below-minimum",
        )
    elif verdict is Verdict.FAIL:
        text = f"intermittently too slow for etcd: {latency}; the p99 limit is {format_latency(ETCD_FSYNC_P99_LIMIT_S)}"
        yield Finding(Verdict.FAIL, text, _SLOW_DISK_ADVICE, code="fsync-p99-above-limit")
    elif verdict is Verdict.PASS:
        busy = "" if per_s >= BUSY_COMMITS_PER_S else f"; a busy cluster needs {BUSY_COMMITS_PER_S:g}"
        yield Finding(Verdict.PASS, f"{latency}: {commits}{busy}", code="fsync-within-limits")


def _report_probe_impact(per_s: float | None, etcd_mean_s: Mapping[str, float]) -> Iterator[Finding]:
    """Report if the probe itself was a significant load, judging by etcd's baseline fsyncs."""
    impact = None if per_s is None else estimate_probe_share(per_s, etcd_mean_s)
    if impact is None:
        text = "the probe's impact on etcd's disk is unknown: too few baseline fsync readings"
        yield Finding(Verdict.UNKNOWN, text, "set `baseline: 10s`", code="fsync-probe-impact-unknown")
    elif impact[1] >= MAX_PROBE_SHARE:
        host, used = impact
        safe_rate = max(1, compute_safe_probe_rate(etcd_mean_s[host]))
        text = f"the probe used {used:.0%} of the fsync capacity of etcd's disk on {host}"
        advice = f"set `rate_iops: {safe_rate}`"
        yield Finding(Verdict.PASS, f"{text}, if they share a disk", advice, code="fsync-probe-intrusive")


def _explain_too_few_fsyncs(node: str, count: float) -> str:
    if count < MIN_FSYNC_COUNT:
        return f"{node}: only {count:.0f} fsyncs (minimum {MIN_FSYNC_COUNT})"
    return f"{node}: {count:.0f} fsyncs are too few to determine the p99"
