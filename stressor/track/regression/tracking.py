"""Follow a history run by run. Two worse runs in a row confirm a regression, and two that are not worse resolve it.

A later run never changes an earlier decision, so to replay the history gives what each night reported.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.base.common.text import format_name_list
from stressor.base.stats.changepoint import ChangeStatus
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.judge import BASELINE_RUNS, Baseline, Judge, Judgement, Outcome, PhaseJudgement
from stressor.track.regression.series import MetricKey, PhaseRun

RUNS_TO_IMPROVE = 5
"""Better runs in a row that start a new level. With two, the end of a quiet weekend would be a regression."""


@dataclass(frozen=True, slots=True, eq=False)
class Regression:
    """All that got worse in one phase with one run. `metrics` are by name, as each was first judged.

    `reason` says why it is UNDECIDED. It `was_confirmed` once two runs of its baseline's series were worse.
    """

    first: PhaseRun
    baseline: Baseline
    last_before: int
    metrics: Mapping[str, Judgement]
    status: ChangeStatus = ChangeStatus.SUSPECT
    reason: str = ""
    was_confirmed: bool = False
    resolved_by: int | None = None
    ack: Ack | None = None

    @property
    def phase(self) -> str:
        return self.first.phase.phase

    @property
    def first_after(self) -> int:
        return self.first.position


@dataclass(slots=True)
class PhaseTracker:
    """`regressions` are oldest first, and only the last may be a suspect. `outliers` are the suspects that cleared."""

    judge: Judge
    baseline: Baseline = ()
    regressions: list[Regression] = field(default_factory=list)
    outliers: list[Regression] = field(default_factory=list)
    _better_runs: tuple[PhaseRun, ...] = ()
    _first_good_runs: dict[int, int] = field(default_factory=dict)

    def add_run(self, run: PhaseRun) -> PhaseJudgement:
        if run.phase.invalid_reason:
            return self.judge.judge_run(self.baseline, run)
        as_before = self._follow_open_regressions(run)
        result = self.judge.judge_run(self.baseline, run)
        judgements = [as_before.get(item.key, item) if item.is_beyond_bound else item for item in result.judgements]
        result = replace(result, judgements=tuple(judgements))
        # Also a value that cannot be told: in the baseline, it would widen the bound until its own level passed (I11).
        worse = {result.format_name(item): item for item in result.judgements if item.is_beyond_bound}
        has_suspect = bool(self.regressions) and self.regressions[-1].status is ChangeStatus.SUSPECT
        suspect = self.regressions.pop() if has_suspect else None
        better_runs, self._better_runs = (*self._better_runs, run), ()
        if worse and suspect is not None:
            known = {judgement.key for judgement in suspect.metrics.values()}
            metrics = {**suspect.metrics, **{name: item for name, item in worse.items() if item.key not in known}}
            self.regressions.append(self._confirm(replace(suspect, metrics=metrics), result))
            # A further regression must stand out from this one, also while this one is acknowledged.
            self.baseline = add_level(self.baseline, suspect.first, run)
        elif worse:
            self.regressions.append(Regression(run, self.baseline, self.baseline[-1][-1].position, worse))
        elif not result.is_better:
            self.baseline = _extend_level(self.baseline, run)
        elif len(better_runs) < RUNS_TO_IMPROVE:
            self._better_runs = better_runs
        else:
            # An improvement is no variation, and to lose it again is a regression.
            self.baseline = add_level(self.baseline, *better_runs)
        if suspect is not None and not worse:
            self.outliers.append(suspect)
        return result

    def skip_run(self, phase: str) -> None:
        """A regression does not recover by going unmeasured (I12)."""
        self._first_good_runs.clear()
        for index in self._list_open():
            self.regressions[index] = _leave_undecided(self.regressions[index], f"the run left out the phase {phase}")

    def _list_open(self) -> list[int]:
        statuses = (ChangeStatus.CONFIRMED, ChangeStatus.UNDECIDED)
        return [index for index, regression in enumerate(self.regressions) if regression.status in statuses]

    def _follow_open_regressions(self, run: PhaseRun) -> dict[MetricKey, Judgement]:
        """Return the values that are not worse than before a regression that has ended in part or in full.

        A rollback also takes back what came with the regression and was better. That is no further regression.
        """
        as_before: dict[MetricKey, Judgement] = {}
        # Newest first: the baseline goes back as far as every later regression is resolved too.
        is_newest = True
        for index in reversed(self._list_open()):
            result = self.judge.judge_run(self.regressions[index].baseline, run)
            regression, has_recovered = self._judge_recovery(self.regressions[index], result)
            not_worse = {judgement.key: judgement for judgement in result.select(Outcome.NOT_WORSE)}
            if not result.series_break and any(item.key in not_worse for item in regression.metrics.values()):
                as_before |= not_worse
            first_good = self._first_good_runs.pop(index, None)
            if has_recovered and first_good is None:
                self._first_good_runs[index] = run.position
            elif has_recovered:
                regression = replace(regression, status=ChangeStatus.RESOLVED, reason="", resolved_by=first_good)
            self.regressions[index] = regression
            is_newest = is_newest and regression.status is ChangeStatus.RESOLVED
            if is_newest:
                self.baseline, self._better_runs = regression.baseline, ()
        return as_before

    def _judge_recovery(self, regression: Regression, result: PhaseJudgement) -> tuple[Regression, bool]:
        """Return the regression with its new status, and whether `result` shows that none of its metrics is worse."""
        run = result.run
        outcomes = {judgement.key: judgement for judgement in result.judgements}
        current = {name: outcomes.get(judgement.key) for name, judgement in regression.metrics.items()}
        if any(judgement and judgement.outcome is Outcome.WORSE for judgement in current.values()):
            return self._confirm(regression, result), False
        # If it was never confirmed in its baseline's series, a good run there shows that the break was the cause.
        if regression.was_confirmed or result.series_break:
            if reason := self.judge.series.describe_break(regression.first, run):
                return _leave_undecided(regression, reason), False
            if nodes := self.judge.series.list_passed_over_nodes(regression.first, run):
                return _leave_undecided(regression, f"the run did not load {format_name_list(nodes)}"), False
        for name, judgement in current.items():
            if judgement is None or _is_left_out(judgement, run):
                return _leave_undecided(regression, f"the run did not measure {name}"), False
        return regression, all(judgement and judgement.outcome is Outcome.NOT_WORSE for judgement in current.values())

    def _confirm(self, regression: Regression, result: PhaseJudgement) -> Regression:
        """`result` has a value beyond its bound. The regression is undecided if that may have another cause."""
        if result.series_break:
            return _leave_undecided(regression, result.series_break)
        if not result.select(Outcome.WORSE):
            return _leave_undecided(regression, next(item.reason for item in result.judgements if item.is_beyond_bound))
        # A node that only stands in for those of the baseline may always have been slower.
        runs_by_nodes = {other.setup.nodes: other for other in regression.baseline[-1]}
        passed_over = [self.judge.series.list_passed_over_nodes(other, result.run) for other in runs_by_nodes.values()]
        if all(passed_over):
            return _leave_undecided(regression, f"the run did not load {format_name_list(passed_over[-1])}")
        return replace(regression, status=ChangeStatus.CONFIRMED, reason="", was_confirmed=True)


def _is_left_out(judgement: Judgement, run: PhaseRun) -> bool:
    if not judgement.is_profile and judgement.key not in run.measurements:
        return True
    # A ratio that rose only because the runtime became faster is skipped, but it was measured.
    return judgement.outcome is Outcome.SKIPPED and judgement.bounds is None


def _leave_undecided(regression: Regression, reason: str) -> Regression:
    return replace(regression, status=ChangeStatus.UNDECIDED, reason=reason)


def add_level(baseline: Baseline, *runs: PhaseRun) -> Baseline:
    levels = [*baseline, runs]
    while (excess := sum(map(len, levels)) - BASELINE_RUNS) > 0:
        levels[:1] = [levels[0][excess:]] if excess < len(levels[0]) else []
    return tuple(levels)


def _extend_level(baseline: Baseline, run: PhaseRun) -> Baseline:
    return add_level(baseline[:-1], *(baseline[-1] if baseline else ()), run)


@dataclass(frozen=True, slots=True)
class Night:
    """The phases of the run at `position`, and every regression so far. Only this run's can be a suspect."""

    position: int
    phases: tuple[PhaseJudgement, ...]
    regressions: tuple[Regression, ...]
    outliers: tuple[Regression, ...]
    baselines: Mapping[str, Baseline]


def replay_history(judge: Judge, runs: Sequence[Mapping[str, PhaseRun]]) -> Iterator[Night]:
    """Yield the state after each run."""
    trackers: dict[str, PhaseTracker] = {}
    for position, phases in enumerate(runs):
        results = tuple(trackers.setdefault(name, PhaseTracker(judge)).add_run(run) for name, run in phases.items())
        regressions: list[Regression] = []
        outliers: list[Regression] = []
        for name, tracker in trackers.items():
            if name not in phases:
                tracker.skip_run(name)
            for regression in tracker.regressions:
                if regression.status is not ChangeStatus.SUSPECT or regression.first_after == position:
                    regressions.append(regression)
            outliers += tracker.outliers
        baselines = {name: tracker.baseline for name, tracker in trackers.items()}
        yield Night(position, results, tuple(regressions), tuple(outliers), baselines)
