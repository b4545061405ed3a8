"""The store in a SQLite file."""

import errno
import shutil
import sqlite3
import stat
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext

from stressor.base.errors import ConfigError, HistoryError
from stressor.track.history.db import METADATA, REVISION_TABLE, REVISIONS, read_transaction, refuse_network_filesystem
from stressor.track.history.store import open_store
from tests.support.stored_runs import build_measurement, build_phase, build_run
from tests.track.history.contract import StoreContract


@pytest.fixture(scope="module")
def empty_store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Creating a database takes longer than most tests, so it is shared."""
    path = tmp_path_factory.mktemp("history") / "state" / "history.db"
    with open_store(str(path)):
        return path


@pytest.fixture
def location(empty_store: Path, tmp_path: Path) -> str:
    return str(shutil.copy(empty_store, tmp_path / "history.db"))


@pytest.fixture
def new_location(tmp_path: Path) -> str:
    return str(tmp_path / "new" / "history.db")


class TestFile(StoreContract):
    """The store contract on SQLite."""


def test_new_store_is_private_and_leaves_no_temporary_files(empty_store: Path) -> None:
    assert stat.S_IMODE(empty_store.stat().st_mode) == 0o600
    assert stat.S_IMODE(empty_store.parent.stat().st_mode) == 0o700
    assert list(empty_store.parent.iterdir()) == [empty_store]


def test_migrations_match_table_definitions(location: str) -> None:
    with open_store(location) as store, read_transaction(store.engine) as connection:
        context = MigrationContext.configure(connection, opts={"version_table": REVISION_TABLE})
        assert compare_metadata(context, METADATA) == []
        assert context.get_current_revision() == REVISIONS[-1]


def test_old_schema_is_migrated_with_its_runs(location: str, raw_connection: sqlite3.Connection) -> None:
    with open_store(location) as store:
        store.save_run(build_run(1))
    with raw_connection:
        raw_connection.execute("DROP TABLE profiles")
        raw_connection.execute("DROP TABLE judgements")
        raw_connection.execute("DROP TABLE versions")
        raw_connection.execute("ALTER TABLE runs DROP COLUMN version")
        raw_connection.execute(f"UPDATE {REVISION_TABLE} SET version_num = '0001'")
    with open_store(location) as store:
        assert store.get_run("r1") == build_run(1)


@pytest.mark.parametrize(
    ("filesystem", "refused"), [("nfs4", True), ("cifs", True), ("fuse.sshfs", True), ("ext4", False), ("tmpfs", False)]
)
def test_network_filesystem_is_refused(tmp_path: Path, filesystem: str, refused: bool) -> None:
    mounts = tmp_path / "mountinfo"
    mounts.write_text(
        "21 1 254:1 / / rw - ext4 /dev/vda1 rw\n"
        f"36 21 0:33 / /home rw,relatime shared:1 - {filesystem} filer:/home rw\n"
    )
    refuse_network_filesystem(Path("/srv/history.db"), mounts)
    if not refused:
        refuse_network_filesystem(Path("/home/ops/history.db"), mounts)
        return
    with pytest.raises(ConfigError, match=f"is on {filesystem} \\(filer:/home\\).*--store FILE"):
        refuse_network_filesystem(Path("/home/ops/history.db"), mounts)


@pytest.fixture
def raw_connection(location: str) -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(location)) as connection, connection:
        yield connection


def test_newer_schema_is_refused(location: str, raw_connection: sqlite3.Connection) -> None:
    with raw_connection:
        raw_connection.execute(f"UPDATE {REVISION_TABLE} SET version_num = '9999'")
    with pytest.raises(HistoryError, match=f"{location}: written by a newer stressor"):
        open_store(location).__enter__()


def test_foreign_database_is_refused_and_unchanged(tmp_path: Path) -> None:
    path = tmp_path / "places.sqlite"
    with closing(sqlite3.connect(path)) as other, other:
        other.execute("CREATE TABLE bookmarks (url TEXT)")
    before = path.read_bytes()
    with pytest.raises(HistoryError, match="tables of another program"):
        open_store(str(path)).__enter__()
    assert path.read_bytes() == before


def test_orphaned_wal_file_is_refused(tmp_path: Path) -> None:
    """A killed writer leaves one, and SQLite would replay it (sqlite.org/howtocorrupt)."""
    log = tmp_path / "history.db-wal"
    log.write_bytes(b"runs of old")
    with pytest.raises(ConfigError, match=f"{log}: belongs to a deleted database"):
        open_store(str(tmp_path / "history.db")).__enter__()
    assert list(tmp_path.iterdir()) == [log]


def test_dangling_symlink_creates_private_store_at_its_target(tmp_path: Path) -> None:
    link, store = tmp_path / "history.db", tmp_path / "disk" / "history.db"
    link.symlink_to(store)
    with open_store(str(link)) as opened:
        assert opened.list_runs() == ()
    assert stat.S_IMODE(store.stat().st_mode) == 0o600


def test_read_only_store_error_has_a_remedy(location: str) -> None:
    with open_store(location) as store:
        with read_transaction(store.engine) as connection:
            connection.exec_driver_sql("PRAGMA query_only=ON")
        with pytest.raises(HistoryError, match=r"readonly database: .*copy it to a writable directory"):
            store.save_run(build_run(1))


def test_full_disk_error_has_a_remedy_and_loses_no_run(location: str) -> None:
    large = build_run(2, build_phase(*(build_measurement(f"figure{index}_s", 1.0) for index in range(200))))
    with open_store(location) as store:
        store.save_run(build_run(1))
        with read_transaction(store.engine) as connection:
            # SQLite then reports the same error as for a full disk.
            connection.exec_driver_sql("PRAGMA max_page_count=1")
        with pytest.raises(HistoryError, match=r"history.db: .*disk is full: .*Free disk space"):
            store.save_run(large)
    with open_store(location) as store:
        assert store.list_runs() == (build_run(1),)
        store.save_run(large)


def test_full_disk_at_creation_is_a_history_error(new_location: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def raise_enospc(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Path, "mkdir", raise_enospc)
    with pytest.raises(HistoryError, match=r"No space left on device: .*Free disk space"):
        open_store(new_location).__enter__()


def test_damaged_store_error_has_a_remedy(tmp_path: Path) -> None:
    path = tmp_path / "history.db"
    path.write_text("no database" * 99)
    with pytest.raises(HistoryError, match=r"history.db: file is not a database: .*import the runs"):
        open_store(str(path)).__enter__()


@pytest.mark.parametrize(
    ("location", "reason"),
    [
        ("mysql://db/stressor", "a postgresql:// URL"),
        ("sqlite:///x.db", "must be a file"),
        ("/dev/null/history.db", "cannot create the database"),
    ],
)
def test_invalid_location_raises_config_error(location: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason):
        open_store(location).__enter__()
