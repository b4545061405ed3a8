"""With a full or read-only state directory, errors name the file, old data survives and no partial file is left."""

import errno
import gzip
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from stressor.access.state.lifeline import get_journal_path
from stressor.base.errors import ConfigError, HistoryError, JournalError
from stressor.base.model.hosts import Host, Route
from stressor.engine.journal.reader import read_journal
from stressor.engine.journal.writer import JournalWriter
from stressor.safety.abort.shell_script import export_script
from stressor.safety.cluster.lifeline_update import publish_lifeline
from stressor.track.history.store import open_store
from tests.support.child_process import run_isolated
from tests.support.journals import HEADER
from tests.support.stored_runs import build_run

pytestmark = pytest.mark.slow
HOSTS = (Host("n1", (Route("127.0.0.1", 1),)),)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    subprocess.run(("mount", "-t", "tmpfs", "-o", "size=2m,mode=700", "x", tmp_path), check=True)
    yield tmp_path
    subprocess.run(("umount", "--lazy", tmp_path), check=True)


def fill_disk(disk: Path) -> int:
    with suppress(OSError):
        (disk / "fill").write_bytes(bytes(2**22))
    return errno.ENOSPC


def remount_read_only(disk: Path) -> int:
    subprocess.run(("mount", "-o", "remount,ro", disk), check=True)
    return errno.EROFS


def repair_disk(disk: Path) -> None:
    subprocess.run(("mount", "-o", "remount,rw", disk), check=True)
    (disk / "fill").unlink(missing_ok=True)


FAULTS = pytest.mark.parametrize("fault", [fill_disk, remount_read_only], ids=["full", "read-only"])


@FAULTS
def test_history_survives_bad_disk_and_accepts_runs_afterwards(disk: Path, fault: Callable[[Path], int]) -> None:
    db_path = str(disk / "history.db")
    with open_store(db_path) as store:
        store.save_run(build_run(1))
    remedy = "Free disk space" if fault(disk) == errno.ENOSPC else "read-only.*copy it"
    with pytest.raises(HistoryError, match=f"{db_path}: .*{remedy}"), open_store(db_path) as store:
        store.save_run(build_run(2))
    repair_disk(disk)
    with open_store(db_path) as store:
        assert store.list_runs() == (build_run(1),)
        store.save_run(build_run(2))
    assert [path.name for path in disk.iterdir()] == ["history.db"]


@FAULTS
def test_journal_creation_fails_without_leaving_a_run(disk: Path, fault: Callable[[Path], int]) -> None:
    path, reason = get_journal_path(disk, "r1"), os.strerror(fault(disk))
    with pytest.raises(JournalError, match=f"{path}: cannot be written: {reason}"):
        JournalWriter(path, HEADER, clock=float)
    assert not path.exists() or read_journal(path).header is None


@pytest.mark.parametrize("aside", [False, True])
def test_journal_on_full_disk_reports_error_and_stays_readable(disk: Path, aside: bool) -> None:
    writer = JournalWriter(path := get_journal_path(disk, "r1"), HEADER, clock=float, use_subprocess=aside)
    writer.append("note.Text", 1.0, {"text": "before"})
    assert writer.sync(30.0)
    fill_disk(disk)
    writer.append("note.Text", 2.0, {"text": "x" * 2**16})
    assert (writer.sync(30.0), writer.close(30.0)) == (False, False)
    assert writer.failure == f"{path}: No space left on device"
    journal = read_journal(path)
    assert ([record.data for record in journal.records], journal.is_truncated) == ([{"text": "before"}], True)


def test_failed_export_leaves_no_partial_script(disk: Path) -> None:
    publish_lifeline(disk, "c", HOSTS, 1.0)
    fill_disk(disk)
    with pytest.raises(ConfigError, match="No space left"):
        export_script(disk, "c", disk / "abort.sh")
    assert {path.name for path in disk.iterdir()} == {"fill", "lifeline"}


@FAULTS
def test_failed_publish_keeps_lifeline_file_and_script(disk: Path, fault: Callable[[Path], int]) -> None:
    folder = publish_lifeline(disk, "c", HOSTS, 1.0).path.parent
    before = {path: path.read_bytes() for path in folder.iterdir()}
    reason = os.strerror(fault(disk))
    with pytest.raises(ConfigError, match=f"c.json: cannot be written: {reason}"):
        publish_lifeline(disk, "c", HOSTS, 2.0)
    assert {path: path.read_bytes() for path in folder.iterdir()} == before


@FAULTS
def test_compare_uses_the_journals_and_never_passes_without_the_history(
    disk: Path, fault: Callable[[Path], int]
) -> None:
    recorded = Path(__file__).parents[2] / "compat/82dea3a3/state/runs/ra114a9/journal.jsonl.gz"
    for name in ("r1", "r2"):
        (path := get_journal_path(disk, name)).parent.mkdir(parents=True)
        path.write_bytes(gzip.decompress(recorded.read_bytes()).replace(b"ra114a9", name.encode()))
    with open_store(str(disk / "history.db")):
        pass
    fault(disk)
    for args, code in ((("r2",), 0), (("r2", "--fail-if-worse"), 6), (("r3",), 1)):
        done = run_isolated(sys.executable, "-m", "stressor", "compare", "r1", *args, state=disk)
        assert done.returncode == code, done.stderr
        assert "history.db" in (done.stderr if code == 1 else done.stdout)
