"""The verdict on the latest run of a stored history, and the regressions whose status it changed."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.base.model.outcomes import Verdict
from stressor.base.stats.changepoint import ChangePoint, ChangeStatus
from stressor.track.history.model import StoredRun
from stressor.track.history.run_diff import RunDiff
from stressor.track.regression.ack_matching import Ack, UnmatchedAck, explain_mismatch, find_acknowledged
from stressor.track.regression.judge import Outcome, PhaseJudgement
from stressor.track.regression.model import MetricSeries
from stressor.track.regression.tracking import Night, Regression


@dataclass(frozen=True, slots=True)
class HistoryVerdict:
    """`phases` are those of the last of `runs`. A regression has its ack even if that has expired.

    `updates` are the regressions to notify: their status is new, or their ack has just expired. `series` are the judged
    metrics by name, and `changes` their lasting changes that are no regression. `causes` are by a change's first run.
    """

    runs: Sequence[StoredRun] = ()
    phases: Sequence[PhaseJudgement] = ()
    regressions: Sequence[Regression] = ()
    updates: Sequence[Regression] = ()
    outliers: Sequence[Regression] = ()
    unmatched_acks: Sequence[UnmatchedAck] = ()
    series: Mapping[str, MetricSeries] = field(default_factory=dict)
    changes: Mapping[str, Sequence[ChangePoint]] = field(default_factory=dict)
    causes: Mapping[int, RunDiff] = field(default_factory=dict)

    def is_acknowledged(self, regression: Regression) -> bool:
        return regression.ack is not None and self.runs[-1].started_unix_s < regression.ack.until_s

    def list_regressions(self, *statuses: ChangeStatus) -> list[Regression]:
        """Return those that are not acknowledged."""
        return [item for item in self.regressions if item.status in statuses and not self.is_acknowledged(item)]

    @property
    def has_gaps(self) -> bool:
        """Whether something that decides cannot be told, apart from a suspect."""
        return bool(self.list_regressions(ChangeStatus.UNDECIDED)) or has_gaps(self.phases)

    @property
    def is_too_early(self) -> bool:
        """Whether something cannot be told, and more runs are all that it needs."""
        unknown = [judgement for phase in self.phases for judgement in phase.select(Outcome.UNKNOWN)]
        has_other_gaps = any(phase.run.phase.invalid_reason or phase.series_break for phase in self.phases)
        if not unknown or has_other_gaps or self.list_regressions(ChangeStatus.UNDECIDED):
            return False
        return all(judgement.is_too_early for judgement in unknown)

    @property
    def is_learning(self) -> bool:
        """Whether the run was measured, and lacks only an earlier run to be judged against."""
        has_values = any(judgement.value is not None for phase in self.phases for judgement in phase.judgements)
        return has_values and not has_judged_values(self.phases) and not self.has_gaps

    @property
    def verdict(self) -> Verdict:
        if self.list_regressions(ChangeStatus.CONFIRMED):
            return Verdict.FAIL
        if self.list_regressions(ChangeStatus.SUSPECT) or self.has_gaps or not has_judged_values(self.phases):
            return Verdict.UNKNOWN
        return Verdict.PASS


def has_gaps(phases: Iterable[PhaseJudgement]) -> bool:
    """A pass across a break shows little: a lighter load or a larger node can hide a regression."""
    return any(item.run.phase.invalid_reason or item.series_break or item.select(Outcome.UNKNOWN) for item in phases)


def has_judged_values(phases: Iterable[PhaseJudgement]) -> bool:
    return any(judgement.outcome is not Outcome.SKIPPED for phase in phases for judgement in phase.judgements)


def conclude_night(
    runs: Sequence[StoredRun], previous: Night | None, night: Night, acks: Sequence[Ack]
) -> HistoryVerdict:
    """`runs` end with that of `night`. Acks expire by a run's start time."""
    regressions, unmatched = _match_acks(runs, night, acks)
    verdict = HistoryVerdict(runs, night.phases, regressions, (), night.outliers, unmatched)
    statuses = {(item.phase, item.first_after): item.status for item in previous.regressions} if previous else {}
    updates = []
    for regression in regressions:
        has_just_expired = regression.ack is not None and runs[-2].started_unix_s < regression.ack.until_s
        is_new = statuses.get((regression.phase, regression.first_after)) is not regression.status
        if (is_new or has_just_expired) and not verdict.is_acknowledged(regression):
            updates.append(regression if has_just_expired else replace(regression, ack=None))
    return replace(verdict, updates=updates)


def _match_acks(
    runs: Sequence[StoredRun], night: Night, acks: Sequence[Ack]
) -> tuple[list[Regression], list[UnmatchedAck]]:
    """An ack names a phase, or any metric of it. The ack that expires last wins."""
    matched, unmatched = list(night.regressions), []
    run_names = [run.run for run in runs] if acks else []
    for ack in sorted(acks, key=lambda ack: ack.until_s):
        phase = ack.metric.partition("/")[0]
        candidates = []
        # A suspect that has cleared counts too, so that its ack cannot pass on to a regression of the next nights.
        for item in (*matched, *night.outliers):
            if item.phase == phase and (ack.metric in (phase, *item.metrics) or item.first.run.run == ack.run):
                candidates.append(item)
        regression = find_acknowledged(ack, run_names, candidates)
        if regression is None or regression in night.outliers:
            unmatched.append(explain_mismatch(ack, run_names, has_metric=phase in _iter_phase_names(runs)))
        else:
            matched = [replace(item, ack=ack) if item is regression else item for item in matched]
    return matched, unmatched


def _iter_phase_names(runs: Sequence[StoredRun]) -> Iterator[str]:
    return (phase.phase for run in runs for phase in run.phases)
