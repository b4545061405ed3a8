"""Each snapshot gets a record file, so that preflight finds it wherever it was saved."""

import contextlib
import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

from stressor import wire
from stressor.state.lifeline import replace_file

if TYPE_CHECKING:
    from stressor.engine.snapshot import EtcdSnapshot

SCHEMA_VERSION = 1
_RECORD_ERRORS = (ValueError, KeyError, TypeError, OverflowError, RecursionError)


def get_snapshot_dir(state: Path, cluster: str) -> Path:
    """Return the directory of a cluster's snapshot records, which is also the default snapshot location."""
    return state / "snapshots" / cluster


def record_snapshot(folder: Path, snapshot: "EtcdSnapshot") -> None:
    """Write the record of a snapshot. Raises OSError."""
    name = f"{snapshot.at_unix_s:.3f}-{os.getpid()}.json"
    text = json.dumps({"schema_version": SCHEMA_VERSION, **wire.to_dict(snapshot)}, indent=2)
    replace_file(folder / name, f"{text}\n".encode())


def find_latest_snapshot_time(folder: Path) -> float | None:
    """Return the time of the newest snapshot that still exists with its full size. Unreadable records are skipped."""
    times = []
    for path in folder.glob("*.json"):
        with contextlib.suppress(OSError, *_RECORD_ERRORS):
            record = json.loads(path.read_text())
            if Path(record["path"]).stat().st_size == int(record["size_bytes"]):
                times.append(float(record["at_unix_s"]))
    return max(times, default=None)
