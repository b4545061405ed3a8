"""Read and write the history. Each run is one transaction, so a killed import leaves only whole runs."""

import json
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from operator import itemgetter
from typing import Any

from sqlalchemy import (
    ColumnElement,
    Connection,
    Engine,
    Row,
    Select,
    Table,
    and_,
    delete,
    func,
    insert,
    or_,
    select,
)

from stressor import wire
from stressor.core.findings import Measurement
from stressor.core.past import (
    NOT_MEASURED,
    Job,
    Metric,
    PastFigure,
    PastPhase,
    PastRun,
    Point,
    Version,
)
from stressor.core.setups import ConfigSnapshot, deserialize_snapshot, serialize_snapshot
from stressor.history import columns
from stressor.history.columns import Columns, Series
from stressor.history.opening import name_of, open_engine, reading, writing
from stressor.history.tables import FIGURES, JUDGEMENTS, PHASES, RUNS, VERSIONS
from stressor.model import Verdict

LARGEST = 2**63 - 1
NO_JOB = Job()
_SETUP = ("", "setup")
"""Node and component of the `versions` row that holds a run's configuration snapshot as JSON. A row per node and
setting would be half a million rows per run on a large cluster."""

Values = dict[str, object]


@contextmanager
def open_store(where: str) -> Iterator["Store"]:
    """Open or create the history database at `location`."""
    engine = open_engine(where)
    try:
        yield Store(engine)
    finally:
        engine.dispose()


@dataclass(frozen=True, slots=True)
class Store:
    """The imported runs. Every method raises HistoryError if the database fails."""

    engine: Engine

    @property
    def name(self) -> str:
        """The database's file or URL."""
        return name_of(self.engine)

    def put(self, run: PastRun, likely: Job = NO_JOB) -> None:
        """Insert or replace a run. An unfinished copy never replaces a finished one.

        The CI job comes from `run`, then from the stored run, then from `fallback_job`.
        """
        row = _row(run, RUNS)
        its = and_(RUNS.c.run == row["run"], RUNS.c.started_unix_s == row["started_unix_s"])
        with writing(self.engine) as connection:
            old = connection.execute(select(RUNS).where(its)).first()
            known = None if old is None else _run(old)
            if known is not None and known.exit_code is not None and run.exit_code is None:
                return
            jobs = (run.job, NO_JOB if known is None else known.job, likely)
            row["revision"] = _clean(next((job.revision for job in jobs if job.revision), ""))
            row["build_url"] = _clean(next((job.build_url for job in jobs if job.build_url), ""))
            if self.engine.dialect.name == "sqlite":
                # SQLite would reuse the highest ID for its replacement, and the column cache detects changed runs by
                # ID.
                row["id"] = 1 + (connection.execute(select(func.max(RUNS.c.id))).scalar() or 0)
            connection.execute(delete(RUNS).where(its))
            key = connection.execute(insert(RUNS), row).inserted_primary_key
            assert key is not None
            _insert(connection, VERSIONS, key[0], _rows(_with_setup(run), VERSIONS))
            _insert(connection, PHASES, key[0], _rows(run.phases, PHASES))
            _insert(connection, FIGURES, key[0], _figure_rows(run))

    def runs(self) -> tuple[PastRun, ...]:
        """Return all runs by start time, without phases and versions."""
        with reading(self.engine) as connection:
            found = connection.execute(select(RUNS).order_by(RUNS.c.started_unix_s, RUNS.c.run))
            return tuple(_run(row) for row in found)

    def run(self, name: str) -> PastRun | None:
        """Return the latest run with this ID in full, or None."""
        newest = RUNS.c.started_unix_s.desc()
        with reading(self.engine) as connection:
            its = select(RUNS).where(RUNS.c.run == _clean(name)).order_by(newest)
            row = connection.execute(its).first()
            if row is None:
                return None
            figures: dict[str, list[PastFigure]] = {}
            for one in connection.execute(_of_run(FIGURES, row.id)):
                figures.setdefault(one.phase, []).append(PastFigure(_figure(one), one._mapping["place"]))
            phases = connection.execute(_of_run(PHASES, row.id))
            versions = {(one.node, one.component): one.version for one in connection.execute(_of_run(VERSIONS, row.id))}
            setup = _setup(versions.pop(_SETUP, ""))
            return replace(
                _run(row),
                phases=tuple(_phase(one, figures.get(one.phase, ())) for one in phases),
                versions=tuple(Version(*whose, version) for whose, version in versions.items()),
                setup=setup,
            )

    def metrics(self) -> tuple[Metric, ...]:
        """Return every measured metric, sorted. If two hosts have a measurement in any run, it is split in all runs."""
        figure = (FIGURES.c.phase, FIGURES.c.name, FIGURES.c["place"])
        same = select(FIGURES.c.run_id, *figure).group_by(FIGURES.c.run_id, *figure)
        several = same.having(func.count() > 1).subquery()
        where = (RUNS.c.cluster, RUNS.c.suite)
        told_apart = (
            select(*where, *(several.c[column.name] for column in figure))
            .join_from(several, RUNS, several.c.run_id == RUNS.c.id)
            .distinct()
        )
        measured = (
            select(*where, *figure, FIGURES.c.source)
            .join_from(FIGURES, RUNS, FIGURES.c.run_id == RUNS.c.id)
            .where(FIGURES.c.value.is_not(None))
            .distinct()
        )
        with reading(self.engine) as connection:
            by_host = {tuple(row) for row in connection.execute(told_apart)}
            found = [tuple(row) for row in connection.execute(measured)]
        named = ((*row[:4], row[5] if row[:5] in by_host else row[4]) for row in found)
        return tuple(sorted({Metric(*one) for one in named}))

    def points(self, metric: Metric, *, last: int | None = None) -> tuple[Point, ...]:
        """Return a point for each run that planned the metric's phase, oldest first; only the `last` newest if
        given."""
        with reading(self.engine) as connection:
            found = connection.execute(_points(metric, last)).all()
        return tuple(_point(row) for row in reversed(found))

    def suite(
        self, last: PastRun, known: Columns = columns.NOTHING
    ) -> tuple[tuple[PastRun, ...], dict[Metric, Series], Columns]:
        """Return the runs of the suite and cluster of `last` up to `last`, their series, and a column cache.

        Pass the cache back as `cached` to read only later runs.
        """
        suite = _of_suite(RUNS, last.cluster, last.suite)
        its = and_(suite, RUNS.c.started_unix_s <= last.started_unix_s)
        by_start = select(RUNS).where(its).order_by(RUNS.c.started_unix_s, RUNS.c.run)
        with reading(self.engine) as connection:
            rows = connection.execute(by_start).all()
            ids = [row.id for row in rows]
            figures = columns.read(connection, its, ids, known)
            found = {
                Metric(rows[0].cluster, rows[0].suite, phase, name, source): one
                for phase, name, source, one in columns.series(connection, its, ids, figures)
            }
        return tuple(map(_run, rows)), dict(sorted(found.items(), key=itemgetter(0))), figures

    def keep_judgements(self, cluster: str, suite: str, content: str) -> None:
        """Replace the suite's cached evaluation. `content` is opaque to the store."""
        with writing(self.engine) as connection:
            connection.execute(delete(JUDGEMENTS).where(_of_suite(JUDGEMENTS, cluster, suite)))
            row = {"cluster": _clean(cluster), "suite": _clean(suite), "content": content}
            connection.execute(insert(JUDGEMENTS), row)

    def judgements(self, cluster: str, suite: str) -> str:
        """Return the suite's cached evaluation, or ""."""
        its = select(JUDGEMENTS.c.content).where(_of_suite(JUDGEMENTS, cluster, suite))
        with reading(self.engine) as connection:
            return str(connection.execute(its).scalar() or "")


def _of_suite(table: Table, cluster: str, suite: str) -> ColumnElement[bool]:
    return and_(table.c.cluster == _clean(cluster), table.c.suite == _clean(suite))


def _points(metric: Metric, last: int | None) -> Select[tuple[object, ...]]:
    """Select the newest first."""
    its = and_(
        FIGURES.c.run_id == PHASES.c.run_id,
        FIGURES.c.phase == PHASES.c.phase,
        FIGURES.c.name == metric.name,
        or_(FIGURES.c.source == metric.source, FIGURES.c["place"] == metric.source),
    )
    values = (FIGURES.c[name] for name in ("value", "low", "high", "n", "expected"))
    joined = RUNS.join(PHASES, PHASES.c.run_id == RUNS.c.id).outerjoin(FIGURES, its)
    return (
        select(RUNS.c.run, RUNS.c.started_unix_s, *values, PHASES.c["doubt"], RUNS.c.plan)
        .select_from(joined)
        .where(
            RUNS.c.cluster == metric.cluster,
            RUNS.c.suite == metric.suite,
            PHASES.c.phase == metric.phase,
        )
        .order_by(RUNS.c.started_unix_s.desc(), RUNS.c.run.desc())
        .limit(last)
    )


def _of_run(table: Table, run_id: int) -> Select[tuple[object, ...]]:
    return select(table).where(table.c.run_id == run_id).order_by(table.c.position)


# --- records to rows


def _clean(value: object) -> object:
    """Escape lone surrogates and NUL, and drop oversized integers: databases reject them."""
    if isinstance(value, str):
        return value.encode("utf-8", "backslashreplace").decode("utf-8").replace("\0", "\\x00")
    if isinstance(value, int):
        return value if abs(value) <= LARGEST else None
    return value


def _row(record: Any, table: Table) -> Values:
    """Keep the record's fields that are columns of `table`."""
    values = wire.to_shallow_dict(record)
    return {key: _clean(value) for key, value in values.items() if key in table.c}


def _rows(records: Iterable[object], table: Table) -> Iterator[Values]:
    for position, record in enumerate(records):
        yield {**_row(record, table), "position": position}


def _with_setup(run: PastRun) -> Iterator[Version]:
    yield from run.versions
    if run.setup:
        yield Version(*_SETUP, json.dumps(serialize_snapshot(run.setup), separators=(",", ":")))


def _figure_rows(run: PastRun) -> Iterator[Values]:
    for phase in run.phases:
        for position, one in enumerate(phase.figures):
            its = {"phase": _clean(phase.phase), "place": _clean(one.place), "position": position}
            yield {**_row(one.figure, FIGURES), **its}


def _insert(connection: Connection, table: Table, run_id: int, rows: Iterable[Values]) -> None:
    found = [{**row, "run_id": run_id} for row in rows]
    if found:
        connection.execute(insert(table), found)


# --- rows to records


def _run(row: Row[tuple[object, ...]]) -> PastRun:
    return PastRun(
        run=row.run,
        cluster=row.cluster,
        suite=row.suite,
        started_unix_s=row.started_unix_s,
        verdict=Verdict(row.verdict),
        exit_code=row.exit_code,
        plan=row.plan,
        judged_by=row._mapping["judged_by"],
        version=row.version,
        job=Job(row.revision, row.build_url),
    )


def _setup(text: str) -> ConfigSnapshot:
    try:
        return deserialize_snapshot(json.loads(text))
    except ValueError:
        return ()


def _phase(row: Row[tuple[object, ...]], figures: Sequence[PastFigure]) -> PastPhase:
    return PastPhase(row.phase, row.kind, Verdict(row.verdict), row.measured, row._mapping["doubt"], tuple(figures))


def _figure(row: Row[tuple[object, ...]]) -> Measurement:
    return Measurement(row.name, row.value, row.source, row.n, row.expected, row.low, row.high)


def _point(row: Row[tuple[object, ...]]) -> Point:
    missing = NOT_MEASURED if row.value is None else ""
    return Point(
        row.run,
        row.started_unix_s,
        row.value,
        row.low,
        row.high,
        row.n,
        row.expected,
        row._mapping["doubt"] or missing,
        row.plan,
    )
