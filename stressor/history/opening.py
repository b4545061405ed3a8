"""Opening a store: where it may be, how it comes to be, and how it is written to.

SQLite in WAL mode lets others read while one writes. It does so through memory that all of them
share, so a file that two machines see is refused (sqlite.org/wal.html).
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

from stressor.checks.blast_radius import is_network, mount_of
from stressor.errors import ConfigError, HistoryError
from stressor.history.tables import REVISION_TABLE, REVISIONS
from stressor.system import exists

BUSY_S = 30.0
"""How long a writer waits for another one. A run is written in milliseconds."""
_LOCK = 7_301_992_026
"""Of PostgreSQL's advisory locks; any number that other programs do not use."""
_MOUNTS = Path("/proc/self/mountinfo")
_AGAIN = "if it is damaged, move it away with its -wal, and import the runs again"
_ORPHAN = "is left of a store that is gone, and SQLite would write it into a new one: move it away"
_BUSY = f"another process has been writing for {BUSY_S:.0f} s"
_FULL = (
    "nothing was half written. Make room on its disk, or name another store (--store FILE or"
    " $STRESSOR_HISTORY); then stressor history import brings in the runs that it lacks"
)
_COPY = "even who reads it writes beside it: copy it into a folder of yours"
_REMEDIES = {
    "disk is full": _FULL,
    "No space left": _FULL,
    # So it says where there is no room for the file that it shares beside the store.
    "disk I/O error": f"its disk is full (df) or failing (dmesg). If full: {_FULL}",
    "locked": _BUSY,
    "lock timeout": _BUSY,
    "malformed": _AGAIN,
    "not a database": _AGAIN,
    "readonly": _COPY,
    # So it says on a file system that is mounted read-only.
    "unable to open": f"is its disk read-only, or its folder somebody else's? If so, {_COPY}",
}
"""By a word of the databases' messages."""
_LOCAL = "name a local one: --store FILE or $STRESSOR_HISTORY"


def open_engine(where: str) -> Engine:
    """The engine of the store at `where`, a file or a postgresql:// URL, with today's tables.

    A store that is not there yet is made, with its folder, for this user alone. Raises ConfigError
    for a place where none can be, HistoryError for a store that cannot be used."""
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
    """A connection that sees the store as it is now, whatever is written meanwhile, and keeps
    nobody from writing."""
    server = {"isolation_level": "REPEATABLE READ"} if engine.dialect.name == "postgresql" else {}
    with told(engine), engine.execution_options(**server).connect() as connection:
        yield connection


@contextmanager
def writing(engine: Engine) -> Iterator[Connection]:
    """A transaction that writes, one at a time; others wait for their turn. It is committed at the
    end, or leaves nothing."""
    with told(engine), engine.execution_options(writes=True).begin() as connection:
        if engine.dialect.name == "postgresql":
            connection.execute(text(f"SET LOCAL lock_timeout = '{BUSY_S:.0f}s'"))
            connection.execute(text("SELECT pg_advisory_xact_lock(:key)"), {"key": _LOCK})
        yield connection


@contextmanager
def told(engine: Engine) -> Iterator[None]:
    """Errors of the database as HistoryError, which names the store."""
    try:
        yield
    except SQLAlchemyError as error:
        raise HistoryError(f"{name_of(engine)}: {_why(error)}") from error


def name_of(engine: Engine) -> str:
    """The store as messages call it: its file, or its URL without a password."""
    if engine.dialect.name == "sqlite":
        return engine.url.database or ""
    return engine.url.render_as_string(hide_password=True)


def migrate(connection: Connection) -> None:
    """Bring the tables to today's state. Raises HistoryError for those of a newer program."""
    # Here and not above: a store is migrated once, and read often.
    from alembic import command
    from alembic.config import Config

    known = _revision(connection)
    if known is not None and known not in REVISIONS:
        raise HistoryError(
            f"{name_of(connection.engine)}: written by a newer stressor (tables {known}): "
            "use that one, or another store"
        )
    config = Config()
    config.set_main_option("script_location", "stressor.history:migrations")
    config.attributes["connection"] = connection
    command.upgrade(config, REVISIONS[-1])


def refuse_network(path: Path, mounts: Path = _MOUNTS) -> None:
    """Raises ConfigError when `path` is on a filesystem of other machines. Where the system does
    not say what is mounted (no Linux), nothing is refused."""
    with suppress(OSError):
        found = mount_of(os.path.realpath(path), mounts.read_text(errors="replace"))
        if found is not None and is_network(found.filesystem):
            what = f"is on {found.filesystem} ({found.source})"
            why = "SQLite's write-ahead log does not work over a network"
            raise ConfigError((f"{path}: {what}: {why}; {_LOCAL}",))


def _revision(connection: Connection) -> str | None:
    """The state of the tables; None: there are none. Raises HistoryError for those of others."""
    there = inspect(connection).get_table_names()
    if REVISION_TABLE in there:
        asked = f"SELECT version_num FROM {REVISION_TABLE}"  # noqa: S608 (a constant)
        return connection.execute(text(asked)).scalar()
    if there:
        name = name_of(connection.engine)
        raise HistoryError(f"{name}: has tables of another program: a store is a database of its own")
    return None


def _why(error: SQLAlchemyError | sqlite3.Error) -> str:
    """The database's own first line."""
    said = str(getattr(error, "orig", None) or error).strip().partition("\n")[0]
    return next((f"{said}: {why}" for word, why in _REMEDIES.items() if word in said), said)


# --- a server


def _server(where: str) -> Engine:
    try:
        url = make_url(where)
    except ArgumentError as error:
        raise ConfigError((f"{where}: no URL of a database",)) from error
    if url.get_backend_name() != "postgresql":
        raise ConfigError((f"{url}: a store is a file, or a URL that begins with postgresql://",))
    try:
        return create_engine(url.set(drivername="postgresql+psycopg"))
    except ModuleNotFoundError as error:
        needed = "PostgreSQL needs psycopg: pip install 'stressor[postgres]'"
        raise ConfigError((needed,)) from error


# --- a file


def _file(path: Path) -> Engine:
    refuse_network(path)
    try:
        # In this order: whoever makes the store meanwhile has the file before its log.
        logged = exists(Path(f"{path}-wal"))
        if not exists(path):
            if logged:
                raise ConfigError((f"{path}-wal: {_ORPHAN}",))
            _make(path)
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise HistoryError(f"{path}: {error.strerror}: {_FULL}") from error
        raise ConfigError((f"{path}: no store can be there: {error.strerror}; {_LOCAL}",)) from error
    except sqlite3.Error as error:
        raise HistoryError(f"{path}: {_why(error)}") from error
    return _sqlite(path)


def _log_ahead(path: Path) -> None:
    """Put a store into WAL mode, where it stays."""
    with closing(sqlite3.connect(path, timeout=BUSY_S)) as raw:
        (mode,) = raw.execute("PRAGMA journal_mode=WAL").fetchone()
    if mode != "wal":
        raise ConfigError((f"{path}: SQLite has no write-ahead log there; {_LOCAL}",))


def _make(path: Path) -> None:
    """A store appears with all its tables or not at all. Of several makers the first one wins."""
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
    """Transactions begin as we say, and not when the driver thinks so: it would leave the making of
    tables outside of them."""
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
