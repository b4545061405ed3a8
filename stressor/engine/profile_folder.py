"""Where collections of profiles are kept: a folder for each, by its time, the oldest removed in
time. They hold names of functions and nothing of the cluster's own, but only their owner reads
them."""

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
"""Collections of a phase, so that somebody who looks for a cause does not push the good nights out
of it. A change for the worse is told after two nights, and looked into within
days: the last good night is then a week ago or two."""
MOST_KEPT_BYTES = 2**30
"""Of a cluster. 5 s of the lab's three nodes took 60 KB."""
KEEP = "keep"
"""A collection with a file of this name stays, and does not count."""
_NAME = re.compile(r"\d{8}T\d{6}Z")
_STAMP = "%Y%m%dT%H%M%SZ"
_MOST_LISTING_BYTES = 2**20


def stamp(unix_s: float) -> str:
    """The time as names have it: 20261222T031500Z."""
    return time.strftime(_STAMP, time.gmtime(unix_s))


def root_of(state: Path, cluster: str) -> Path:
    """Where the collections of a cluster are."""
    return state / "profiles" / quote(cluster, safe="")


def store(root: Path, collection: Collection, profiles: Mapping[str, bytes]) -> Path:
    """Write a collection into a new folder below `root`, whole or not at all. Raises
    ConfigError."""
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
    """Remove the oldest collections below `root`, so that no more than `kept` of each phase are
    left, and of all together no more than `most_bytes`; the newest of a phase always stays. What is
    no collection, cannot be removed, or was put into one by somebody else, is left alone."""
    counts, size_bytes = Counter[str](), 0
    for path in sorted(_collections(root), reverse=True):
        # Another one may be at the same work.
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
    """What `store` has written there. The listing may be somebody else's: it leads to no other
    folder."""
    for one in collection.recordings:
        if one.file:
            yield folder / Path(one.file).name
    yield folder / LISTING


def earlier(root: Path, name: str, phase: str) -> Path | None:
    """The newest collection below `root` that is older than one of this `name` would be, and was
    recorded under the load of the same phase."""
    older = (path for path in sorted(_collections(root), reverse=True) if path.name < name)
    return next((path for path in older if _phase(path) == phase), None)


def around(root: Path, name: str, phase: str | None) -> tuple[Path, Path] | None:
    """The last collection before a time, and the first one since, both under the load of `phase`;
    None: of the same one, whichever that is."""
    for path in sorted(_collections(root)):
        load_ = _phase(path) if path.name >= name else None
        if load_ is not None and phase in (None, load_):
            before = earlier(root, name, load_)
            if before is not None:
                return before, path
    return None


def of_run(root: Path, run: str, phase: str) -> Path:
    """The newest collection below `root` that was recorded while `run` had its load of `phase`.
    Raises ProfileError where there is none."""
    for path in sorted(_collections(root), reverse=True) if root.is_dir() else ():
        with contextlib.suppress(ProfileError):
            found = load(path)
            if (found.run, found.phase) == (run, phase):
                return path
    raise ProfileError(f"none are kept of run {run}")


def _phase(folder: Path) -> str | None:
    """None: its listing cannot be read."""
    with contextlib.suppress(ProfileError):
        return load(folder).phase
    return None


def load(folder: Path) -> Collection:
    """The collection in `folder`. Raises ProfileError."""
    try:
        content = userfile.read_bytes(folder / LISTING, _MOST_LISTING_BYTES)
    except OSError as error:
        why = f"{folder}: no collection of profiles: {LISTING}: {error.strerror}"
        raise ProfileError(why) from error
    try:
        return parse(userfile.decode_text(content, "replace"))
    except ProfileError as error:
        raise ProfileError(f"{folder}: {error}") from error


def profiles(folder: Path, recordings: Mapping[str, Recording]) -> Iterator[Profile]:
    """Those that were recorded, one after the other: together they may be large."""
    for one in recordings.values():
        if one.state is State.RECORDED:
            # The listing may be somebody else's: it leads to no other folder.
            yield read(folder / Path(one.file).name)


def read(path: Path) -> Profile:
    """The profile at `path`. Raises ProfileError, with the file's name."""
    return _with_name(path, decode)


def program_of(path: Path) -> str:
    """Which program it is of; empty: it does not say. Raises ProfileError, with the file's name."""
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
    """The files, and the folder unless something else is in it. The listing goes last: what was
    removed by half is found again."""
    for name in sorted(names, key=LISTING.__eq__):
        (folder / name).unlink(missing_ok=True)
    if folder.is_dir() and not any(folder.iterdir()):
        folder.rmdir()
