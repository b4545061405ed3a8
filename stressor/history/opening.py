"""The history database: location checks, creation, migration, transactions and tables.

SQLite's WAL mode allows readers during a write. It needs shared memory, so a file on a network filesystem is refused
(sqlite.org/wal.html).
"""

import errno
import os
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from sqlalchemy import URL, Connection, Engine, create_engine, event, inspect, make_url, text
from sqlalchemy.exc import ArgumentError, SQLAlchemyError

from stressor.checks.blast_radius import find_mount, is_network_filesystem
from stressor.errors import ConfigError, HistoryError
from stressor.history.tables import REVISION_TABLE, REVISIONS
from stressor.system import exists

BUSY_S = 30.0
"""How long a writer waits for another. Writing a run takes milliseconds."""
_LOCK = 7_301_992_026
"""PostgreSQL advisory lock key; any number that other programs do not use."""
_MOUNTS = Path("/proc/self/mountinfo")
_AGAIN = "if the database is damaged, move it and its -wal file away, then import the runs again"
_ORPHAN = "belongs to a deleted database, and SQLite would replay it into a new one. Move it away."
_BUSY = f"another process has been writing for {BUSY_S:.0f} s"
_FULL = (
    "no partial data was written. Free disk space or choose another database (--store FILE or"
    " $STRESSOR_HISTORY), then run `stressor history import` to add the missing runs"
)
_COPY = "readers also write next to the database: copy it to a writable directory"
_REMEDIES = {
    "disk is full": _FULL,
    "No space left": _FULL,
    # SQLite reports this when there is no space for its shared-memory file.
    "disk I/O error": f"the disk is full (df) or failing (dmesg). If full: {_FULL}",
    "locked": _BUSY,
    "lock timeout": _BUSY,
    "malformed": _AGAIN,
    "not a database": _AGAIN,
    "readonly": _COPY,
    # SQLite reports this on a read-only filesystem.
    "unable to open": f"is the disk read-only, or the directory owned by another user? If so, {_COPY}",
}
"""Keyed by a substring of the database's error message."""
_LOCAL = "choose a local path with --store FILE or $STRESSOR_HISTORY"


def open_engine(where: str) -> Engine:
    """Open a SQLite file or postgresql:// URL and migrate it to the current schema.

    A missing file and its directory are created for this user only. Raises ConfigError for an unusable location and
    HistoryError for an unusable database.
    """
    engine = _server(where) if "://" in where else _file(Path(os.path.realpath(where)))
    try:
        with told(engine), engine.connect() as connection:
            known = _revision(connection)
        if known != REVISIONS[-1]:
            with writing(engine) as connection:
                migrate(connection)
    except HistoryError:
        engine.dispose()
        raise
    return engine


@contextmanager
def reading(engine: Engine) -> Iterator[Connection]:
    """Yield a connection that sees a consistent snapshot and does not block writers."""
    server = {"isolation_level": "REPEATABLE READ"} if engine.dialect.name == "postgresql" else {}
    with told(engine), engine.execution_options(**server).connect() as connection:
        yield connection


@contextmanager
def writing(engine: Engine) -> Iterator[Connection]:
    """Yield an exclusive, atomic write transaction. Other writers wait."""
    with told(engine), engine.execution_options(writes=True).begin() as connection:
        if engine.dialect.name == "postgresql":
            connection.execute(text(f"SET LOCAL lock_timeout = '{BUSY_S:.0f}s'"))
            connection.execute(text("SELECT pg_advisory_xact_lock(:key)"), {"key": _LOCK})
        yield connection


@contextmanager
def told(engine: Engine) -> Iterator[None]:
    """Re-raise database errors as HistoryError with the database's name."""
    try:
        yield
    except SQLAlchemyError as error:
        raise HistoryError(f"{name_of(engine)}: {_why(error)}") from error


def name_of(engine: Engine) -> str:
    """Return the file path, or the URL without its password."""
    if engine.dialect.name == "sqlite":
        return engine.url.database or ""
    return engine.url.render_as_string(hide_password=True)


def migrate(connection: Connection) -> None:
    """Upgrade to the current schema. Raises HistoryError if a newer stressor wrote the database."""
    # Imported lazily: migrations are rare and reads are frequent.
    from alembic import command
    from alembic.config import Config

    known = _revision(connection)
    if known is not None and known not in REVISIONS:
        raise HistoryError(
            f"{name_of(connection.engine)}: written by a newer stressor (schema {known}): "
            "upgrade stressor or use another database"
        )
    config = Config()
    config.set_main_option("script_location", "stressor.history:migrations")
    config.attributes["connection"] = connection
    command.upgrade(config, REVISIONS[-1])


def refuse_network(path: Path, mounts: Path = _MOUNTS) -> None:
    """Raise ConfigError if `path` is on a network filesystem. Without mountinfo (not Linux), allow it."""
    with suppress(OSError):
        found = find_mount(os.path.realpath(path), mounts.read_text(errors="replace"))
        if found is not None and is_network_filesystem(found.filesystem):
            what = f"is on {found.filesystem} ({found.source})"
            why = "SQLite's write-ahead log does not work over a network"
            raise ConfigError((f"{path}: {what}: {why}; {_LOCAL}",))


def _revision(connection: Connection) -> str | None:
    """Return None for an empty database. Raises HistoryError if it holds another program's tables."""
    there = inspect(connection).get_table_names()
    if REVISION_TABLE in there:
        asked = f"SELECT version_num FROM {REVISION_TABLE}"  # noqa: S608 (a constant)
        return connection.execute(text(asked)).scalar()
    if there:
        name = name_of(connection.engine)
        raise HistoryError(f"{name}: has tables of another program. Use a dedicated database for the history.")
    return None


def _why(error: SQLAlchemyError | sqlite3.Error) -> str:
    """Return the first line of the database's error, with a remedy if one is known."""
    said = str(getattr(error, "orig", None) or error).strip().partition("\n")[0]
    return next((f"{said}: {why}" for word, why in _REMEDIES.items() if word in said), said)


# --- PostgreSQL


def _server(where: str) -> Engine:
    try:
        url = make_url(where)
    except ArgumentError as error:
        raise ConfigError((f"{where}: not a valid database URL",)) from error
    if url.get_backend_name() != "postgresql":
        raise ConfigError((f"{url}: the history must be a file or a postgresql:// URL",))
    try:
        return create_engine(url.set(drivername="postgresql+psycopg"))
    except ModuleNotFoundError as error:
        needed = "PostgreSQL needs psycopg: pip install 'stressor[postgres]'"
        raise ConfigError((needed,)) from error


# --- SQLite


def _file(path: Path) -> Engine:
    refuse_network(path)
    try:
        # Check the WAL first: a concurrent creator makes the database before its WAL.
        logged = exists(Path(f"{path}-wal"))
        if not exists(path):
            if logged:
                raise ConfigError((f"{path}-wal: {_ORPHAN}",))
            _make(path)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise HistoryError(f"{path}: {error.strerror}: {_FULL}") from error
        raise ConfigError((f"{path}: cannot create the database: {error.strerror}; {_LOCAL}",)) from error
    except sqlite3.Error as error:
        raise HistoryError(f"{path}: {_why(error)}") from error
    return _sqlite(path)


def _log_ahead(path: Path) -> None:
    """Switch to WAL mode, which is persistent."""
    with closing(sqlite3.connect(path, timeout=BUSY_S)) as raw:
        (mode,) = raw.execute("PRAGMA journal_mode=WAL").fetchone()
    if mode != "wal":
        raise ConfigError((f"{path}: SQLite cannot enable its write-ahead log here; {_LOCAL}",))


def _make(path: Path) -> None:
    """Create the database atomically with all its tables. The first of several concurrent creators wins."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=f".{path.name}.", dir=path.parent) as folder:
        new = Path(folder) / path.name
        os.close(os.open(new, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
        _log_ahead(new)
        engine = _sqlite(new)
        with writing(engine) as connection:
            migrate(connection)
        engine.dispose()
        with suppress(FileExistsError):
            os.link(new, path)


def _sqlite(path: Path) -> Engine:
    """Begin transactions explicitly: the driver's default leaves CREATE TABLE outside them."""
    url = URL.create("sqlite", database=str(path))
    engine = create_engine(url, connect_args={"timeout": BUSY_S})

    @event.listens_for(engine, "connect")
    def _connected(raw: sqlite3.Connection, _: object) -> None:
        raw.isolation_level = None
        raw.execute("PRAGMA foreign_keys=ON")

    @event.listens_for(engine, "begin")
    def _begun(connection: Connection) -> None:
        writes = connection.get_execution_options().get("writes")
        connection.exec_driver_sql("BEGIN IMMEDIATE" if writes else "BEGIN")

    return engine
