"""The fsync probe: whether the disk is fast enough for etcd."""

from collections.abc import Iterator, Mapping

from stressor.core.etcd_disk import (
    BUSY_PER_S,
    LEAST_COUNT,
    LEAST_PER_S,
    MOST_SHARE,
    P99_LIMIT_S,
    PROBE_MOST_PER_S,
    commits_per_s,
    fit,
    gentle_per_s,
    share,
)
from stressor.core.evidence import StepEvidence
from stressor.core.findings import Figure, Finding
from stressor.findings.part import Part, rate, span
from stressor.model import LoadResult, Verdict

LIMIT = f"fsync p99 < {span(P99_LIMIT_S)}, >= {LEAST_PER_S:g}/s"
_ADVICE = "give etcd a dedicated SSD; more CPU or memory will not help"


def probed(step: StepEvidence, result: LoadResult, own_mean_s: Mapping[str, float]) -> Part:
    """Evaluate the probe on one node. `etcd_mean_s` has each etcd's baseline mean fsync, by host."""
    found, node = result.metrics, result.node
    mean_s, p95_s = found.get("fdatasync_mean_s"), found.get("fdatasync_p95_s")
    max_s, count = found.get("fdatasync_max_s"), found.get("fdatasync_count", 0.0)
    if not mean_s or p95_s is None or max_s is None:
        return Part("fsync", Verdict.UNKNOWN, 0.0, "", (), (), f"{node}: no fsync latencies")
    verdict = fit(count, mean_s, p95_s, found.get("fdatasync_p99_s"), max_s)
    per_s = commits_per_s(mean_s)
    tail = "p99" if "fdatasync_p99_s" in found else "p95"
    tail_s = found[f"fdatasync_{tail}_s"]
    return Part(
        what="fsync",
        verdict=verdict,
        per_s=per_s,
        measured=f"fsync {tail} {span(tail_s)}, {rate(per_s)}/s",
        figures=tuple(_figures(step, result)),
        findings=(
            *_prediction(node, verdict, mean_s, f"{tail} {span(tail_s)}", own_mean_s),
            *_intrusion(found.get("write_iops"), own_mean_s),
        ),
        why=_why(node, count) if verdict is Verdict.UNKNOWN else "",
    )


def _figures(step: StepEvidence, result: LoadResult) -> Iterator[Figure]:
    found, source = result.metrics, f"fio on {result.node}"
    count, runtime_s = round(found["fdatasync_count"]), found.get("runtime_s")
    asked = step.params.get("rate_iops", PROBE_MOST_PER_S)
    expected = None
    if runtime_s is not None and isinstance(asked, int):
        expected = round(asked * runtime_s)
    for name in ("p50_s", "p95_s", "p99_s", "max_s"):
        if (value := found.get(f"fdatasync_{name}")) is not None:
            yield Figure(f"fsync_{name}", value, source, count, expected)
    per_s = commits_per_s(found["fdatasync_mean_s"])
    yield Figure("fsyncs_per_s", per_s, source, count, expected)


def _prediction(
    node: str, verdict: Verdict, mean_s: float, tail: str, own_mean_s: Mapping[str, float]
) -> Iterator[Finding]:
    """Report what the fsyncs mean for etcd. The cluster's etcd may be on another disk, so it is called storage-bound
    only if its metrics agree."""
    per_s = commits_per_s(mean_s)
    so = f"an fsync takes {span(mean_s)} on {node} ({tail})"
    commits = f"etcd can commit {rate(per_s)} sequential writes/s"
    if per_s < LEAST_PER_S:
        own = {host: own_s for host, own_s in own_mean_s.items() if own_s > 1 / LEAST_PER_S}
        who = "the control plane is" if own else "an etcd on this disk would be"
        least = f"minimum {LEAST_PER_S:g}, {BUSY_PER_S:g} for a busy cluster"
        agree = ", ".join(f"{span(own_s)} on {host}" for host, own_s in own.items())
        agree = f"; etcd's metrics agree: {agree}" if own else ""
        yield Finding(
            Verdict.FAIL,
            f"{who} storage-bound: {so}, so {commits} ({least}){agree}",
            _ADVICE,
            code="fsync-rate-below-minimum",
        )
    elif verdict is Verdict.FAIL:
        text = f"intermittently too slow for etcd: {so}; the p99 limit is {span(P99_LIMIT_S)}"
        yield Finding(Verdict.FAIL, text, _ADVICE, code="fsync-p99-above-limit")
    elif verdict is Verdict.PASS:
        busy = "" if per_s >= BUSY_PER_S else f"; a busy cluster needs {BUSY_PER_S:g}"
        yield Finding(Verdict.PASS, f"{so}: {commits}{busy}", code="fsync-within-limits")


def _intrusion(per_s: float | None, own_mean_s: Mapping[str, float]) -> Iterator[Finding]:
    """Report if the probe itself was a significant load, judging by etcd's baseline fsyncs."""
    taken = None if per_s is None else share(per_s, own_mean_s)
    if taken is None:
        text = "the probe's impact on etcd's disk is unknown: too few baseline fsync readings"
        yield Finding(Verdict.UNKNOWN, text, "set `baseline: 10s`", code="fsync-probe-impact-unknown")
    elif taken[1] >= MOST_SHARE:
        host, part = taken
        gentle = max(1, gentle_per_s(own_mean_s[host]))
        text = f"the probe used {part:.0%} of the fsync capacity of etcd's disk on {host}"
        advice = f"set `rate_iops: {gentle}`"
        yield Finding(Verdict.PASS, f"{text}, if they share a disk", advice, code="fsync-probe-intrusive")


def _why(node: str, count: float) -> str:
    if count < LEAST_COUNT:
        return f"{node}: only {count:.0f} fsyncs (minimum {LEAST_COUNT})"
    return f"{node}: {count:.0f} fsyncs are too few to determine the p99"
