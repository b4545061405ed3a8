"""Find the functions under which a component's work grew from run to run, and make each one a series."""

import math
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from stressor.history.model import StoredProfile
from stressor.profiling.pprof import shorten_function_name
from stressor.profiling.shares import MIN_SAMPLES, ProfileGrowth, ProfileShares, compute_min_samples, find_growth
from stressor.regression.model import FunctionFindings, MetricSeries
from stressor.stats.changepoint import (
    MIN_DATA_POINTS,
    DetectionCheckpoint,
    DetectionRules,
    MetricEvaluation,
    WorseDirection,
    add_worse_outliers,
    build_step_change,
)
from stressor.stats.levels import RECENT_RUNS, Step, sample_level, track_levels

MAX_BASELINE_PROFILES = 20
MIN_USABLE_SAMPLES = 50
"""With fewer, two profiles could miss a slow function by chance, and so resolve its regression."""
MAX_REMAINING_RATIO = 0.25
"""A function is back at its earlier share if less than this part of its growth remains."""
_NO_CHANGES = MetricEvaluation((), (), "", DetectionCheckpoint())

PhaseProfiles = Mapping[int, Sequence[StoredProfile]]
"""A phase's profiles by the position of their run."""


@dataclass(frozen=True, slots=True)
class _GrowthTest:
    """Compares the profiles of one component, which are keyed by the position of their run."""

    profiles: Mapping[int, ProfileShares]
    _results: dict[tuple[int, ...], ProfileGrowth] = field(default_factory=dict)

    def get_baseline(self, level: Sequence[int]) -> list[ProfileShares]:
        return [self.profiles[run] for run in sample_level(level, MAX_BASELINE_PROFILES)]

    def select_baseline(self, level: Sequence[int], run: int) -> Sequence[int]:
        """Return the level, or its last runs if only they show growth: to lose an improvement is a regression."""
        recent = level[-RECENT_RUNS:]
        if not self._compare(level, run).functions and self._compare(recent, run).functions:
            return recent
        return level

    def find_growth(self, level: Sequence[int], run: int) -> ProfileGrowth:
        return self._compare(self.select_baseline(level, run), run)

    def _compare(self, level: Sequence[int], run: int) -> ProfileGrowth:
        key = (run, *sample_level(level, MAX_BASELINE_PROFILES))
        if key not in self._results:
            self._results[key] = find_growth(self.get_baseline(level), self.profiles[run])
        return self._results[key]

    def is_worse(self, level: Sequence[int], runs: Sequence[int], open_steps: Sequence[Step]) -> bool:
        if not self.find_growth(level, runs[0]).functions:
            return False
        growths = [self.find_growth(level, run) for run in runs]
        names = {grown.function for growth in growths for grown in growth.functions}
        if open_steps:
            # The end of an open regression raises all other shares. New work also exceeds the healthy runs.
            growths += [self.find_growth(open_steps[0].baseline, run) for run in runs]
        return any(all(name in growth.grown_names for growth in growths) for name in names)

    def is_resolved(self, step: Step, runs: Sequence[int], open_steps: Sequence[Step]) -> bool:
        grown = self.find_growth(step.baseline, step.runs[0]).functions[0]
        max_share = grown.before + MAX_REMAINING_RATIO * (grown.after - grown.before)
        other_names = set[str]()
        for other in open_steps:
            if other is not step:
                other_names |= self.find_growth(other.baseline, other.runs[0]).grown_names
        for run in runs:
            if measure_share(self.profiles[run], grown.function) > max_share:
                return False
            # A function that is gone may only have been renamed. Growth that no other step explains is its work.
            if any(item.function not in other_names for item in self.find_growth(step.baseline, run).functions):
                return False
        return True


def measure_share(profile: ProfileShares, function: str) -> float:
    """Return the function's share of the whole program's CPU time, as `GrownFunction` has it."""
    return profile.shares.get(function, 0.0) * profile.work_samples / profile.samples


def _describe_weak_profile(profile: StoredProfile, recent: Sequence[ProfileShares]) -> str:
    """Return why a profile cannot show that nothing grew, or ""."""
    if profile.shares is None:
        return profile.reason or "no profile was recorded"
    needed = max(MIN_SAMPLES, math.ceil(compute_min_samples(recent or [profile.shares])))
    if profile.shares.samples < needed:
        return f"its profile has {profile.shares.samples} samples, and {needed} are needed"
    return "" if profile.shares.work_samples else "its profile shows only Go's runtime"


def collect_usable_profiles(profiles: PhaseProfiles) -> dict[str, dict[int, ProfileShares]]:
    """Return each component's profiles, in the order of their runs. One far shorter than those before is left out."""
    usable: dict[str, dict[int, ProfileShares]] = {}
    for component, by_run in _collect_profiles(profiles).items():
        recent: deque[ProfileShares] = deque(maxlen=RECENT_RUNS)
        for position, shares in by_run.items():
            recent.append(shares)
            if shares.samples >= max(compute_min_samples(recent), MIN_USABLE_SAMPLES):
                usable.setdefault(component, {})[position] = shares
    return usable


def _collect_profiles(profiles: PhaseProfiles) -> dict[str, dict[int, ProfileShares]]:
    recorded: dict[str, dict[int, ProfileShares]] = {}
    for position in sorted(profiles):
        for profile in profiles[position]:
            if profile.shares is not None and profile.shares.work_samples:
                recorded.setdefault(profile.component, {})[position] = profile.shares
    return recorded


def describe_unchecked_profiles(latest: Sequence[StoredProfile], profiles: PhaseProfiles, *, is_learning: bool) -> str:
    """Return why the functions of a phase's `latest` profiles were not compared with earlier ones, or "" (I12).

    While the whole suite `is_learning`, the output already says that it has too few runs.
    """
    recorded, usable = _collect_profiles(profiles), collect_usable_profiles(profiles)
    for profile in latest:
        recent = list(recorded.get(profile.component, {}).values())[-RECENT_RUNS:]
        if reason := _describe_weak_profile(profile, recent):
            return reason
        count = len(usable.get(profile.component, ()))
        if count < MIN_DATA_POINTS and not is_learning:
            return f"the baseline has {count} of {MIN_DATA_POINTS} usable profiles"
    return ""


def build_function_series(
    phase: str, profiles: PhaseProfiles, nodes: tuple[tuple[str, ...], ...]
) -> Iterator[tuple[str, MetricSeries]]:
    """Yield the name and series of each function that grew. `nodes` has the loaded nodes of every run."""
    for component, by_run in collect_usable_profiles(profiles).items():
        test = _GrowthTest(by_run)
        previous = _evaluate_functions(test, [run for run in by_run if run < len(nodes) - 1])
        for function, findings in _evaluate_functions(test, list(by_run)).items():
            earlier = previous[function].evaluation if function in previous else _NO_CHANGES
            shares = tuple(measure_share(by_run[run], function) if run in by_run else None for run in range(len(nodes)))
            rules, findings = DetectionRules(worse=WorseDirection.HIGHER), replace(findings, previous=earlier)
            series = MetricSeries(shares, rules, nodes=nodes, phase=phase, function=findings)
            yield f"{phase}/{component}/{shorten_function_name(function)}", series


def _evaluate_functions(test: _GrowthTest, positions: Sequence[int]) -> dict[str, FunctionFindings]:
    """Each step belongs to the function that grew most in its first run, so that its name never changes."""
    if len(positions) < MIN_DATA_POINTS:
        return {}
    tracked = track_levels(positions, test)
    by_function: dict[str, FunctionFindings] = {}
    # Sampling may name a function on one night and its callee on the next, so all outliers go to the newest's.
    has_outlier = bool(tracked.outliers) and tracked.outliers[-1].runs[0] in positions[-RECENT_RUNS:]
    events = [*tracked.steps, *tracked.outliers[-1:]] if has_outlier else tracked.steps
    for step in sorted(events, key=lambda step: step.runs[0]):
        grown = test.find_growth(step.baseline, step.runs[0]).functions
        function = grown[0].function
        findings = by_function.get(function, FunctionFindings(function, _NO_CHANGES, _NO_CHANGES))
        if step in tracked.steps:
            baseline = test.select_baseline(step.baseline, step.runs[0])
            shares = {run: measure_share(test.profiles[run], function) for run in (*baseline, *step.runs)}
            # A percentage of a share near zero says nothing.
            change = replace(build_step_change(replace(step, baseline=baseline), shares), ratio=None)
            findings = replace(
                findings,
                evaluation=replace(findings.evaluation, changes=(*findings.evaluation.changes, change)),
                grown={**findings.grown, change.first_after: grown},
                baseline=test.get_baseline(baseline),
            )
        by_function[function] = findings
    if by_function:
        outliers = [outlier.runs[0] for outlier in tracked.outliers]
        by_function[function] = replace(
            findings, evaluation=add_worse_outliers(findings.evaluation, outliers, positions)
        )
    return by_function
