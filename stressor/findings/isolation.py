"""Detect whether load storage shares a disk with an etcd, from its fsyncs during write pulses on another host.

Pulses can prove sharing but never isolation: a cache, an idle hour or a gentle pulse can hide a shared disk. PASS also
needs proof from the storage system.
"""

from collections.abc import Iterator, Mapping, Sequence

from stressor.common.results import Finding, PhaseResult
from stressor.core.evidence import PhaseEvidence, SignalSeries, StepEvidence
from stressor.core.placement import Isolation
from stressor.core.pulses import FsyncTail, PulseArm, PulseResult, PulseRound
from stressor.core.pulses import evaluate_pulse_rounds as judged
from stressor.core.validity import find_invalid_reasons
from stressor.model import Verdict

FSYNC_P99_SIGNAL = "etcd_wal_fsync_p99_s"
"""With fewer than 100 fsyncs in a second, this is the bucket of the slowest."""


def evaluate_isolation_phase(phase: PhaseEvidence) -> PhaseResult:
    """FAIL if a pulse slowed an etcd. PASS if none did and all are proven isolated. Otherwise UNKNOWN. An etcd on a
    loaded host is skipped, because the host itself affects it."""
    loaded = {node for step in phase.steps for node in step.nodes}
    by_host = {
        series.source: judged(_group_into_rounds(phase, series), phase.isolation_proofs.get(series.source, ""))
        for series in phase.get_series(FSYNC_P99_SIGNAL)
        if series.source not in loaded
    }
    unproven = {h: result for h, result in by_host.items() if result.isolation is not Isolation.DISJOINT}
    reasons = tuple(f"etcd on {host}: {result.reason}" for host, result in unproven.items())
    if not by_host:
        reasons = ("no etcd is monitored on a host without load",)
    verdict, measured = _summarize_isolation(by_host)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=verdict,
        measured=measured,
        limit="no etcd is slowed by the pulses",
        bottleneck="the disk" if verdict is Verdict.FAIL else "",
        reasons=reasons,
        findings=tuple(_report_isolation(phase, by_host)),
    )


def _summarize_isolation(by_host: Mapping[str, PulseResult]) -> tuple[Verdict, str]:
    shared = [host for host, result in by_host.items() if result.isolation is Isolation.SHARED]
    if shared:
        return Verdict.FAIL, f"shared with etcd on {', '.join(shared)}"
    if by_host and all(result.isolation is Isolation.DISJOINT for result in by_host.values()):
        return Verdict.PASS, f"isolated from etcd on {', '.join(by_host)}"
    return Verdict.UNKNOWN, "unknown"


def _report_isolation(phase: PhaseEvidence, by_host: Mapping[str, PulseResult]) -> Iterator[Finding]:
    nodes = ", ".join(dict.fromkeys(node for step in phase.steps for node in step.nodes))
    for host, result in by_host.items():
        if result.isolation is Isolation.SHARED:
            text = f"shared disk: load on {nodes} and etcd on {host}: {result.reason}"
            advice = "do not run storage load there; give etcd a dedicated disk"
            yield Finding(Verdict.FAIL, text, advice, code="disk-shared-with-etcd")
        elif result.isolation is Isolation.DISJOINT:
            text = f"no pulse on {nodes} slowed etcd on {host}, and their storage is disjoint {result.reason}"
            yield Finding(Verdict.PASS, text, code="disk-isolated-from-etcd")


def _group_into_rounds(phase: PhaseEvidence, series: SignalSeries) -> Sequence[PulseRound]:
    """Group consecutive steps into rounds. A round with a missing or repeated arm is incomplete."""
    tails = [(_get_arm(step), _measure_fsync_tail(phase, series, step)) for step in phase.steps]
    size = len(PulseArm)
    return [dict(tails[begin : begin + size]) for begin in range(0, len(tails), size)]


def _get_arm(step: StepEvidence) -> PulseArm:
    return PulseArm(str(step.params.get("arm", PulseArm.REST)))


def _measure_fsync_tail(phase: PhaseEvidence, series: SignalSeries, step: StepEvidence) -> FsyncTail | None:
    """A pulse that a gate stopped still counts, because its load ran until then."""
    if step.held is None or (find_invalid_reasons(phase, step) and not step.stopped):
        return None
    slowest = [value for _, value in series.get_readings(step.held) if value]
    slow = phase.series.get(("etcd_wal_fsync_slow_count", series.source))
    slow_counts = () if slow is None else slow.get_readings(step.held)
    count = sum(round(value) for _, value in slow_counts if value)
    return FsyncTail(max(slowest), count) if slowest else None
