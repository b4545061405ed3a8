"""The verdict on the latest run of a stored history, and the regressions whose status it changed."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.base.model.outcomes import Verdict
from stressor.base.stats.changepoint import ChangePoint, ChangeStatus
from stressor.measure.workloads.base.metric import Evidence
from stressor.track.history.model import StoredRun
from stressor.track.history.run_diff import RunDiff
from stressor.track.regression.ack_matching import (
    ACK_TOLERANCE_RUNS,
    Ack,
    UnmatchedAck,
    explain_mismatch,
    find_acknowledged,
)
from stressor.track.regression.judge import Outcome, PhaseJudgement
from stressor.track.regression.model import MetricSeries
from stressor.track.regression.tracking import Night, Regression, group_regressions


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
    def lacks_only_variation(self) -> bool:
        """Whether all would pass but times, which are not worse than the assumed variation allows."""
        unknown = {item.metric.type.evidence for phase in self.phases for item in phase.select(Outcome.UNKNOWN)}
        has_regressions = self.list_regressions(ChangeStatus.CONFIRMED, ChangeStatus.SUSPECT)
        return self.is_too_early and not has_regressions and unknown <= {Evidence.TIME, Evidence.SHARE}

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
    regressions, outliers = group_regressions(night.regressions), group_regressions(night.outliers)
    phases, unmatched = night.phases, []
    run_names = [run.run for run in runs] if acks else []
    # The ack that expires last wins.
    for ack in sorted(acks, key=lambda ack: ack.until_s):
        covered = _find_covered(ack, run_names, regressions, outliers, night.incomplete)
        regressions = [replace(item, ack=ack) if item in covered else item for item in regressions]
        covers_missing = any(_accept_missing(ack, run_names, phase) is not phase for phase in night.phases)
        if runs[-1].started_unix_s < ack.until_s:
            phases = tuple(_accept_missing(ack, run_names, phase) for phase in phases)
        if not covered and not covers_missing:
            has_phase = ack.metric.partition("/")[0] in _iter_phase_names(runs)
            unmatched.append(explain_mismatch(ack, run_names, has_metric=has_phase))
    verdict = HistoryVerdict(runs, phases, regressions, (), outliers, unmatched)
    earlier = group_regressions(previous.regressions) if previous else ()
    statuses = {(item.phase, item.first_after): item.status for item in earlier}
    updates = []
    for regression in regressions:
        has_just_expired = regression.ack is not None and runs[-2].started_unix_s < regression.ack.until_s
        is_new = statuses.get((regression.phase, regression.first_after)) is not regression.status
        if (is_new or has_just_expired) and not verdict.is_acknowledged(regression):
            updates.append(regression if has_just_expired else replace(regression, ack=None))
    return replace(verdict, updates=updates)


def _find_covered(
    ack: Ack,
    run_names: Sequence[str],
    regressions: Sequence[Regression],
    outliers: Sequence[Regression],
    incomplete: Mapping[str, frozenset[int]],
) -> list[Regression]:
    """An ack covers what got worse in its phase with its run, and the nearest regression of its own metric."""
    phase = ack.metric.partition("/")[0]
    if ack.run not in run_names:
        return []
    position = run_names.index(ack.run)
    # The ack of a run that lacked something may mean only that, so it reaches no later run.
    last = position if position in incomplete.get(phase, ()) else position + ACK_TOLERANCE_RUNS
    # A suspect that has cleared counts too, so that its ack cannot pass on to a regression of the next nights.
    in_phase = [item for item in (*regressions, *outliers) if item.phase == phase and item.first_after <= last]
    named = [item for item in in_phase if ack.metric in (phase, *item.metrics)]
    of_run = [item for item in in_phase if item.first.run.run == ack.run]
    nearest = [find_acknowledged(ack, run_names, candidates) for candidates in (named, of_run)]
    return [item for item in regressions if item in nearest]


def _accept_missing(ack: Ack, run_names: Sequence[str], phase: PhaseJudgement) -> PhaseJudgement:
    """Skip what the ack names, if no run has had it since the ack's."""
    if not phase.missing_since or ack.run not in run_names:
        return phase
    name = phase.run.phase.phase
    missing = {key for key, position in phase.missing_since.items() if position <= run_names.index(ack.run)}
    accepted = [
        item for item in phase.judgements if item.key in missing and ack.metric in (name, phase.format_name(item))
    ]
    judgements = tuple(
        item._replace(outcome=Outcome.SKIPPED, reason=f"acknowledged: {ack.reason}") if item in accepted else item
        for item in phase.judgements
    )
    return replace(phase, judgements=judgements) if accepted else phase


def _iter_phase_names(runs: Sequence[StoredRun]) -> Iterator[str]:
    return (phase.phase for run in runs for phase in run.phases)
