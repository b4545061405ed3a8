"""Inputs of regression detection: a table file (docs/nightly.md), the history database, its cache, and acks."""

import json
import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from itertools import chain
from pathlib import Path
from statistics import median
from typing import Any, TypeVar

from stressor import wire
from stressor.config.yaml_loader import FileError, YamlDocument, did_you_mean, raise_if_errors
from stressor.errors import ConfigError, HistoryError
from stressor.history import model as history_model
from stressor.history import store as history_store
from stressor.history.compare import RunDiff, diff_runs
from stressor.history.model import StoredPhase, StoredRun
from stressor.history.store import EMPTY_COLUMN_CACHE, ColumnCache, HistoryStore, StoredSeries
from stressor.regression import detect
from stressor.regression.detect import Ack, CachedEvaluation
from stressor.regression.model import HistoryRun, MetricSeries, RunHistory, infer_worse_direction, is_spread_measurement
from stressor.stats import changepoint, edivisive, inference
from stressor.stats.changepoint import (
    MAX_VALUE,
    MIN_DATA_POINTS,
    ChangePoint,
    ChangeStatus,
    DetectionCheckpoint,
    DetectionRules,
    MetricEvaluation,
    WorseDirection,
)
from stressor.tables.layout import REQUIRED, TableLayout, detect_layout, get_time_cells, list_unread_measurements
from stressor.tables.model import Cell, Row, Table, TableError, TableProblem, normalize_text, quote_value
from stressor.tables.numbers import DecimalMark, is_missing, list_readings, parse_numbers
from stressor.tables.parse import parse_table
from stressor.tables.runs import MetricCell, RunRows, merge_runs
from stressor.tables.times import parse_times

MAX_ERRORS = 20
"""Errors that are listed; a wrong column causes one per row."""
MAX_VALUES = 20_000_000
"""Runs times metrics. A small file with a new run and metric in each row would exhaust memory."""

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ReadOptions:
    """The user's answers to what a file leaves open. `metrics` and `labels` are column names."""

    time_format: str | None = None
    decimal: DecimalMark | None = None
    metrics: tuple[str, ...] = ()
    labels: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class HistoryFile:
    """`has_dates` is false if the times are only counters, such as build numbers."""

    history: RunHistory
    label_columns: tuple[str, ...]
    warnings: tuple[str, ...]
    has_dates: bool


def parse_history(text: str, name: str, defaults: DetectionRules, options: ReadOptions = ReadOptions()) -> HistoryFile:
    """Parse the text of the file `name`. `defaults` apply to metrics without rules in the file.
    Raises ConfigError with each error and its line."""
    problems: list[TableProblem] = []
    try:
        table = parse_table(text, REQUIRED)
        problems += table.problems
        if table.rows:
            result = _build_history(table, defaults, options, problems)
            if not problems:
                return result
    except TableError as error:
        problems.append(error.problem)
    raise _build_error(name, problems or [TableProblem(0, "has no measurements. Add at least one row")])


def parse_time(text: str) -> float:
    """Return the Unix time of an option's value. Raises ValueError."""
    try:
        (at_s,) = parse_times([Cell(0, text)]).values
    except TableError as error:
        raise ValueError(f"time {quote_value(text)} is ambiguous. Write it like 2026-03-17") from error
    if at_s is None:
        raise ValueError(f"time {quote_value(text)} is not a date. Write it like 2026-03-17")
    return at_s


def parse_precision(value: object) -> float:
    """Return the smallest difference that counts. Raises ValueError."""
    readings = list_readings(value)
    if len(set(readings.values())) > 1 and "," in str(value):
        raise ValueError(f"precision {quote_value(value)} is ambiguous. Write it without a comma")
    return _check_precision(next(iter(readings.values()), None), value)


def parse_worse(value: object) -> WorseDirection:
    """Return the direction in which a metric gets worse. Raises ValueError."""
    if str(value).lower() not in tuple(WorseDirection):
        raise ValueError(f"worse {quote_value(value)} is not valid. Use one of {', '.join(WorseDirection)}")
    return WorseDirection(str(value).lower())


def _check_precision(number: float | None, written: object) -> float:
    if number is None or not 0 <= number < math.inf:
        raise ValueError(f"precision {quote_value(written)} is not valid. Use a number of 0 or more")
    return number


def _build_error(name: str, problems: Sequence[TableProblem]) -> ConfigError:
    ordered = sorted(dict.fromkeys(problems), key=lambda problem: problem.line)
    messages = [f"{name}{f':{line}' if line else ''}: {text}" for line, text in ordered]
    if len(messages) > MAX_ERRORS:
        messages[MAX_ERRORS:] = [f"{name}: and {len(messages) - MAX_ERRORS} more errors"]
    return ConfigError(tuple(messages))


def _build_history(
    table: Table, defaults: DetectionRules, options: ReadOptions, problems: list[TableProblem]
) -> HistoryFile:
    layout = detect_layout(table, options.metrics, options.labels)
    times = parse_times(get_time_cells(table, layout), options.time_format)
    problems += times.problems
    row_metrics = [_list_metrics(row, layout, problems) for row in table.rows]
    series: dict[str, list[Cell]] = {}
    for row, metrics in zip(table.rows, row_metrics, strict=True):
        for metric in metrics:
            value = row.cells.get(layout.values[0] if layout.metric else metric)
            series.setdefault(metric, []).append(Cell(row.line, value))
    # No metric has an empty name, so that key is free for the precisions.
    series[""] = table.get_cells(layout.precision) if layout.precision else []
    numbers = parse_numbers(series, table.delimiter, options.decimal)
    problems += numbers.problems
    series.clear()  # Frees one cell per value before the runs are built.
    values = {metric: iter(column) for metric, column in numbers.values.items()}
    builder = _HistoryBuilder(layout)
    for row, at_s, metrics in zip(table.rows, times.values, row_metrics, strict=True):
        measured = {metric: next(values[metric]) for metric in metrics}
        precision = next(values[""], None)
        try:
            if at_s is not None and measured:
                builder.add_row(row, at_s, measured, precision)
        except ValueError as error:
            problems.append(TableProblem(row.line, str(error)))
    warnings = (
        *numbers.warnings[:MAX_ERRORS],
        *_suggest_worse_column(table, layout),
        *(
            f"column {quote_value(name)} is read as a label, and is not evaluated. If it is a metric, "
            "write plain numbers without units; otherwise pass it as --label"
            for name in list_unread_measurements(table, layout)
            if name not in options.labels
        ),
    )
    return HistoryFile(builder.build(defaults), layout.labels, warnings, times.is_calendar)


def _list_metrics(row: Row, layout: TableLayout, problems: list[TableProblem]) -> tuple[str, ...]:
    """Return the metrics that a row has a cell for."""
    if layout.metric is None:
        return tuple(name for name in layout.values if name in row.cells) or layout.values
    metric, (column,) = row.cells.get(layout.metric), layout.values
    if not isinstance(metric, str) or not metric:
        problems.append(TableProblem(row.line, "the row has no metric name. Write it as text"))
    elif column not in row.cells:
        problems.append(TableProblem(row.line, "the row has no `value`. Write null if not measured"))
    else:
        return (metric,)
    return ()


def _suggest_worse_column(table: Table, layout: TableLayout) -> list[str]:
    return [
        f"column {quote_value(name)} is read as a label. If it says which way is worse, name it `worse`"
        for name in layout.labels
        if layout.worse is None
        and all(str(cell.value).lower() in tuple(WorseDirection) for cell in table.get_cells(name))
    ]


def _get_text(row: Row, column: str | None) -> str:
    value = row.cells.get(column) if column else None
    return "" if value is None else str(value)


@dataclass(slots=True)
class _HistoryBuilder:
    """Collects rows by time, and rules by metric."""

    layout: TableLayout
    parts: dict[float, RunRows] = field(default_factory=dict)
    metrics: dict[str, None] = field(default_factory=dict)
    precisions: dict[str, float] = field(default_factory=dict)
    directions: dict[str, WorseDirection] = field(default_factory=dict)
    last_labels: dict[str, str] = field(default_factory=dict)

    def add_row(self, row: Row, at_s: float, values: Mapping[str, float | None], precision: float | None) -> None:
        """Raises ValueError if the row is invalid or contradicts an earlier one."""
        layout = self.layout
        if precision is not None:
            written = _get_text(row, layout.precision)
            _set_rule(self.precisions, values, _check_precision(precision, written), "precision")
        if layout.worse and not is_missing(worse := _get_text(row, layout.worse)):
            _set_rule(self.directions, values, parse_worse(worse), "worse")
        name, build_url = _get_text(row, layout.run), _get_text(row, layout.build_url)
        part = self.parts.get(at_s)
        if part is None:
            part = self.parts[at_s] = RunRows(row.line, at_s, at_s, name, build_url)
        labels = {column: _get_text(row, column) for column in layout.labels}
        if labels == self.last_labels:
            labels = self.last_labels  # The rows of a run share one copy.
        self.last_labels = labels
        for metric in filter(part.measurements.__contains__, values):
            raise ValueError(_explain_duplicate(metric, part.measurements[metric], labels))
        if (name, build_url) != (part.name, part.build_url):
            raise ValueError(
                f"line {part.line} has the same time, but another `run` or `build_url`. Give each run its own time"
            )
        for metric, value in values.items():
            part.measurements[metric] = MetricCell(row.line, value, labels)
            self.metrics[metric] = None

    def build(self, defaults: DetectionRules) -> RunHistory:
        runs = merge_runs(self.parts.values())
        if len(runs) * len(self.metrics) > MAX_VALUES:
            size = f"{len(runs)} runs of {len(self.metrics)} metrics"
            raise TableError(0, f"has {size}; the limit is {MAX_VALUES:,} values. Split the file")
        return RunHistory(
            tuple(HistoryRun(run.at_s, run.name, run.build_url) for run in runs),
            {name: self._build_metric(name, runs, defaults) for name in self.metrics},
        )

    def _build_metric(self, name: str, runs: Sequence[RunRows], defaults: DetectionRules) -> MetricSeries:
        absent = MetricCell(0, None, {})
        measurements = [run.measurements.get(name, absent) for run in runs]
        values = [math.nan if item.value is None else item.value for item in measurements]
        return MetricSeries(
            values=tuple(value if abs(value) <= MAX_VALUE else None for value in values),
            rules=replace(
                defaults,
                precision=self.precisions.get(name, defaults.precision),
                worse=self.directions.get(name, defaults.worse),
            ),
            labels=tuple(item.labels for item in measurements) if self.layout.labels else (),
            infinite=tuple(index for index, value in enumerate(values) if abs(value) > MAX_VALUE),
        )


def _set_rule(rules: dict[str, T], metrics: Mapping[str, object], value: T, column: str) -> None:
    for metric in metrics:
        if rules.setdefault(metric, value) != value:
            raise ValueError(
                f"{column} of {quote_value(metric)} is {value} here and {rules[metric]} in an earlier "
                "row. Use one value per metric"
            )


def _explain_duplicate(metric: str, first: MetricCell, labels: Mapping[str, str]) -> str:
    message = f"{quote_value(metric)} already has a value for this time, on line {first.line}"
    for column, label in labels.items():
        if label != first.labels[column]:
            advice = f"Use one file per {quote_value(column)}, or make it part of the metric's name"
            return f"{message}, with another {quote_value(column)}. {advice}"
    return f"{message}. Remove one, or add the time of day or a column `metric`"


# A history from the database.

MIN_CHANGE_RATIO = 0.1
"""By default, a change below this share of the level is ignored. With dozens of metrics, small drifts would otherwise
alert every week (docs/benchmarks.md)."""


@dataclass(frozen=True, slots=True)
class SuiteHistory:
    """The runs of one suite on one cluster, with the metrics that the latest run has or should have.

    `stored_runs` have no phases. `too_new` maps metrics that are not evaluated yet to their number of runs.
    """

    stored_runs: tuple[StoredRun, ...]
    history: RunHistory
    too_new: Mapping[str, int]
    column_cache: ColumnCache = EMPTY_COLUMN_CACHE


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
    store: HistoryStore, last: StoredRun, defaults: DetectionRules, cached: ColumnCache = EMPTY_COLUMN_CACHE
) -> SuiteHistory:
    """Read the history of the suite and cluster of `last`, up to `last`.

    A metric's direction comes from its name, and its precision from its uncertainty, but at least MIN_CHANGE_RATIO of
    its level. `defaults` apply otherwise.
    """
    runs, all_series, column_cache = store.read_suite(last, cached)
    full_run = store.get_run(last.run)
    phases = {phase.phase: phase for phase in full_run.phases} if full_run else {}
    metrics: dict[str, MetricSeries] = {}
    too_new: dict[str, int] = {}
    # Derive names from all metrics ever stored, so that they stay stable for acks.
    for name, (metric, series) in zip(_build_metric_names(tuple(all_series)), all_series.items(), strict=True):
        if not _is_metric_expected(metric, phases.get(metric.phase)):
            continue
        measured = len(runs) - series.values.count(None)
        if measured < MIN_DATA_POINTS:
            too_new[name] = measured
        else:
            rules = _derive_rules(metric.name, phases[metric.phase].kind, series, defaults)
            metrics[name] = MetricSeries(series.values, rules)
    history_runs = tuple(HistoryRun(run.started_unix_s, run.run, run.job.build_url) for run in runs)
    return SuiteHistory(runs, RunHistory(history_runs, metrics), too_new, column_cache)


def find_causes(
    store: HistoryStore, stored_runs: Sequence[StoredRun], evaluations: Mapping[str, MetricEvaluation]
) -> dict[tuple[str, int], RunDiff]:
    """Diff the runs around each change, keyed by metric and the change's first run."""
    positions = {
        (name, point.first_after): (point.last_before, point.first_after)
        for name, evaluation in evaluations.items()
        for point in evaluation.changes
    }
    loaded = {index: store.get_run(stored_runs[index].run) for index in set(chain.from_iterable(positions.values()))}
    pairs = {change: (loaded[good], loaded[bad]) for change, (good, bad) in positions.items()}
    return {change: diff_runs(good, bad) for change, (good, bad) in pairs.items() if good and bad}


def _is_metric_expected(metric: history_model.HistoryMetric, phase: StoredPhase | None) -> bool:
    """Return whether the run has the measurement, or lacks it only because its phase is invalid.

    Some measurements exist only in some runs, such as the waits of a rarely full queue.
    """
    if phase is None:
        return False
    same_name = (stored for stored in phase.measurements if stored.measurement.name == metric.name)
    return bool(phase.invalid_reason) or any(
        metric.source in (candidate.source_pattern, candidate.measurement.source) for candidate in same_name
    )


def _build_metric_names(metrics: Sequence[history_model.HistoryMetric]) -> Iterator[str]:
    """Yield `phase/name`, with the source if it is ambiguous, as `stressor history show` does."""
    count = Counter((metric.phase, metric.name) for metric in metrics)
    for metric in metrics:
        yield f"{metric.phase}/{metric.name}" if count[metric.phase, metric.name] == 1 else str(metric)


def _derive_rules(name: str, kind: str, series: StoredSeries, defaults: DetectionRules) -> DetectionRules:
    uncertainties = [] if is_spread_measurement(name, kind) else [v for v in series.uncertainty if v is not None]
    level = median([abs(value) for value in series.values if value is not None])
    minimum = _round_to_two_digits(MIN_CHANGE_RATIO * level)
    precision = (
        max(minimum, _round_to_two_digits(median(uncertainties))) if uncertainties else defaults.precision or minimum
    )
    return replace(defaults, worse=infer_worse_direction(name, kind) or defaults.worse, precision=precision)


def _round_to_two_digits(value: float) -> float:
    """Each run moves the median slightly, and a changed rule invalidates the cache."""
    return float(f"{value:.2g}")


# The cache that one nightly run leaves for the next. It saves time and never changes the result.

DETECTION_MODULES = (changepoint, edivisive, detect, edivisive, inference)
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
        evaluations = {name: _parse_cached_evaluation(entry) for name, entry in data["judged"].items()}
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


def _parse_cached_evaluation(data: Mapping[str, Any]) -> CachedEvaluation:
    """Raises KeyError, TypeError or ValueError for malformed data."""
    evaluation = data["judgement"]
    checkpoint = evaluation["settled"]
    return CachedEvaluation(
        data["nights"],
        data["digest"],
        MetricEvaluation(
            tuple(
                wire.from_dict(ChangePoint, {**change, "standing": ChangeStatus(change["standing"])})
                for change in evaluation["changes"]
            ),
            tuple(evaluation["outliers"]),
            evaluation["unknown"],
            DetectionCheckpoint(
                checkpoint["nights"],
                tuple(checkpoint["outliers"]),
                checkpoint["start"],
                tuple(checkpoint["borders"]),
                checkpoint["digest"],
            ),
            tuple(evaluation.get("short_baseline", ())),
        ),
    )


# The YAML file of acknowledged regressions.

ACK_KEYS = ("metric", "run", "reason", "expires")


def parse_acks(document: YamlDocument) -> tuple[Ack, ...]:
    """Parse entries that have all ACK_KEYS as text. An ack ends at 00:00 UTC on `expires`.

    Raises ConfigError with every error and its line.
    """
    entries = document.data if isinstance(document.data, list) else []
    errors = [*document.errors]
    if not isinstance(document.data, list):
        errors.append(FileError(1, f"expected a list of entries with {', '.join(ACK_KEYS)}"))
    for index, entry in enumerate(entries):
        errors += (document.make_error((index, *location), text) for location, text in _validate_ack(entry))
    raise_if_errors(document.path, errors)
    return tuple(_build_ack(entry) for entry in entries)


def _build_ack(entry: Mapping[str, str]) -> Ack:
    metric, run, reason = (normalize_text(entry[key]).strip() for key in ACK_KEYS[:3])
    return Ack(metric, run, reason, _parse_expiry(entry["expires"]))


def _validate_ack(entry: object) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield the key and message of each error in an entry."""
    if not isinstance(entry, dict):
        yield (), f"an entry must be a mapping with {', '.join(ACK_KEYS)}"
        return
    for key in entry.keys() - set(ACK_KEYS):
        yield (key,), f"unknown key `{key}`{did_you_mean(key, ACK_KEYS)}"
    for key in ACK_KEYS:
        value = entry.get(key)
        if key not in entry:
            yield (), f"`{key}` is missing"
        elif value is None or not str(value).strip():
            yield (key,), f"`{key}` is empty. Give it a value"
        elif not isinstance(value, str):
            yield (key,), f"`{key}` must be text: put it in quotes"
        elif key == "expires":
            try:
                _parse_expiry(value)
            except ValueError as error:
                yield (key,), f"`expires` must be a date like 2027-01-31: {error}"


def _parse_expiry(text: str) -> float:
    """Return the Unix time at which an acknowledgement expires. Raises ValueError."""
    try:
        times = parse_times([Cell(0, text)])
    except TableError as error:
        raise ValueError(f"{quote_value(text)} is ambiguous") from error
    (at_s,) = times.values
    if at_s is None or not times.is_calendar:
        raise ValueError(f"{quote_value(text)} is not a date")
    return at_s
