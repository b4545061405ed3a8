"""Evaluate an etcd write phase: throughput by the criteria of `etcdctl check perf`, database growth and API
readiness."""

from collections.abc import Iterator, Sequence

from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.validity import flaws, leaders
from stressor.core.verdict import merge
from stressor.core.write_capacity import (
    LEAST_RATIO,
    LOADS,
    MOST_SLOWEST_S,
    Measured,
    by_gateway,
    load_of,
    shortfalls,
)
from stressor.findings import etcd_room
from stressor.findings.order import step_reasons, worst_first
from stressor.findings.readiness import Readiness, readiness
from stressor.formatting import format_duration
from stressor.model import Verdict

SLOW_FLUSH_S = 0.010
"""The etcd FAQ wants the fsync p99 below this. A mean above it means that the disk limits all writes."""
_NOT_DISK = "not the disk"
_OWN = "own client over the JSON gateway, SSH hop included, load "


def judge(phase: PhaseEvidence) -> PhaseResult:
    """PASS if etcd sustained the smallest load in every step, and no API server was out of service.

    Missing a larger load is informational. A step stopped for slow fsyncs is a FAIL even without a measurement.
    """
    void = {step.index: flaws(phase, step, seen=not by_gateway(step.params)) for step in phase.steps}
    tries = [(step, _measured(step)) for step in phase.steps if not void[step.index]]
    ready = readiness(phase)
    stalled = tuple(_stalled(phase))
    smallest = _smallest([found for _, found in tries])
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge((_carried(smallest), ready.verdict, *(one.severity for one in stalled))),
        measured=", ".join((_told([found for _, found in tries]) or "no valid step", *_out(ready))),
        limit=_limit(smallest),
        binds=_binds(phase, [step for step, found in tries if shortfalls(found)]),
        confidence=f"{len(tries)} of {len(phase.steps)} steps valid",
        figures=(*_figures(tries), *etcd_room.figures(phase), *ready.figures),
        reasons=(*step_reasons(void), *ready.reasons),
        findings=worst_first((*stalled, *_findings(phase, tries, ready.findings))),
    )


def _measured(step: StepEvidence) -> Measured:
    metrics = step.results[0].metrics if step.results else {}
    return Measured.of(load_of(step.params), metrics)


def _smallest(found: Sequence[Measured]) -> list[Measured]:
    """Return all measurements of the smallest load."""
    least = min((one.asked_per_s for one in found), default=0)
    return [one for one in found if one.asked_per_s == least]


def _carried(found: Sequence[Measured]) -> Verdict:
    return merge(Verdict.FAIL if shortfalls(one) else Verdict.PASS for one in found)


def _out(ready: Readiness) -> Iterator[str]:
    if ready.verdict is Verdict.FAIL:
        span = "until the end" if ready.out_s is None else f"for {ready.out_s:.0f} s"
        yield f"API not ready {span}"


def _told(found: Sequence[Measured]) -> str:
    """Format the lowest rate of each load."""
    lowest: dict[int, float] = {}
    for one in found:
        rate = one.writes_per_s
        if rate is not None:
            lowest[one.asked_per_s] = min(rate, lowest.get(one.asked_per_s, rate))
    return ", ".join(f"{rate:.0f} of {asked} writes/s ({rate / asked:.0%})" for asked, rate in sorted(lowest.items()))


def _limit(found: Sequence[Measured]) -> str:
    if not found:
        return "API ready"
    rate = f"{LEAST_RATIO:.0%} of {found[0].asked_per_s} writes/s"
    return f"{rate}, none above {MOST_SLOWEST_S:g} s, API ready"


def _binds(phase: PhaseEvidence, short: Sequence[StepEvidence]) -> str:
    """Name the leader's disk if its fsyncs were slow in the steps that fell short."""
    flushes = [(host, mean_s) for step in short for host, mean_s in _flushes(phase, step)]
    if not flushes:
        return ""
    host, mean_s = max(flushes, key=lambda one: one[1])
    if mean_s < SLOW_FLUSH_S:
        return f"{_NOT_DISK}: fsync takes {format_duration(mean_s)} on {host}"
    return f"etcd's disk: fsync takes {format_duration(mean_s)} on {host}"


def _flushes(phase: PhaseEvidence, step: StepEvidence) -> Iterator[tuple[str, float]]:
    """Yield the mean WAL fsync time of each leader."""
    if step.held is None:
        return
    leading = leaders(phase, step.held)
    # A bystander may lead a different etcd cluster.
    leading = leading & etcd_room.members(step) or leading
    for one in phase.of("etcd_wal_fsync_mean_s"):
        known = [value for _, value in one.within(step.held) if value is not None]
        if known and one.source in leading:
            yield one.source, sum(known) / len(known)


def _stalled(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report steps that were stopped while fsyncs exceeded the safety gate."""
    for step in phase.steps:
        if not step.stopped or step.held is None:
            continue
        slow = phase.of("etcd_wal_fsync_slow_count")
        hosts = [one.source for one in slow if any(v for _, v in one.within(step.held))]
        if hosts:
            yield Finding(
                Verdict.FAIL,
                f"{_measured(step).asked_per_s} writes/s had to be stopped: etcd fsyncs took "
                f"longer than half the election timeout on {', '.join(sorted(hosts))}",
                "give etcd a dedicated SSD: the next burst of writes may cause a loss of quorum",
                code="etcd-fsync-stalled",
            )


def _figures(tries: Sequence[tuple[StepEvidence, Measured]]) -> Iterator[Figure]:
    for step, found in tries:
        by = _OWN if by_gateway(step.params) else "etcdctl check perf --load="
        source = f"{by}{found.load}, step {step.index}"
        rate = found.writes_per_s
        high = None if rate is None else rate + 1
        yield Figure("etcd_writes_per_s", rate, source, low=rate, high=high)
        yield Figure("etcd_write_slowest_s", found.slowest_s, source)
        yield Figure("etcd_write_stddev_s", found.stddev_s, source)


def _findings(
    phase: PhaseEvidence,
    tries: Sequence[tuple[StepEvidence, Measured]],
    ready: Sequence[Finding],
) -> Iterator[Finding]:
    least = min((found.asked_per_s for _, found in tries), default=0)
    for step, found in tries:
        lines = shortfalls(found)
        if lines:
            severity = Verdict.FAIL if found.asked_per_s == least else Verdict.PASS
            text = f"etcd did not sustain {found.asked_per_s} writes/s: {'; '.join(lines)}"
            yield Finding(severity, text, _advice(found, _binds(phase, [step])), code="etcd-write-rate-not-sustained")
    yield from ready
    yield from _own_client([step for step, _ in tries if by_gateway(step.params)])
    yield from etcd_room.findings(phase)


def _own_client(steps: Sequence[StepEvidence]) -> Iterator[Finding]:
    """Report that the built-in client was used, and the latency that its SSH hop adds."""
    if not steps:
        return
    text = "written by stressor's built-in client over etcd's JSON gateway, not by etcdctl: "
    text += "each latency includes the SSH hop"
    timed = [one.metrics for step in steps for one in step.results if "hop_mean_s" in one.metrics]
    if timed:
        mean_s, most_s = (max(one[n] for one in timed) for n in ("hop_mean_s", "hop_slowest_s"))
        text += f", which took {format_duration(mean_s)} on average and {format_duration(most_s)} at most"
    yield Finding(Verdict.PASS, text, code="etcd-gateway-client-used")


def _advice(found: Measured, binds: str) -> str:
    if found.asked_per_s == LOADS["s"].writes_per_s:
        other = "check the members' CPU, the network between them, and occasional slow fsyncs"
        remedy = other if binds.startswith(_NOT_DISK) else "give etcd a dedicated SSD"
        return f"this is the minimum that the etcd project recommends: {remedy}"
    return "keep the cluster below the size that this load represents"
