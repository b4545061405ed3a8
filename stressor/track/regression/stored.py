"""Read a suite's runs from the history database, and judge them."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from statistics import median

from stressor.base.errors import ConfigError, HistoryError
from stressor.base.stats.changepoint import ChangePoint, ChangeStatus, DataPoint, WorseDirection, detect_changes
from stressor.safety.cluster.config_snapshot import ConfigSnapshot
from stressor.track.history.model import StoredProfile, StoredRun
from stressor.track.history.run_diff import RunDiff, diff_runs
from stressor.track.history.store import HistoryStore
from stressor.track.regression.ack_matching import Ack
from stressor.track.regression.baseline import BASELINE_RUNS
from stressor.track.regression.functions import ProfileComparer, dump_comparisons, parse_comparisons
from stressor.track.regression.judge import Judge
from stressor.track.regression.metrics import is_deciding
from stressor.track.regression.model import MetricSeries
from stressor.track.regression.overrides import RuleOverrides
from stressor.track.regression.series import PhaseRun, SeriesComparer, list_phase_runs
from stressor.track.regression.tracking import replay_history
from stressor.track.regression.verdict import HistoryVerdict, conclude_night

RERUN_SUITE_SUFFIX = "-again"
"""Reruns are stored as a separate suite."""
MIN_SHOWN_CHANGE = 0.05
"""Half of the smallest step. A steady count would otherwise show changes of a thousandth."""


def find_latest_run(store: HistoryStore, cluster: str | None, suite: str | None) -> StoredRun:
    """Return the latest matching run; reruns only if their suite is named. Raises ConfigError for none."""
    runs = [
        run
        for run in store.list_runs()
        if cluster in (None, run.cluster)
        and suite in (None, run.suite)
        and (suite is not None or not run.suite.endswith(RERUN_SUITE_SUFFIX))
    ]
    if not runs:
        raise ConfigError((f"no matching run in {store.name}. See `stressor history list`.",))
    return runs[-1]


def read_runs(store: HistoryStore, last: StoredRun, requested: Sequence[str] = ()) -> list[StoredRun]:
    """Read the runs up to `last`, with the measurements that decide or are `requested`."""
    return store.read_suite(last, lambda kind, name: is_deciding(kind, name) or any(name in item for item in requested))


@contextmanager
def open_judge(
    store: HistoryStore | None,
    run: StoredRun,
    rules: RuleOverrides,
    selected: Sequence[str] = (),
    *,
    may_save: bool = True,
) -> Iterator[Judge]:
    """Yield the judge for the suite of `run`, and then save what it has learned about profiles."""

    def read_profile(other: StoredRun, phase: str, component: str) -> StoredProfile:
        return store.read_profile(other, phase, component) if store else StoredProfile(component)

    def read_snapshot(other: StoredRun) -> ConfigSnapshot:
        return other.config_snapshot or (store.read_config_snapshot(other) if store else ())

    cached = parse_comparisons(store.load_evaluation_cache(run.cluster, run.suite)) if store else {}
    profiles = ProfileComparer(read_profile, cached)
    yield Judge(rules, SeriesComparer(read_snapshot), profiles, frozenset(selected))
    if store and may_save and profiles.has_new_results:
        # Without the cache, the next command only takes longer.
        with suppress(HistoryError):
            store.save_evaluation_cache(run.cluster, run.suite, dump_comparisons(profiles.results))


def judge_history(
    store: HistoryStore,
    last: StoredRun,
    rules: RuleOverrides,
    acks: Sequence[Ack] = (),
    selected: Sequence[str] = (),
    *,
    is_whole: bool = False,
    is_reported: bool = False,
) -> HistoryVerdict:
    """Judge the suite and cluster of `last`, up to `last`.

    Unless `is_whole`, earlier resolutions are left out, and so are the lasting changes before the baseline.
    If the verdict `is_reported`, its updates are all since the last such verdict, whatever was imported in between.
    """
    runs = read_runs(store, last, (*selected, *rules.worse, *rules.precision))
    if not runs or runs[-1].run != last.run:
        return HistoryVerdict()
    phase_runs = list_phase_runs(runs)
    # A suite's name has no slash. Unlike the cache, this entry outlasts an import.
    report_key = (last.cluster, f"{last.suite}/reported")
    reported_run = store.load_evaluation_cache(*report_key) if is_reported else ""
    previous = reported = night = None
    with open_judge(store, last, rules, selected) as judge:
        for current in replay_history(judge, phase_runs):
            previous, night = night, current
            reported = current if runs[current.position].run == reported_run else reported
    assert night is not None
    if is_reported:
        store.save_evaluation_cache(*report_key, last.run)
        if reported is None and previous is not None:
            # No night is known to have reported an open regression, so each is new.
            reported = replace(previous, regressions=tuple(item for item in previous.regressions if item.resolved_by))
    verdict = conclude_night(runs, reported or previous, night, acks)
    series = dict(_list_series(judge, phase_runs, verdict))
    changes = _find_lasting_changes(series, verdict, 0 if is_whole else max(0, len(runs) - BASELINE_RUNS))
    if not is_whole:
        regressions = [item for item in verdict.regressions if item.resolved_by is None]
        regressions += [item for item in verdict.updates if item.resolved_by is not None]
        verdict = replace(verdict, regressions=regressions)
    pairs = {change.first_after: change.last_before for found in changes.values() for change in found}
    pairs |= {regression.first_after: regression.last_before for regression in verdict.regressions}
    return replace(verdict, series=series, changes=changes, causes=_find_causes(store, runs, pairs))


def _list_series(
    judge: Judge, phase_runs: Sequence[Mapping[str, PhaseRun]], verdict: HistoryVerdict
) -> Iterator[tuple[str, MetricSeries]]:
    named = [(item.run, item.format_name(entry), entry) for item in verdict.phases for entry in item.judgements]
    named += [(item.first, name, entry) for item in verdict.regressions for name, entry in item.metrics.items()]
    for run, name, judgement in named:
        phase, bounds = run.phase.phase, judgement.bounds
        values = [phases[phase].values.get(judgement.key) if phase in phases else None for phases in phase_runs]
        precision = (
            max(judgement.metric.type.precision, judgement.metric.type.step * abs(bounds.level)) if bounds else 0.0
        )
        rules = replace(judge.rules.defaults, worse=judgement.metric.worse, precision=precision)
        yield name, MetricSeries(tuple(values), rules, family=judgement.key.name)


def _find_lasting_changes(
    series: Mapping[str, MetricSeries], verdict: HistoryVerdict, first: int
) -> dict[str, list[ChangePoint]]:
    """Find the changes of level from the run `first` on that are not the start or the end of a regression.

    They are smaller than their bound, or show the first bad run of a regression that noise hid for some nights.
    """
    changes: dict[str, list[ChangePoint]] = {}
    judgements = [item for phase in verdict.phases for item in phase.judgements]
    judgements += [item for regression in verdict.regressions for item in regression.metrics.values()]
    ratios = {item.key.name for item in judgements if item.metric.ratio_of}
    for name, metric in series.items():
        if metric.family in ratios:
            continue
        points = [DataPoint(index, value if index >= first else None) for index, value in enumerate(metric.values)]
        level = median([abs(point.value) for point in points if point.value is not None] or [0.0])
        rules = replace(metric.rules, precision=MIN_SHOWN_CHANGE * level, worse=WorseDirection.EITHER)
        proven = [item for item in detect_changes(points, rules).changes if item.status is not ChangeStatus.SUSPECT]
        starts, reported = {change.first_after for change in proven}, set[int | None]()
        for regression in verdict.regressions:
            # A regression near its bound may be resolved by two good runs, and yet last.
            if name in regression.metrics and regression.resolved_by in (None, *starts):
                reported |= {regression.first_after, regression.resolved_by}
        for change in proven:
            if change.first_after not in reported:
                lasting = replace(change, regression=False, status=ChangeStatus.CONFIRMED, resolved_by=None)
                changes.setdefault(name, []).append(lasting)
    return changes


def _find_causes(store: HistoryStore, runs: Sequence[StoredRun], pairs: Mapping[int, int]) -> dict[int, RunDiff]:
    """`pairs` maps the first run of each change to the last one before it."""
    causes = {}
    for first_after, last_before in pairs.items():
        good, bad = store.get_run(runs[last_before].run), store.get_run(runs[first_after].run)
        if good and bad:
            causes[first_after] = diff_runs(good, bad)
    return causes
