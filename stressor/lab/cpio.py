"""cpio archives in the "newc" format of an initramfs. Later entries override earlier ones."""

from __future__ import annotations

import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import PurePosixPath


@dataclass(frozen=True, slots=True)
class CpioEntry:
    """A file, directory or symlink. `path` is relative to the root."""

    path: str
    content: bytes = b""
    """For a symlink, its target."""
    mode: int = stat.S_IFREG | 0o644


def make_executable_entry(path: str, content: bytes) -> CpioEntry:
    return CpioEntry(path, content, stat.S_IFREG | 0o755)


def make_private_entry(path: str, content: bytes) -> CpioEntry:
    return CpioEntry(path, content, stat.S_IFREG | 0o600)


def make_symlink_entry(path: str, target: str) -> CpioEntry:
    return CpioEntry(path, target.encode(), stat.S_IFLNK | 0o777)


def build_cpio_archive(entries: Iterable[CpioEntry]) -> bytes:
    """Archive the entries and their parent directories."""
    written = b"".join(_encode_entry(entry, number) for number, entry in enumerate(_add_parent_dirs(entries), 1))
    return written + _encode_entry(CpioEntry("TRAILER!!!", mode=0), 0)


def _add_parent_dirs(entries: Iterable[CpioEntry]) -> Iterator[CpioEntry]:
    seen: set[str] = set()
    for entry in entries:
        for parent in reversed(PurePosixPath(entry.path).parents[:-1]):
            if str(parent) not in seen:
                yield CpioEntry(str(parent), mode=stat.S_IFDIR | 0o755)
        seen.update(map(str, [PurePosixPath(entry.path), *PurePosixPath(entry.path).parents]))
        yield entry


def _encode_entry(entry: CpioEntry, number: int) -> bytes:
    """Header fields: inode, mode, uid, gid, nlink, mtime, size, four device numbers, name length, checksum."""
    name = entry.path.encode() + b"\0"
    fields = (number, entry.mode, 0, 0, 1, 0, len(entry.content), 0, 0, 0, 0, len(name), 0)
    header = b"070701" + b"".join(b"%08X" % field for field in fields)
    return _pad_to_four(header + name) + _pad_to_four(entry.content)


def _pad_to_four(data: bytes) -> bytes:
    return data + b"\0" * (-len(data) % 4)
