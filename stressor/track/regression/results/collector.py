"""Read a result file, or all result files below a directory."""

import os
import stat
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from stressor.base.errors import ConfigError
from stressor.track.regression.results.model import (
    MAX_ERRORS,
    InvalidJsonTableError,
    ResultFile,
    ResultSet,
    UnknownFormatError,
)
from stressor.track.regression.results.parse import parse_result_file
from stressor.track.regression.results.problems import UnreadKind, UnreadPath, classify_unread_paths, find_document_time
from stressor.track.tables.model import ReadOptions
from stressor.track.tables.options import read_table_text

MAX_PATHS = 200_000
"""Files and directories: ten years of nightly runs with 50 files each."""
MAX_DEPTH = 16
MAX_TOTAL_BYTES = 16 * 2**30
MAX_RECORDS = 5_000_000
"""A record takes about 1 KiB of memory."""

_JSON_SUFFIXES = (".json", ".jsonl", ".ndjson")
_SUFFIXES = (*_JSON_SUFFIXES, ".csv", ".tsv")


@dataclass(slots=True)
class _Listing:
    """What is below a directory, by relative path."""

    root: Path
    result_paths: list[str] = field(default_factory=list)
    folders: list[str] = field(default_factory=list)
    unread: list[UnreadPath] = field(default_factory=list)
    seen: set[tuple[int, int]] = field(default_factory=set)
    path_count: int = 0
    total_bytes: int = 0


def collect_results(path: str, options: ReadOptions) -> ResultSet:
    """Read a file, a directory, or standard input for `-`. Raises ConfigError."""
    if path != "-" and os.path.isdir(path):
        return _collect_directory(path, options)
    name = "stdin" if path == "-" else path
    return ResultSet(name, [parse_result_file(name, read_table_text(path), options)])


def _collect_directory(path: str, options: ReadOptions) -> ResultSet:
    # Everything is listed first, so that a limit is reported before any file is read.
    root = os.stat(path)
    listing = _Listing(Path(path), seen={(root.st_dev, root.st_ino)})
    _list_folder(listing, "", depth=0)
    files: list[ResultFile] = []
    record_count = 0
    for name in listing.result_paths:
        result = _read_file(listing.root, name, options)
        if isinstance(result, UnreadPath):
            listing.unread.append(result)
            continue
        files.append(result)
        record_count += len(result.records)
        if record_count > MAX_RECORDS:
            raise ConfigError((f"{path}: has more rows than the limit of {MAX_RECORDS:,}. Move old runs elsewhere",))
    if not record_count:
        errors = list(_describe_unread_paths(listing.unread))
        errors += (problem.message for file in files for problem in file.problems)
        advice = "See `stressor docs result-files` for the formats"
        raise ConfigError((f"{path}: has no readable results. {advice}", *errors[:MAX_ERRORS]))
    damaged, ignored = classify_unread_paths(files, listing.unread, listing.folders)
    return ResultSet(path, files, is_directory=True, damaged=damaged, ignored_files=ignored)


def _describe_unread_paths(paths: Sequence[UnreadPath]) -> Iterator[str]:
    """Yield each error once, because the files of all runs usually have the same one."""
    errors: dict[str, list[str]] = {}
    for path in paths:
        if path.error:
            errors.setdefault(path.error.removeprefix(path.name), []).append(path.error)
    for first, *others in errors.values():
        yield f"{first} (also in {len(others)} more)" if others else first


def _read_file(root: Path, name: str, options: ReadOptions) -> ResultFile | UnreadPath:
    is_json = name.lower().endswith(_JSON_SUFFIXES)
    empty = UnreadPath(name, UnreadKind.EMPTY, f"{name}: has no measurements")
    text = ""
    try:
        text = read_table_text(str(root / name))
        if text.strip() in ("null", "[]"):
            return empty
        if is_json and not text.lstrip().startswith(("[", "{", "//", "#")):
            return UnreadPath(name, UnreadKind.DAMAGED, f"{name}: {'is not JSON' if text.strip() else 'is empty'}")
        file = parse_result_file(name, text, options)
    except UnknownFormatError as error:
        return UnreadPath(name, UnreadKind.OTHER if is_json else UnreadKind.INVALID_TABLE, error.problems[0])
    except InvalidJsonTableError as error:
        return UnreadPath(name, UnreadKind.INVALID_TABLE, error.problems[0])
    except ConfigError as error:
        message = error.problems[0].replace(str(root / name), name, 1)
        return UnreadPath(name, UnreadKind.DAMAGED, message, find_document_time(text))
    return file if file.records or file.problems else empty


def _list_folder(listing: _Listing, folder: str, depth: int) -> None:
    """Raises ConfigError at a limit."""
    if depth > MAX_DEPTH:
        problem = f"{listing.root / folder}: is nested too deeply: the limit is {MAX_DEPTH} levels"
        raise ConfigError((f"{problem}. Name a directory closer to the results",))
    try:
        # Links come last, so that `latest` does not take the place of the directory that it points to.
        entries = sorted(_scan_folder(listing, folder), key=lambda entry: (entry.is_symlink(), entry.name))
    except OSError as error:
        listing.unread.append(
            UnreadPath(folder, UnreadKind.DAMAGED, f"{folder or '.'}: cannot be read: {error.strerror}")
        )
        return
    for entry in entries:
        name = os.path.join(folder, entry.name)
        try:
            status = entry.stat()
        except OSError as error:
            listing.unread.append(UnreadPath(name, UnreadKind.DAMAGED, f"{name}: cannot be read: {error.strerror}"))
            continue
        if not stat.S_ISDIR(status.st_mode):
            _list_file(listing, name, status)
        elif (status.st_dev, status.st_ino) not in listing.seen:
            listing.seen.add((status.st_dev, status.st_ino))
            listing.folders.append(name)
            _list_folder(listing, name, depth + 1)


def _scan_folder(listing: _Listing, folder: str) -> Iterator[os.DirEntry[str]]:
    with os.scandir(listing.root / folder) as entries:
        for entry in entries:
            listing.path_count += 1
            if listing.path_count > MAX_PATHS:
                problem = f"{listing.root}: has more files than the limit of {MAX_PATHS:,}"
                raise ConfigError((f"{problem}. Move old runs elsewhere",))
            if not entry.name.startswith("."):
                yield entry


def _list_file(listing: _Listing, name: str, status: os.stat_result) -> None:
    if not name.lower().endswith(_SUFFIXES):
        listing.unread.append(UnreadPath(name, UnreadKind.OTHER))
    elif not stat.S_ISREG(status.st_mode):
        listing.unread.append(UnreadPath(name, UnreadKind.DAMAGED, f"{name}: is not a regular file"))
    else:
        listing.result_paths.append(name)
        listing.total_bytes += status.st_size
        if listing.total_bytes > MAX_TOTAL_BYTES:
            problem = f"{listing.root}: has more than the limit of {MAX_TOTAL_BYTES >> 30} GiB of results"
            raise ConfigError((f"{problem}. Move old runs elsewhere",))
