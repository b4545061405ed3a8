"""Read a journal, which may be truncated at any byte."""

import contextlib
import json
import sys
from array import array
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

from stressor import wire
from stressor.errors import JournalError

SCHEMA = 1
KEPT_BYTES = 2**22
"""Larger journals are read from disk on demand, because parsed records take twelve times the file's size."""


@wire.names(
    "run cluster suite anchor_unix_s anchor_boot_s who host argv reason pid schema whence version",
    "revision build_url",
)
@dataclass(frozen=True, slots=True)
class Header:
    """A run's metadata.

    `anchor_unix_s` and `anchor_boot_s` are the same moment on the wall clock and on CLOCK_BOOTTIME of `host`; every `t`
    counts from it. `version` is stressor's. `revision` and `build_url` identify the CI job, if any.
    """

    run: str
    cluster: str
    suite: str
    anchor_unix_s: float
    anchor_boot_s: float
    who: str
    host: str
    argv: tuple[str, ...]
    reason: str
    pid: int
    schema: int = SCHEMA
    whence: str = ""
    version: str = ""
    revision: str = ""
    build_url: str = ""


@dataclass(frozen=True, slots=True)
class Record:
    """One journal line. `t` is in seconds since the anchor."""

    t: float
    kind: str
    data: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class Journal:
    """A journal's contents. `is_truncated`: an incomplete last line was dropped. `header` is None if the writer died
    before its first write."""

    header: Header | None
    records: Sequence[Record]
    cut: bool

    def of(self, kinds: Container[str]) -> Iterator[Record]:
        """Yield the records of these kinds without parsing the others."""
        if isinstance(self.records, _OnDisk):
            return self.records.at(n for n, kind in enumerate(self.records.kinds) if kind in kinds)
        return (record for record in self.records if record.kind in kinds)


def read(path: Path, kept_bytes: int = KEPT_BYTES) -> Journal:
    """Read the journal as it is now. Drop an incomplete last line; raise JournalError for any other damage."""
    with _opened(path) as file:
        raw = file.read(kept_bytes + 1)
        if len(raw) <= kept_bytes:
            return parse(raw, str(path))
        file.seek(0)
        header, records = parse(line := file.readline(), str(path)).header, _OnDisk(path, len(line))
        while line.endswith(b"\n") and (line := file.readline()).endswith(b"\n"):
            records.note(line)
    return Journal(header, records, cut=line != b"")


class _OnDisk(Sequence[Record]):
    """Records that are read on demand. Only each record's kind and offset stay in memory."""

    def __init__(self, path: Path, first_byte: int) -> None:
        self._path, self._starts, self.kinds = path, array("q", (first_byte,)), list[str]()

    def note(self, line: bytes) -> None:
        self.kinds.append(sys.intern(self._parsed(line, len(self)).kind))
        self._starts.append(self._starts[-1] + len(line))

    def at(self, numbers: Iterable[int]) -> Iterator[Record]:
        with _opened(self._path) as file:
            for number in numbers:
                file.seek(self._starts[number])
                yield self._parsed(file.readline(), number)

    def _parsed(self, line: bytes, number: int) -> Record:
        where = f"{self._path}:{number + 2}"
        return _record(_line(line, where), where)

    def __len__(self) -> int:
        return len(self.kinds)

    def __iter__(self) -> Iterator[Record]:
        return self.at(range(len(self)))

    def __getitem__(self, index: int | slice) -> Any:
        chosen = range(len(self))[index]
        return tuple(self.at(chosen)) if isinstance(chosen, range) else next(self.at((chosen,)))


@contextlib.contextmanager
def _opened(path: Path) -> Iterator[BinaryIO]:
    try:
        with open(path, "rb") as file:
            yield file
    except OSError as error:
        raise JournalError(f"{path}: cannot be read: {error.strerror}") from error


def parse(raw: bytes, name: str) -> Journal:
    """Parse a journal from bytes. `name` appears in error messages."""
    *lines, rest = raw.split(b"\n")
    values = [_line(line, f"{name}:{number}") for number, line in enumerate(lines, 1)]
    if not values:
        return Journal(None, (), cut=True)
    header = _header(values[0], f"{name}:1")
    records = tuple(_record(value, f"{name}:{n}") for n, value in enumerate(values[1:], 2))
    return Journal(header, records, cut=rest != b"")


def _line(line: bytes, where: str) -> dict[str, object]:
    try:
        value = json.loads(line)
    except (ValueError, RecursionError) as error:
        raise JournalError(f"{where}: damaged: not JSON") from error
    if not isinstance(value, dict):
        raise JournalError(f"{where}: damaged: not a record")
    return value


def _header(value: dict[str, object], where: str) -> Header:
    schema = value.get("schema")
    if value.pop("kind", None) != "header" or not isinstance(schema, int):
        raise JournalError(f"{where}: damaged: the first line is not a journal header")
    if schema > SCHEMA:
        raise JournalError(f"{where}: schema {schema} is newer than this version supports ({SCHEMA}); upgrade stressor")
    kinds = {field.key: field.annotation for field in wire.get_fields(Header)}
    kept: dict[str, Any] = {name: inner for name, inner in value.items() if name in kinds}
    for name in [name for name, inner in kept.items() if not _fits(inner, kinds[name])]:
        if kinds[name] is not str:
            raise JournalError(f"{where}: damaged: the header is not complete: {name}")
        kept[name] = ""
    try:
        return wire.from_dict(Header, {**kept, "argv": tuple(kept["argv"])})
    except (KeyError, TypeError) as error:
        raise JournalError(f"{where}: damaged: the header is not complete") from error


def _fits(value: object, kind: object) -> bool:
    if kind in (int, float):
        return isinstance(value, int | float) and abs(value) <= sys.float_info.max
    words = [value] if kind is str else value
    return isinstance(words, list) and all(isinstance(word, str) for word in words)


def _record(value: dict[str, object], where: str) -> Record:
    t, kind, data = value.get("t"), value.get("kind"), value.get("data")
    if isinstance(t, bool) or not isinstance(t, int | float) or not abs(t) <= sys.float_info.max:
        raise JournalError(f"{where}: damaged: a record without a valid time")
    if not isinstance(kind, str) or not isinstance(data, dict):
        raise JournalError(f"{where}: damaged: a record without kind or data")
    return Record(float(t), kind, data)
