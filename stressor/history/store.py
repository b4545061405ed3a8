"""What a store is told and asked. One transaction a run: an import that dies leaves whole runs."""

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
from stressor.core.findings import Figure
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
from stressor.core.setups import Setup, setup_of, written
from stressor.history import columns
from stressor.history.columns import Columns, Series
from stressor.history.opening import name_of, open_engine, reading, writing
from stressor.history.tables import FIGURES, JUDGEMENTS, PHASES, RUNS, VERSIONS
from stressor.model import Verdict

LARGEST = 2**63 - 1
"""The largest whole number that a database takes."""
NO_JOB = Job()
_SETUP = ("", "setup")
"""Node and component of the one row of versions that holds a run's setup, as JSON: a row for each
node and setting would be half a million a run on a large cluster."""

Values = dict[str, object]


@contextmanager
def open_store(where: str) -> Iterator["Store"]:
    """The store at `where`, as `opening.open_engine` finds or makes it."""
    engine = open_engine(where)
    try:
        yield Store(engine)
    finally:
        engine.dispose()


@dataclass(frozen=True, slots=True)
class Store:
    """Runs that were imported. Every method raises HistoryError when the database fails."""

    engine: Engine

    @property
    def name(self) -> str:
        """Its file or URL."""
        return name_of(self.engine)

    def put(self, run: PastRun, likely: Job = NO_JOB) -> None:
        """Keep a run, in the place of what was known of it. Once its end is known, a copy from
        before the end changes nothing. Where `run` names no CI job, what was known of it stays, and
        `likely` holds where nothing was."""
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
                # By itself it gives the id of the newest run to what comes in its place. `columns`
                # knows by the id whether a run is as it was.
                row["id"] = 1 + (connection.execute(select(func.max(RUNS.c.id))).scalar() or 0)
            connection.execute(delete(RUNS).where(its))
            key = connection.execute(insert(RUNS), row).inserted_primary_key
            assert key is not None
            _insert(connection, VERSIONS, key[0], _rows(_with_setup(run), VERSIONS))
            _insert(connection, PHASES, key[0], _rows(run.phases, PHASES))
            _insert(connection, FIGURES, key[0], _figure_rows(run))

    def runs(self) -> tuple[PastRun, ...]:
        """All runs by their start, without their phases and versions."""
        with reading(self.engine) as connection:
            found = connection.execute(select(RUNS).order_by(RUNS.c.started_unix_s, RUNS.c.run))
            return tuple(_run(row) for row in found)

    def run(self, name: str) -> PastRun | None:
        """All that is kept of a run, the newest one of that name; None: it was not imported."""
        newest = RUNS.c.started_unix_s.desc()
        with reading(self.engine) as connection:
            its = select(RUNS).where(RUNS.c.run == _clean(name)).order_by(newest)
            row = connection.execute(its).first()
            if row is None:
                return None
            figures: dict[str, list[PastFigure]] = {}
            for one in connection.execute(_of_run(FIGURES, row.id)):
                figures.setdefault(one.phase, []).append(PastFigure(_figure(one), one.place))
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
        """Every metric that some run has measured, in order. Whether hosts are told apart is seen
        from all runs: a figure that two hosts have in one run is two metrics in each."""
        figure = (FIGURES.c.phase, FIGURES.c.name, FIGURES.c.place)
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
        """What each run has of a metric, by its start: every run whose plan has the phase, whether
        anything was measured or not. `last`: only so many, the newest."""
        with reading(self.engine) as connection:
            found = connection.execute(_points(metric, last)).all()
        return tuple(_point(row) for row in reversed(found))

    def suite(
        self, last: PastRun, known: Columns = columns.NOTHING
    ) -> tuple[tuple[PastRun, ...], dict[Metric, Series], Columns]:
        """The runs of the suite of `last` on its cluster up to `last`, as `runs` has them, and what
        they have of every metric that one of them has measured. At the end what can be given back
        as `known`, so that only later runs are read."""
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
        """Keep what was judged of a suite, in the place of what was. What the text says is the
        caller's affair."""
        with writing(self.engine) as connection:
            connection.execute(delete(JUDGEMENTS).where(_of_suite(JUDGEMENTS, cluster, suite)))
            row = {"cluster": _clean(cluster), "suite": _clean(suite), "content": content}
            connection.execute(insert(JUDGEMENTS), row)

    def judgements(self, cluster: str, suite: str) -> str:
        """What `keep_judgements` was given last; empty: nothing yet."""
        its = select(JUDGEMENTS.c.content).where(_of_suite(JUDGEMENTS, cluster, suite))
        with reading(self.engine) as connection:
            return str(connection.execute(its).scalar() or "")


def _of_suite(table: Table, cluster: str, suite: str) -> ColumnElement[bool]:
    return and_(table.c.cluster == _clean(cluster), table.c.suite == _clean(suite))


def _points(metric: Metric, last: int | None) -> Select[tuple[object, ...]]:
    """The newest first."""
    its = and_(
        FIGURES.c.run_id == PHASES.c.run_id,
        FIGURES.c.phase == PHASES.c.phase,
        FIGURES.c.name == metric.name,
        or_(FIGURES.c.source == metric.source, FIGURES.c.place == metric.source),
    )
    values = (FIGURES.c[name] for name in ("value", "low", "high", "n", "expected"))
    joined = RUNS.join(PHASES, PHASES.c.run_id == RUNS.c.id).outerjoin(FIGURES, its)
    return (
        select(RUNS.c.run, RUNS.c.started_unix_s, *values, PHASES.c.doubt, RUNS.c.plan)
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


# --- from records to rows


def _clean(value: object) -> object:
    """What a file said may be no text for a database: half of a UTF-16 pair, or NUL."""
    if isinstance(value, str):
        return value.encode("utf-8", "backslashreplace").decode("utf-8").replace("\0", "\\x00")
    if isinstance(value, int):
        return value if abs(value) <= LARGEST else None
    return value


def _row(record: Any, table: Table) -> Values:
    """The fields of a record that the table has columns for."""
    values = wire.to_shallow_dict(record)
    return {key: _clean(value) for key, value in values.items() if key in table.c}


def _rows(records: Iterable[object], table: Table) -> Iterator[Values]:
    for position, record in enumerate(records):
        yield {**_row(record, table), "position": position}


def _with_setup(run: PastRun) -> Iterator[Version]:
    yield from run.versions
    if run.setup:
        yield Version(*_SETUP, json.dumps(written(run.setup), separators=(",", ":")))


def _figure_rows(run: PastRun) -> Iterator[Values]:
    for phase in run.phases:
        for position, one in enumerate(phase.figures):
            its = {"phase": _clean(phase.phase), "place": _clean(one.place), "position": position}
            yield {**_row(one.figure, FIGURES), **its}


def _insert(connection: Connection, table: Table, run_id: int, rows: Iterable[Values]) -> None:
    found = [{**row, "run_id": run_id} for row in rows]
    if found:
        connection.execute(insert(table), found)


# --- from rows to records


def _run(row: Row[tuple[object, ...]]) -> PastRun:
    return PastRun(
        run=row.run,
        cluster=row.cluster,
        suite=row.suite,
        started_unix_s=row.started_unix_s,
        verdict=Verdict(row.verdict),
        exit_code=row.exit_code,
        plan=row.plan,
        judged_by=row.judged_by,
        version=row.version,
        job=Job(row.revision, row.build_url),
    )


def _setup(text: str) -> Setup:
    try:
        return setup_of(json.loads(text))
    except ValueError:
        return ()


def _phase(row: Row[tuple[object, ...]], figures: Sequence[PastFigure]) -> PastPhase:
    return PastPhase(row.phase, row.kind, Verdict(row.verdict), row.measured, row.doubt, tuple(figures))


def _figure(row: Row[tuple[object, ...]]) -> Figure:
    return Figure(row.name, row.value, row.source, row.n, row.expected, row.low, row.high)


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
        row.doubt or missing,
        row.plan,
    )
