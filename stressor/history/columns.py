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

from stressor.history.tables import FIGURES, PHASES, RUNS

_AT_ONCE = 10_000
"""A fetched row takes about 0.5 KiB."""
_COLUMNS = ("phase", "name", "place", "source", "run_id", "value", "low", "high")
_Key = tuple[str, str, str, str]
"""Phase, name, source pattern and source."""


@dataclass(frozen=True, slots=True)
class Series:
    """A metric's valid values across a suite's runs, oldest first, with their uncertainty where known."""

    values: tuple[float | None, ...]
    off: tuple[float | None, ...]


@dataclass(frozen=True, slots=True)
class Column:
    """One measurement of one source, in the runs that have it. NaN means unknown."""

    runs: "array[int]" = field(default_factory=lambda: array("q"))
    values: "array[float]" = field(default_factory=lambda: array("d"))
    off: "array[float]" = field(default_factory=lambda: array("d"))


@dataclass(frozen=True, slots=True)
class Columns:
    """All measurements of `run_ids`, which ascend. A re-imported run gets a higher ID, so its old one goes missing."""

    runs: tuple[int, ...] = ()
    figures: Mapping[_Key, Column] = field(default_factory=dict)

    def encoded(self) -> str:
        """Serialise for `parse_column_cache`."""
        figures = [
            [*key, *(_text(part) for part in (one.runs, one.values, one.off))] for key, one in self.figures.items()
        ]
        return json.dumps({"runs": self.runs, "figures": figures})


NOTHING = Columns()


def decoded(text: str) -> Columns:
    """Raises ValueError, TypeError or KeyError for malformed input."""
    found = json.loads(text)
    figures = {
        (phase, name, place, source): Column(_array("q", runs), _array("d", values), _array("d", off))
        for phase, name, place, source, runs, values, off in found["figures"]
    }
    return Columns(tuple(found["runs"]), figures)


def _text(numbers: "array[int] | array[float]") -> str:
    return b64encode(numbers.tobytes()).decode("ascii")


def _array(kind: str, text: str) -> "array[Any]":
    found = array(kind)
    found.frombytes(b64decode(text))
    return found


def read(connection: Connection, its: ColumnElement[bool], runs: Sequence[int], known: Columns) -> Columns:
    """Read the measurements of `runs`, which `condition` selects. `cached` is ignored if one of its runs is gone."""
    newest = known.runs[-1] if known.runs else 0
    if known.runs != tuple(sorted(one for one in runs if one <= newest)):
        known, newest = Columns(), 0
    asked = select(*(FIGURES.c[name] for name in _COLUMNS))
    new = asked.join_from(FIGURES, RUNS, FIGURES.c.run_id == RUNS.c.id).where(its)
    copies = {key: Column(o.runs[:], o.values[:], o.off[:]) for key, o in known.figures.items()}
    figures = defaultdict(Column, copies)
    for rows in connection.execute(new.where(RUNS.c.id > newest)).partitions(_AT_ONCE):
        for phase, name, place, source, run_id, value, low, high in rows:
            column = figures[phase, name, place, source]
            column.runs.append(run_id)
            column.values.append(nan if value is None else value)
            is_known = value is not None and low is not None and high is not None
            column.off.append(max(high - value, value - low) if is_known else nan)
    return Columns(tuple(sorted(runs)), figures)


def series(
    connection: Connection, its: ColumnElement[bool], runs: Sequence[int], found: Columns
) -> Iterator[tuple[str, str, str, Series]]:
    """Yield phase, name, source and series for each measured metric of one suite on one cluster.

    This is the bulk equivalent of `HistoryStore.list_metrics` and `list_points`.
    """
    at = {run_id: position for position, run_id in enumerate(runs)}
    void = select(PHASES.c.phase, PHASES.c.run_id).join(RUNS).where(its, PHASES.c["doubt"] != "")
    doubtful: defaultdict[str, set[int]] = defaultdict(set)
    for phase, run_id in connection.execute(void):
        doubtful[phase].add(run_id)
    places: defaultdict[tuple[str, str, str], dict[str, Column]] = defaultdict(dict)
    for (phase, name, place, source), column in found.figures.items():
        places[phase, name, place][source] = column
    for (phase, name, place), sources in places.items():
        for source, columns in _told_apart(place, sources):
            if any(value == value for one in columns for value in one.values):
                yield phase, name, source, _series(columns, at, doubtful[phase])


def _told_apart(place: str, sources: Mapping[str, Column]) -> Iterator[tuple[str, tuple[Column, ...]]]:
    """Yield one series for all sources, or one for each if any run has several."""
    every = [one.runs for one in sources.values()]
    if len(set(chain.from_iterable(every))) == sum(map(len, every)):
        yield place, tuple(sources.values())
    else:
        yield from ((source, (column,)) for source, column in sources.items())


def _series(columns: Sequence[Column], at: Mapping[int, int], doubtful: set[int]) -> Series:
    values: list[float | None] = [None] * len(at)
    off = values.copy()
    for column in columns:
        for run_id, value, by in zip(column.runs, column.values, column.off, strict=True):
            # NaN is not equal to itself.
            if value == value and run_id not in doubtful:
                values[at[run_id]] = value
                off[at[run_id]] = by if by == by else None
    return Series(tuple(values), tuple(off))
