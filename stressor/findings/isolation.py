"""Detect whether load storage shares a disk with an etcd, from its fsyncs during write pulses on another host.

Pulses can prove sharing but never isolation: a cache, an idle hour or a gentle pulse can hide a shared disk. PASS also
needs proof from the storage system.
"""

from collections.abc import Iterator, Mapping, Sequence

from stressor.core.evidence import PhaseEvidence, Series, StepEvidence
from stressor.core.findings import Finding, PhaseResult
from stressor.core.placement import Isolation
from stressor.core.pulses import Arm, Judgement, Round, Tail
from stressor.core.pulses import judge as judged
from stressor.core.validity import flaws
from stressor.model import Verdict

SIGNAL = "etcd_wal_fsync_p99_s"
"""With fewer than 100 fsyncs in a second, this is the bucket of the slowest."""


def judge(phase: PhaseEvidence) -> PhaseResult:
    """FAIL if a pulse slowed an etcd. PASS if none did and all are proven isolated. Otherwise UNKNOWN. An etcd on a
    loaded host is skipped, because the host itself affects it."""
    loaded = {node for step in phase.steps for node in step.nodes}
    found = {
        series.source: judged(_rounds(phase, series), phase.apart.get(series.source, ""))
        for series in phase.of(SIGNAL)
        if series.source not in loaded
    }
    doubtful = {h: one for h, one in found.items() if one.isolation is not Isolation.DISJOINT}
    reasons = tuple(f"etcd on {host}: {one.why}" for host, one in doubtful.items())
    if not found:
        reasons = ("no etcd is monitored on a host without load",)
    verdict, measured = _verdict(found)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=verdict,
        measured=measured,
        limit="no etcd is slowed by the pulses",
        binds="the disk" if verdict is Verdict.FAIL else "",
        reasons=reasons,
        findings=tuple(_findings(phase, found)),
    )


def _verdict(found: Mapping[str, Judgement]) -> tuple[Verdict, str]:
    shared = [host for host, one in found.items() if one.isolation is Isolation.SHARED]
    if shared:
        return Verdict.FAIL, f"shared with etcd on {', '.join(shared)}"
    if found and all(one.isolation is Isolation.DISJOINT for one in found.values()):
        return Verdict.PASS, f"isolated from etcd on {', '.join(found)}"
    return Verdict.UNKNOWN, "unknown"


def _findings(phase: PhaseEvidence, found: Mapping[str, Judgement]) -> Iterator[Finding]:
    nodes = ", ".join(dict.fromkeys(node for step in phase.steps for node in step.nodes))
    for host, one in found.items():
        if one.isolation is Isolation.SHARED:
            text = f"shared disk: load on {nodes} and etcd on {host}: {one.why}"
            advice = "do not run storage load there; give etcd a dedicated disk"
            yield Finding(Verdict.FAIL, text, advice, code="disk-shared-with-etcd")
        elif one.isolation is Isolation.DISJOINT:
            text = f"no pulse on {nodes} slowed etcd on {host}, and their storage is disjoint {one.why}"
            yield Finding(Verdict.PASS, text, code="disk-isolated-from-etcd")


def _rounds(phase: PhaseEvidence, series: Series) -> Sequence[Round]:
    """Group consecutive steps into rounds. A round with a missing or repeated arm is incomplete."""
    tails = [(_arm(step), _tail(phase, series, step)) for step in phase.steps]
    size = len(Arm)
    return [dict(tails[begin : begin + size]) for begin in range(0, len(tails), size)]


def _arm(step: StepEvidence) -> Arm:
    return Arm(str(step.params.get("arm", Arm.REST)))


def _tail(phase: PhaseEvidence, series: Series, step: StepEvidence) -> Tail | None:
    """A pulse that a gate stopped still counts, because its load ran until then."""
    if step.held is None or (flaws(phase, step) and not step.stopped):
        return None
    slowest = [value for _, value in series.within(step.held) if value]
    slow = phase.series.get(("etcd_wal_fsync_slow_count", series.source))
    beyond = () if slow is None else slow.within(step.held)
    count = sum(round(value) for _, value in beyond if value)
    return Tail(max(slowest), count) if slowest else None
