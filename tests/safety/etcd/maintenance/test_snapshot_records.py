"""Snapshot records count only while the snapshot file exists with its full size."""

from dataclasses import replace
from pathlib import Path

from stressor.safety.etcd.maintenance.snapshot import (
    EtcdSnapshot,
    find_latest_snapshot_time,
    get_snapshot_dir,
    record_snapshot,
)


def make_snapshot(path: Path, at_unix_s: float) -> EtcdSnapshot:
    path.write_bytes(b"x" * 100)
    return EtcdSnapshot(str(path), "n1", at_unix_s, 100, "ab", 7)


def test_latest_time_skips_missing_and_truncated_snapshots(tmp_path: Path) -> None:
    folder = get_snapshot_dir(tmp_path, "prod")
    assert find_latest_snapshot_time(folder) is None
    old, new = tmp_path / "old.db", tmp_path / "new.db"
    record_snapshot(folder, make_snapshot(old, 1000.0))
    record_snapshot(folder, make_snapshot(new, 2000.0))
    assert find_latest_snapshot_time(folder) == 2000.0
    new.write_bytes(b"x" * 99)
    assert find_latest_snapshot_time(folder) == 1000.0
    old.unlink()
    assert find_latest_snapshot_time(folder) is None


def test_unreadable_record_is_skipped(tmp_path: Path) -> None:
    good = make_snapshot(tmp_path / "a.db", 1000.0)
    record_snapshot(tmp_path, good)
    record_snapshot(tmp_path, replace(good, at_unix_s=3000.0))
    next(tmp_path.glob("3000*.json")).write_text("{")
    assert find_latest_snapshot_time(tmp_path) == 1000.0
