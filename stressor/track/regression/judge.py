"""Judge one run of a phase against its baseline. `compare`, `nightly` and `changepoints` have no other rule."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from statistics import fmean
from typing import NamedTuple

from stressor.base.common.search_results import SearchLimit
from stressor.base.stats.changepoint import WorseDirection
from stressor.measure.profiling.pprof import shorten_function_name
from stressor.measure.profiling.shares import GrownFunction, estimate_visible_growth
from stressor.measure.workloads.base.metric import Evidence, Metric, MetricType
from stressor.measure.workloads.base.start_metrics import RATIO_NUMERATORS, RUNTIME_CPU
from stressor.track.history.model import ALLOCATIONS_SUFFIX, NOT_MEASURED, PROMETHEUS_PREFIXES
from stressor.track.history.search_answers import is_search_answer
from stressor.track.regression.bounds import Bounds, compute_bounds
from stressor.track.regression.functions import MIN_USABLE_SAMPLES, ProfileComparer, get_profile
from stressor.track.regression.metrics import find_metric, is_deciding
from stressor.track.regression.overrides import RuleOverrides
from stressor.track.regression.series import MetricKey, PhaseRun, SeriesComparer, list_other_causes

BASELINE_RUNS = 60
FUNCTIONS_SOURCE = "a CPU profile"

Baseline = tuple[tuple[PhaseRun, ...], ...]
"""A phase's earlier runs, grouped by level. The last level is the current one, and all show the variation."""


class Outcome(StrEnum):
    """Only NOT_WORSE passes. A SKIPPED value is outside the verdict's scope: it is named, and blocks nothing (I12)."""

    WORSE = "worse"
    NOT_WORSE = "not_worse"
    UNKNOWN = "unknown"
    SKIPPED = "skipped"


class Judgement(NamedTuple):
    """The outcome for one metric, or for the functions of one component. `reason` explains UNKNOWN and SKIPPED.

    `within` is the largest change for the worse that would have passed, as a share of its reference. `functions` are
    those under which CPU time grew, or the allocation of a count that is worse.
    """

    key: MetricKey
    metric: Metric
    outcome: Outcome
    reason: str = ""
    value: float | None = None
    bounds: Bounds | None = None
    within: float | None = None
    baseline_runs: int = 0
    functions: tuple[GrownFunction, ...] = ()
    has_less_work: bool = False

    @property
    def is_profile(self) -> bool:
        return self.key.source == FUNCTIONS_SOURCE

    @property
    def has_changed(self) -> bool:
        """Whether the value is outside its usual range, on either side."""
        if self.bounds is None or self.value is None:
            return False
        return self.bounds.usual.is_exceeded(self.value, WorseDirection.EITHER)

    @property
    def is_beyond_bound(self) -> bool:
        """Whether the value is worse, or would be if it could not have another cause."""
        if self.outcome is Outcome.UNKNOWN and self.bounds is not None and self.value is not None:
            return self.bounds.usual.is_exceeded(self.value, self.metric.worse)
        return self.outcome is Outcome.WORSE

    @property
    def is_better(self) -> bool:
        """Whether it passes outside the baseline's variation. A ratio that a faster runtime raised counts too."""
        if self.bounds is None or self.value is None:
            return self.has_less_work
        if self.key.name in RATIO_NUMERATORS:
            return self.outcome is Outcome.SKIPPED
        is_steady = not self.bounds.steady.is_exceeded(self.value, WorseDirection.EITHER)
        return not is_steady and not self.bounds.steady.is_exceeded(self.value, self.metric.worse)

    @property
    def is_too_early(self) -> bool:
        """Whether it cannot be told only because the cluster's variation is not known yet."""
        is_assumed = self.bounds is not None and self.bounds.prediction.is_assumed
        return self.outcome is Outcome.UNKNOWN and is_assumed and not self.is_beyond_bound


@dataclass(frozen=True, slots=True)
class PhaseJudgement:
    """`series_break` says why the run measured unlike all of its baseline. It was then compared across that break."""

    run: PhaseRun
    judgements: tuple[Judgement, ...]
    series_break: str = ""

    def select(self, outcome: Outcome) -> list[Judgement]:
        return [judgement for judgement in self.judgements if judgement.outcome is outcome]

    @property
    def is_better(self) -> bool:
        """A run with a value that cannot be told must not start a level, which would make that value usual (I11)."""
        is_comparable = not self.series_break and not self.select(Outcome.UNKNOWN)
        return is_comparable and any(judgement.is_better for judgement in self.judgements)

    def format_name(self, judgement: Judgement) -> str:
        """Return the name that options, acks and JSON use."""
        if not judgement.is_profile:
            return self.run.format_name(judgement.key)
        function = shorten_function_name(judgement.functions[0].function) if judgement.functions else "functions"
        return "/".join(filter(None, (self.run.phase.phase, judgement.key.name, function)))


@dataclass(frozen=True, slots=True)
class Judge:
    """With `selected` names, only those metrics are judged."""

    rules: RuleOverrides
    series: SeriesComparer
    profiles: ProfileComparer
    selected: frozenset[str] = field(default_factory=frozenset)

    def judge_run(self, baseline: Baseline, run: PhaseRun) -> PhaseJudgement:
        """Judge every deciding value of `run`. An invalid phase has none."""
        if run.phase.invalid_reason:
            return PhaseJudgement(run, ())
        alike = [[other for other in level if not self.series.describe_break(other, run)] for level in baseline]
        levels: Sequence[Sequence[PhaseRun]] = [level for level in alike if level]
        series_break = ""
        if baseline and not levels:
            levels, series_break = baseline, self.series.describe_break(baseline[-1][-1], run)
        judgements = {key: self.judge_value(levels, run, key) for key in self._list_deciding_keys(levels, run)}
        for key, judgement in judgements.items():
            if judgement.outcome in (Outcome.WORSE, Outcome.UNKNOWN) and self._is_runtime_gain(levels, run, judgement):
                reason = "it rose only because the runtime needed less CPU time"
                judgements[key] = judgement._replace(outcome=Outcome.SKIPPED, reason=reason)
        return PhaseJudgement(run, (*judgements.values(), *self._judge_profiles(levels, run)), series_break)

    def _is_runtime_gain(self, levels: Sequence[Sequence[PhaseRun]], run: PhaseRun, ratio: Judgement) -> bool:
        """A runtime that becomes faster raises both ratios alike, which is no finding."""
        if ratio.key.name not in RATIO_NUMERATORS:
            return False
        factors = {}
        for key in run.values:
            if key.name in (RUNTIME_CPU.name, *RATIO_NUMERATORS) and (
                bounds := self.judge_value(levels, run, key).bounds
            ):
                factors[key.name] = run.values[key] / bounds.level
        if ratio.key.name not in factors or factors.get(RUNTIME_CPU.name, 1.0) >= 1:
            return False
        (other,) = RATIO_NUMERATORS.keys() - {ratio.key.name}
        return factors[ratio.key.name] < (1 + ratio.metric.type.step) * factors.get(
            other, 1 / factors[RUNTIME_CPU.name]
        )

    def _list_deciding_keys(self, levels: Sequence[Sequence[PhaseRun]], run: PhaseRun) -> list[MetricKey]:
        previous = levels[-1][-1] if levels else run
        measured = frozenset(key.name for key in run.values if key in previous.values)
        names = {key.name for key in run.measurements}
        # A run that loses evidence must not pass more easily than one that has it (I11). But another host may have
        # measured it, a ramp runs other levels each time, and a ratio lacks only with its parts.
        lost = [
            key
            for key in previous.values
            if key.name not in names and not key.name.startswith("at ") and key.name not in RATIO_NUMERATORS
        ]
        requested = self.selected or {*self.rules.worse, *self.rules.precision}
        keys = []
        for key in (*run.measurements, *lost):
            is_requested = bool(requested) and run.format_name(key) in requested
            if is_requested or (not self.selected and is_deciding(run.phase.kind, key.name, measured)):
                keys.append(key)
        return keys

    def find_rules(self, run: PhaseRun, key: MetricKey) -> Metric:
        """Return the metric's rules, after --worse and --precision."""
        metric = find_metric(run.phase.kind, key.name, self.rules.defaults.worse)
        if not (self.rules.worse or self.rules.precision or self.rules.defaults.precision):
            return metric
        name = run.format_name(key)
        if name in self.rules.precision:
            metric_type = metric.type._replace(step=0.0, precision=self.rules.precision[name])
        else:
            metric_type = metric.type._replace(precision=max(metric.type.precision, self.rules.defaults.precision))
        return replace(metric, worse=self.rules.worse.get(name, metric.worse), type=metric_type)

    def judge_value(self, levels: Sequence[Sequence[PhaseRun]], run: PhaseRun, key: MetricKey) -> Judgement:
        metric, value = self.find_rules(run, key), run.values.get(key)
        all_values = [[old for other in level if (old := other.values.get(key)) is not None] for level in levels]
        values = [level for level in all_values if level]
        if value is None or not values:
            return Judgement(key, metric, *_explain_missing_value(levels, run, key, metric, bool(values)), value)
        bounds, outcome, reason = compute_bounds(values, metric, self.rules.defaults.max_p), Outcome.NOT_WORSE, ""
        if bounds.usual.is_exceeded(value, metric.worse):
            reason = _find_other_cause(levels[-1][-1], run, key, bounds.level, bool(metric.type.precision))
            outcome = Outcome.UNKNOWN if reason else Outcome.WORSE
        elif bounds.passing.is_exceeded(value, metric.worse):
            outcome, reason = Outcome.UNKNOWN, "this cluster's variation is not known yet"
        if metric.grows_with_pods and (other_size := _describe_other_fill_size(levels, run, key, bounds)):
            outcome, reason = Outcome.UNKNOWN, other_size
        functions: tuple[GrownFunction, ...] = ()
        if outcome is Outcome.WORSE and metric.profiled:
            comparison = self.profiles.compare(levels[-1], run, metric.profiled + ALLOCATIONS_SUFFIX)
            functions = comparison.functions if comparison else ()
        limit = bounds.passing.low if metric.worse is WorseDirection.LOWER else bounds.passing.high
        within = abs(limit / bounds.reference - 1) if bounds.reference else None
        return Judgement(key, metric, outcome, reason, value, bounds, within, sum(map(len, values)), functions)

    def _judge_profiles(self, levels: Sequence[Sequence[PhaseRun]], run: PhaseRun) -> Iterator[Judgement]:
        level = levels[-1] if levels else ()
        previous = level[-1] if level else run
        components = {profile.component for item in (previous, run) for profile in item.phase.profiles}
        # An empty component stands for a reason that concerns every profile of its phase.
        for component in sorted(components - {""} or components):
            prefix = f"{run.phase.phase}/{component}/"
            is_selected = not self.selected or any(name.startswith(prefix) for name in self.selected)
            if is_selected and not component.endswith(ALLOCATIONS_SUFFIX):
                yield self._judge_profile(level, run, component)

    def _judge_profile(self, level: Sequence[PhaseRun], run: PhaseRun, component: str) -> Judgement:
        title = f"functions of {component}" if component else "functions"
        key = MetricKey(component, FUNCTIONS_SOURCE)
        metric = Metric(component, WorseDirection.EITHER, MetricType(Evidence.SHARE, 0.0), title)
        comparison = self.profiles.compare(level, run, component)
        if comparison is not None and comparison.functions:
            return Judgement(key, metric, Outcome.WORSE, functions=comparison.functions)
        if comparison is not None and not comparison.is_short and comparison.samples >= MIN_USABLE_SAMPLES:
            within = estimate_visible_growth(comparison.samples)
            return Judgement(key, metric, Outcome.NOT_WORSE, within=within, has_less_work=comparison.has_less_work)
        reason = get_profile(run, component).reason
        has_lost_evidence = bool(reason and level) and not get_profile(level[-1], component).reason
        if comparison is not None:
            has_lost_evidence = comparison.is_short
            reason = f"a profile has only {comparison.samples} samples"
        outcome = Outcome.UNKNOWN if has_lost_evidence else Outcome.SKIPPED
        return Judgement(key, metric, outcome, reason or "no earlier run has a profile")


def _explain_missing_value(
    levels: Sequence[Sequence[PhaseRun]], run: PhaseRun, key: MetricKey, metric: Metric, has_baseline: bool
) -> tuple[Outcome, str]:
    """A value that was planned and lost cannot be told (I4). One that could not be planned is outside the scope."""
    measurement = run.measurements.get(key)
    if key in run.values:
        previous = levels[-1][-1].measurements.get(key) if levels else None
        if previous is not None and previous.expected != 0:
            return Outcome.UNKNOWN, "the earlier run lost its value"
        return Outcome.SKIPPED, "no earlier run has a value"
    if measurement is None and metric.type.evidence is Evidence.COUNT:
        return Outcome.SKIPPED, "the run did not count it"
    if measurement is not None and measurement.expected == 0:
        return Outcome.SKIPPED, f"the run could not plan it; see `stressor report {shlex.quote(run.run.run)}`"
    # Only a count says whether it was planned. Any other value that no run has may not exist on this cluster.
    if has_baseline or metric.type.evidence is Evidence.COUNT:
        return Outcome.UNKNOWN, NOT_MEASURED
    return Outcome.SKIPPED, "no run has a value"


def _describe_other_fill_size(
    levels: Sequence[Sequence[PhaseRun]], run: PhaseRun, key: MetricKey, bounds: Bounds
) -> str:
    """A node that falls behind starts fewer pods. Return how many, if that could change the outcome either way."""
    pods = run.measurements[key].n
    earlier = [count for other in levels[-1] if key in other.values and (count := other.measurements[key].n)]
    if not pods or not earlier:
        return ""
    value, usual_pods = run.values[key], fmean(earlier)
    if (value > bounds.passing.high) == (value * usual_pods / pods > bounds.passing.high):
        return ""
    return f"the node started {pods} pods instead of {usual_pods:.0f}, and a start costs more on a fuller node"


def _find_other_cause(previous: PhaseRun, run: PhaseRun, key: MetricKey, level: float, has_precision: bool) -> str:
    """Return why a value beyond its bound does not show that the cluster is worse, or ""."""
    measurement, search = run.measurements[key], run.setup.search
    low, high = measurement.low, measurement.high
    if search is not None and previous.setup.search is not None:
        if causes := "; ".join(list_other_causes(previous.setup.search, search)):
            return causes
        if is_search_answer(measurement.source) and search.answer_range and search.ended_by is not SearchLimit.CEILING:
            low, high = search.answer_range.low, search.answer_range.high
    if not level and key.name.startswith(tuple(PROMETHEUS_PREFIXES.values())) and not has_precision:
        return "it was always zero, so only --precision can say which change matters"
    if low is not None and high is not None and low <= level <= high:
        return "its own range includes the earlier level"
    return ""
