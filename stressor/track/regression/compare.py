"""Judge run B against the baseline that ends with run A, as a night after A would be."""

import shlex
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass

from stressor.base.common.text import format_name_list
from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import Verdict
from stressor.track.history.model import StoredRun
from stressor.track.history.store import HistoryStore
from stressor.track.regression.baseline import Baseline
from stressor.track.regression.judge import Baselines, Judge, Judgement, Outcome, PhaseJudgement, has_value
from stressor.track.regression.overrides import DEFAULT_RULES, RuleOverrides
from stressor.track.regression.render import EXIT_CODES
from stressor.track.regression.series import MetricKey, PhaseRun, list_phase_runs
from stressor.track.regression.stored import open_judge, read_runs
from stressor.track.regression.tracking import replay_history
from stressor.track.regression.verdict import has_gaps, has_judged_values


@dataclass(frozen=True, slots=True)
class MeasurementPair:
    """One measurement of both runs, which may lack its phase. Unless it `decides`, it was judged against A alone."""

    phase: str
    key: MetricKey
    before: PhaseRun | None
    after: PhaseRun | None
    judgement: Judgement | None
    decides: bool


@dataclass(frozen=True, slots=True)
class RunComparison:
    """`gaps` are what else cannot be told, beside the judgements of B's `phases`. `notes` block nothing."""

    before: StoredRun
    after: StoredRun
    phases: tuple[PhaseJudgement, ...]
    pairs: tuple[MeasurementPair, ...]
    gaps: tuple[str, ...]
    notes: tuple[str, ...]

    @property
    def verdict(self) -> Verdict:
        if any(phase.select(Outcome.WORSE) and not phase.series_break for phase in self.phases):
            return Verdict.FAIL
        return Verdict.UNKNOWN if self.gaps or has_gaps(self.phases) else Verdict.PASS

    def get_exit_code(self, *, fail_if_worse: bool) -> ExitCode:
        if fail_if_worse:
            return EXIT_CODES[self.verdict]
        is_comparable = any(pair.judgement and pair.judgement.bounds for pair in self.pairs)
        return ExitCode.PASS if is_comparable else ExitCode.INCONCLUSIVE


def compare_runs(
    store: HistoryStore | None, before: StoredRun, after: StoredRun, rules: RuleOverrides = DEFAULT_RULES
) -> RunComparison:
    """The stored runs before A show the cluster's variation. Later ones may have the regression."""
    stored = read_runs(store, before, (*rules.worse, *rules.precision)) if store else []
    earlier = [run for run in stored if run.run not in (before.run, after.run, *before.joined_runs)]
    *history, old_phases, new_phases = list_phase_runs([*earlier, before, after])
    phases = []
    # The profiles of an unfinished run may still change, so they stay out of the cache.
    with open_judge(store, before, rules, may_save=None not in (before.exit_code, after.exit_code)) as judge:
        (night,) = deque(replay_history(judge, [*history, old_phases]), maxlen=1)
        for name, new in new_phases.items():
            old = old_phases.get(name)
            if old is None or old.phase.invalid_reason:
                phases.append(judge.judge_run({}, new, None))
            else:
                phases.append(judge.judge_run(_end_baselines_at(night.baselines[name], old, new), new, old))
    gaps, notes = [], []
    for name, old in old_phases.items():
        if name not in new_phases:
            gaps.append(f"{name}: only in A")
        elif old.phase.invalid_reason:
            gaps.append(f"{name}: not compared: in A, {old.phase.invalid_reason}")
        elif old.setup.nodes and (nodes := new_phases[name].setup.nodes) and old.setup.nodes != nodes:
            notes.append(
                f"{name}: A loaded {format_name_list(old.setup.nodes)}, and B loaded {format_name_list(nodes)}"
            )
    if after.verdict is not Verdict.PASS:
        # What made B fail may be in no measurement (I12).
        gaps.append(f"B did not pass: run `stressor report {shlex.quote(after.run)}`")
    if not has_judged_values(phases):
        gaps.append("no measurement that decides is valid in both runs")
    pairs = tuple(_pair_measurements(judge, old_phases, {phase.run.phase.phase: phase for phase in phases}))
    return RunComparison(before, after, tuple(phases), pairs, tuple(gaps), tuple(notes))


def _end_baselines_at(baselines: Baselines, old: PhaseRun, new: PhaseRun) -> Baselines:
    ended = {}
    for key, baseline in baselines.items():
        if has_value(old, key) and baseline.runs[-1] is not old:
            # A itself stood out from its history, which then gives only the variation.
            ended[key] = baseline._replace(latest=()).add_level(old)
        elif has_value(old, key) or has_value(new, key):
            ended[key] = baseline
    return ended


def _pair_measurements(
    judge: Judge, old_phases: dict[str, PhaseRun], results: dict[str, PhaseJudgement]
) -> Iterator[MeasurementPair]:
    for name in dict.fromkeys((*old_phases, *results)):
        old, result = old_phases.get(name), results.get(name)
        new = result.run if result else None
        deciding = {judgement.key: judgement for judgement in result.judgements} if result else {}
        for key in dict.fromkeys(key for run in (old, new) if run for key in run.measurements):
            judgement = deciding.get(key)
            if judgement is None and old and new:
                judgement = judge.judge_key(Baseline().add_level(old) if key in old.values else Baseline(), new, key)
            yield MeasurementPair(name, key, old, new, judgement, key in deciding)
