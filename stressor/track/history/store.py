"""Read and write the history. Each run is one transaction, so a killed import leaves only whole runs."""

import json
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any, NamedTuple

from pydantic import TypeAdapter
from sqlalchemy import (
    ColumnElement,
    Connection,
    Engine,
    Row,
    ScalarSelect,
    Select,
    Table,
    and_,
    delete,
    func,
    insert,
    or_,
    select,
)

from stressor.base import wire
from stressor.base.common.ci import CiJob
from stressor.base.common.results import Measurement
from stressor.base.model.outcomes import OperatorStop, Verdict
from stressor.measure.profiling.shares import ProfileShares
from stressor.safety.cluster.config_snapshot import ConfigSnapshot, deserialize_snapshot, serialize_snapshot
from stressor.track.history.db import (
    EVALUATION_CACHE,
    MEASUREMENTS,
    PHASES,
    PROFILES,
    RUNS,
    VERSIONS,
    get_database_name,
    open_engine,
    read_transaction,
    write_transaction,
)
from stressor.track.history.merging import keep_stored_figures, list_invalidated_phases
from stressor.track.history.model import (
    NOT_MEASURED,
    ComponentVersion,
    HistoryMetric,
    HistoryPoint,
    RunConditions,
    StoredMeasurement,
    StoredPhase,
    StoredProfile,
    StoredRun,
)

MAX_BIGINT = 2**63 - 1
NO_JOB = CiJob()
_CONFIG_SNAPSHOT_KEY = ("", "setup")
"""Node and component of the `versions` row that holds a run's configuration snapshot as JSON. A row per node and
setting would be half a million rows per run on a large cluster."""
_WORKERS_ONLY_KEY = ("", "workers-only")
"""Node and component of the `versions` row that marks a run in workers-only mode. A new column would lock older
releases out of a shared database."""
_CONDITIONS_KEY = ("", "conditions")
"""Node and component of the `versions` row that holds a run's `RunConditions` as JSON."""
_OPERATOR_STOP_KEY = ("", "operator-stop")
"""Node and component of the `versions` row that holds the `OperatorStop` of a run that an operator stopped."""

_SHARES_ADAPTER = TypeAdapter(ProfileShares)

RowValues = dict[str, object]


class SavedRun(NamedTuple):
    """A run as it is now stored. `kept_phases` have stored figures that the new copy lacked."""

    run: StoredRun
    kept_phases: tuple[str, ...] = ()
    invalidated_phases: tuple[str, ...] = ()


@contextmanager
def open_store(location: str) -> Iterator[HistoryStore]:
    """Open or create the history database at `location`."""
    engine = open_engine(location)
    try:
        yield HistoryStore(engine)
    finally:
        engine.dispose()


@dataclass(frozen=True, slots=True)
class HistoryStore:
    """The imported runs. Every method raises HistoryError if the database fails."""

    engine: Engine

    @property
    def name(self) -> str:
        """The database's file or URL."""
        return get_database_name(self.engine)

    def save_run(self, run: StoredRun, fallback_job: CiJob = NO_JOB) -> SavedRun:
        """Insert or replace a run. An unfinished copy never replaces a finished one, and no stored figure is lost.

        The CI job comes from `run`, then from the stored run, then from `fallback_job`.
        """
        same_run = and_(RUNS.c.run == _sanitize_value(run.run), RUNS.c.started_unix_s == run.started_unix_s)
        replaced = or_(same_run, _match_joined_runs(run))
        with write_transaction(self.engine) as connection:
            old = connection.execute(select(RUNS).where(same_run)).first()
            if old is not None and old.exit_code is not None and run.exit_code is None:
                return SavedRun(_read_run(connection, old))
            if old is not None and old.exit_code is not None and not run.has_recorded_code:
                # This version computed the code, and a finished run keeps the one that it had.
                run = replace(run, exit_code=old.exit_code, verdict=_row_to_run(old).verdict)
            kept_phases, invalidated_phases = [], []
            for replaced_row in connection.execute(select(RUNS).where(replaced)).all():
                stored = _read_run(connection, replaced_row)
                run, names = keep_stored_figures(stored, run)
                kept_phases += names
                invalidated_phases += list_invalidated_phases(stored, run)
            row = _record_to_row(run, RUNS)
            jobs = (run.job, NO_JOB if old is None else _row_to_run(old).job, fallback_job)
            row["revision"] = _sanitize_value(next((job.revision for job in jobs if job.revision), ""))
            row["build_url"] = _sanitize_value(next((job.build_url for job in jobs if job.build_url), ""))
            if connection.execute(delete(RUNS).where(replaced)).rowcount:
                # The cache knows a run's profiles only by its ID.
                suite_cache = _match_suite(EVALUATION_CACHE, run.cluster, run.suite)
                connection.execute(delete(EVALUATION_CACHE).where(suite_cache))
            key = connection.execute(insert(RUNS), row).inserted_primary_key
            assert key is not None
            _insert_rows(connection, VERSIONS, key[0], _records_to_rows(_list_versions_and_config(run), VERSIONS))
            _insert_rows(connection, PHASES, key[0], _records_to_rows(run.phases, PHASES))
            _insert_rows(connection, MEASUREMENTS, key[0], _build_measurement_rows(run))
            _insert_rows(connection, PROFILES, key[0], _build_profile_rows(run))
        return SavedRun(run, tuple(kept_phases), tuple(invalidated_phases))

    def list_runs(self) -> tuple[StoredRun, ...]:
        """Return all runs by start time, without phases and versions."""
        with read_transaction(self.engine) as connection:
            node, component = _WORKERS_ONLY_KEY
            marker = select(VERSIONS).filter_by(run_id=RUNS.c.id, node=node, component=component)
            node, component = _OPERATOR_STOP_KEY
            stop = select(VERSIONS.c.version).filter_by(run_id=RUNS.c.id, node=node, component=component)
            query = select(RUNS, marker.exists().label("workers_only"), stop.scalar_subquery().label("operator_stop"))
            runs = []
            for row in connection.execute(query.order_by(RUNS.c.started_unix_s, RUNS.c.run)):
                operator_stop = _parse_operator_stop(row.operator_stop)
                runs.append(replace(_row_to_run(row), workers_only=bool(row.workers_only), operator_stop=operator_stop))
            return tuple(runs)

    def get_run(self, name: str) -> StoredRun | None:
        """Return the latest run with this ID in full, or None."""
        newest = RUNS.c.started_unix_s.desc()
        with read_transaction(self.engine) as connection:
            query = select(RUNS).where(RUNS.c.run == _sanitize_value(name)).order_by(newest)
            row = connection.execute(query).first()
            return None if row is None else _read_run(connection, row)

    def list_metrics(self) -> tuple[HistoryMetric, ...]:
        """Return every measured metric, sorted. If two hosts have a measurement in any run, it is split in all runs."""
        key_columns = (MEASUREMENTS.c.phase, MEASUREMENTS.c.name, MEASUREMENTS.c["place"])
        grouped = select(MEASUREMENTS.c.run_id, *key_columns).group_by(MEASUREMENTS.c.run_id, *key_columns)
        duplicated = grouped.having(func.count() > 1).subquery()
        scope = (RUNS.c.cluster, RUNS.c.suite)
        per_host = (
            select(*scope, *(duplicated.c[column.name] for column in key_columns))
            .join_from(duplicated, RUNS, duplicated.c.run_id == RUNS.c.id)
            .distinct()
        )
        measured = (
            select(*scope, *key_columns, MEASUREMENTS.c.source)
            .join_from(MEASUREMENTS, RUNS, MEASUREMENTS.c.run_id == RUNS.c.id)
            .where(MEASUREMENTS.c.value.is_not(None))
            .distinct()
        )
        with read_transaction(self.engine) as connection:
            by_host = {tuple(row) for row in connection.execute(per_host)}
            rows = [tuple(row) for row in connection.execute(measured)]
        named = ((*row[:4], row[5] if row[:5] in by_host else row[4]) for row in rows)
        return tuple(sorted({HistoryMetric(*fields) for fields in named}))

    def list_points(self, metric: HistoryMetric, *, last: int | None = None) -> tuple[HistoryPoint, ...]:
        """Return a point for each run that planned the metric's phase, oldest first; only the `last` newest if
        given."""
        with read_transaction(self.engine) as connection:
            rows = connection.execute(_select_points(metric, last)).all()
        return tuple(_row_to_point(row) for row in reversed(rows))

    def read_suite(self, last: StoredRun, is_wanted: Callable[[str, str], bool]) -> list[StoredRun]:
        """Return the runs of the suite and cluster of `last` up to `last`, oldest first.

        They have no versions, no snapshot and no profile's shares, and only the measurements for whose phase kind and
        name `is_wanted` is true.
        """
        suite = _match_suite(RUNS, last.cluster, last.suite)
        condition = and_(suite, RUNS.c.started_unix_s <= last.started_unix_s)
        node, component = _CONDITIONS_KEY
        stored = select(VERSIONS.c.version).filter_by(run_id=RUNS.c.id, node=node, component=component)
        query = select(RUNS, stored.scalar_subquery().label("conditions")).where(condition)
        runs = []
        with read_transaction(self.engine) as connection:
            phases = _read_suite_phases(connection, select(RUNS.c.id).where(condition), is_wanted)
            for row in connection.execute(query.order_by(RUNS.c.started_unix_s, RUNS.c.run)):
                conditions = _parse_conditions(row.conditions or "")
                runs.append(replace(_row_to_run(row), phases=tuple(phases[row.id]), conditions=conditions))
        return runs

    def read_profile(self, run: StoredRun, phase: str, component: str) -> StoredProfile:
        """Return a profile with the shares that `read_suite` leaves out."""
        query = select(PROFILES).filter_by(run_id=_select_run_id(run), phase=phase, component=component)
        with read_transaction(self.engine) as connection:
            row = connection.execute(query).first()
        return StoredProfile(component, reason="it is no longer stored") if row is None else _row_to_profile(row)

    def read_config_snapshot(self, run: StoredRun) -> ConfigSnapshot:
        node, component = _CONFIG_SNAPSHOT_KEY
        query = select(VERSIONS.c.version).filter_by(run_id=_select_run_id(run), node=node, component=component)
        with read_transaction(self.engine) as connection:
            return _parse_config_snapshot(connection.execute(query).scalar() or "")

    def save_evaluation_cache(self, cluster: str, suite: str, content: str) -> None:
        """Replace the suite's cached evaluation. `content` is opaque to the store."""
        with write_transaction(self.engine) as connection:
            connection.execute(delete(EVALUATION_CACHE).where(_match_suite(EVALUATION_CACHE, cluster, suite)))
            row = {"cluster": _sanitize_value(cluster), "suite": _sanitize_value(suite), "content": content}
            connection.execute(insert(EVALUATION_CACHE), row)

    def load_evaluation_cache(self, cluster: str, suite: str) -> str:
        """Return the suite's cached evaluation, or ""."""
        query = select(EVALUATION_CACHE.c.content).where(_match_suite(EVALUATION_CACHE, cluster, suite))
        with read_transaction(self.engine) as connection:
            return str(connection.execute(query).scalar() or "")


def _match_suite(table: Table, cluster: str, suite: str) -> ColumnElement[bool]:
    return and_(table.c.cluster == _sanitize_value(cluster), table.c.suite == _sanitize_value(suite))


def _match_joined_runs(run: StoredRun) -> ColumnElement[bool]:
    """Match the runs whose phases `run` has taken over. Stored beside it, one measurement would count twice."""
    return and_(_match_suite(RUNS, run.cluster, run.suite), RUNS.c.run.in_(run.joined_runs))


def _select_run_id(run: StoredRun) -> ScalarSelect[int]:
    return (
        select(RUNS.c.id).filter_by(run=_sanitize_value(run.run), started_unix_s=run.started_unix_s).scalar_subquery()
    )


def _read_run(connection: Connection, row: Row[tuple[object, ...]]) -> StoredRun:
    measurements: defaultdict[str, list[StoredMeasurement]] = defaultdict(list)
    for entry in connection.execute(_select_run_rows(MEASUREMENTS, row.id)):
        measurement = Measurement(entry.name, entry.value, entry.source, entry.n, entry.expected, entry.low, entry.high)
        measurements[entry.phase].append(StoredMeasurement(measurement, entry._mapping["place"]))
    profiles: defaultdict[str, list[StoredProfile]] = defaultdict(list)
    for entry in connection.execute(select(PROFILES).filter_by(run_id=row.id).order_by(PROFILES.c.component)):
        profiles[entry.phase].append(_row_to_profile(entry))
    phases = [
        _row_to_phase(entry, measurements[entry.phase], profiles[entry.phase])
        for entry in connection.execute(_select_run_rows(PHASES, row.id))
    ]
    versions = {
        (entry.node, entry.component): entry.version for entry in connection.execute(_select_run_rows(VERSIONS, row.id))
    }
    config_snapshot = _parse_config_snapshot(versions.pop(_CONFIG_SNAPSHOT_KEY, ""))
    workers_only = versions.pop(_WORKERS_ONLY_KEY, None) is not None
    conditions = _parse_conditions(versions.pop(_CONDITIONS_KEY, ""))
    operator_stop = _parse_operator_stop(versions.pop(_OPERATOR_STOP_KEY, None))
    return replace(
        _row_to_run(row),
        phases=tuple(phases),
        versions=tuple(ComponentVersion(*key, version) for key, version in versions.items()),
        config_snapshot=config_snapshot,
        workers_only=workers_only,
        conditions=conditions,
        operator_stop=operator_stop,
    )


def _read_suite_phases(
    connection: Connection, run_ids: Select[tuple[int]], is_wanted: Callable[[str, str], bool]
) -> dict[int, list[StoredPhase]]:
    phase_rows = connection.execute(
        select(PHASES).where(PHASES.c.run_id.in_(run_ids)).order_by(PHASES.c.position)
    ).all()
    kinds, in_suite = {row.kind for row in phase_rows}, MEASUREMENTS.c.run_id.in_(run_ids)
    # A night has some 70 measurements, and to read all of them would take longer than to judge the few.
    names = connection.execute(select(MEASUREMENTS.c.name).where(in_suite).distinct()).scalars()
    wanted = [name for name in names if any(is_wanted(kind, name) for kind in kinds)]
    columns = ("run_id", "phase", "place", "name", "value", "source", "n", "expected", "low", "high")
    query = select(*(MEASUREMENTS.c[name] for name in columns)).where(in_suite, MEASUREMENTS.c.name.in_(wanted))
    measurements: defaultdict[tuple[int, str], list[StoredMeasurement]] = defaultdict(list)
    for run_id, phase, pattern, *fields in connection.execute(query.order_by(MEASUREMENTS.c.position)):
        measurements[run_id, phase].append(StoredMeasurement(Measurement(*fields), pattern))
    profiles: defaultdict[tuple[int, str], list[StoredProfile]] = defaultdict(list)
    query = select(PROFILES.c.run_id, PROFILES.c.phase, PROFILES.c.component, PROFILES.c.reason)
    for run_id, phase, component, reason in connection.execute(query.where(PROFILES.c.run_id.in_(run_ids))):
        profiles[run_id, phase].append(StoredProfile(component, reason=reason))
    phases: defaultdict[int, list[StoredPhase]] = defaultdict(list)
    for row in phase_rows:
        key = (row.run_id, row.phase)
        phases[row.run_id].append(_row_to_phase(row, measurements[key], profiles[key]))
    return phases


def _select_points(metric: HistoryMetric, last: int | None) -> Select[tuple[object, ...]]:
    """Select the newest first."""
    condition = and_(
        MEASUREMENTS.c.run_id == PHASES.c.run_id,
        MEASUREMENTS.c.phase == PHASES.c.phase,
        MEASUREMENTS.c.name == metric.name,
        or_(MEASUREMENTS.c.source == metric.source, MEASUREMENTS.c["place"] == metric.source),
    )
    values = (MEASUREMENTS.c[name] for name in ("value", "low", "high", "n", "expected"))
    joined = RUNS.join(PHASES, PHASES.c.run_id == RUNS.c.id).outerjoin(MEASUREMENTS, condition)
    return (
        select(RUNS.c.run, RUNS.c.started_unix_s, *values, PHASES.c["doubt"], RUNS.c.plan)
        .select_from(joined)
        .where(RUNS.c.cluster == metric.cluster, RUNS.c.suite == metric.suite, PHASES.c.phase == metric.phase)
        .order_by(RUNS.c.started_unix_s.desc(), RUNS.c.run.desc())
        .limit(last)
    )


def _select_run_rows(table: Table, run_id: int) -> Select[tuple[object, ...]]:
    return select(table).where(table.c.run_id == run_id).order_by(table.c.position)


# Records to rows.


def _sanitize_value(value: object) -> object:
    """Escape lone surrogates and NUL, and drop oversized integers: databases reject them."""
    if isinstance(value, str):
        return value.encode("utf-8", "backslashreplace").decode("utf-8").replace("\0", "\\x00")
    if isinstance(value, int):
        return value if abs(value) <= MAX_BIGINT else None
    return value


def _record_to_row(record: Any, table: Table) -> RowValues:
    """Keep the record's fields that are columns of `table`."""
    values = wire.to_shallow_dict(record)
    return {key: _sanitize_value(value) for key, value in values.items() if key in table.c}


def _records_to_rows(records: Iterable[object], table: Table) -> Iterator[RowValues]:
    for position, record in enumerate(records):
        yield {**_record_to_row(record, table), "position": position}


def _list_versions_and_config(run: StoredRun) -> Iterator[ComponentVersion]:
    yield from run.versions
    if run.workers_only:
        yield ComponentVersion(*_WORKERS_ONLY_KEY, "true")
    if run.operator_stop is not None:
        yield ComponentVersion(*_OPERATOR_STOP_KEY, run.operator_stop.value)
    if run.conditions:
        yield ComponentVersion(*_CONDITIONS_KEY, json.dumps(wire.to_dict(run.conditions)))
    if run.config_snapshot:
        yield ComponentVersion(
            *_CONFIG_SNAPSHOT_KEY, json.dumps(serialize_snapshot(run.config_snapshot), separators=(",", ":"))
        )


def _build_measurement_rows(run: StoredRun) -> Iterator[RowValues]:
    for phase in run.phases:
        for position, stored in enumerate(phase.measurements):
            extra = {
                "phase": _sanitize_value(phase.phase),
                "place": _sanitize_value(stored.source_pattern),
                "position": position,
            }
            yield {**_record_to_row(stored.measurement, MEASUREMENTS), **extra}


def _build_profile_rows(run: StoredRun) -> Iterator[RowValues]:
    for phase in run.phases:
        for profile in phase.profiles:
            shares = None
            if profile.shares is not None:
                shares = zlib.compress(json.dumps(wire.to_dict(profile.shares), separators=(",", ":")).encode("ascii"))
            yield {**_record_to_row(profile, PROFILES), "phase": _sanitize_value(phase.phase), "shares": shares}


def _insert_rows(connection: Connection, table: Table, run_id: int, rows: Iterable[RowValues]) -> None:
    values = [{**row, "run_id": run_id} for row in rows]
    if values:
        connection.execute(insert(table), values)


# Rows to records.


def _row_to_run(row: Row[tuple[object, ...]]) -> StoredRun:
    return StoredRun(
        run=row.run,
        cluster=row.cluster,
        suite=row.suite,
        started_unix_s=row.started_unix_s,
        verdict=Verdict(row.verdict),
        exit_code=row.exit_code,
        plan=row.plan,
        evaluator_version=row._mapping["judged_by"],
        version=row.version,
        job=CiJob(row.revision, row.build_url),
    )


def _parse_config_snapshot(text: str) -> ConfigSnapshot:
    try:
        return deserialize_snapshot(json.loads(text))
    except ValueError:
        return ()


@lru_cache(maxsize=64)
def _parse_conditions(text: str) -> RunConditions | None:
    """Most runs of a suite have the same text."""
    try:
        return TypeAdapter(RunConditions).validate_json(text) if text else None
    except ValueError:
        return None


def _row_to_profile(row: Row[tuple[object, ...]]) -> StoredProfile:
    if row.shares is None:
        return StoredProfile(row.component, reason=row.reason)
    try:
        return StoredProfile(row.component, _SHARES_ADAPTER.validate_json(zlib.decompress(row.shares)))
    except ValueError, zlib.error:
        return StoredProfile(row.component, reason="the stored profile is damaged: run `stressor history import`")


def _row_to_phase(
    row: Row[tuple[object, ...]], measurements: Sequence[StoredMeasurement], profiles: Sequence[StoredProfile]
) -> StoredPhase:
    invalid_reason = row._mapping["doubt"]
    return StoredPhase(
        row.phase, row.kind, Verdict(row.verdict), row.measured, invalid_reason, tuple(measurements), tuple(profiles)
    )


def _row_to_point(row: Row[tuple[object, ...]]) -> HistoryPoint:
    missing = NOT_MEASURED if row.value is None else ""
    return HistoryPoint(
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


def _parse_operator_stop(value: str | None) -> OperatorStop | None:
    """Return None for a missing value, or one from a later version. The plain verdict is shown then."""
    return OperatorStop(value) if value is not None and value in tuple(OperatorStop) else None
