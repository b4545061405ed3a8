"""What the samples around a stop show: the slow fsync behind a breach, and whether etcd kept its leader."""

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from stressor.base.model.outcomes import StopReason
from stressor.base.model.plans import Plan
from stressor.base.model.signals import Sample
from stressor.engine.controller.election_timeout import compute_slow_fsync_s
from stressor.engine.controller.events import GuardTripped, SampleTaken
from stressor.engine.controller.quorum import LEADER_CHANGES_SIGNAL
from stressor.engine.controller.trip_reasons import count_slow_fsyncs
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.engine.journal.values import DEFAULT_PERIOD_S
from stressor.engine.signals.etcd import QUANTILE_MIN_COUNT
from stressor.measure.report.model import BreachFact, LeaderOutcome, SlowFsyncFact, StopFact
from stressor.measure.report.replay.run import replay_journal

SLOW_FSYNC_SIGNAL, FSYNC_P99_SIGNAL = "etcd_wal_fsync_slow_count", "etcd_wal_fsync_p99_s"
HAS_LEADER_SIGNAL = "etcd_has_leader"
_SIGNALS = frozenset({SLOW_FSYNC_SIGNAL, FSYNC_P99_SIGNAL, HAS_LEADER_SIGNAL, LEADER_CHANGES_SIGNAL})
_RECORD_KINDS = (RecordKind.START_LOAD, RecordKind.MOVE_LEADER, RecordKind.SAMPLE_TAKEN)
_SAME_SCRAPE_S = 0.5


@dataclass(slots=True)
class _LastStep:
    """The samples since the last step started, by signal and source, and the leader moves requested since."""

    plan: Plan
    samples: dict[tuple[str, str], list[Sample]] = field(default_factory=lambda: defaultdict(list))
    requested_moves: int = 0

    def apply_record(self, record: JournalRecord) -> None:
        if record.kind == RecordKind.START_LOAD:
            self.samples.clear()
            self.requested_moves = 0
        elif record.kind == RecordKind.MOVE_LEADER:
            self.requested_moves += 1
        elif record.series[0] in _SIGNALS and isinstance(record.value, SampleTaken):
            sample = record.value.sample
            self.samples[record.series].append(sample if sample.at_s else replace(sample, at_s=record.t))


def add_stop_evidence(stop: StopFact, journal: Journal) -> StopFact:
    """Return `stop` with its `leader`, `slow_fsync` and `guard_breach`."""
    replay = replay_journal(journal)
    step = _LastStep(replay.plan)
    for record in journal.read_summarized(_RECORD_KINDS):
        step.apply_record(record)
    guard_breach = _find_fsync_trip(stop, replay.trip_before_stop)
    slow_fsync = _find_slow_fsync(step, stop, stop.breach or guard_breach)
    if slow_fsync is None:
        # No sample confirms the guard's count, so the report quotes the guard instead.
        guard_breach = None
    return replace(stop, leader=_evaluate_leader(step, stop), slow_fsync=slow_fsync, guard_breach=guard_breach)


def _find_fsync_trip(stop: StopFact, trip: GuardTripped | None) -> BreachFact | None:
    """Return the guard's trip that stopped the run, if slow fsyncs caused it."""
    if stop.reason != StopReason.GUARD_TRIPPED or trip is None:
        return None
    count = count_slow_fsyncs(trip.reason)
    if count is None:
        return None
    return BreachFact(stop.ordered_s, SLOW_FSYNC_SIGNAL, trip.host, float(count), "above", 0.0, None, False, "stop")


def _evaluate_leader(step: _LastStep, stop: StopFact) -> LeaderOutcome:
    """The leader was kept only if every watched member says so (I4)."""
    sampled = (source for signal, source in step.samples if signal == HAS_LEADER_SIGNAL)
    members = {*step.plan.sources.get(HAS_LEADER_SIGNAL, ()), *sampled}
    has_leader = [step.samples.get((HAS_LEADER_SIGNAL, member), []) for member in members]
    changes = [step.samples.get((LEADER_CHANGES_SIGNAL, member), []) for member in members]
    if any(sample.value == 0 for series in has_leader for sample in series):
        return LeaderOutcome.LOST
    if any(sum(sample.value or 0 for sample in series) > step.requested_moves for series in changes):
        return LeaderOutcome.CHANGED
    if step.plan.workers_only or not members:
        return LeaderOutcome.UNKNOWN
    last_s = min(map(_find_counted_until_s, has_leader, changes, strict=True))
    if last_s > stop.ordered_s:
        return LeaderOutcome.KEPT
    period_s = step.plan.periods_s.get(HAS_LEADER_SIGNAL, DEFAULT_PERIOD_S)
    return LeaderOutcome.KEPT_UNTIL_STOP if stop.ordered_s - last_s <= period_s else LeaderOutcome.UNKNOWN


def _find_counted_until_s(has_leader: Sequence[Sample], changes: Sequence[Sample]) -> float:
    """Return the time up to which a member's elections were counted.

    The next count covers a failed scrape. A scrape that succeeds without a count, as after a restart, leaves a gap.
    """
    scraped_s = [sample.at_s for sample in has_leader if sample.value is not None]
    counted_s = {sample.at_s for sample in changes if sample.value is not None}
    return max(scraped_s) if scraped_s and counted_s.issuperset(scraped_s) else -math.inf


def _find_slow_fsync(step: _LastStep, stop: StopFact, breach: BreachFact | None) -> SlowFsyncFact | None:
    """The gate only counts slow fsyncs. Their latency is in the p99 of the same scrape."""
    if breach is None or breach.stale or breach.signal != SLOW_FSYNC_SIGNAL:
        return None
    counts = [sample for sample in step.samples.get((SLOW_FSYNC_SIGNAL, breach.source), []) if sample.value]
    slow = min(reversed(counts), key=lambda sample: abs(sample.at_s - stop.ordered_s), default=None)
    if slow is None:
        return None
    timeout_s = step.plan.member_timeouts_s.get(breach.source, step.plan.election_timeout_s)
    limit_s = slow.threshold or compute_slow_fsync_s(timeout_s)
    for p99 in step.samples.get((FSYNC_P99_SIGNAL, breach.source), []):
        if abs(p99.at_s - slow.at_s) < _SAME_SCRAPE_S:
            return SlowFsyncFact(limit_s, p99.value, p99.n is not None and p99.n < QUANTILE_MIN_COUNT)
    return SlowFsyncFact(limit_s, None, False)
