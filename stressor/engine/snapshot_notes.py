"""Which snapshots were taken from this machine: a note for each, so that preflight finds them
wherever they were put."""

import contextlib
import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

from stressor import wire
from stressor.lifeline import replace_file

if TYPE_CHECKING:
    # Preflight asks for the notes: it does not need what takes a snapshot, or recovers an etcd.
    from stressor.engine.snapshot import Snapshot

SCHEMA_VERSION = 1
_DAMAGED = (ValueError, KeyError, TypeError, OverflowError, RecursionError)


def folder_of(state: Path, cluster: str) -> Path:
    """Where the notes of a cluster are, and its snapshots unless they were put elsewhere."""
    return state / "snapshots" / cluster


def note(folder: Path, snapshot: "Snapshot") -> None:
    """Write down that it was taken. Raises OSError."""
    name = f"{snapshot.at_unix_s:.3f}-{os.getpid()}.json"
    text = json.dumps({"schema_version": SCHEMA_VERSION, **wire.to_dict(snapshot)}, indent=2)
    replace_file(folder / name, f"{text}\n".encode())


def newest_unix_s(folder: Path) -> float | None:
    """When the newest snapshot was taken that is still where it was put, in its whole size; None
    where there is none. A note that cannot be read is no snapshot."""
    times = []
    for path in folder.glob("*.json"):
        with contextlib.suppress(OSError, *_DAMAGED):
            said = json.loads(path.read_text())
            if Path(said["path"]).stat().st_size == int(said["size_bytes"]):
                times.append(float(said["at_unix_s"]))
    return max(times, default=None)
