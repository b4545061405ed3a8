"""cpio archives in the "newc" format of an initramfs. Later entries override earlier ones."""

from __future__ import annotations

import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath


@dataclass(frozen=True, slots=True)
class Entry:
    """A file, directory or symlink. `path` is relative to the root."""

    path: str
    content: bytes = b""
    """For a symlink, its target."""
    mode: int = stat.S_IFREG | 0o644


def program(path: str, content: bytes) -> Entry:
    return Entry(path, content, stat.S_IFREG | 0o755)


def secret(path: str, content: bytes) -> Entry:
    return Entry(path, content, stat.S_IFREG | 0o600)


def link(path: str, target: str) -> Entry:
    return Entry(path, target.encode(), stat.S_IFLNK | 0o777)


def archive(entries: Iterable[Entry]) -> bytes:
    """Archive the entries and their parent directories."""
    written = b"".join(_record(entry, number) for number, entry in enumerate(_with_folders(entries), 1))
    return written + _record(Entry("TRAILER!!!", mode=0), 0)


def _with_folders(entries: Iterable[Entry]) -> Iterator[Entry]:
    made: set[str] = set()
    for entry in entries:
        for above in reversed(PurePosixPath(entry.path).parents[:-1]):
            if str(above) not in made:
                yield Entry(str(above), mode=stat.S_IFDIR | 0o755)
        made.update(map(str, [PurePosixPath(entry.path), *PurePosixPath(entry.path).parents]))
        yield entry


def _record(entry: Entry, number: int) -> bytes:
    """Header fields: inode, mode, uid, gid, nlink, mtime, size, four device numbers, name length, checksum."""
    name = entry.path.encode() + b"\0"
    fields = (number, entry.mode, 0, 0, 1, 0, len(entry.content), 0, 0, 0, 0, len(name), 0)
    header = b"070701" + b"".join(b"%08X" % field for field in fields)
    return _padded(header + name) + _padded(entry.content)


def _padded(data: bytes) -> bytes:
    return data + b"\0" * (-len(data) % 4)
