"""What limits the cluster, and etcd's fsync time without load."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from statistics import median_high, median_low

from stressor.base.common.request_results import RequestType
from stressor.base.common.results import PhaseResult
from stressor.base.common.search_results import SearchSummary, find_idle_check
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_duration
from stressor.base.model.outcomes import Verdict
from stressor.base.model.signals import Sample
from stressor.engine.controller.events import SampleTaken
from stressor.engine.controller.gate_margin import MIN_SLOW_SCRAPES
from stressor.engine.controller.slow_disk import FASTER_DISK_ADVICE, describe_too_slow_disk
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.model import ClusterLimit, IdleFsyncFact, RunReport
from stressor.measure.report.replay import records
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.replay.stop_evidence import FSYNC_P99_SIGNAL
from stressor.measure.workloads.base.analysis import FSYNC_MEAN_SIGNAL
from stressor.measure.workloads.base.spec import ETCD_FSYNC_P99_LIMIT_S, FSYNC_P99_LIMIT_S

FSYNC_GUIDELINE = f"guideline: p99 < {format_duration(ETCD_FSYNC_P99_LIMIT_S)}"
_DISK_ADVICE = f"{FASTER_DISK_ADVICE.capitalize()}."


def measure_idle_fsyncs(journal: Journal) -> tuple[IdleFsyncFact, ...]:
    """Return the mean of each etcd member's fsyncs before the run's first load."""
    samples = []
    for record in journal.filter_records((RecordKind.START_LOAD, RecordKind.SAMPLE_TAKEN)):
        if record.kind == RecordKind.START_LOAD:
            break
        if record.series[0] in (FSYNC_MEAN_SIGNAL, FSYNC_P99_SIGNAL) and isinstance(record.value, SampleTaken):
            samples.append(record.value.sample)
    return summarize_fsyncs(samples, records.get_etcd_members(replay_journal(journal).plan))


def summarize_fsyncs(samples: Iterable[Sample], members: Iterable[str]) -> tuple[IdleFsyncFact, ...]:
    scrapes = defaultdict[tuple[str, str], list[tuple[float, int]]](list)
    for sample in samples:
        if sample.value is not None and sample.n:
            scrapes[sample.signal, sample.source].append((sample.value, sample.n))
    facts = []
    for member in members:
        means, p99s = tuple(scrapes[FSYNC_MEAN_SIGNAL, member]), tuple(scrapes[FSYNC_P99_SIGNAL, member])
        count = sum(fsyncs for _, fsyncs in means)
        mean_s = sum(mean_s * fsyncs for mean_s, fsyncs in means) / count if count else None
        median_s = median_low(mean_s for mean_s, _ in means) if count else None
        slow_count = sum(p99_s > FSYNC_P99_LIMIT_S for p99_s, _ in p99s)
        facts.append(IdleFsyncFact(member, mean_s, count, slow_count, median_s, find_p99_s(p99s, count), means, p99s))
    return tuple(facts)


def find_p99_s(scrapes: Sequence[tuple[float, int]], total: int) -> float | None:
    """Return the highest p99 of a scrape that over 1% of all fsyncs are known to reach. Each scrape has its count."""
    reaching = 0
    for index, (p99_s, count) in enumerate(sorted(scrapes, reverse=True)):
        reaching += count // 100 + 1
        if reaching > 0.01 * total and index + 1 >= MIN_SLOW_SCRAPES:
            return p99_s
    return None


def describe_idle_fsyncs(fsyncs: Sequence[IdleFsyncFact]) -> str:
    """Give the range of the members' means, and name the members without one (I4)."""
    means_s = [fsync.mean_s for fsync in fsyncs if fsync.mean_s is not None]
    if not means_s:
        return "etcd's idle fsync time is unknown"
    fastest, slowest = format_duration(min(means_s)), format_duration(max(means_s))
    times = slowest if fastest == slowest else f"{fastest} to {slowest}"
    text = f"etcd's idle fsync: mean {times} ({FSYNC_GUIDELINE})"
    if unknown := [fsync.member for fsync in fsyncs if fsync.mean_s is None]:
        text += f"; unknown on {format_name_list(unknown)}"
    return text


def explain_missing_answers(report: RunReport, phases: Sequence[PhaseResult]) -> str:
    """Describe a disk that left the run without any answer and was beyond its gate even at idle, or return "".

    Such a disk fires the gate only now and then, so the load that happened to run would get the blame.
    """
    breach = report.breach
    was_ended_by_disk = breach is not None and breach.signal == FSYNC_P99_SIGNAL and not breach.stale
    for phase in phases:
        if search := phase.search:
            if phase.verdict is Verdict.PASS:
                return ""
            was_ended_by_disk |= any(trial.margin_signal == FSYNC_P99_SIGNAL for trial in search.trials)
            was_ended_by_disk |= phase.verdict is Verdict.FAIL and find_idle_check(search.trials) is None
    gates = () if report.plan is None else report.plan.gates
    is_gate_looser = any(gate.signal == FSYNC_P99_SIGNAL and (gate.limit or 0) > FSYNC_P99_LIMIT_S for gate in gates)
    if not was_ended_by_disk or is_gate_looser:
        return ""
    slow = [fsync for fsync in report.idle_fsyncs if _is_p99_slow(fsync)]
    for fsync in slow:
        # One slow member does not explain a breach on another.
        if 2 * len(slow) > len(report.idle_fsyncs) or (breach is not None and breach.source == fsync.member):
            return f"{describe_too_slow_disk(fsync.member, fsync.mean_s, FSYNC_P99_LIMIT_S)}. {_DISK_ADVICE}"
    return ""


def _is_p99_slow(fsync: IdleFsyncFact) -> bool:
    return fsync.slow_count >= MIN_SLOW_SCRAPES and fsync.slow_count > 0.01 * fsync.count


def find_cluster_limit(phases: Sequence[PhaseResult], fsyncs: Sequence[IdleFsyncFact]) -> ClusterLimit | None:
    """Return etcd's disk if it limited any search or is slow at idle, because every write waits for it.

    The limits of different resources cannot be ranked, so any other component must explain all of them (I12).
    """
    limited = [phase for phase in phases if _has_met_limit(phase)]
    components = set()
    for phase in limited:
        search = phase.search
        if search is None or search.etcd_fsync_s is None:
            components.add(search.component if search else "")
        elif search.etcd_fsync_s > ETCD_FSYNC_P99_LIMIT_S:
            return _build_disk_limit(phase.phase, search, fsyncs)
        else:
            components.add("")  # A few slow fsyncs, or a bystander's, ended this search. The cluster's disks are fast.
    medians_s = {fsync.member: fsync.median_s for fsync in fsyncs if fsync.median_s is not None}
    slow_s = {member: median_s for member, median_s in medians_s.items() if median_s > ETCD_FSYNC_P99_LIMIT_S}
    if slow_s:
        return ClusterLimit(f"etcd's disk on {format_name_list(slow_s)}", (), idle_fsync_s=median_high(slow_s.values()))
    if len(components) != 1 or "" in components:
        return None
    return ClusterLimit(components.pop(), tuple(phase.phase for phase in limited))


def _has_met_limit(phase: PhaseResult) -> bool:
    if phase.verdict is Verdict.PASS:
        return phase.capacity is not None and phase.capacity.exceeded is not None
    return phase.verdict is Verdict.FAIL


def _build_disk_limit(phase: str, search: SearchSummary, fsyncs: Sequence[IdleFsyncFact]) -> ClusterLimit:
    limit = ClusterLimit(search.component, (phase,), search.etcd_fsync_s)
    limit = replace(limit, has_several_components=search.has_several_components)
    means_s = [fsync.mean_s for fsync in fsyncs if fsync.mean_s is not None]
    if not means_s:
        return limit
    idle_check = find_idle_check(search.trials)
    write_s = idle_check.p50_s if idle_check and search.judged is RequestType.WRITES else None
    # A commit waits for a majority, and so for the median member.
    return replace(limit, idle_fsync_s=median_high(means_s), idle_write_s=write_s)


def describe_cluster_limit(limit: ClusterLimit) -> str:
    """Describe the limit. It names its phases, because other resources may have other limits."""
    phases = f"{'phase' if len(limit.phases) == 1 else 'phases'} {format_name_list(limit.phases)}"
    text = f"In {phases}, this cluster is limited by {limit.component}"
    if limit.idle_fsync_s is not None and limit.idle_fsync_s > ETCD_FSYNC_P99_LIMIT_S:
        if not limit.phases:
            text = f"{limit.component} is slow"
        elif not limit.has_several_components:
            text = f"etcd's disk limits this cluster's writes ({phases})"
        text += f": even at idle, a mean fsync takes {format_duration(limit.idle_fsync_s)} ({FSYNC_GUIDELINE})"
        if limit.idle_write_s is not None and limit.idle_write_s >= limit.idle_fsync_s:
            text += f", {limit.idle_fsync_s / limit.idle_write_s:.0%} of a median write"
    elif limit.fsync_s is not None:
        text += f": at the limit, a mean fsync took {format_duration(limit.fsync_s)} ({FSYNC_GUIDELINE})"
    else:
        return f"{text}."
    return f"{text}. {_DISK_ADVICE}"
