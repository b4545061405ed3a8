"""Build a history from result files: split their records into series, and group them into runs."""

import math
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import pairwise
from pathlib import PurePath
from string import digits

from stressor.base.common.text import format_name_list, format_timestamp
from stressor.base.errors import ConfigError
from stressor.base.stats.changepoint import MAX_VALUE, DetectionRules
from stressor.track.regression.model import HistoryRun, MetricSeries, RunHistory
from stressor.track.regression.results import kube_burner
from stressor.track.regression.results.counters import RATE_UNIT, convert_counters
from stressor.track.regression.results.model import (
    RUN_DIRECTORY_FORMATS,
    InputSummary,
    LoadedHistory,
    ResultFile,
    ResultFormat,
    ResultSet,
    SeriesKey,
    format_problems,
    format_series_name,
)
from stressor.track.regression.results.paths import get_undated_stem
from stressor.track.regression.results.schedule import find_own_runs
from stressor.track.regression.results.turns import excuse_absent_series
from stressor.track.tables.model import Aggregate, ReadOptions, Record, TableProblem, normalize_name, quote_value
from stressor.track.tables.records import convert_labelled_units
from stressor.track.tables.runs import MetricCell, RunRows, aggregate_samples, group_samples, is_build_label, merge_runs
from stressor.track.tables.series import SeriesChoice, choose_series_labels
from stressor.track.tables.stems import STEM_SUFFIX, add_stem_labels, find_label_stems
from stressor.track.tables.times import DAY_S

MAX_VALUES = 20_000_000
"""Runs times series. A small file with a new run and metric in each row would exhaust memory."""
MAX_SAMPLE_RATIO = 2
"""In the mean of values that differ more, a regression of the smallest one can disappear."""


def build_history(results: ResultSet, defaults: DetectionRules, options: ReadOptions) -> LoadedHistory:
    """`defaults` apply to metrics without rules in the files. Raises ConfigError."""
    files = kube_burner.join_files(results.files)
    if results.is_directory:
        files = [_add_path_labels(file) for file in files]
    unit_labels = {
        metric: label
        for file in files
        for metric, label in file.unit_labels.items()
        if not options.is_label(label) and label not in options.series
    }
    file_records, unused_stems = _apply_stems(_list_records(results.name, files), results.is_directory, options)
    _check_option_names(results.name, files, file_records, options)
    try:
        file_records, converted_units = convert_labelled_units(file_records, unit_labels)
    except ValueError as error:
        raise ConfigError((f"{results.name}: {error}",)) from error
    records = sorted(file_records, key=lambda record: record.at_s)
    grouping = options
    if options.run_gap_s is None and not options.run and not all(file.has_dates for file in files):
        grouping = replace(options, run_gap_s=0.0)  # The distance between two build numbers is no duration.
    choices = _choose_series(records, files, grouping, excluded={unit_labels[metric] for metric in converted_units})
    series_labels = sorted({label for choice in choices.values() for label in choice.labels})
    parameters = [label for label in series_labels if any(label in record.values for record in records)]
    if new_parameters := [label for label in parameters if label not in options.series]:
        options = replace(options, series=(*options.series, *new_parameters))
        return build_history(reread_results(results, options), defaults, options)
    builder = _HistoryBuilder(choices, options.aggregate)
    builder.name_series(file_records)
    keys = [builder.get_key(record) for record in records]
    records, counter_choice = convert_counters(records, keys, files, options)
    if not results.is_directory:
        _check_run_times(results.name, records, keys)
    runs = merge_runs(
        builder.build_part([records[position] for position in positions])
        for positions in group_samples(records, keys, grouping)
    )
    if len(runs) * len(builder.metrics) > MAX_VALUES:
        size = f"{len(runs)} runs of {len(builder.metrics)} series"
        raise ConfigError((f"{results.name}: has {size}; the limit is {MAX_VALUES:,} values. Split the input",))
    history = RunHistory(_name_runs(runs, files), excuse_absent_series(builder.build_series(runs, files, defaults)))
    labels = _list_unique(label for record in file_records for label in record.labels)
    summary = InputSummary(
        formats=_list_unique(file.format for file in files),
        files=len(files),
        runs=len(runs),
        series=len(history.metrics),
        samples=sum(record.samples * len(record.values) for record in records),
        aggregate=(options.aggregate or Aggregate.MEAN) if builder.has_several_samples else None,
        time_fields=_list_unique(file.time_field for file in files),
        run_fields=_list_unique(file.run_field for file in files if file.run_field),
        series_labels=tuple(series_labels),
        labels=tuple(label for label in labels if label not in series_labels),
        units={**_merge_units(files), **converted_units, **dict.fromkeys(counter_choice.counters, RATE_UNIT)},
        ignored=_list_unique(text for file in files for text in file.ignored),
        ignored_files=tuple(results.ignored_files),
        problems=(*results.damaged, *(problem for file in files for problem in file.problems)),
    )
    possible_series = [label for choice in choices.values() for label in choice.possible]
    return LoadedHistory(
        history,
        summary,
        files,
        guessed_series=_list_unique(label for choice in choices.values() for label in choice.guessed),
        possible_series=_list_unique((*possible_series, *unused_stems)),
        has_mixed_samples=builder.has_mixed_samples,
        same_day_builds=tuple(sorted(builder.same_day_builds)),
        possible_counters=tuple(counter_choice.possible_counters),
        possible_gauges=tuple(counter_choice.possible_gauges),
    )


def _list_records(name: str, files: Sequence[ResultFile]) -> list[Record]:
    """Raises ConfigError if the files have none."""
    records = [record for file in files for record in file.records]
    if not records:
        reasons = [problem.message for file in files for problem in file.problems]
        raise ConfigError(tuple(reasons) or (f"{name}: has no measurements. Pass the directory of all runs",))
    return records


def reread_results(results: ResultSet, options: ReadOptions) -> ResultSet:
    """Read the tables again with other options. Raises ConfigError."""
    return replace(results, files=[file.reread(options) if file.reread else file for file in results.files])


def _list_unique(texts: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(texts))


def _add_path_labels(file: ResultFile) -> ResultFile:
    """The results of two clusters or two queries may differ only in their directory or file."""
    path_labels = {}
    for depth, folder in enumerate(PurePath(file.name).parent.parts, 1):
        path_labels["directory" if depth == 1 else f"directory{depth}"] = folder
    if file.format not in RUN_DIRECTORY_FORMATS:
        path_labels["file"] = get_undated_stem(file.name)
    return replace(file, records=[replace(record, labels={**path_labels, **record.labels}) for record in file.records])


def _apply_stems(records: Sequence[Record], is_directory: bool, options: ReadOptions) -> tuple[list[Record], list[str]]:
    """Add the stems of paths, and those that --series names. Return the records, and the labels of the other stems.

    Those are only tried as another reading: a pod's name may lose a word of its stem with any new release.
    """
    used, unused = {}, []
    for label, stems in find_label_stems(sorted(records, key=lambda record: record.at_s)).items():
        stem_label = label + STEM_SUFFIX
        is_path = is_directory and label.rstrip(digits) in ("directory", "file")
        if is_path or stem_label in options.series:
            used[label] = stems
        elif not options.is_label(stem_label):
            unused.append(stem_label)
    return add_stem_labels(records, used), unused


def _check_option_names(
    name: str, files: Sequence[ResultFile], records: Sequence[Record], options: ReadOptions
) -> None:
    """Raise ConfigError if an option names something that no file has."""
    columns = _list_unique(column for file in files for column in file.columns)
    labels = _list_unique(label for record in records for label in record.labels)
    objects = [column.partition(".")[0] for column in (*columns, *labels)]
    # A stem is a label only while it is in use, so --label may name that of any label.
    stems = {label + STEM_SUFFIX for label in ("run", "build_url", *labels)}
    for option, names, available in (
        ("--label", options.labels, (*columns, *labels, *objects)),
        ("--series", options.series, labels),
        ("--value", options.values, columns),
        ("--time", _match_spelling(options.time, columns), columns),
        ("--run-column", _match_spelling(options.run, columns), columns),
    ):
        for column in names:
            is_stem = option == "--label" and column in stems
            if column not in available and not is_stem:
                choices = format_name_list(map(quote_value, _list_unique(available)), limit=30)
                advice = f"Use one of {choices}" if choices else "Remove the option"
                raise ConfigError((f"{name}: {option} {quote_value(column)} matches no column. {advice}",))


def _match_spelling(name: str | None, columns: Sequence[str]) -> list[str]:
    if name is None:
        return []
    return [column for column in columns if normalize_name(column) == normalize_name(name)] or [name]


def _choose_series(
    records: Sequence[Record], files: Sequence[ResultFile], options: ReadOptions, excluded: set[str]
) -> dict[str, SeriesChoice]:
    """Choose the labels that split each subject."""
    slots = [0.0] * len(records)
    for positions in group_samples(records, [()] * len(records), options):
        for position in positions:
            slots[position] = records[positions[0]].at_s
    labels = {label for record in records for label in record.labels}
    excluded = {*excluded, *filter(options.is_label, labels), *options.values, *options.metrics}
    required = set(options.series)
    jobs = {record.labels[kube_burner.JOB_LABEL] for record in records if record.source == ResultFormat.KUBE_BURNER}
    if len(jobs) > 1 and kube_burner.JOB_LABEL not in excluded:
        required.add(kube_burner.JOB_LABEL)
    declared = {label for file in files for label in file.declared_labels}
    table_columns = {column for file in files for column in file.columns}
    subjects: dict[str, list[int]] = {}
    for position, record in enumerate(records):
        subjects.setdefault(record.subject, []).append(position)
    return {
        subject: choose_series_labels(
            [records[position] for position in positions],
            [slots[position] for position in positions],
            required=required,
            excluded=excluded,
            declared=declared,
            table_columns=table_columns,
        )
        for subject, positions in subjects.items()
    }


def _check_run_times(name: str, records: Sequence[Record], keys: Sequence[SeriesKey]) -> None:
    """Raise ConfigError if two runs of a table's series have the same time, because their order is then unknown."""
    first_rows: dict[Hashable, Record] = {}
    problems = []
    for record, key in zip(records, keys, strict=True):
        first = first_rows.setdefault((record.at_s, key), record)
        if record.line and (first.run, first.build_url) != (record.run, record.build_url):
            message = f"line {first.line} has the same time, but another `run` or `build_url`"
            problems.append(TableProblem(record.line, f"{message}. Give each run its own time"))
    if problems:
        raise ConfigError(format_problems(name, problems))


def _merge_units(files: Sequence[ResultFile]) -> dict[str, str]:
    """Return the unit of each metric that has one. Raises ConfigError if two files disagree."""
    first_files: dict[str, ResultFile] = {}
    for file in files:
        metrics: set[str] = set()
        for record in file.records:
            # Zero and infinity are the same in every unit.
            metrics.update(metric for metric, value in record.values.items() if value and math.isfinite(value))
        for metric in sorted(metrics):
            first = first_files.setdefault(metric, file)
            expected, actual = (candidate.units.get(metric, "no unit") for candidate in (first, file))
            if actual != expected:
                problem = f"{quote_value(metric)} has {actual} here, and {expected} in {first.name}"
                raise ConfigError((f"{file.name}: {problem}. Export all files with the same units",))
    return {metric: unit for file in files for metric, unit in file.units.items()}


def _name_runs(runs: Sequence[RunRows], files: Sequence[ResultFile]) -> tuple[HistoryRun, ...]:
    """Where a format has no names for runs, their times serve as names, so that acks can refer to them."""
    is_named_by_time = all(file.format in (ResultFormat.CLUSTERLOADER2, ResultFormat.PROMETHEUS) for file in files)
    return tuple(
        HistoryRun(run.at_s, format_timestamp(run.at_s) if is_named_by_time else run.name, run.build_url)
        for run in runs
    )


@dataclass(slots=True)
class _HistoryBuilder:
    """Names the series and aggregates their samples. `metrics` and `groups` are by series; the series of a group are
    measured by the same runs."""

    choices: Mapping[str, SeriesChoice]
    aggregate: Aggregate | None
    metrics: dict[str, str] = field(default_factory=dict)
    groups: dict[str, Hashable] = field(default_factory=dict)
    has_several_samples: bool = False
    has_mixed_samples: bool = False
    same_day_builds: set[str] = field(default_factory=set)

    def get_key(self, record: Record) -> SeriesKey:
        labels = self.choices[record.subject].labels
        return tuple((label, record.labels[label]) for label in labels if record.labels.get(label))

    def name_series(self, records: Sequence[Record]) -> None:
        """List the series in the order of the files."""
        for record in records:
            key = self.get_key(record)
            for metric in record.values:
                name = format_series_name(metric, key)
                self.metrics[name], self.groups[name] = metric, (record.source, key)

    def build_part(self, records: Sequence[Record]) -> RunRows:
        """Aggregate the samples of one run, which have the same series key."""
        first, key = records[0], self.get_key(records[0])
        part = RunRows(first.at_s, records[-1].at_s, first.run, first.build_url)
        samples: dict[str, list[Record]] = {}
        for record in records:
            for metric in record.values:
                samples.setdefault(metric, []).append(record)
        for metric, rows in samples.items():
            value = aggregate_samples([(row.values[metric], row.samples) for row in rows], self.aggregate)
            cell = MetricCell(value, _find_common_labels(rows))
            part.measurements[format_series_name(metric, key)] = cell
            self.has_several_samples |= len(rows) > 1 or rows[0].samples > 1
            if _may_be_several_series(rows, metric):
                self.has_mixed_samples = True
                cell.mixed_samples = _sort_finite_samples(rows, metric)
        self.same_day_builds.update(_list_same_day_builds(records))
        return part

    def build_series(
        self, runs: Sequence[RunRows], files: Sequence[ResultFile], defaults: DetectionRules
    ) -> dict[str, MetricSeries]:
        precisions = {metric: precision for file in files for metric, precision in file.precisions.items()}
        directions = {metric: direction for file in files for metric, direction in file.directions.items()}
        own_runs = find_own_runs(runs, self.groups)
        absent = MetricCell(None, {})
        series = {}
        for name, metric in self.metrics.items():
            cells = [run.measurements.get(name, absent) for run in runs]
            values = [math.nan if cell.value is None else cell.value for cell in cells]
            series[name] = MetricSeries(
                values=tuple(value if abs(value) <= MAX_VALUE else None for value in values),
                rules=replace(
                    defaults,
                    precision=precisions.get(metric, defaults.precision),
                    worse=directions.get(metric, defaults.worse),
                ),
                labels=tuple(cell.labels for cell in cells) if any(cell.labels for cell in cells) else (),
                infinite=tuple(index for index, value in enumerate(values) if abs(value) > MAX_VALUE),
                family=metric,
                own_runs=own_runs[self.groups[name]],
                mixed_samples=tuple(cell.mixed_samples for cell in cells) if self.has_mixed_samples else (),
                has_precision=metric in precisions,
            )
        return series


def _may_be_several_series(records: Sequence[Record], metric: str) -> bool:
    """Return whether samples have the same time, or are rows of a table, which may lack a label, and far apart."""
    if any(earlier.at_s == later.at_s for earlier, later in pairwise(records)):
        return True
    values = [abs(value) for record in records if record.line and (value := record.values[metric])]
    return bool(values) and max(values) > MAX_SAMPLE_RATIO * min(values)


def _sort_finite_samples(records: Sequence[Record], metric: str) -> tuple[float, ...]:
    values = (record.values[metric] for record in records)
    return tuple(sorted(value for value in values if value is not None and math.isfinite(value)))


def _list_same_day_builds(records: Sequence[Record]) -> list[str]:
    """Return the labels by which the samples of a run seem to be the runs of a day."""
    if len(records) == 1 or any(record.at_s % DAY_S for record in records):
        return []
    common = _find_common_labels(records)
    return [label for label in records[0].labels if is_build_label(label) and label not in common]


def _find_common_labels(records: Sequence[Record]) -> Mapping[str, str]:
    """Return the labels that describe the whole run, and not one of its samples."""
    common = records[0].labels
    for record in records[1:]:
        if record.labels is not common:
            common = {label: text for label, text in common.items() if record.labels.get(label) == text}
    return common
