"""Follow each metric run by run. Two worse runs in a row confirm a regression, and two that are not worse resolve it.

A later run never changes an earlier decision, so to replay the history gives what each night reported.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.base.common.text import format_name_list
from stressor.base.stats.changepoint import ChangeStatus
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.baseline import Baseline, Runs
from stressor.track.regression.judge import (
    Baselines,
    Judge,
    Judgement,
    Outcome,
    PhaseJudgement,
    explain_ratio,
    has_value,
)
from stressor.track.regression.series import MetricKey, PhaseRun

RUNS_TO_IMPROVE = 5
"""Better runs in a row that start a new level. With two, the end of a quiet weekend would be a regression."""
_OPEN = (ChangeStatus.CONFIRMED, ChangeStatus.UNDECIDED)
_WORST_FIRST = (*_OPEN, ChangeStatus.SUSPECT, ChangeStatus.RESOLVED)


@dataclass(frozen=True, slots=True, eq=False)
class Regression:
    """A metric that got worse with the run `first`, or after `group_regressions`, all of that phase and run.

    `metrics` are by name, as each was first judged. `reason` says why it is UNDECIDED. It `was_confirmed` once two runs
    of its baseline's series were worse. `first_good` is the position of the run before, if that was not worse.
    """

    first: PhaseRun
    baseline: Baseline
    metrics: Mapping[str, Judgement]
    status: ChangeStatus = ChangeStatus.SUSPECT
    reason: str = ""
    was_confirmed: bool = False
    first_good: int | None = None
    resolved_by: int | None = None
    ack: Ack | None = None

    @property
    def phase(self) -> str:
        return self.first.phase.phase

    @property
    def last_before(self) -> int:
        return self.baseline.runs[-1].position

    @property
    def first_after(self) -> int:
        return self.first.position


@dataclass(slots=True)
class MetricTracker:
    """`regressions` are oldest first. `outliers` are the suspects that cleared."""

    judge: Judge
    key: MetricKey
    baseline: Baseline = field(default_factory=Baseline)
    suspect: Regression | None = None
    regressions: list[Regression] = field(default_factory=list)
    outliers: list[Regression] = field(default_factory=list)
    _better_runs: Runs = ()

    def add_judgement(self, result: PhaseJudgement, judgement: Judgement, *, may_improve: bool) -> None:
        run, baseline = result.run, self.baseline
        if not has_value(run, self.key) or (judgement.is_missing and baseline.levels):
            return
        suspect, self.suspect = self.suspect, None
        better_runs, self._better_runs = (*self._better_runs, run)[-RUNS_TO_IMPROVE:], ()
        self.baseline = baseline.add_latest(run)
        # Also a value that cannot be told: in the baseline, it would widen the bound until its own level passed (I11).
        if judgement.is_beyond_bound and suspect is not None:
            self.regressions.append(self._confirm(suspect, run, judgement))
            # A further regression must stand out from this one, also while this one is acknowledged.
            self.baseline = baseline.add_level(suspect.first, run)
        elif judgement.is_beyond_bound:
            self.suspect = Regression(run, baseline, {result.format_name(judgement): judgement})
        elif judgement.series_break or not (judgement.is_better or judgement.has_changed):
            self.baseline = baseline.add_passed(run, lambda other: not self.judge.series.describe_break(other, run))
        elif judgement.is_better and len(better_runs) == RUNS_TO_IMPROVE and may_improve:
            # An improvement is no variation, and to lose it again is a regression.
            self.baseline = baseline.add_level(*better_runs)
        elif judgement.is_better:
            self._better_runs = better_runs
        if suspect is not None and not judgement.is_beyond_bound:
            self.outliers.append(suspect)

    def follow_open_regressions(self, run: PhaseRun, others: Mapping[MetricKey, Judgement]) -> Judgement | None:
        """Return the run's judgement against an earlier level, if that replaces the one against the current level.

        It does once the regression has ended. And the way back from a regression is no further one.
        """
        as_before, is_newest = None, True
        is_worse = self.key in others and others[self.key].is_beyond_bound
        for index, regression in reversed(list(enumerate(self.regressions))):
            if regression.status not in _OPEN:
                continue
            baseline = regression.baseline._replace(latest=self.baseline.latest)
            judgement = explain_ratio(self.judge.judge_key(baseline, run, self.key), run, others)
            if is_worse and judgement.outcome is Outcome.NOT_WORSE and not judgement.series_break:
                as_before = judgement
            self.regressions[index] = self._judge_recovery(regression, run, judgement)
            # The baseline goes back as far as every later regression is resolved too.
            is_newest = is_newest and self.regressions[index].status is ChangeStatus.RESOLVED
            if is_newest:
                self.baseline, self._better_runs, as_before = baseline, (), judgement
        return as_before

    def leave_undecided(self, reason: str) -> None:
        """A regression does not recover by going unmeasured (I12)."""
        self.regressions = [
            _leave_undecided(item, reason) if item.status in _OPEN else item for item in self.regressions
        ]

    def _judge_recovery(self, regression: Regression, run: PhaseRun, judgement: Judgement) -> Regression:
        if judgement.outcome is Outcome.WORSE:
            return self._confirm(regression, run, judgement)
        # If it was never confirmed in its baseline's series, a good run there shows that the break was the cause.
        if regression.was_confirmed or judgement.series_break:
            if reason := self.judge.series.describe_break(regression.first, run):
                return _leave_undecided(regression, reason)
            if nodes := self.judge.series.list_passed_over_nodes(regression.first, run):
                return _leave_undecided(regression, f"the run did not load {format_name_list(nodes)}")
        is_left_out = not judgement.is_profile and self.key not in run.measurements
        # A ratio that rose only because its divisor fell is skipped, but it was measured.
        if is_left_out or (judgement.outcome is Outcome.SKIPPED and judgement.bounds is None):
            return _leave_undecided(regression, f"the run did not measure {next(iter(regression.metrics))}")
        if judgement.outcome is not Outcome.NOT_WORSE or _keeps_much_of_loss(judgement, regression):
            return replace(regression, first_good=None)
        if regression.first_good is None:
            return replace(regression, first_good=run.position)
        return replace(regression, status=ChangeStatus.RESOLVED, reason="", resolved_by=regression.first_good)

    def _confirm(self, regression: Regression, run: PhaseRun, judgement: Judgement) -> Regression:
        """`judgement` is beyond its bound. The regression is undecided if that may have another cause."""
        if judgement.series_break or judgement.outcome is not Outcome.WORSE:
            return _leave_undecided(regression, judgement.series_break or judgement.reason)
        # A node that only stands in for those of the baseline may always have been slower.
        runs_by_nodes = {other.setup.nodes: other for other in regression.baseline.runs}
        passed_over = [self.judge.series.list_passed_over_nodes(other, run) for other in runs_by_nodes.values()]
        if all(passed_over):
            return _leave_undecided(regression, f"the run did not load {format_name_list(passed_over[-1])}")
        return replace(regression, status=ChangeStatus.CONFIRMED, reason="", was_confirmed=True, first_good=None)


def _keeps_much_of_loss(judgement: Judgement, regression: Regression) -> bool:
    """On a noisy cluster, a regression that lasts has many runs inside the bound. They show no recovery (I12)."""
    (first,) = regression.metrics.values()
    value, bounds = judgement.value, judgement.bounds
    if value is None or bounds is None or first.value is None or not bounds.is_step_worse(value, judgement.metric):
        return False
    return abs(value - bounds.level) > abs(first.value - bounds.level) / 3


def _leave_undecided(regression: Regression, reason: str) -> Regression:
    return replace(regression, status=ChangeStatus.UNDECIDED, reason=reason, first_good=None)


@dataclass(slots=True)
class PhaseTracker:
    """`previous` is the last valid run. `incomplete` has the positions of those that lacked a value."""

    judge: Judge
    metrics: dict[MetricKey, MetricTracker] = field(default_factory=dict)
    previous: PhaseRun | None = None
    incomplete: frozenset[int] = frozenset()
    _missing_since: Mapping[MetricKey, int] = frozendict()

    @property
    def baselines(self) -> Baselines:
        return {key: tracker.baseline for key, tracker in self.metrics.items() if tracker.baseline.levels}

    def add_run(self, run: PhaseRun) -> PhaseJudgement:
        result = self.judge.judge_run(self.baselines, run, self.previous)
        if run.phase.invalid_reason:
            return result
        judgements = {judgement.key: judgement for judgement in result.judgements}
        # A rollback also takes back what came with a regression and was better. That must be no further regression.
        may_improve = not any(item.status in _OPEN for other in self.metrics.values() for item in other.regressions)
        for key, tracker in self.metrics.items():
            if (as_before := tracker.follow_open_regressions(run, judgements)) and key in judgements:
                judgements[key] = as_before
        result = replace(result, judgements=tuple(judgements.values()))
        for judgement in result.judgements:
            if judgement.key not in self.metrics:
                self.metrics[judgement.key] = MetricTracker(self.judge, judgement.key)
            self.metrics[judgement.key].add_judgement(result, judgement, may_improve=may_improve)
        self.previous = run
        return self._record_missing(result)

    def skip_run(self, position: int) -> PhaseJudgement | None:
        """Return what cannot be told because the run left out the phase."""
        if self.previous is None:
            return None
        reason = f"the run left out the phase {self.previous.phase.phase}"
        for tracker in self.metrics.values():
            tracker.leave_undecided(reason)
        phase = replace(self.previous.phase, measurements=(), profiles=())
        run = replace(self.previous, position=position, phase=phase, measurements={}, values={})
        judgements = self.judge.judge_run(self.baselines, run, self.previous).judgements
        missing = tuple(judgement._replace(reason=reason) for judgement in judgements if judgement.is_missing)
        return self._record_missing(PhaseJudgement(run, missing))

    def _record_missing(self, result: PhaseJudgement) -> PhaseJudgement:
        position, keys = result.run.position, [judgement.key for judgement in result.judgements if judgement.is_missing]
        self._missing_since = {key: self._missing_since.get(key, position) for key in keys}
        if not keys:
            return result
        self.incomplete |= {position}
        return replace(result, missing_since=self._missing_since)


@dataclass(frozen=True, slots=True)
class Night:
    """The phases of the run at `position`, and every regression so far. Only this run's can be a suspect."""

    position: int
    phases: tuple[PhaseJudgement, ...]
    regressions: tuple[Regression, ...]
    outliers: tuple[Regression, ...]
    baselines: Mapping[str, Baselines]
    incomplete: Mapping[str, frozenset[int]]


def replay_history(judge: Judge, runs: Sequence[Mapping[str, PhaseRun]]) -> Iterator[Night]:
    """Yield the state after each run."""
    trackers = defaultdict[str, PhaseTracker](lambda: PhaseTracker(judge))
    for position, phases in enumerate(runs):
        results = [trackers[name].add_run(run) for name, run in phases.items()]
        results += filter(
            None, (tracker.skip_run(position) for name, tracker in trackers.items() if name not in phases)
        )
        regressions: list[Regression] = []
        outliers: list[Regression] = []
        for tracker in trackers.values():
            for metric in tracker.metrics.values():
                regressions += metric.regressions
                outliers += metric.outliers
                if metric.suspect is not None and metric.suspect.first_after == position:
                    regressions.append(metric.suspect)
        baselines = {name: tracker.baselines for name, tracker in trackers.items()}
        incomplete = {name: tracker.incomplete for name, tracker in trackers.items()}
        yield Night(position, tuple(results), tuple(regressions), tuple(outliers), baselines, incomplete)


def group_regressions(regressions: Iterable[Regression]) -> list[Regression]:
    """Join those of one phase and one first run, for one message and one ack. The worst gives the status."""
    groups = defaultdict[PhaseRun, list[Regression]](list)
    for regression in sorted(regressions, key=lambda regression: regression.first_after):
        groups[regression.first].append(regression)
    joined = []
    for group in groups.values():
        worst = min(group, key=lambda item: (_WORST_FIRST.index(item.status), -(item.resolved_by or 0)))
        metrics = {name: judgement for item in group for name, judgement in item.metrics.items()}
        joined.append(replace(worst, metrics=metrics, was_confirmed=any(item.was_confirmed for item in group)))
    return joined
