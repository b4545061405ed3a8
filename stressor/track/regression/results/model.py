"""Result files, the history that is built from them, and the account of how they were read."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.base.errors import ConfigError
from stressor.base.stats.changepoint import WorseDirection
from stressor.track.regression.model import RunHistory
from stressor.track.tables.model import Aggregate, ReadOptions, Record, TableProblem

MAX_ERRORS = 20
"""Errors that are listed; a wrong column causes one per row."""

SeriesKey = tuple[tuple[str, str], ...]
"""The labels, with their values, that tell a series from the others of its metric."""


class ResultFormat(StrEnum):
    TABLE = "table"
    KUBE_BURNER = "kube-burner"
    CLUSTERLOADER2 = "ClusterLoader2"
    PROMETHEUS = "Prometheus"
    GRAFANA = "Grafana"


RUN_DIRECTORY_FORMATS = (ResultFormat.KUBE_BURNER, ResultFormat.CLUSTERLOADER2)
"""These tools write several files per run, and not all of them are measurements."""


class UnknownFormatError(ConfigError):
    """A file that is in no supported format. In a directory, it may be something other than a result."""


class InvalidJsonTableError(ConfigError):
    """Valid JSON that is not a valid table. Beside another tool's results, it is usually not meant as one."""


@dataclass(frozen=True, slots=True)
class FileProblem:
    """A damaged file, or a failure that a file reports. `message` names the file.
    `at_s` is the Unix time of the run that it affects; None if unknown."""

    message: str
    at_s: float | None = None


@dataclass(slots=True)
class ResultFile:
    """The content of one file.

    `time_field` and `run_field` say where times and run names come from. `columns` are the names that options may
    refer to, besides the records' labels. `declared_labels` identify series according to the format, and
    `unclassified_labels` are columns of a table that may be measurements after all. `units`, `unit_labels`,
    `precisions` and `directions` are by metric. `latencies` are the metrics for which the tool writes 0 if it
    measured nothing. `reread` reads a table again with other options.
    """

    name: str
    format: ResultFormat
    records: list[Record]
    time_field: str
    run_field: str = ""
    has_dates: bool = True
    is_wide: bool = False
    columns: Sequence[str] = ()
    declared_labels: frozenset[str] = frozenset()
    unclassified_labels: Sequence[str] = ()
    units: Mapping[str, str] = field(default_factory=dict)
    unit_labels: Mapping[str, str] = field(default_factory=dict)
    precisions: Mapping[str, float] = field(default_factory=dict)
    directions: Mapping[str, WorseDirection] = field(default_factory=dict)
    latencies: frozenset[str] = frozenset()
    ignored: Sequence[str] = ()
    warnings: Sequence[str] = ()
    is_decimal_mark_unclear: bool = False
    problems: Sequence[FileProblem] = ()
    reread: Callable[[ReadOptions], ResultFile] | None = None


@dataclass(frozen=True, slots=True)
class ResultSet:
    """The files at the path `name`. In a directory, the files' names are relative to it."""

    name: str
    files: Sequence[ResultFile]
    is_directory: bool = False
    damaged: Sequence[FileProblem] = ()
    ignored_files: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class InputSummary:
    """How the input was read. `aggregate` is None unless a run has several samples of a series.
    `units` has the unit of each metric that was converted."""

    formats: tuple[str, ...]
    files: int
    runs: int
    series: int
    samples: int
    aggregate: Aggregate | None
    time_fields: tuple[str, ...]
    run_fields: tuple[str, ...]
    series_labels: tuple[str, ...]
    labels: tuple[str, ...]
    units: Mapping[str, str]
    ignored: tuple[str, ...]
    ignored_files: tuple[str, ...]
    problems: tuple[FileProblem, ...]


@dataclass(frozen=True, slots=True)
class LoadedHistory:
    """A history, and what was guessed to build it.

    `guessed_series` are labels that split it on weak evidence, and `possible_series` are columns that do not, but may.
    `has_mixed_samples` says that samples were aggregated although they may be different series.
    `same_day_builds` are labels such as `commit` that differ between rows which have a date but no time of day.
    `possible_counters` are series that keep their values, and `possible_gauges` metrics that are read as rates.
    """

    history: RunHistory
    summary: InputSummary
    files: Sequence[ResultFile]
    guessed_series: tuple[str, ...]
    possible_series: tuple[str, ...]
    has_mixed_samples: bool
    same_day_builds: tuple[str, ...]
    possible_counters: tuple[str, ...]
    possible_gauges: tuple[str, ...]


def format_series_name(metric: str, key: SeriesKey) -> str:
    """Return a name such as `ready_ms{branch=main}`."""
    labels = ",".join(f"{label}={text}" for label, text in key)
    return f"{metric}{{{labels}}}" if key else metric


def format_problems(name: str, problems: Sequence[TableProblem]) -> tuple[str, ...]:
    """Return the first errors of a file, each with its line."""
    ordered = sorted(dict.fromkeys(problems), key=lambda problem: problem.line)
    messages = [f"{name}{f':{line}' if line else ''}: {text}" for line, text in ordered]
    if len(messages) > MAX_ERRORS:
        messages[MAX_ERRORS:] = [f"{name}: and {len(messages) - MAX_ERRORS} more errors"]
    return tuple(messages)
