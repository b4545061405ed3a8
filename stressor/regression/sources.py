"""Read the history of a suite from the database, and cache its evaluation between nightly runs."""

import json
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from itertools import chain, pairwise
from pathlib import Path
from statistics import median

from pydantic import TypeAdapter

from stressor import wire
from stressor.errors import ConfigError, HistoryError
from stressor.history import store as history_store
from stressor.history.compare import RunDiff, diff_runs
from stressor.history.conditions import ComparableRuns, select_comparable_runs, select_last_comparable_runs
from stressor.history.deciding import get_min_change_ratio, infer_worse_direction, is_deciding
from stressor.history.model import CAPACITY_PREFIX, HistoryMetric, StoredPhase, StoredProfile, StoredRun
from stressor.history.search_answers import get_repeat_spread, get_search_conditions, is_search_answer
from stressor.history.store import EMPTY_COLUMN_CACHE, ColumnCache, HistoryStore, StoredSeries
from stressor.model import Verdict
from stressor.regression import detect
from stressor.regression.detect import CachedEvaluation
from stressor.regression.functions import PhaseProfiles, build_function_series, describe_unchecked_profiles
from stressor.regression.model import (
    HistoryRun,
    MetricSeries,
    NodeRecords,
    RunHistory,
    compute_min_change,
    evaluate_series,
    is_spread_measurement,
    round_to_two_digits,
)
from stressor.regression.node_changes import describe_node_change, has_nodes_without_baseline, is_undecided
from stressor.regression.node_sizes import read_node_records
from stressor.regression.speed import correct_for_speed
from stressor.stats import changepoint, edivisive, inference, levels
from stressor.stats.changepoint import (
    MIN_DATA_POINTS,
    ChangePoint,
    ChangeStatus,
    DetectionRules,
    MetricEvaluation,
    WorseDirection,
)
from stressor.workloads.registry import WORKLOADS_BY_KIND

MIN_CAPACITY_LEVELS = 1.5
"""A capacity near a level falls on either side of it by chance, so it must move by more than one level."""

RunProfiles = Sequence[Mapping[str, Sequence[StoredProfile]]]
"""Each run's CPU profiles by phase."""


@dataclass(frozen=True, slots=True)
class SuiteHistory:
    """The runs of one suite on one cluster, with the metrics that the latest run has or should have.

    `history` also has the series that have ended, because one may end in a regression.
    `stored_runs` have no phases. `too_new` maps metrics that are not evaluated yet to their number of runs, and
    `learning` has their series. `new_series` says, by phase, why earlier runs do not count for them.
    `lost_baselines` are the metrics that have a baseline only on other nodes; most of them are `too_new`.
    `unchecked_functions` says, by phase, why the latest run's CPU profile was not compared.
    `short_context` is like `too_new`, for the metrics that are only context.
    """

    stored_runs: tuple[StoredRun, ...]
    history: RunHistory
    too_new: Mapping[str, int]
    column_cache: ColumnCache = EMPTY_COLUMN_CACHE
    learning: Mapping[str, MetricSeries] = field(default_factory=dict)
    new_series: Mapping[str, str] = field(default_factory=dict)
    lost_baselines: tuple[str, ...] = ()
    unchecked_functions: Mapping[str, str] = field(default_factory=dict)
    never_measured: tuple[str, ...] = ()
    short_context: Mapping[str, int] = field(default_factory=dict)


def find_latest_run(store: HistoryStore, cluster: str | None, suite: str | None) -> StoredRun:
    """Return the latest matching run; reruns only if their suite is named. Raises ConfigError for none."""
    runs = [
        run
        for run in store.list_runs()
        if cluster in (None, run.cluster)
        and suite in (None, run.suite)
        and (suite is not None or not run.suite.endswith(detect.RERUN_SUITE_SUFFIX))
    ]
    if not runs:
        raise ConfigError((f"no matching run in {store.name}. See `stressor history list`.",))
    return runs[-1]


def read_suite_history(
    store: HistoryStore,
    last: StoredRun,
    defaults: DetectionRules,
    cached: ColumnCache = EMPTY_COLUMN_CACHE,
    *,
    requested: Collection[str] = (),
) -> SuiteHistory:
    """Read the history of the suite and cluster of `last`, up to `last`.

    A metric's direction comes from its name, and its precision from its uncertainty, but at least MIN_CHANGE_RATIO of
    its level. `defaults` apply otherwise. Runs that measured a phase in another way than `last` have no value.
    A metric that is only context is left out, unless it is `requested`.
    """
    runs, measured_series, column_cache = store.read_suite(last, cached)
    stored_series = correct_for_speed(runs, measured_series)
    history = RunHistory(tuple(HistoryRun(run.started_unix_s, run.run, run.job.build_url) for run in runs), {})
    suite = SuiteHistory(runs, history, {}, column_cache)
    latest = store.get_run(last.run)
    if latest is None:
        return suite
    comparable = {item.phase: select_comparable_runs(runs, item.phase, _get_tools(item.kind)) for item in latest.phases}
    node_records, profiles = read_node_records(store, runs, latest.config_snapshot), store.read_profiles(runs)
    suite = _add_measured_series(suite, latest, stored_series, comparable, defaults, node_records)
    suite = _drop_context_metrics(suite, latest, requested)
    suite = replace(suite, never_measured=_list_never_measured(latest, stored_series))
    suite = _add_function_series(suite, latest, profiles, comparable, node_records)
    earlier_series = _read_earlier_series(store, runs, stored_series, profiles, comparable, defaults)
    return _add_earlier_series(suite, earlier_series, node_records)


def _add_measured_series(
    suite: SuiteHistory,
    latest: StoredRun,
    stored_series: Mapping[HistoryMetric, StoredSeries],
    comparable: Mapping[str, ComparableRuns],
    defaults: DetectionRules,
    node_records: NodeRecords,
) -> SuiteHistory:
    runs, phases = suite.stored_runs, {phase.phase: phase for phase in latest.phases}
    metrics: dict[str, MetricSeries] = {}
    learning: dict[str, MetricSeries] = {}
    new_series: dict[str, str] = {}
    nodes_by_phase = {name: tuple(_get_loaded_nodes(run, name) for run in runs) for name in phases}
    lost_baselines = []
    all_series = {
        metric: kept
        for metric, series in stored_series.items()
        if metric.phase in phases and (kept := _keep_runs(series, comparable[metric.phase].positions))
    }
    # Derive names from all metrics of the comparable runs, so that they stay stable for acks.
    for name, (metric, series) in zip(_build_metric_names(tuple(all_series)), all_series.items(), strict=True):
        nodes = nodes_by_phase[metric.phase]
        is_too_new = _count_values(series.values) < MIN_DATA_POINTS
        is_expected = _is_metric_expected(metric, phases[metric.phase])
        if is_too_new and not is_expected:
            continue
        current = _build_series(metric, phases[metric.phase].kind, series, runs, nodes, defaults)
        current = replace(current, node_records=node_records)
        if not is_expected:
            host_left_at = _find_first_run_without_host(metric, series, nodes, all_series)
            unmeasured = _end_series(current, "the latest run did not measure it")
            metrics[name] = unmeasured if host_left_at is None else replace(current, ended_at=host_left_at)
            continue
        (learning if is_too_new else metrics)[name] = current
        # A search's nodes follow etcd's leader, and another size of node starts a new series.
        if not is_too_new and not is_search_answer(metric.source) and has_nodes_without_baseline(current):
            lost_baselines.append(name)
        if is_too_new and (reason := _describe_lost_baseline(metric, learning[name], stored_series)):
            lost_baselines.append(name)
            new_series.setdefault(metric.phase, reason)
        runs_of_phase = comparable[metric.phase]
        if runs_of_phase.difference and len(runs_of_phase.positions) < MIN_DATA_POINTS:
            new_series[metric.phase] = runs_of_phase.difference
    history = replace(suite.history, metrics=metrics)
    return replace(
        suite, history=history, learning=learning, new_series=new_series, lost_baselines=tuple(lost_baselines)
    )


def _drop_context_metrics(suite: SuiteHistory, latest: StoredRun, requested: Collection[str]) -> SuiteHistory:
    kinds = {phase.phase: phase.kind for phase in latest.phases}
    all_series = {**suite.history.metrics, **suite.learning}
    context = set(_list_context_metrics(all_series, kinds, len(suite.stored_runs) - 1)).difference(requested)
    metrics = {name: series for name, series in suite.history.metrics.items() if name not in context}
    learning = {name: series for name, series in suite.learning.items() if name not in context}
    run_counts = {name: _count_values(series.values) for name, series in suite.learning.items()}
    return replace(
        suite,
        history=replace(suite.history, metrics=metrics),
        learning=learning,
        too_new={name: count for name, count in run_counts.items() if name not in context},
        short_context={name: count for name, count in run_counts.items() if name in context},
        lost_baselines=tuple(name for name in suite.lost_baselines if name not in context),
    )


def _list_never_measured(latest: StoredRun, stored_series: Collection[HistoryMetric]) -> tuple[str, ...]:
    """List the deciding metrics without a value in any run, such as etcd's CPU time on a managed cluster.

    They hold no night, but a pass must not seem to cover them (I12).
    """
    measured = {(metric.phase, metric.name) for metric in stored_series}
    names = []
    for phase in latest.phases:
        for name in dict.fromkeys(stored.measurement.name for stored in phase.measurements):
            if (phase.phase, name) not in measured and is_deciding(phase.kind, name):
                names.append(f"{phase.phase}/{name}")
    return tuple(names)


def _add_function_series(
    suite: SuiteHistory,
    latest: StoredRun,
    all_profiles: RunProfiles,
    comparable: Mapping[str, ComparableRuns],
    node_records: NodeRecords,
) -> SuiteHistory:
    metrics, unchecked = dict(suite.history.metrics), {}
    is_learning = bool(suite.learning) and not metrics
    for phase in latest.phases:
        profiles = _select_profiles(all_profiles, phase.phase, comparable[phase.phase].positions)
        nodes = tuple(_get_loaded_nodes(run, phase.phase) for run in suite.stored_runs)
        for name, series in build_function_series(phase.phase, profiles, nodes):
            metrics[name] = replace(series, node_records=node_records)
        if reason := describe_unchecked_profiles(phase.profiles, profiles, is_learning=is_learning):
            unchecked[phase.phase] = reason
    return replace(suite, history=replace(suite.history, metrics=metrics), unchecked_functions=unchecked)


def _add_earlier_series(
    suite: SuiteHistory, earlier_series: Iterable[tuple[str, MetricSeries]], node_records: NodeRecords
) -> SuiteHistory:
    history = suite.history
    ended = [(name, replace(series, node_records=node_records)) for name, series in earlier_series]
    current_names = {*history.metrics, *suite.learning}
    ended_metrics = _name_earlier_series(_drop_superseded_series(ended, history), suite.stored_runs, current_names)
    return replace(suite, history=replace(history, metrics={**history.metrics, **ended_metrics}))


def _select_profiles(all_profiles: RunProfiles, phase: str, positions: Collection[int]) -> PhaseProfiles:
    return {position: all_profiles[position].get(phase, ()) for position in positions}


def _read_earlier_series(
    store: HistoryStore,
    runs: Sequence[StoredRun],
    stored_series: Mapping[HistoryMetric, StoredSeries],
    all_profiles: RunProfiles,
    comparable: Mapping[str, ComparableRuns],
    defaults: DetectionRules,
) -> Iterator[tuple[str, MetricSeries]]:
    """Yield the series of the phases that the latest run left out or measured in another way, newest first.

    Each has the name and the values with which it was last evaluated, so that its regression cannot vanish (I12).
    `comparable` has the phases of the latest run.
    """
    for phase_name in dict.fromkeys(metric.phase for metric in stored_series):
        current = comparable.get(phase_name)
        if current is not None and len(current.positions) == len(runs):
            continue
        phase_series = {metric: series for metric, series in stored_series.items() if metric.phase == phase_name}
        measured = set[int]()
        for series in phase_series.values():
            measured.update(index for index, value in enumerate(series.values) if value is not None)
        if current is None:
            remaining, reason = set(measured), f"the latest run left out the phase {phase_name}"
        else:
            remaining = measured - current.positions
            reason = current.difference or "the latest run measured it in another way"
        nodes = tuple(_get_loaded_nodes(run, phase_name) for run in runs)
        while remaining:
            newest = max(remaining)
            kind = _read_phase_kind(store, runs[newest], phase_name)
            last, positions = select_last_comparable_runs(runs, measured, newest, phase_name, _get_tools(kind))
            remaining -= {newest, *positions}
            if len(positions & measured) < MIN_DATA_POINTS:
                # No metric has a baseline here. With hundreds of such runs, building their series would take long.
                continue
            kept = {metric: item for metric, series in phase_series.items() if (item := _keep_runs(series, positions))}
            earlier = {}
            for name, (metric, series) in zip(_build_metric_names(tuple(kept)), kept.items(), strict=True):
                if _count_values(series.values) >= MIN_DATA_POINTS:
                    earlier[name] = _end_series(_build_series(metric, kind, series, runs, nodes, defaults), reason)
            context = _list_context_metrics(earlier, {phase_name: kind}, last)
            yield from ((name, series) for name, series in earlier.items() if name not in context)
            profiles = _select_profiles(all_profiles, phase_name, positions)
            for name, function_series in build_function_series(phase_name, profiles, nodes):
                yield name, _end_series(function_series, reason)


def _drop_superseded_series(
    earlier_series: Iterable[tuple[str, MetricSeries]], history: RunHistory
) -> Iterator[tuple[str, MetricSeries]]:
    """Leave out each series whose open regressions a newer series of its metric also shows. The newest come first.

    Series overlap when a search's ceiling drifts. Only the newer one can show a recovery, so the earlier one would
    keep a resolved regression undecided for ever.
    """
    newer_by_name = {name: [series] for name, series in history.metrics.items()}
    for name, series in earlier_series:
        newer_series = newer_by_name.setdefault(name, [])
        last_run = _find_last_value(series.values)
        overlapping = [newer for newer in newer_series if newer.values[last_run] is not None]
        if not overlapping or not _is_superseded(history, series, overlapping):
            yield name, series
        newer_series.append(series)


def _is_superseded(history: RunHistory, series: MetricSeries, newer_series: Sequence[MetricSeries]) -> bool:
    regressions = _detect_regressions(history, series)
    undecided_starts = {change.first_after for change in regressions if is_undecided(series, change, len(history.runs))}
    if not undecided_starts:
        # The series is kept, because --precision or --worse may still find a regression in it.
        return False
    newer_starts = set[int]()
    for newer in newer_series:
        for change in _detect_regressions(history, newer):
            if change.status is not ChangeStatus.SUSPECT:
                newer_starts.add(change.first_after)
    # A newer series that lacks the baseline does not see the regression, and so cannot decide it (I12).
    return undecided_starts <= newer_starts


def _detect_regressions(history: RunHistory, series: MetricSeries) -> list[ChangePoint]:
    evaluation = evaluate_series(history, series)
    return [change for change in evaluation.changes if change.regression]


def _name_earlier_series(
    earlier_series: Iterable[tuple[str, MetricSeries]], runs: Sequence[StoredRun], current_names: Collection[str]
) -> dict[str, MetricSeries]:
    """A series whose name is in use again is named after its last run. Acks still match it by its `family`."""
    named: dict[str, MetricSeries] = {}
    for name, series in earlier_series:
        if name in current_names or name in named:
            last_run = runs[_find_last_value(series.values)].run
            named.setdefault(f"{name} (until run {last_run})", replace(series, family=name))
        else:
            named[name] = series
    return named


def _read_phase_kind(store: HistoryStore, run: StoredRun, phase_name: str) -> str:
    full_run = store.get_run(run.run)
    phases = full_run.phases if full_run else ()
    return next((phase.kind for phase in phases if phase.phase == phase_name), "")


def _build_series(
    metric: HistoryMetric,
    kind: str,
    series: StoredSeries,
    runs: Sequence[StoredRun],
    nodes: tuple[tuple[str, ...], ...],
    defaults: DetectionRules,
) -> MetricSeries:
    built = MetricSeries(
        series.values, defaults, nodes=nodes, phase=metric.phase, measurement=metric.name, slowdown=series.slowdown
    )
    if not is_search_answer(metric.source):
        return replace(built, rules=_derive_rules(metric.name, kind, series, defaults))
    ranges = []
    for run, value in zip(runs, series.values, strict=True):
        search = get_search_conditions(run, metric.phase)
        ranges.append(None if search is None or value is None else search.answer_range)
    return replace(built, rules=_derive_search_rules(metric.name, series, defaults), ranges=tuple(ranges))


def _end_series(series: MetricSeries, reason: str) -> MetricSeries:
    return replace(series, ended_at=_find_last_value(series.values) + 1, end_reason=reason)


def _find_last_value(values: Sequence[float | None]) -> int:
    return max(index for index, value in enumerate(values) if value is not None)


def _get_loaded_nodes(run: StoredRun, phase: str) -> tuple[str, ...]:
    return () if run.conditions is None else run.conditions.nodes.get(phase, ())


def _find_first_run_without_host(
    metric: HistoryMetric,
    series: StoredSeries,
    nodes_by_run: Sequence[tuple[str, ...]],
    all_series: Mapping[HistoryMetric, StoredSeries],
) -> int | None:
    """Return the first run after the end of a host's series that has the same measurement from other nodes.

    None if the series did not end with a change of the loaded nodes.
    """
    last_run = _find_last_value(series.values)
    missing_nodes = set(nodes_by_run[last_run]) - set(nodes_by_run[-1])
    if not missing_nodes:
        return None
    for run in _list_measured_runs(metric, all_series):
        if run > last_run and not missing_nodes <= set(nodes_by_run[run]):
            return run
    return None


def _list_measured_runs(metric: HistoryMetric, all_series: Mapping[HistoryMetric, StoredSeries]) -> list[int]:
    """Return the positions of the runs that have the metric's measurement from any source, in order."""
    measured_runs = set[int]()
    for other, stored in all_series.items():
        if (other.phase, other.name) == (metric.phase, metric.name):
            measured_runs.update(index for index, value in enumerate(stored.values) if value is not None)
    return sorted(measured_runs)


def _describe_lost_baseline(
    metric: HistoryMetric, series: MetricSeries, stored_series: Mapping[HistoryMetric, StoredSeries]
) -> str:
    """Return the change of nodes with which a short series began or resumed, if its measurement had a baseline; or "".

    That is the series of a new host, or that of a capacity search on another number or size of nodes.
    """
    # Not only the first run of the series counts: its nodes may have stood in once before the baseline was complete.
    runs_after_baseline = _list_measured_runs(metric, stored_series)[MIN_DATA_POINTS - 1 :]
    for previous, run in pairwise(runs_after_baseline):
        is_start_of_series = series.values[previous] is None and series.values[run] is not None
        if is_start_of_series and (change := describe_node_change((series.nodes[previous], series.nodes[run]))):
            return change
    return ""


def _list_context_metrics(metrics: Mapping[str, MetricSeries], kinds: Mapping[str, str], run: int) -> list[str]:
    """List the metrics that do not decide. `kinds` are by phase.

    A steadier metric with a baseline replaces a coarse one, unless only the coarse one has a value at position `run`.
    """
    with_baseline: dict[str, set[str]] = {phase: set() for phase in kinds}
    with_value: dict[str, set[str]] = {phase: set() for phase in kinds}
    for series in metrics.values():
        if _count_values(series.values) >= MIN_DATA_POINTS:
            with_baseline[series.phase].add(series.measurement)
            if series.values[run] is not None:
                with_value[series.phase].add(series.measurement)
    context = []
    for name, series in metrics.items():
        replacements = with_baseline if series.values[run] is None else with_value
        if not is_deciding(kinds[series.phase], series.measurement, replacements[series.phase]):
            context.append(name)
    return context


def _get_tools(kind: str) -> tuple[str, ...]:
    return WORKLOADS_BY_KIND[kind].tools if kind in WORKLOADS_BY_KIND else ()


def _count_values(values: Sequence[float | None]) -> int:
    return len(values) - values.count(None)


def _keep_runs(series: StoredSeries, positions: frozenset[int]) -> StoredSeries | None:
    """Drop the values of all other runs. None if the series has ended, because only they measured it."""
    if len(positions) == len(series.values):
        return series
    values, uncertainty = (
        tuple(value if position in positions else None for position, value in enumerate(column))
        for column in (series.values, series.uncertainty)
    )
    return replace(series, values=values, uncertainty=uncertainty) if _count_values(values) else None


def find_causes(
    store: HistoryStore,
    stored_runs: Sequence[StoredRun],
    evaluations: Mapping[str, MetricEvaluation],
) -> dict[tuple[str, int], RunDiff]:
    """Diff the runs around each change, decided or not, keyed by metric and the change's first run."""
    positions = {
        (name, point.first_after): (point.last_before, point.first_after)
        for name, evaluation in evaluations.items()
        for point in (*evaluation.changes, *evaluation.undecided)
    }
    loaded = {index: store.get_run(stored_runs[index].run) for index in set(chain.from_iterable(positions.values()))}
    pairs = {change: (loaded[good], loaded[bad]) for change, (good, bad) in positions.items()}
    return {change: diff_runs(good, bad) for change, (good, bad) in pairs.items() if good and bad}


def _is_metric_expected(metric: HistoryMetric, phase: StoredPhase) -> bool:
    """Return whether the run has the measurement, or lacks it only because its phase is invalid or undecided.

    Some measurements exist only in some runs, such as the waits of a rarely full queue.
    """
    same_name = (stored for stored in phase.measurements if stored.measurement.name == metric.name)
    return (
        bool(phase.invalid_reason)
        or phase.verdict is Verdict.UNKNOWN
        or any(metric.source in (candidate.source_pattern, candidate.measurement.source) for candidate in same_name)
    )


def _build_metric_names(metrics: Sequence[HistoryMetric]) -> Iterator[str]:
    """Yield `phase/name`, with the source if it is ambiguous, as `stressor history show` does."""
    count = Counter((metric.phase, metric.name) for metric in metrics)
    for metric in metrics:
        yield f"{metric.phase}/{metric.name}" if count[metric.phase, metric.name] == 1 else str(metric)


def _derive_rules(name: str, kind: str, series: StoredSeries, defaults: DetectionRules) -> DetectionRules:
    uncertainties = [] if is_spread_measurement(name, kind) else [v for v in series.uncertainty if v is not None]
    if name.startswith(CAPACITY_PREFIX):
        uncertainties = [MIN_CAPACITY_LEVELS * gap for gap in uncertainties]
    minimum = compute_min_change(series.values)
    precision = (
        max(minimum, round_to_two_digits(median(uncertainties))) if uncertainties else defaults.precision or minimum
    )
    worse = infer_worse_direction(name, kind) or defaults.worse
    return replace(defaults, worse=worse, precision=precision, min_ratio=get_min_change_ratio(name, kind))


def _derive_search_rules(name: str, series: StoredSeries, defaults: DetectionRules) -> DetectionRules:
    """The distance to the first bad level says how fine a search is, not how well it repeats."""
    level = median([value for value in series.values if value is not None] or [0.0])
    return replace(defaults, worse=WorseDirection.LOWER, precision=round_to_two_digits(get_repeat_spread(name) * level))


# The cache that one nightly run leaves for the next. It saves time and never changes the result.

DETECTION_MODULES = (changepoint, edivisive, detect, inference, levels)
"""A change in any of these modules invalidates the cache."""


@dataclass(frozen=True, slots=True)
class NightlyCache:
    """A suite's measurements and each metric's evaluation."""

    column_cache: ColumnCache = EMPTY_COLUMN_CACHE
    evaluations: Mapping[str, CachedEvaluation] = field(default_factory=dict)


def load_nightly_cache(store: HistoryStore, run: StoredRun) -> NightlyCache:
    """Load the suite's cache; empty if it is damaged or was written by different code."""
    try:
        data = json.loads(store.load_evaluation_cache(run.cluster, run.suite) or "{}")
        if data.get("method") != hash_detection_code():
            return NightlyCache()
        evaluations = TypeAdapter(dict[str, CachedEvaluation]).validate_python(data["judged"])
        return NightlyCache(history_store.parse_column_cache(data["columns"]), evaluations)
    except (ValueError, TypeError, KeyError, AttributeError):
        return NightlyCache()


def save_nightly_cache(store: HistoryStore, run: StoredRun, cache: NightlyCache) -> None:
    """Save the cache. On failure, the next run only takes a few seconds longer."""
    evaluations = {name: wire.to_dict(entry) for name, entry in cache.evaluations.items()}
    data = {"method": hash_detection_code(), "columns": cache.column_cache.to_json(), "judged": evaluations}
    with suppress(HistoryError):
        store.save_evaluation_cache(run.cluster, run.suite, json.dumps(data))


def hash_detection_code() -> str:
    """Hash the source of the modules that read and evaluate the history."""
    digest = blake2b(digest_size=16)
    for module in (*DETECTION_MODULES, history_store):
        digest.update(Path(str(module.__file__)).read_bytes())
    return digest.hexdigest()
