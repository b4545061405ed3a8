"""Detect whether load storage shares a disk with an etcd, from its fsyncs during write pulses on another host.

Pulses can prove sharing but never isolation: a cache, an idle hour or a gentle pulse can hide a shared disk. PASS also
needs proof from the storage system.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, PhaseResult
from stressor.base.model.outcomes import Verdict
from stressor.base.stats.inference import ALPHA, PairedRatio, compare_pairs, count_pairs_needed
from stressor.measure.workloads.base.analysis import PhaseEvidence, SignalSeries, StepEvidence, find_invalid_reasons
from stressor.safety.storage.isolation import Isolation, IsolationVerdict

# Each round has a pulse, a sham (the same CPU work without writes) and a rest, in random order. In tests, pulses made
# the median fsync faster and CPU work alone made the tail 3.6 times slower. So tails are compared, and a pulse must
# also stand out from the sham.

MIN_ROUNDS = count_pairs_needed(2 * ALPHA)
MIN_EFFECT_RATIO = 2.0
"""The slowdown of the tail that counts as an effect. etcd's buckets are no finer."""


class PulseArm(StrEnum):
    REST = "rest"
    SHAM = "sham"
    PULSE = "pulse"


@dataclass(frozen=True, slots=True)
class FsyncTail:
    """etcd's fsyncs during an arm: the bucket bound of the slowest, and how many exceeded the stop limit."""

    slowest_s: float
    over_limit_count: int = 0


PulseRound = Mapping[PulseArm, FsyncTail | None]
"""None: unknown, or the arm did not run correctly."""


def evaluate_pulse_rounds(rounds: Sequence[PulseRound], proof: str = "") -> IsolationVerdict:
    """Decide isolation. DISJOINT needs `proof` from the storage system, enough complete rounds, and no fsync over the
    limit during a pulse."""
    pulses = _test_pulse_effect(rounds)
    if pulses.isolation is Isolation.SHARED:
        return pulses
    slow = (pulse.over_limit_count for arms in rounds if (pulse := arms.get(PulseArm.PULSE)))
    if count := sum(slow):
        reason = f"{count} etcd fsyncs exceeded the limit during a pulse"
        return IsolationVerdict(Isolation.UNKNOWN, reason)
    complete = sum(all(arms.get(arm) for arm in PulseArm) for arms in rounds)
    if proof and complete >= MIN_ROUNDS:
        return IsolationVerdict(Isolation.DISJOINT, proof)
    return pulses


def _test_pulse_effect(rounds: Sequence[PulseRound]) -> IsolationVerdict:
    """Return SHARED or UNKNOWN from the pulses alone."""
    sham, rest = _compare_pulse_with(rounds, PulseArm.SHAM), _compare_pulse_with(rounds, PulseArm.REST)
    if sham is None or rest is None or min(sham.pairs, rest.pairs) < MIN_ROUNDS:
        complete = min(0 if ratio is None else ratio.pairs for ratio in (sham, rest))
        reason = f"only {complete} complete rounds of pulses (minimum {MIN_ROUNDS})"
        return IsolationVerdict(Isolation.UNKNOWN, reason)
    if _is_significant(sham) and _is_significant(rest):
        reason = f"pulses made etcd's fsyncs {sham.ratio:.1f} times slower than CPU work alone"
        return IsolationVerdict(Isolation.SHARED, f"{reason} (p = {sham.p_higher:.2g})")
    if _is_significant(rest):
        reason = "CPU work alone also slows etcd's fsyncs, so the effect of the writes is unclear"
        return IsolationVerdict(Isolation.UNKNOWN, reason)
    return IsolationVerdict(Isolation.UNKNOWN, "pulses did not slow etcd, which does not prove separate disks")


def _compare_pulse_with(rounds: Sequence[PulseRound], arm: PulseArm) -> PairedRatio | None:
    pairs = ((arms.get(PulseArm.PULSE), arms.get(arm)) for arms in rounds)
    return compare_pairs([(pulse.slowest_s, other.slowest_s) for pulse, other in pairs if pulse and other])


def _is_significant(ratio: PairedRatio) -> bool:
    return ratio.ratio >= MIN_EFFECT_RATIO and ratio.p_higher <= ALPHA


FSYNC_P99_SIGNAL = "etcd_wal_fsync_p99_s"
"""With fewer than 100 fsyncs in a second, this is the bucket of the slowest."""


def evaluate_isolation_phase(phase: PhaseEvidence) -> PhaseResult:
    """FAIL if a pulse slowed an etcd. PASS if none did and all are proven isolated. Otherwise UNKNOWN. An etcd on a
    loaded host is skipped, because the host itself affects it."""
    loaded = {node for step in phase.steps for node in step.nodes}
    by_host = {
        series.source: evaluate_pulse_rounds(
            _group_into_rounds(phase, series), phase.isolation_proofs.get(series.source, "")
        )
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


def _summarize_isolation(by_host: Mapping[str, IsolationVerdict]) -> tuple[Verdict, str]:
    shared = [host for host, result in by_host.items() if result.isolation is Isolation.SHARED]
    if shared:
        return Verdict.FAIL, f"shared with etcd on {', '.join(shared)}"
    if by_host and all(result.isolation is Isolation.DISJOINT for result in by_host.values()):
        return Verdict.PASS, f"isolated from etcd on {', '.join(by_host)}"
    return Verdict.UNKNOWN, "unknown"


def _report_isolation(phase: PhaseEvidence, by_host: Mapping[str, IsolationVerdict]) -> Iterator[Finding]:
    nodes = ", ".join(dict.fromkeys(node for step in phase.steps for node in step.nodes))
    for host, result in by_host.items():
        if result.isolation is Isolation.SHARED:
            text = f"shared disk: load on {nodes} and etcd on {host}: {result.reason}"
            advice = "do not run storage load there; give etcd a dedicated disk"
            yield Finding(Verdict.FAIL, text, advice, code=Code.DISK_SHARED_WITH_ETCD)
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
    slowest = [value for value in series.get_values(step.held) if value]
    slow = phase.series.get(("etcd_wal_fsync_slow_count", series.source))
    count = 0 if slow is None else sum(map(round, slow.get_values(step.held)))
    return FsyncTail(max(slowest), count) if slowest else None
