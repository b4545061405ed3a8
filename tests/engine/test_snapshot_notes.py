"""Snapshot records count only while the snapshot file exists with its full size."""

from dataclasses import replace
from pathlib import Path

from stressor.engine.snapshot import Snapshot
from stressor.engine.snapshot_notes import folder_of, newest_unix_s, note


def taken(path: Path, at_unix_s: float) -> Snapshot:
    path.write_bytes(b"x" * 100)
    return Snapshot(str(path), "n1", at_unix_s, 100, "ab", 7)


def test_the_newest_that_is_still_there(tmp_path: Path) -> None:
    folder = folder_of(tmp_path, "prod")
    assert newest_unix_s(folder) is None
    old, new = tmp_path / "old.db", tmp_path / "new.db"
    note(folder, taken(old, 1000.0))
    note(folder, taken(new, 2000.0))
    assert newest_unix_s(folder) == 2000.0
    new.write_bytes(b"x" * 99)
    assert newest_unix_s(folder) == 1000.0
    old.unlink()
    assert newest_unix_s(folder) is None


def test_a_note_that_nobody_can_read_is_no_snapshot(tmp_path: Path) -> None:
    good = taken(tmp_path / "a.db", 1000.0)
    note(tmp_path, good)
    note(tmp_path, replace(good, at_unix_s=3000.0))
    next(tmp_path.glob("3000*.json")).write_text("{")
    assert newest_unix_s(tmp_path) == 1000.0
