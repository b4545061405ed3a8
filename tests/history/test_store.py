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

from stressor.errors import ConfigError, HistoryError
from stressor.history.opening import reading, refuse_network
from stressor.history.store import open_store
from stressor.history.tables import METADATA, REVISION_TABLE, REVISIONS
from tests.history.contract import StoreContract
from tests.history.runs import figure, phase, run


@pytest.fixture(scope="module")
def empty(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Creating a database takes longer than most tests, so it is shared."""
    path = tmp_path_factory.mktemp("history") / "state" / "history.db"
    with open_store(str(path)):
        return path


@pytest.fixture
def where(empty: Path, tmp_path: Path) -> str:
    return str(shutil.copy(empty, tmp_path / "history.db"))


@pytest.fixture
def nowhere(tmp_path: Path) -> str:
    return str(tmp_path / "new" / "history.db")


class TestFile(StoreContract):
    """The store contract on SQLite."""


def test_a_new_store_is_for_this_user_alone_and_leaves_nothing_beside_it(empty: Path) -> None:
    assert stat.S_IMODE(empty.stat().st_mode) == 0o600
    assert stat.S_IMODE(empty.parent.stat().st_mode) == 0o700
    assert list(empty.parent.iterdir()) == [empty]


def test_the_migrations_make_the_tables_that_the_code_knows(where: str) -> None:
    with open_store(where) as store, reading(store.engine) as connection:
        context = MigrationContext.configure(connection, opts={"version_table": REVISION_TABLE})
        assert compare_metadata(context, METADATA) == []
        assert context.get_current_revision() == REVISIONS[-1]


def test_a_store_of_an_older_program_is_migrated_with_its_runs(where: str, raw: sqlite3.Connection) -> None:
    with open_store(where) as store:
        store.put(run(1))
    with raw:
        raw.execute("DROP TABLE judgements")
        raw.execute("DROP TABLE versions")
        raw.execute("ALTER TABLE runs DROP COLUMN version")
        raw.execute(f"UPDATE {REVISION_TABLE} SET version_num = '0001'")
    with open_store(where) as store:
        assert store.run("r1") == run(1)


@pytest.mark.parametrize(
    ("filesystem", "refused"),
    [("nfs4", True), ("cifs", True), ("fuse.sshfs", True), ("ext4", False), ("tmpfs", False)],
)
def test_a_store_that_other_machines_see_is_refused(tmp_path: Path, filesystem: str, refused: bool) -> None:
    mounts = tmp_path / "mountinfo"
    mounts.write_text(
        "21 1 254:1 / / rw - ext4 /dev/vda1 rw\n"
        f"36 21 0:33 / /home rw,relatime shared:1 - {filesystem} filer:/home rw\n"
    )
    refuse_network(Path("/srv/history.db"), mounts)
    if not refused:
        refuse_network(Path("/home/ops/history.db"), mounts)
        return
    with pytest.raises(ConfigError, match=f"is on {filesystem} \\(filer:/home\\).*--store FILE"):
        refuse_network(Path("/home/ops/history.db"), mounts)


@pytest.fixture
def raw(where: str) -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(where)) as connection, connection:
        yield connection


def test_a_store_of_a_newer_program_is_left_alone(where: str, raw: sqlite3.Connection) -> None:
    with raw:
        raw.execute(f"UPDATE {REVISION_TABLE} SET version_num = '9999'")
    with pytest.raises(HistoryError, match=f"{where}: written by a newer stressor"):
        open_store(where).__enter__()


def test_a_database_of_another_program_is_left_alone(tmp_path: Path) -> None:
    path = tmp_path / "places.sqlite"
    with closing(sqlite3.connect(path)) as other, other:
        other.execute("CREATE TABLE bookmarks (url TEXT)")
    before = path.read_bytes()
    with pytest.raises(HistoryError, match="tables of another program"):
        open_store(str(path)).__enter__()
    assert path.read_bytes() == before


def test_the_log_of_a_store_that_was_removed_does_not_end_up_in_a_new_one(tmp_path: Path) -> None:
    """A killed writer leaves one, and SQLite would replay it (sqlite.org/howtocorrupt)."""
    log = tmp_path / "history.db-wal"
    log.write_bytes(b"runs of old")
    with pytest.raises(ConfigError, match=f"{log}: belongs to a deleted database"):
        open_store(str(tmp_path / "history.db")).__enter__()
    assert list(tmp_path.iterdir()) == [log]


def test_a_link_to_where_no_store_is_yet_has_one_made_there_for_this_user_alone(
    tmp_path: Path,
) -> None:
    link, store = tmp_path / "history.db", tmp_path / "disk" / "history.db"
    link.symlink_to(store)
    with open_store(str(link)) as opened:
        assert opened.runs() == ()
    assert stat.S_IMODE(store.stat().st_mode) == 0o600


def test_a_store_that_cannot_be_written_says_what_to_do(where: str) -> None:
    with open_store(where) as store:
        with reading(store.engine) as connection:
            connection.exec_driver_sql("PRAGMA query_only=ON")
        with pytest.raises(HistoryError, match=r"readonly database: .*copy it to a writable directory"):
            store.put(run(1))


def test_a_full_disk_is_said_with_the_remedy_and_costs_no_run(where: str) -> None:
    large = run(2, phase(*(figure(f"figure{at}_s", 1.0) for at in range(200))))
    with open_store(where) as store:
        store.put(run(1))
        with reading(store.engine) as connection:
            # SQLite then reports the same error as for a full disk.
            connection.exec_driver_sql("PRAGMA max_page_count=1")
        with pytest.raises(HistoryError, match=r"history.db: .*disk is full: .*Free disk space"):
            store.put(large)
    with open_store(where) as store:
        assert store.runs() == (run(1),)
        store.put(large)


def test_no_room_for_a_new_store_is_no_mistake_of_its_name(nowhere: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Path, "mkdir", full)
    with pytest.raises(HistoryError, match=r"No space left on device: .*Free disk space"):
        open_store(nowhere).__enter__()


def test_a_damaged_store_is_said_to_be_one_with_the_remedy(tmp_path: Path) -> None:
    path = tmp_path / "history.db"
    path.write_text("no database" * 99)
    with pytest.raises(HistoryError, match=r"history.db: file is not a database: .*import the runs"):
        open_store(str(path)).__enter__()


@pytest.mark.parametrize(
    ("where", "why"),
    [
        ("mysql://db/stressor", "a postgresql:// URL"),
        ("sqlite:///x.db", "must be a file"),
        ("/dev/null/history.db", "cannot create the database"),
    ],
)
def test_a_place_where_no_store_can_be(where: str, why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        open_store(where).__enter__()
