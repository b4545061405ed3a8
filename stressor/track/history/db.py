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

from sqlalchemy import (
    URL,
    BigInteger,
    Column,
    Connection,
    Double,
    Engine,
    ForeignKey,
    ForeignKeyConstraint,
    Index,
    Integer,
    LargeBinary,
    MetaData,
    Table,
    Text,
    create_engine,
    event,
    inspect,
    make_url,
    text,
)
from sqlalchemy.exc import ArgumentError, SQLAlchemyError

from stressor.base.common.fs import path_exists
from stressor.base.common.installation import format_install_command
from stressor.base.errors import ConfigError, HistoryError
from stressor.load.preflight.checks.routes import find_mount, is_network_filesystem

# Tables. A schema change needs a migration and an entry in REVISIONS.

REVISIONS = ("0001", "0002", "0003", "0004")
"""Every schema revision; the last is current."""
REVISION_TABLE = "stressor_revision"

METADATA = MetaData(naming_convention={"ix": "ix_%(table_name)s_%(column_0_N_name)s"})


def _text_column(name: str) -> Column[str]:
    """Return a text column that is empty, never null, when the value is unknown."""
    return Column(name, Text, nullable=False)


RUNS = Table(
    "runs",
    METADATA,
    Column("id", Integer, primary_key=True),
    _text_column("run"),
    _text_column("cluster"),
    _text_column("suite"),
    Column("started_unix_s", Double, nullable=False),
    _text_column("verdict"),
    Column("exit_code", BigInteger),
    _text_column("plan"),
    _text_column("version"),
    _text_column("judged_by"),
    _text_column("revision"),
    _text_column("build_url"),
    # Run IDs are random per machine, so two machines may pick the same one.
    Index(None, "run", "started_unix_s", unique=True),
    Index(None, "cluster", "suite", "started_unix_s"),
)
VERSIONS = Table(
    "versions",
    METADATA,
    Column("run_id", ForeignKey("runs.id", ondelete="CASCADE"), primary_key=True),
    Column("node", Text, primary_key=True),
    Column("component", Text, primary_key=True),
    Column("position", Integer, nullable=False),
    _text_column("version"),
)
PHASES = Table(
    "phases",
    METADATA,
    Column("run_id", ForeignKey("runs.id", ondelete="CASCADE"), primary_key=True),
    Column("phase", Text, primary_key=True),
    Column("position", Integer, nullable=False),
    _text_column("kind"),
    _text_column("verdict"),
    _text_column("measured"),
    _text_column("doubt"),
)
MEASUREMENTS = Table(
    "figures",
    METADATA,
    Column("run_id", Integer, primary_key=True, autoincrement=False),
    Column("phase", Text, primary_key=True),
    Column("name", Text, primary_key=True),
    Column("source", Text, primary_key=True),
    Column("position", Integer, nullable=False),
    _text_column("place"),
    Column("value", Double),
    Column("low", Double),
    Column("high", Double),
    Column("n", BigInteger),
    Column("expected", BigInteger),
    ForeignKeyConstraint(["run_id", "phase"], ["phases.run_id", "phases.phase"], ondelete="CASCADE"),
)
PROFILES = Table(
    "profiles",
    METADATA,
    Column("run_id", Integer, primary_key=True, autoincrement=False),
    Column("phase", Text, primary_key=True),
    Column("component", Text, primary_key=True),
    _text_column("reason"),
    Column("shares", LargeBinary),
    ForeignKeyConstraint(["run_id", "phase"], ["phases.run_id", "phases.phase"], ondelete="CASCADE"),
)
"""`shares` is a `ProfileShares` as JSON, compressed with zlib. It is null if `reason` says why there is none."""
EVALUATION_CACHE = Table(
    "judgements",
    METADATA,
    Column("cluster", Text, primary_key=True),
    Column("suite", Text, primary_key=True),
    _text_column("content"),
)
"""What the comparisons of each suite's profiles have shown, and the last run that `nightly` reported. Safe to lose."""


BUSY_TIMEOUT_S = 30.0
"""How long a writer waits for another. Writing a run takes milliseconds."""
_ADVISORY_LOCK_KEY = 7_301_992_026
"""PostgreSQL advisory lock key; any number that other programs do not use."""
_MOUNTINFO = Path("/proc/self/mountinfo")
_DAMAGED_HINT = "if the database is damaged, move it and its -wal file away, then import the runs again"
_ORPHAN_WAL_HINT = "belongs to a deleted database, and SQLite would replay it into a new one. Move it away."
_BUSY_HINT = f"another process has been writing for {BUSY_TIMEOUT_S:.0f} s"
_DISK_FULL_HINT = (
    "no partial data was written. Free disk space or choose another database (--store FILE or"
    " $STRESSOR_HISTORY), then run `stressor history import` to add the missing runs"
)
_READ_ONLY_HINT = "readers also write next to the database: copy it to a writable directory"
_REMEDIES = {
    "disk is full": _DISK_FULL_HINT,
    "No space left": _DISK_FULL_HINT,
    # SQLite reports this when there is no space for its shared-memory file.
    "disk I/O error": f"the disk is full (df) or failing (dmesg). If full: {_DISK_FULL_HINT}",
    "locked": _BUSY_HINT,
    "lock timeout": _BUSY_HINT,
    "malformed": _DAMAGED_HINT,
    "not a database": _DAMAGED_HINT,
    "readonly": _READ_ONLY_HINT,
    # SQLite reports this on a read-only filesystem.
    "unable to open": f"is the disk read-only, or the directory owned by another user? If so, {_READ_ONLY_HINT}",
}
"""Keyed by a substring of the database's error message."""
_LOCAL_PATH_HINT = "choose a local path with --store FILE or $STRESSOR_HISTORY"


def open_engine(location: str) -> Engine:
    """Open a SQLite file or postgresql:// URL and migrate it to the current schema.

    A missing file and its directory are created for this user only. Raises ConfigError for an unusable location and
    HistoryError for an unusable database.
    """
    engine = _open_postgres(location) if "://" in location else _open_sqlite(Path(os.path.realpath(location)))
    try:
        with translate_errors(engine), engine.connect() as connection:
            revision = _read_schema_revision(connection)
        if revision != REVISIONS[-1]:
            with write_transaction(engine) as connection:
                migrate_schema(connection)
    except HistoryError:
        engine.dispose()
        raise
    return engine


@contextmanager
def read_transaction(engine: Engine) -> Iterator[Connection]:
    """Yield a connection that sees a consistent snapshot and does not block writers."""
    options = {"isolation_level": "REPEATABLE READ"} if engine.dialect.name == "postgresql" else {}
    with translate_errors(engine), engine.execution_options(**options).connect() as connection:
        yield connection


@contextmanager
def write_transaction(engine: Engine) -> Iterator[Connection]:
    """Yield an exclusive, atomic write transaction. Other writers wait."""
    with translate_errors(engine), engine.execution_options(writes=True).begin() as connection:
        if engine.dialect.name == "postgresql":
            connection.execute(text(f"SET LOCAL lock_timeout = '{BUSY_TIMEOUT_S:.0f}s'"))
            connection.execute(text("SELECT pg_advisory_xact_lock(:key)"), {"key": _ADVISORY_LOCK_KEY})
        yield connection


@contextmanager
def translate_errors(engine: Engine) -> Iterator[None]:
    """Re-raise database errors as HistoryError with the database's name."""
    try:
        yield
    except SQLAlchemyError as error:
        raise HistoryError(f"{get_database_name(engine)}: {_describe_error(error)}") from error


def get_database_name(engine: Engine) -> str:
    """Return the file path, or the URL without its password."""
    if engine.dialect.name == "sqlite":
        return engine.url.database or ""
    return engine.url.difference_update_query(("password", "sslpassword")).render_as_string(hide_password=True)


def migrate_schema(connection: Connection) -> None:
    """Upgrade to the current schema. Raises HistoryError if a newer stressor wrote the database."""
    # Imported lazily: migrations are rare and reads are frequent.
    from alembic import command
    from alembic.config import Config

    revision = _read_schema_revision(connection)
    if revision is not None and revision not in REVISIONS:
        raise HistoryError(
            f"{get_database_name(connection.engine)}: written by a newer stressor (schema {revision}): "
            "upgrade stressor or use another database"
        )
    config = Config()
    config.set_main_option("script_location", "stressor.track.history:migrations")
    config.attributes["connection"] = connection
    command.upgrade(config, REVISIONS[-1])


def refuse_network_filesystem(path: Path, mounts: Path = _MOUNTINFO) -> None:
    """Raise ConfigError if `path` is on a network filesystem. Without mountinfo (not Linux), allow it."""
    with suppress(OSError):
        mount = find_mount(os.path.realpath(path), mounts.read_text(errors="replace"))
        if mount is not None and is_network_filesystem(mount.filesystem):
            problem = f"is on {mount.filesystem} ({mount.source})"
            reason = "SQLite's write-ahead log does not work over a network"
            raise ConfigError((f"{path}: {problem}: {reason}; {_LOCAL_PATH_HINT}",))


def _read_schema_revision(connection: Connection) -> str | None:
    """Return None for an empty database. Raises HistoryError if it holds another program's tables."""
    table_names = inspect(connection).get_table_names()
    if REVISION_TABLE in table_names:
        query = f"SELECT version_num FROM {REVISION_TABLE}"  # noqa: S608 (a constant)
        return connection.execute(text(query)).scalar()
    if table_names:
        name = get_database_name(connection.engine)
        raise HistoryError(f"{name}: has tables of another program. Use a dedicated database for the history.")
    return None


def _describe_error(error: SQLAlchemyError | sqlite3.Error) -> str:
    """Return the first line of the database's error, with a remedy if one is known."""
    message = str(getattr(error, "orig", None) or error).strip().partition("\n")[0]
    return next((f"{message}: {remedy}" for fragment, remedy in _REMEDIES.items() if fragment in message), message)


def _open_postgres(location: str) -> Engine:
    try:
        url = make_url(location)
    except ArgumentError as error:
        raise ConfigError((f"{location}: not a valid database URL",)) from error
    if url.get_backend_name() != "postgresql":
        raise ConfigError((f"{url}: the history must be a file or a postgresql:// URL",))
    try:
        return create_engine(url.set(drivername="postgresql+psycopg"))
    except ModuleNotFoundError as error:
        message = f"PostgreSQL needs psycopg, which is not installed: {format_install_command('psycopg[binary]')}"
        raise ConfigError((message,)) from error


def _open_sqlite(path: Path) -> Engine:
    refuse_network_filesystem(path)
    try:
        # Check the WAL first: a concurrent creator makes the database before its WAL.
        has_wal = path_exists(Path(f"{path}-wal"))
        if not path_exists(path):
            if has_wal:
                raise ConfigError((f"{path}-wal: {_ORPHAN_WAL_HINT}",))
            _create_database(path)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise HistoryError(f"{path}: {error.strerror}: {_DISK_FULL_HINT}") from error
        raise ConfigError((f"{path}: cannot create the database: {error.strerror}; {_LOCAL_PATH_HINT}",)) from error
    except sqlite3.Error as error:
        raise HistoryError(f"{path}: {_describe_error(error)}") from error
    return _create_sqlite_engine(path)


def _enable_wal(path: Path) -> None:
    """Switch to WAL mode, which is persistent."""
    with closing(sqlite3.connect(path, timeout=BUSY_TIMEOUT_S)) as raw:
        (mode,) = raw.execute("PRAGMA journal_mode=WAL").fetchone()
    if mode != "wal":
        raise ConfigError((f"{path}: SQLite cannot enable its write-ahead log here; {_LOCAL_PATH_HINT}",))


def _create_database(path: Path) -> None:
    """Create the database atomically with all its tables. The first of several concurrent creators wins."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=f".{path.name}.", dir=path.parent) as folder:
        new = Path(folder) / path.name
        os.close(os.open(new, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
        _enable_wal(new)
        engine = _create_sqlite_engine(new)
        with write_transaction(engine) as connection:
            migrate_schema(connection)
        engine.dispose()
        with suppress(FileExistsError):
            os.link(new, path)


def _create_sqlite_engine(path: Path) -> Engine:
    """Begin transactions explicitly: the driver's default leaves CREATE TABLE outside them."""
    url = URL.create("sqlite", database=str(path))
    engine = create_engine(url, connect_args={"timeout": BUSY_TIMEOUT_S})

    @event.listens_for(engine, "connect")
    def _on_connect(raw: sqlite3.Connection, _: object) -> None:
        raw.isolation_level = None
        raw.execute("PRAGMA foreign_keys=ON")

    @event.listens_for(engine, "begin")
    def _on_begin(connection: Connection) -> None:
        writes = connection.get_execution_options().get("writes")
        connection.exec_driver_sql("BEGIN IMMEDIATE" if writes else "BEGIN")

    return engine
