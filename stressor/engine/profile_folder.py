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
from typing import TypeVar
from urllib.parse import quote

from stressor import userfile
from stressor.errors import ConfigError, ProfileError
from stressor.profiles.collection import (
    LISTING,
    Collection,
    Recording,
    State,
    as_json,
    parse,
)
from stressor.profiles.decode import Profile, decode
from stressor.profiles.program import program
from stressor.profiles.wire import MOST_BYTES
from stressor.system import exists

T = TypeVar("T")

KEPT = 30
"""Collections kept per phase, so that ad hoc recordings do not displace the good nightly runs. A regression is reported
after two runs and investigated within days, when the last good run is one or two weeks old."""
MOST_KEPT_BYTES = 2**30
"""Per cluster. 5 s on the lab's three nodes took 60 KB."""
KEEP = "keep"
"""A collection with a file of this name is never pruned and does not count toward the limits."""
_NAME = re.compile(r"\d{8}T\d{6}Z")
_STAMP = "%Y%m%dT%H%M%SZ"
_MOST_LISTING_BYTES = 2**20


def stamp(unix_s: float) -> str:
    """Format a time for a file name: 20261222T031500Z."""
    return time.strftime(_STAMP, time.gmtime(unix_s))


def root_of(state: Path, cluster: str) -> Path:
    """Return the directory of a cluster's collections."""
    return state / "profiles" / quote(cluster, safe="")


def store(root: Path, collection: Collection, profiles: Mapping[str, bytes]) -> Path:
    """Write a collection atomically into a new directory under `root`. Raises ConfigError."""
    path = root / stamp(collection.began_unix_s)
    part = root / f".{path.name}.{os.getpid()}.part"
    texts = {**profiles, LISTING: as_json(collection).encode()}
    try:
        part.mkdir(mode=0o700, parents=True)
        for name, data in texts.items():
            with open(os.open(part / name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as to:
                to.write(data)
        part.rename(path)
    except OSError as error:
        with contextlib.suppress(OSError):
            _remove(part, texts)
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
    return path


def trim(root: Path, kept: int = KEPT, most_bytes: int = MOST_KEPT_BYTES) -> None:
    """Remove the oldest collections above `max_per_phase` for a phase, or `max_bytes` in total.

    The newest of each phase always stays. Foreign files, and files that cannot be removed, are left alone.
    """
    counts, size_bytes = Counter[str](), 0
    for path in sorted(_collections(root), reverse=True):
        # Another process may be pruning too.
        with contextlib.suppress(ProfileError, OSError):
            found = load(path)
            if exists(path / KEEP):
                continue
            files = [one for one in _files(path, found) if one.is_file()]
            counts[found.phase] += 1
            size_bytes += sum(one.lstat().st_size for one in files)
            count = counts[found.phase]
            if count > 1 and (count > kept or size_bytes > most_bytes):
                _remove(path, [one.name for one in files])


def _files(folder: Path, collection: Collection) -> Iterator[Path]:
    """Yield the files that `store_collection` wrote. The index is untrusted and must not lead elsewhere."""
    for one in collection.recordings:
        if one.file:
            yield folder / Path(one.file).name
    yield folder / LISTING


def earlier(root: Path, name: str, phase: str) -> Path | None:
    """Return the newest collection that is older than `name` and has the same phase."""
    older = (path for path in sorted(_collections(root), reverse=True) if path.name < name)
    return next((path for path in older if _phase(path) == phase), None)


def around(root: Path, name: str, phase: str | None) -> tuple[Path, Path] | None:
    """Return the last collection before `name` and the first one since, both of `phase` (None: any common one)."""
    for path in sorted(_collections(root)):
        load_ = _phase(path) if path.name >= name else None
        if load_ is not None and phase in (None, load_):
            before = earlier(root, name, load_)
            if before is not None:
                return before, path
    return None


def of_run(root: Path, run: str, phase: str) -> Path:
    """Return the newest collection recorded during `phase` of `run`. Raises ProfileError if there is none."""
    for path in sorted(_collections(root), reverse=True) if root.is_dir() else ():
        with contextlib.suppress(ProfileError):
            found = load(path)
            if (found.run, found.phase) == (run, phase):
                return path
    raise ProfileError(f"no profiles are stored for run {run}")


def _phase(folder: Path) -> str | None:
    """Returns None if the index cannot be read."""
    with contextlib.suppress(ProfileError):
        return load(folder).phase
    return None


def load(folder: Path) -> Collection:
    """Raises ProfileError."""
    try:
        content = userfile.read_bytes(folder / LISTING, _MOST_LISTING_BYTES)
    except OSError as error:
        why = f"{folder}: not a profile collection: {LISTING}: {error.strerror}"
        raise ProfileError(why) from error
    try:
        return parse(userfile.decode_text(content, "replace"))
    except ProfileError as error:
        raise ProfileError(f"{folder}: {error}") from error


def profiles(folder: Path, recordings: Mapping[str, Recording]) -> Iterator[Profile]:
    """Yield the recorded profiles one at a time, because together they may be large."""
    for one in recordings.values():
        if one.state is State.RECORDED:
            # The index is untrusted and must not lead to another directory.
            yield read(folder / Path(one.file).name)


def read(path: Path) -> Profile:
    """Raises ProfileError, which names the file."""
    return _with_name(path, decode)


def program_of(path: Path) -> str:
    """Return the profiled program, or empty if unknown. Raises ProfileError, which names the file."""
    return _with_name(path, program)


def _with_name(path: Path, parse: Callable[[bytes], T]) -> T:
    try:
        return parse(userfile.read_bytes(path, MOST_BYTES))
    except OSError as error:
        raise ProfileError(f"{path}: {error.strerror}") from error
    except ProfileError as error:
        raise ProfileError(f"{path}: {error}") from error


def _collections(root: Path) -> Iterator[Path]:
    for path in root.iterdir():
        if _NAME.fullmatch(path.name) and not path.is_symlink() and (path / LISTING).is_file():
            yield path


def _remove(folder: Path, names: Iterable[str]) -> None:
    """Remove the files, and the directory if it is then empty.

    The index goes last, so that a partly removed collection is found again.
    """
    for name in sorted(names, key=LISTING.__eq__):
        (folder / name).unlink(missing_ok=True)
    if folder.is_dir() and not any(folder.iterdir()):
        folder.rmdir()
