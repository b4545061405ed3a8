"""Could an etcd live on this disk? The probe's fsyncs, and how many writes a second they allow."""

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

LIMIT = f"fsync p99 < {span(P99_LIMIT_S)}, >= {LEAST_PER_S:g} a second"
_ADVICE = "an SSD for etcd alone; neither CPU nor memory mends this"


def probed(step: StepEvidence, result: LoadResult, own_mean_s: Mapping[str, float]) -> Part:
    """The probe on one node. `own_mean_s`: the mean fsync of each etcd before it, by its host."""
    found, node = result.metrics, result.node
    mean_s, p95_s = found.get("fdatasync_mean_s"), found.get("fdatasync_p95_s")
    max_s, count = found.get("fdatasync_max_s"), found.get("fdatasync_count", 0.0)
    if not mean_s or p95_s is None or max_s is None:
        return Part("fsync", Verdict.UNKNOWN, 0.0, "", (), (), f"{node}: no latencies of fsyncs")
    verdict = fit(count, mean_s, p95_s, found.get("fdatasync_p99_s"), max_s)
    per_s = commits_per_s(mean_s)
    tail = "p99" if "fdatasync_p99_s" in found else "p95"
    tail_s = found[f"fdatasync_{tail}_s"]
    return Part(
        what="fsync",
        verdict=verdict,
        per_s=per_s,
        measured=f"fsync {tail} {span(tail_s)}, {rate(per_s)} a second",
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
    """What the fsyncs mean for an etcd. That the cluster's own is bound by them is said only where
    its own counters agree: it may live on another disk."""
    per_s = commits_per_s(mean_s)
    so = f"an fsync takes {span(mean_s)} on {node} ({tail})"
    commits = f"etcd commits {rate(per_s)} writes a second one after the other"
    if per_s < LEAST_PER_S:
        own = {host: own_s for host, own_s in own_mean_s.items() if own_s > 1 / LEAST_PER_S}
        who = "the control plane is" if own else "an etcd on this disk would be"
        least = f"{LEAST_PER_S:g} are the least, {BUSY_PER_S:g} for a busy cluster"
        agree = ", ".join(f"{span(own_s)} on {host}" for host, own_s in own.items())
        agree = f"; etcd's own counters agree: {agree}" if own else ""
        yield Finding(Verdict.FAIL, f"{who} storage-bound: {so}, so {commits}; {least}{agree}", _ADVICE)
    elif verdict is Verdict.FAIL:
        text = f"too slow for an etcd now and then: {so}; its p99 is to stay below"
        yield Finding(Verdict.FAIL, f"{text} {span(P99_LIMIT_S)}", _ADVICE)
    elif verdict is Verdict.PASS:
        busy = "" if per_s >= BUSY_PER_S else f"; a busy cluster wants {BUSY_PER_S:g}"
        yield Finding(Verdict.PASS, f"{so}: {commits}{busy}")


def _intrusion(per_s: float | None, own_mean_s: Mapping[str, float]) -> Iterator[Finding]:
    """Whether the probe was a load itself, by what etcd's own counters said before it."""
    taken = None if per_s is None else share(per_s, own_mean_s)
    if taken is None:
        text = "how much of etcd's disk the probe took is unknown: etcd said too little before it"
        yield Finding(Verdict.UNKNOWN, text, "baseline: 10s")
    elif taken[1] >= MOST_SHARE:
        host, part = taken
        gentle = max(1, gentle_per_s(own_mean_s[host]))
        text = f"the probe took {part:.0%} of the fsyncs that the disk of the etcd on {host} can do"
        yield Finding(Verdict.PASS, f"{text}, if it is the same", f"rate_iops: {gentle}")


def _why(node: str, count: float) -> str:
    if count < LEAST_COUNT:
        return f"{node}: {count:.0f} fsyncs are too few, {LEAST_COUNT} are needed"
    return f"{node}: {count:.0f} fsyncs are too few to tell whether one in a hundred is slow"
