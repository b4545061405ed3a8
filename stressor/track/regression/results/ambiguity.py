"""Check that a verdict does not rest on a guess (I12): read the input the other way, and compare the results."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from shlex import quote
from statistics import median

from stressor.base.errors import ConfigError
from stressor.base.stats.changepoint import (
    MIN_DATA_POINTS,
    ChangePoint,
    ChangeStatus,
    MetricEvaluation,
    is_open_regression,
)
from stressor.track.regression.model import (
    MetricSeries,
    RunHistory,
    describe_infinite_values,
    evaluate_history,
    list_own_runs,
    select_metrics,
)
from stressor.track.regression.results.alternation import split_alternating_runs, split_samples_by_rank
from stressor.track.regression.results.churn import find_replaced_labels, format_option
from stressor.track.regression.results.model import LoadedHistory, ResultFile
from stressor.track.tables.columns import (
    OUTCOME_WORDS,
    has_embedded_numbers,
    has_mostly_numbers,
    is_duration_name,
    is_possible_metric,
    is_scattered,
)
from stressor.track.tables.dates import DateOrder, parse_date
from stressor.track.tables.model import (
    Aggregate,
    Cell,
    DecimalMark,
    ReadOptions,
    TableError,
    normalize_name,
    quote_value,
)
from stressor.track.tables.numbers import is_failure
from stressor.track.tables.series import MIN_ALTERNATIONS, MIN_LEVEL_RATIO, is_small_count
from stressor.track.tables.stems import STEM_SUFFIX
from stressor.track.tables.times import parse_times
from stressor.track.tables.units import find_common_unit


@dataclass(frozen=True, slots=True)
class OtherReading:
    """`question` says what is unclear. `option` selects this reading, and `current_option` the one that was used.
    Only the series or metrics in `metrics` are compared; empty for all."""

    question: str
    option: str
    current_option: str
    options: ReadOptions
    metrics: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Regression:
    """An open regression of a metric, in any of its series, to the value `level`. It began between two Unix times."""

    metric: str
    series: str
    last_before_s: float
    first_after_s: float
    level: float


def list_other_readings(loaded: LoadedHistory, options: ReadOptions) -> Iterator[OtherReading]:
    """Yield the readings that neither the files nor the options rule out."""
    for label in loaded.possible_series:
        keep = "--label" if label in loaded.summary.labels or label.endswith(STEM_SUFFIX) else "--value"
        question = f"column {quote_value(label)} may tell series apart"
        other = replace(options, series=(*options.series, label))
        yield OtherReading(question, f"--series {quote(label)}", f"{keep} {quote(label)}", other)
    for label in loaded.guessed_series:
        question = f"column {quote_value(label)} may not tell series apart"
        other = replace(options, labels=(*options.labels, label))
        yield OtherReading(question, f"--label {quote(label)}", f"--series {quote(label)}", other)
    # A regression that comes with new pods lies between two series, so neither shows it.
    for metric, labels in sorted(find_replaced_labels(loaded, options).items(), key=lambda entry: entry[1]):
        question = f"new series of {quote_value(metric)} may replace earlier ones, or take turns"
        other = replace(options, labels=(*options.labels, *labels))
        join, split = format_option("--label", labels), format_option("--series", labels)
        yield OtherReading(question, join, split, other, (metric,))
    if loaded.has_mixed_samples and options.aggregate is None:
        for aggregate in (Aggregate.MAX, Aggregate.MIN):
            question = "the samples of a run were averaged, but may be different series"
            yield OtherReading(
                question, f"--aggregate {aggregate}", "--aggregate mean", replace(options, aggregate=aggregate)
            )
    yield from _list_counter_readings(loaded, options)
    if any(file.is_decimal_mark_unclear for file in loaded.files):
        other = replace(options, decimal=DecimalMark.COMMA)
        yield OtherReading("a point may separate thousands", "--decimal comma", "--decimal point", other)
    for label, cells in _list_unclassified_cells(loaded, options).items():
        is_measurement = is_possible_metric(label, cells) or _is_duration_in_a_series(loaded.history, label)
        if not options.metrics and is_measurement:
            question = f"column {quote_value(label)} may be a measurement"
            other = replace(options, values=(*options.values, label))
            yield OtherReading(question, f"--value {quote(label)}", f"--label {quote(label)}", other)
        elif options.time is None and _has_dates_in_another_order(cells):
            question = f"column {quote_value(label)} may be the time of the runs"
            yield OtherReading(
                question, f"--time {quote(label)}", f"--label {quote(label)}", replace(options, time=label)
            )


def list_unread_columns(loaded: LoadedHistory, options: ReadOptions) -> Iterator[str]:
    """Yield a reason for each label of a wide table that may hide a regression, and that no option can evaluate."""
    if not any(file.is_wide for file in loaded.files):
        return
    unit_labels = {label for file in loaded.files for label in file.unit_labels.values()}
    for label, cells in _list_unclassified_cells(loaded, options).items():
        column, units = f"column {quote_value(label)}", set(cells) - {""}
        if normalize_name(label) in ("unit", "units") and label not in unit_labels:
            if len(units) > 1 and find_common_unit(units) is not None:
                advice = f"Name it after its metric, like `latency_unit`, or pass --label {quote(label)}"
                yield f"{column} changes, and it is not clear which metric it belongs to. {advice}"
        elif not options.metrics and not has_mostly_numbers(cells) and has_embedded_numbers(label, cells):
            advice = f"Write one number per cell, or pass --label {quote(label)}"
            yield f"{column} seems to have measurements, but they cannot be read. {advice}"


def list_placeholder_values(history: RunHistory, files: Sequence[ResultFile], options: ReadOptions) -> Iterator[str]:
    """Yield a reason for each series whose newest value seems to stand for a failure, and would count as improved.

    Scripts write -1, or 0 beside a status such as `failed`. A 0 alone may be real, such as the errors after a fix.
    kube-burner and ClusterLoader2 write 0 for a latency that they did not measure.
    """
    latencies = {metric for file in files for metric in file.latencies}
    for name, metric in history.metrics.items():
        newest = list_own_runs(history, metric)[-1]
        value = metric.values[newest]
        if value not in (0, -1):
            continue
        measured = [other for other in metric.values if other is not None]
        is_gauge = name in options.gauges or metric.family in options.gauges
        if value == 0 and metric.family in latencies and not is_gauge and _has_unmeasured_zeros(measured):
            yield (
                f"the newest value of {name} is 0, which its tool also writes if it measured nothing. Check that "
                f"run, or pass --gauge {quote(name)} if 0 was measured"
            )
            continue
        is_otherwise_positive = all(other > 0 for other in measured if other != value)
        if not is_otherwise_positive or is_small_count(measured):
            continue
        advice = "Write `failed` for a failed measurement"
        if value == -1 and not is_gauge:
            yield (
                f"the newest value of {name} is -1, and its other values are positive. {advice}, or pass "
                f"--gauge {quote(name)} if -1 was measured"
            )
        labels = metric.labels[newest] if metric.labels else {}
        for label, text in labels.items():
            if (
                value == 0
                and normalize_name(label) in OUTCOME_WORDS
                and is_failure(text)
                and not options.is_label(label)
            ):
                yield (
                    f"the newest value of {name} is 0, and column {quote_value(label)} is {quote_value(text)}. "
                    f"{advice}, or pass --label {quote(label)} if 0 was measured"
                )


def _has_unmeasured_zeros(values: Sequence[float]) -> bool:
    """Return whether the zeros that end a latency's values are unlike the values before them."""
    earlier = list(values)
    while earlier and earlier[-1] == 0:
        earlier.pop()
    if len(values) < MIN_DATA_POINTS or not earlier or median(earlier) <= 0:
        return False
    if min(earlier) > 0:
        return True
    # An earlier failed run must not excuse this one. In whole seconds, 0 is only one step below the other values.
    gaps = [higher - lower for lower, higher in pairwise(sorted(set(earlier)))]
    return gaps[0] > MIN_LEVEL_RATIO * median(gaps)


def list_merged_runs(
    loaded: LoadedHistory, evaluations: Mapping[str, MetricEvaluation], options: ReadOptions
) -> Iterator[str]:
    """Yield a reason if rows that were averaged by day may be runs, and could then confirm a suspected regression."""
    suspects = []
    for name, evaluation in evaluations.items():
        if any(change.regression and change.status is ChangeStatus.SUSPECT for change in evaluation.changes):
            suspects.append(name)
    for label in loaded.same_day_builds:
        if suspects and not options.is_label(label):
            yield (
                f"rows of one day differ in column {quote_value(label)}. If they are separate runs, {suspects[0]} may "
                f"have regressed. Add the time of day, or pass --label {quote(label)}"
            )


def list_unlabelled_series(
    history: RunHistory, options: ReadOptions, current: Sequence[Regression], since_s: float
) -> Iterator[str]:
    """Yield a reason for each series whose runs or samples are at several levels, of which one has a new regression."""

    def has_hidden_regression(name: str, levels: Iterable[RunHistory]) -> bool:
        for level in levels:
            for regression in list_regressions(level, {name: evaluate_history(level)[name].changes}):
                if regression.first_after_s >= since_s and _is_hidden(regression, history, current):
                    return True
        return False

    advice = "Pass --series with the column that tells them apart, or add such a column"
    for name, metric in history.metrics.items():
        if _has_repeating_label_option(metric, options):
            continue
        if options.aggregate is None and has_hidden_regression(name, split_samples_by_rank(history, name)):
            yield f"the samples of {name} were averaged, and one of them regresses. {advice}, or pass --aggregate mean"
        if has_hidden_regression(name, split_alternating_runs(history, name)):
            yield f"the runs of {name} alternate between levels, and one level regresses. {advice}"


def list_regressions(history: RunHistory, changes: Mapping[str, Sequence[ChangePoint]]) -> list[Regression]:
    """Return the open regressions among the changes of each series."""
    regressions = []
    for name, series_changes in changes.items():
        for change in filter(is_open_regression, series_changes):
            last_before, first_after = history.runs[change.last_before], history.runs[change.first_after]
            family = history.metrics[name].family
            regressions.append(Regression(family, name, last_before.at_s, first_after.at_s, change.after))
    return regressions


def compare_reading(
    reading: OtherReading,
    load: Callable[[ReadOptions], RunHistory],
    current: Sequence[Regression],
    since_s: float,
    has_failed: bool,
) -> str | None:
    """Return a reason if the other reading has another result. `current` are the regressions that were found, also
    those that are acknowledged or began before `since_s`. `has_failed` is the current verdict."""
    advice = f"Pass {reading.option} or {reading.current_option}"
    try:
        history = select_metrics(load(reading.options), reading.metrics)
    except ConfigError as error:
        # A reading that could not be checked may be the right one.
        return f"{reading.question}, and that could not be checked ({error.problems[0]}). {advice}"
    evaluations = evaluate_history(history)
    regressions = list_regressions(history, {name: evaluation.changes for name, evaluation in evaluations.items()})
    recent = [regression for regression in regressions if regression.first_after_s >= since_s]
    if has_failed:
        would_pass = not recent and not any(evaluation.unknown for evaluation in evaluations.values())
        has_regressed = not reading.metrics or any(regression.series in history.metrics for regression in current)
        if not would_pass or not has_regressed:
            return None
        outcome = "it does not regress" if reading.metrics else "nothing regresses"
        return f"{reading.question}: with {reading.option}, {outcome}. {advice}"
    for regression in recent:
        if _is_hidden(regression, history, current):
            return f"{reading.question}: with {reading.option}, {regression.series} regresses. {advice}"
    for name, metric in history.metrics.items():
        if describe_infinite_values(history, metric):
            return f"{reading.question}: with {reading.option}, {name} is infinite. {advice}"
    return None


def _list_counter_readings(loaded: LoadedHistory, options: ReadOptions) -> Iterator[OtherReading]:
    """Yield a reading for each metric whose type is unclear. They share their options, to read the input only once."""
    other = replace(
        options,
        counters=(*options.counters, *loaded.possible_counters),
        gauges=(*options.gauges, *loaded.possible_gauges),
    )
    for name in loaded.possible_counters:
        question = f"{quote_value(name)} mostly rises, and may be a counter"
        yield OtherReading(question, f"--counter {quote(name)}", f"--gauge {quote(name)}", other, (name,))
    for name in loaded.possible_gauges:
        question = f"{quote_value(name)} was read as a counter, but jumps or dips as a gauge does"
        yield OtherReading(question, f"--gauge {quote(name)}", f"--counter {quote(name)}", other, (name,))


def _is_hidden(regression: Regression, history: RunHistory, current: Sequence[Regression]) -> bool:
    """Return whether a regression of another reading is one that the current reading has missed."""
    is_known = any(_is_same(regression, known) for known in current)
    return not is_known and not _is_usual_count(regression, history)


def _is_usual_count(regression: Regression, history: RunHistory) -> bool:
    """Return whether a small count, such as that of restarts, only changed to a value that it often had before.

    Some part of its runs has 0, 0, 0 and then 1, 1 by chance, which the detector takes for a step without noise.
    """
    values: list[float] = []
    earlier_values: list[float] = []
    for metric in select_metrics(history, [regression.metric]).metrics.values():
        for run, value in zip(history.runs, metric.values, strict=True):
            if value is None:
                continue
            values.append(value)
            if run.at_s < regression.first_after_s:
                earlier_values.append(value)
    return is_small_count(values) and earlier_values.count(regression.level) >= MIN_ALTERNATIONS


def _is_same(first: Regression, second: Regression) -> bool:
    is_overlapping = first.last_before_s <= second.first_after_s and second.last_before_s <= first.first_after_s
    return first.metric == second.metric and is_overlapping


def _has_repeating_label_option(metric: MetricSeries, options: ReadOptions) -> bool:
    """Return whether --label keeps the values of a column together that could have been series."""
    for label in options.labels:
        cells = [labels[label] for labels in metric.labels if label in labels]
        if 1 < len(set(cells)) <= len(cells) / 2:
            return True
    return any(label.endswith(STEM_SUFFIX) for label in options.labels)


def _is_duration_in_a_series(history: RunHistory, label: str) -> bool:
    """A duration goes up and down. Each series is checked alone, because the build numbers of two jobs do too."""
    if not is_duration_name(label):
        return False
    for metric in history.metrics.values():
        cells = [labels[label] for labels in metric.labels if label in labels]
        if has_mostly_numbers(cells) and is_scattered(cells):
            return True
    return False


def _list_unclassified_cells(loaded: LoadedHistory, options: ReadOptions) -> dict[str, list[str]]:
    """Return, in time order, the cells of each table column that is a label only by a guess."""
    labels = dict.fromkeys(label for file in loaded.files for label in file.unclassified_labels)
    records = [record for file in loaded.files if file.unclassified_labels for record in file.records]
    records.sort(key=lambda record: record.at_s)
    return {
        label: [record.labels.get(label, "") for record in records]
        for label in labels
        if not options.is_label(label) and label not in loaded.summary.series_labels
    }


def _has_dates_in_another_order(cells: Sequence[str]) -> bool:
    if parse_date(cells[0], DateOrder.DAY_FIRST) is None and parse_date(cells[0], DateOrder.MONTH_FIRST) is None:
        return False
    try:
        times = parse_times([Cell(0, cell) for cell in cells])
    except TableError:
        return False
    known = [at_s for at_s in times.values if at_s is not None]
    return not times.problems and any(later < earlier for earlier, later in pairwise(known))
