"""Store profile collections on disk: one timestamped directory each, with the oldest pruned.

They contain only function names and no cluster data, but only their owner can read them.
"""

import contextlib
import os
import re
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from urllib.parse import quote

from stressor.base.common import userfile
from stressor.base.common.fs import path_exists
from stressor.base.errors import ConfigError, ProfileError
from stressor.measure.profiling.model import (
    INDEX_FILE,
    ProfileCollection,
    ProfileRecording,
    RecordingState,
    dump_collection,
    parse_collection,
)
from stressor.measure.profiling.pprof import MAX_PROFILE_BYTES, CpuProfile, decode_profile, read_program_name
from stressor.measure.workloads.base.process_costs import ReadingPoint

MAX_COLLECTIONS_PER_PHASE = 30
"""Collections kept per phase, so that ad hoc recordings do not displace the good nightly runs. A regression is reported
after two runs and investigated within days, when the last good run is one or two weeks old."""
MAX_STORED_BYTES = 2**30
"""Per cluster. 5 s on the lab's three nodes took 60 KB."""
KEEP_MARKER = "keep"
"""A collection with a file of this name is never pruned and does not count toward the limits."""
_DIR_NAME = re.compile(r"\d{8}T\d{6}Z")
_STAMP_FORMAT = "%Y%m%dT%H%M%SZ"
_MAX_INDEX_BYTES = 2**20


def format_stamp(unix_s: float) -> str:
    """Format a time for a file name: 20261222T031500Z."""
    return time.strftime(_STAMP_FORMAT, time.gmtime(unix_s))


def get_profiles_root(state: Path, cluster: str) -> Path:
    """Return the directory of a cluster's collections."""
    return state / "profiles" / quote(cluster, safe="")


def get_run_profiles_dir(journal: Path, phase: str) -> Path:
    """Return the directory of the collection that a run recorded by itself. It is archived with the journal."""
    return journal.parent / "profiles" / quote(phase, safe="")


def get_run_allocations_dir(journal: Path, phase: str, point: ReadingPoint) -> Path:
    """Return the directory of the collection with a phase's allocation profile from before or after its load."""
    return get_run_profiles_dir(journal, phase) / f"allocations-{point}"


def store_collection(root: Path, collection: ProfileCollection, profiles: Mapping[str, bytes]) -> Path:
    """Write a collection atomically into a new directory under `root`. Raises ConfigError."""
    path = root / format_stamp(collection.started_unix_s)
    write_collection(path, collection, profiles)
    return path


def write_collection(path: Path, collection: ProfileCollection, profiles: Mapping[str, bytes]) -> None:
    """Write a collection atomically as the new directory `path`. Raises ConfigError."""
    staging = path.parent / f".{path.name}.{os.getpid()}.part"
    contents = {**profiles, INDEX_FILE: dump_collection(collection).encode()}
    try:
        staging.mkdir(mode=0o700, parents=True)
        for name, data in contents.items():
            with open(os.open(staging / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
                file.write(data)
        staging.rename(path)
    except OSError as error:
        with contextlib.suppress(OSError):
            _remove_collection(staging, contents)
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error


def prune_collections(
    root: Path, max_per_phase: int = MAX_COLLECTIONS_PER_PHASE, max_bytes: int = MAX_STORED_BYTES
) -> None:
    """Remove the oldest collections above `max_per_phase` for a phase, or `max_bytes` in total.

    The newest of each phase always stays. Foreign files, and files that cannot be removed, are left alone.
    """
    counts, size_bytes = Counter[str](), 0
    for path in sorted(_list_collections(root), reverse=True):
        # Another process may be pruning too.
        with contextlib.suppress(ProfileError, OSError):
            collection = load_collection(path)
            if path_exists(path / KEEP_MARKER):
                continue
            files = [file for file in _list_collection_files(path, collection) if file.is_file()]
            counts[collection.phase] += 1
            size_bytes += sum(file.lstat().st_size for file in files)
            count = counts[collection.phase]
            if count > 1 and (count > max_per_phase or size_bytes > max_bytes):
                _remove_collection(path, [file.name for file in files])


def _list_collection_files(folder: Path, collection: ProfileCollection) -> Iterator[Path]:
    """Yield the files that `store_collection` wrote. The index is untrusted and must not lead elsewhere."""
    for recording in collection.recordings:
        if recording.file:
            yield folder / Path(recording.file).name
    yield folder / INDEX_FILE


def find_previous_collection(root: Path, name: str, phase: str) -> Path | None:
    """Return the newest collection that is older than `name` and has the same phase."""
    older = (path for path in sorted(_list_collections(root), reverse=True) if path.name < name)
    return next((path for path in older if _read_phase(path) == phase), None)


def find_pair_around(root: Path, name: str, phase: str | None) -> tuple[Path, Path] | None:
    """Return the last collection before `name` and the first one since, both of `phase` (None: any common one)."""
    for path in sorted(_list_collections(root)):
        path_phase = _read_phase(path) if path.name >= name else None
        if path_phase is not None and phase in (None, path_phase):
            before = find_previous_collection(root, name, path_phase)
            if before is not None:
                return before, path
    return None


def _read_phase(folder: Path) -> str | None:
    """Return None if the index cannot be read."""
    with contextlib.suppress(ProfileError):
        return load_collection(folder).phase
    return None


def load_collection(folder: Path) -> ProfileCollection:
    """Raises ProfileError."""
    try:
        content = userfile.read_bytes(folder / INDEX_FILE, _MAX_INDEX_BYTES)
    except OSError as error:
        reason = f"{folder}: not a profile collection: {INDEX_FILE}: {error.strerror}"
        raise ProfileError(reason) from error
    try:
        return parse_collection(userfile.decode_text(content, "replace"))
    except ProfileError as error:
        raise ProfileError(f"{folder}: {error}") from error


def read_profiles(folder: Path, recordings: Mapping[str, ProfileRecording]) -> Iterator[CpuProfile]:
    """Yield the recorded profiles one at a time, because together they may be large."""
    for recording in recordings.values():
        if recording.state is RecordingState.RECORDED:
            # The index is untrusted and must not lead to another directory.
            yield read_profile(folder / Path(recording.file).name)


def read_profile(path: Path) -> CpuProfile:
    """Raises ProfileError, which names the file."""
    return _parse_file(path, decode_profile)


def read_raw_profile(folder: Path, recording: ProfileRecording) -> bytes:
    """Return a recording's file as it was stored. Raises ProfileError, which names the file."""
    return _parse_file(folder / Path(recording.file).name, bytes)


def read_profile_program(path: Path) -> str:
    """Return the profiled program, or empty if unknown. Raises ProfileError, which names the file."""
    return _parse_file(path, read_program_name)


def _parse_file[T](path: Path, parse: Callable[[bytes], T]) -> T:
    try:
        return parse(userfile.read_bytes(path, MAX_PROFILE_BYTES))
    except OSError as error:
        raise ProfileError(f"{path}: {error.strerror}") from error
    except ProfileError as error:
        raise ProfileError(f"{path}: {error}") from error


def _list_collections(root: Path) -> Iterator[Path]:
    for path in root.iterdir():
        if _DIR_NAME.fullmatch(path.name) and not path.is_symlink() and (path / INDEX_FILE).is_file():
            yield path


def _remove_collection(folder: Path, names: Iterable[str]) -> None:
    """Remove the files, and the directory if it is then empty.

    The index goes last, so that a partly removed collection is found again.
    """
    for name in sorted(names, key=INDEX_FILE.__eq__):
        (folder / name).unlink(missing_ok=True)
    if folder.is_dir() and not any(folder.iterdir()):
        folder.rmdir()
