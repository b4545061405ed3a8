"""Column cache. 60 metrics of 5,000 runs are 300,000 rows, which take longer to read than to evaluate, so each nightly
run reads only the new ones."""

import json
from array import array
from base64 import b64decode, b64encode
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from math import nan
from typing import Any

from sqlalchemy import ColumnElement, Connection, select

from stressor.history.tables import MEASUREMENTS, PHASES, RUNS

_FETCH_BATCH_ROWS = 10_000
"""A fetched row takes about 0.5 KiB."""
_CACHED_COLUMNS = ("phase", "name", "place", "source", "run_id", "value", "low", "high")
_ColumnKey = tuple[str, str, str, str]
"""Phase, name, source pattern and source."""


@dataclass(frozen=True, slots=True)
class StoredSeries:
    """A metric's valid values across a suite's runs, oldest first, with their uncertainty where known."""

    values: tuple[float | None, ...]
    uncertainty: tuple[float | None, ...]


@dataclass(frozen=True, slots=True)
class MeasurementColumn:
    """One measurement of one source, in the runs that have it. NaN means unknown."""

    run_ids: "array[int]" = field(default_factory=lambda: array("q"))
    values: "array[float]" = field(default_factory=lambda: array("d"))
    uncertainty: "array[float]" = field(default_factory=lambda: array("d"))


@dataclass(frozen=True, slots=True)
class ColumnCache:
    """All measurements of `run_ids`, which ascend. A re-imported run gets a higher ID, so its old one goes missing."""

    run_ids: tuple[int, ...] = ()
    columns: Mapping[_ColumnKey, MeasurementColumn] = field(default_factory=dict)

    def to_json(self) -> str:
        """Serialise for `parse_column_cache`."""
        entries = [
            [*key, *(_encode_array(part) for part in (column.run_ids, column.values, column.uncertainty))]
            for key, column in self.columns.items()
        ]
        return json.dumps({"runs": self.run_ids, "figures": entries})


EMPTY_COLUMN_CACHE = ColumnCache()


def parse_column_cache(text: str) -> ColumnCache:
    """Raises ValueError, TypeError or KeyError for malformed input."""
    data = json.loads(text)
    by_key = {
        (phase, name, pattern, source): MeasurementColumn(
            _decode_array("q", runs), _decode_array("d", values), _decode_array("d", uncertainty)
        )
        for phase, name, pattern, source, runs, values, uncertainty in data["figures"]
    }
    return ColumnCache(tuple(data["runs"]), by_key)


def _encode_array(numbers: "array[int] | array[float]") -> str:
    return b64encode(numbers.tobytes()).decode("ascii")


def _decode_array(kind: str, text: str) -> "array[Any]":
    numbers = array(kind)
    numbers.frombytes(b64decode(text))
    return numbers


def read_columns(
    connection: Connection, condition: ColumnElement[bool], runs: Sequence[int], cached: ColumnCache
) -> ColumnCache:
    """Read the measurements of `runs`, which `condition` selects. `cached` is ignored if one of its runs is gone."""
    newest = cached.run_ids[-1] if cached.run_ids else 0
    if cached.run_ids != tuple(sorted(cached_id for cached_id in runs if cached_id <= newest)):
        cached, newest = ColumnCache(), 0
    query = select(*(MEASUREMENTS.c[name] for name in _CACHED_COLUMNS))
    new = query.join_from(MEASUREMENTS, RUNS, MEASUREMENTS.c.run_id == RUNS.c.id).where(condition)
    copies = {
        key: MeasurementColumn(old.run_ids[:], old.values[:], old.uncertainty[:]) for key, old in cached.columns.items()
    }
    by_key = defaultdict(MeasurementColumn, copies)
    for rows in connection.execute(new.where(RUNS.c.id > newest)).partitions(_FETCH_BATCH_ROWS):
        for phase, name, pattern, source, run_id, value, low, high in rows:
            column = by_key[phase, name, pattern, source]
            column.run_ids.append(run_id)
            column.values.append(nan if value is None else value)
            is_known = value is not None and low is not None and high is not None
            column.uncertainty.append(max(high - value, value - low) if is_known else nan)
    return ColumnCache(tuple(sorted(runs)), by_key)


def build_series(
    connection: Connection, condition: ColumnElement[bool], runs: Sequence[int], cache: ColumnCache
) -> Iterator[tuple[str, str, str, StoredSeries]]:
    """Yield phase, name, source and series for each measured metric of one suite on one cluster.

    This is the bulk equivalent of `HistoryStore.list_metrics` and `list_points`.
    """
    positions = {run_id: position for position, run_id in enumerate(runs)}
    invalid_phases = select(PHASES.c.phase, PHASES.c.run_id).join(RUNS).where(condition, PHASES.c["doubt"] != "")
    invalid_runs: defaultdict[str, set[int]] = defaultdict(set)
    for phase, run_id in connection.execute(invalid_phases):
        invalid_runs[phase].add(run_id)
    by_pattern: defaultdict[tuple[str, str, str], dict[str, MeasurementColumn]] = defaultdict(dict)
    for (phase, name, pattern, source), column in cache.columns.items():
        by_pattern[phase, name, pattern][source] = column
    for (phase, name, pattern), sources in by_pattern.items():
        for source, parts in _split_by_source(pattern, sources):
            if any(value == value for part in parts for value in part.values):
                yield phase, name, source, _merge_columns(parts, positions, invalid_runs[phase])


def _split_by_source(
    pattern: str, sources: Mapping[str, MeasurementColumn]
) -> Iterator[tuple[str, tuple[MeasurementColumn, ...]]]:
    """Yield one series for all sources, or one for each if any run has several."""
    run_ids = [column.run_ids for column in sources.values()]
    if len(set(chain.from_iterable(run_ids))) == sum(map(len, run_ids)):
        yield pattern, tuple(sources.values())
    else:
        yield from ((source, (column,)) for source, column in sources.items())


def _merge_columns(
    columns: Sequence[MeasurementColumn], positions: Mapping[int, int], invalid_runs: set[int]
) -> StoredSeries:
    values: list[float | None] = [None] * len(positions)
    uncertainty = values.copy()
    for column in columns:
        for run_id, value, margin in zip(column.run_ids, column.values, column.uncertainty, strict=True):
            # NaN is not equal to itself.
            if value == value and run_id not in invalid_runs:
                values[positions[run_id]] = value
                uncertainty[positions[run_id]] = margin if margin == margin else None
    return StoredSeries(tuple(values), tuple(uncertainty))
