"""Judge one run of a phase against its baseline. `compare`, `nightly` and `changepoints` have no other rule."""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from statistics import fmean, median
from typing import NamedTuple

from stressor.base.common.search_results import SearchLimit
from stressor.base.common.text import format_compact
from stressor.base.stats.changepoint import WorseDirection
from stressor.measure.profiling.pprof import shorten_function_name
from stressor.measure.profiling.shares import GrownFunction, estimate_visible_growth
from stressor.measure.workloads.base.metric import Evidence, Metric, MetricType
from stressor.track.history.model import ALLOCATIONS_SUFFIX, NOT_MEASURED, PROMETHEUS_PREFIXES
from stressor.track.history.search_answers import is_search_answer
from stressor.track.regression.baseline import BASELINE_RUNS, MEDIAN_RUNS, Baseline
from stressor.track.regression.bounds import Bounds, compute_bounds
from stressor.track.regression.functions import MIN_USABLE_SAMPLES, ProfileComparer, get_profile
from stressor.track.regression.metrics import find_metric, find_ratio_parts, is_deciding
from stressor.track.regression.overrides import RuleOverrides
from stressor.track.regression.series import MetricKey, PhaseRun, SeriesComparer, list_other_causes

FUNCTIONS_SOURCE = "a CPU profile"

type Baselines = Mapping[MetricKey, Baseline]


class Outcome(StrEnum):
    """Only NOT_WORSE passes. A SKIPPED value is outside the verdict's scope: it is named, and blocks nothing (I12)."""

    WORSE = "worse"
    NOT_WORSE = "not_worse"
    UNKNOWN = "unknown"
    SKIPPED = "skipped"


class Judgement(NamedTuple):
    """The outcome for one metric, or for the functions of one component. `reason` explains it.

    `within` is the largest change for the worse that would have passed, as a share of its reference. `functions` are
    those under which CPU time grew, or the allocation of a count that is worse. It `is_beyond_bound` if it is worse,
    or would be if it could not have another cause, and `is_better` if it passes outside the baseline's variation.
    `series_break` says why the run measured unlike all of its baseline. It was then compared across that break.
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
    is_beyond_bound: bool = False
    is_better: bool = False
    series_break: str = ""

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
    def is_missing(self) -> bool:
        return self.outcome is Outcome.UNKNOWN and self.bounds is None

    @property
    def is_too_early(self) -> bool:
        """Whether it cannot be told only because the cluster's variation is not known yet."""
        is_assumed = self.bounds is not None and self.bounds.prediction.is_assumed
        return self.outcome is Outcome.UNKNOWN and is_assumed and not self.is_beyond_bound


@dataclass(frozen=True, slots=True)
class PhaseJudgement:
    """`series_break` says why the run, or one of its values, has no earlier one that was measured alike.

    `missing_since` has the position of the first run in a row that lacked a value.
    """

    run: PhaseRun
    judgements: tuple[Judgement, ...]
    series_break: str = ""
    missing_since: Mapping[MetricKey, int] = frozendict()

    def select(self, outcome: Outcome) -> list[Judgement]:
        return [judgement for judgement in self.judgements if judgement.outcome is outcome]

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

    def judge_run(self, baselines: Baselines, run: PhaseRun, previous: PhaseRun | None) -> PhaseJudgement:
        """Judge every deciding value of `run`. An invalid phase has none. `previous` is the phase's last valid run."""
        if run.phase.invalid_reason:
            return PhaseJudgement(run, ())
        keys = (*self._list_deciding_keys(baselines, run), *self._list_profile_keys(baselines, run))
        judgements = {key: self.judge_key(baselines.get(key, Baseline()), run, key) for key in keys}
        for key, judgement in judgements.items():
            lost = previous.measurements.get(key) if previous and key not in baselines and key in run.values else None
            if lost is not None and lost.value is None and lost.expected != 0:
                judgements[key] = judgement._replace(outcome=Outcome.UNKNOWN, reason="the earlier run lost its value")
        breaks = [judgement.series_break for judgement in judgements.values() if judgement.series_break]
        earlier = (level[-1] for baseline in baselines.values() for level in baseline.levels)
        if previous and baselines and all(self.series.describe_break(other, run) for other in earlier):
            breaks.append(self.series.describe_break(previous, run))
        explained = tuple(explain_ratio(judgement, run, judgements) for judgement in judgements.values())
        return PhaseJudgement(run, explained, next(iter(breaks), ""))

    def judge_key(self, baseline: Baseline, run: PhaseRun, key: MetricKey) -> Judgement:
        alike, series_break = baseline.select(lambda other: not self.series.describe_break(other, run)), ""
        if baseline.levels and not alike.levels:
            alike, series_break = baseline._replace(latest=()), self.series.describe_break(baseline.runs[-1], run)
        judge = self._judge_profile if key.source == FUNCTIONS_SOURCE else self._judge_value
        judgement = judge(alike, run, key)
        if series_break and judgement.is_missing:
            # The new series may not have it at all, and then has no reference for it.
            return judge(Baseline(), run, key)
        return judgement._replace(series_break=series_break) if series_break else judgement

    def _list_deciding_keys(self, baselines: Baselines, run: PhaseRun) -> list[MetricKey]:
        measured = frozenset(key.name for key in run.values if key in baselines or not baselines)
        names = {_remove_condition(key.name) for key in run.measurements}
        # A run that loses evidence must not pass more easily than one that has it (I11). But another host may have
        # measured it, a ramp runs other levels each time, and a ratio lacks only with its parts.
        lost = []
        for key in baselines:
            if key.source != FUNCTIONS_SOURCE and _remove_condition(key.name) not in names:
                metric = find_metric(run.phase.kind, key.name)
                lost += [] if metric.ratio_of or metric.is_optional else [key]
        requested = self.selected or {*self.rules.worse, *self.rules.precision}
        keys = []
        for key in (*run.measurements, *lost):
            is_requested = bool(requested) and run.format_name(key) in requested
            if is_requested or (not self.selected and is_deciding(run.phase.kind, key.name, measured)):
                keys.append(key)
        return keys

    def _list_profile_keys(self, baselines: Baselines, run: PhaseRun) -> list[MetricKey]:
        components = {profile.component for profile in run.phase.profiles}
        components |= {key.name for key in baselines if key.source == FUNCTIONS_SOURCE}
        keys = []
        # An empty component stands for a reason that concerns every profile of its phase.
        for component in sorted(components - {""} or components):
            prefix = f"{run.phase.phase}/{component}/"
            is_selected = not self.selected or any(name.startswith(prefix) for name in self.selected)
            if is_selected and not component.endswith(ALLOCATIONS_SUFFIX):
                keys.append(MetricKey(component, FUNCTIONS_SOURCE))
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

    def _judge_value(self, baseline: Baseline, run: PhaseRun, key: MetricKey) -> Judgement:
        metric, value = self.find_rules(run, key), run.values.get(key)
        if value is None or not baseline.levels:
            return Judgement(key, metric, *_explain_missing_value(run, key, metric, bool(baseline.levels)), value)
        levels: list[tuple[float, ...]] = []
        for level in reversed(baseline.levels):
            if sum(map(len, levels)) < BASELINE_RUNS:
                levels.insert(0, tuple([other.values[key] for other in level]))
        bounds, outcome, reason = (
            compute_bounds(tuple(levels), metric, self.rules.defaults.max_p),
            Outcome.NOT_WORSE,
            "",
        )
        passing, is_beyond_bound = bounds.passing, bounds.usual.is_exceeded(value, metric.worse)
        # A run that is as good as the reference ends a loss at once, although the median shows it for longer.
        if not is_beyond_bound and len(baseline.latest) + 1 == MEDIAN_RUNS and bounds.is_step_worse(value, metric):
            middle = median([value, *(other.values[key] for other in baseline.latest)])
            if is_beyond_bound := bounds.lasting.is_exceeded(middle, metric.worse):
                passing = bounds.lasting
                reason = f"for the median of the latest {MEDIAN_RUNS} runs, which is {format_compact(middle)}"
        if is_beyond_bound:
            cause = _find_other_cause(baseline.runs[-1], run, key, bounds.level, bool(metric.type.precision))
            outcome, reason = (Outcome.UNKNOWN, cause) if cause else (Outcome.WORSE, reason)
        elif passing.is_exceeded(value, metric.worse):
            outcome, reason = Outcome.UNKNOWN, "this cluster's variation is not known yet"
        if metric.grows_with_pods and (other_size := _describe_other_fill_size(baseline.runs, run, key, bounds)):
            outcome, reason = Outcome.UNKNOWN, other_size
        functions: tuple[GrownFunction, ...] = ()
        if outcome is Outcome.WORSE and metric.profiled:
            comparison = self.profiles.compare(baseline.runs, run, metric.profiled + ALLOCATIONS_SUFFIX)
            functions = comparison.functions if comparison else ()
        limit = passing.low if metric.worse is WorseDirection.LOWER else passing.high
        within = abs(limit / bounds.reference - 1) if bounds.reference else None
        is_better = not metric.ratio_of and bounds.is_better(value, metric)
        runs = sum(map(len, levels))
        return Judgement(
            key, metric, outcome, reason, value, bounds, within, runs, functions, is_beyond_bound, is_better
        )

    def _judge_profile(self, baseline: Baseline, run: PhaseRun, key: MetricKey) -> Judgement:
        title = f"functions of {key.name}" if key.name else "functions"
        metric = Metric(key.name, WorseDirection.EITHER, MetricType(Evidence.SHARE, 0.0), title)
        comparison = self.profiles.compare(baseline.runs, run, key.name)
        if comparison is None:
            reason = get_profile(run, key.name).reason or "no earlier run has a profile"
            return Judgement(key, metric, Outcome.UNKNOWN if baseline.levels else Outcome.SKIPPED, reason)
        if comparison.functions:
            return Judgement(key, metric, Outcome.WORSE, functions=comparison.functions, is_beyond_bound=True)
        if comparison.is_short or comparison.samples < MIN_USABLE_SAMPLES:
            outcome = Outcome.UNKNOWN if comparison.is_short else Outcome.SKIPPED
            return Judgement(key, metric, outcome, f"a profile has only {comparison.samples} samples")
        within = estimate_visible_growth(comparison.samples)
        return Judgement(key, metric, Outcome.NOT_WORSE, within=within, is_better=comparison.has_less_work)


def has_value(run: PhaseRun, key: MetricKey) -> bool:
    return not get_profile(run, key.name).reason if key.source == FUNCTIONS_SOURCE else key in run.values


def explain_ratio(ratio: Judgement, run: PhaseRun, others: Mapping[MetricKey, Judgement]) -> Judgement:
    """A divisor that becomes smaller raises all of its ratios alike, which is no finding.

    A ratio is better when one of its parts is, so that it starts a new level with that part.
    """
    if not ratio.metric.ratio_of or ratio.bounds is None or ratio.value is None:
        return ratio
    parts = find_ratio_parts(run.phase.kind, tuple(key.name for key in run.values))
    factors = {}
    for key, item in others.items():
        if item.value and item.bounds and item.bounds.level:
            factors[key.name] = item.value / item.bounds.level
    numerator, divisor = parts[ratio.key.name]
    if ratio.outcome is Outcome.NOT_WORSE:
        is_better = any(item.is_better for key, item in others.items() if key.name in (numerator, divisor))
        return ratio._replace(is_better=is_better)
    if factors.get(divisor, 1.0) >= 1:
        return ratio
    other_factors = [factors[name] for name in parts if name != ratio.key.name and name in factors]
    expected = min(other_factors, default=1 / factors[divisor])
    if ratio.value / ratio.bounds.level >= (1 + ratio.metric.type.step) * expected:
        return ratio
    reason = f"it rose only because the {ratio.metric.ratio_of[1].title} fell"
    return ratio._replace(outcome=Outcome.SKIPPED, reason=reason, is_beyond_bound=False, is_better=True)


def _remove_condition(name: str) -> str:
    return name.partition(": ")[2] if name.startswith("at ") else name


def _explain_missing_value(run: PhaseRun, key: MetricKey, metric: Metric, has_baseline: bool) -> tuple[Outcome, str]:
    """What the baseline has, or the run planned, cannot be told without a value (I4). The rest is outside the scope."""
    measurement = run.measurements.get(key)
    if key in run.values:
        return Outcome.SKIPPED, "no earlier run has a value"
    if measurement is not None and measurement.expected == 0:
        outcome = Outcome.UNKNOWN if has_baseline else Outcome.SKIPPED
        return outcome, f"the run could not plan it; see `stressor report {shlex.quote(run.run.run)}`"
    # Only a count says whether it was planned. Any other value that no run has may not exist on this cluster.
    if has_baseline or (measurement is not None and metric.type.evidence is Evidence.COUNT):
        return Outcome.UNKNOWN, NOT_MEASURED
    return Outcome.SKIPPED, "no run has a value"


def _describe_other_fill_size(level: Sequence[PhaseRun], run: PhaseRun, key: MetricKey, bounds: Bounds) -> str:
    """A node that falls behind starts fewer pods. Return how many, if that could change the outcome either way."""
    pods = run.measurements[key].n
    earlier = [count for other in level if (count := other.measurements[key].n)]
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
