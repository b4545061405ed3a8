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

JOURNAL_SCHEMA = 1
MAX_IN_MEMORY_BYTES = 2**22
"""Larger journals are read from disk on demand, because parsed records take twelve times the file's size."""


@wire.names(
    "run cluster suite anchor_unix_s anchor_boot_s who host argv reason pid schema whence version", "revision build_url"
)
@dataclass(frozen=True, slots=True)
class JournalHeader:
    """A run's metadata.

    `anchor_unix_s` and `anchor_boot_s` are the same moment on the wall clock and on CLOCK_BOOTTIME of `host`; every `t`
    counts from it. `version` is stressor's. `revision` and `build_url` identify the CI job, if any.
    """

    run: str
    cluster: str
    suite: str
    anchor_unix_s: float
    anchor_boot_s: float
    user: str
    host: str
    argv: tuple[str, ...]
    reason: str
    pid: int
    schema: int = JOURNAL_SCHEMA
    origin: str = ""
    version: str = ""
    revision: str = ""
    build_url: str = ""


@dataclass(frozen=True, slots=True)
class JournalRecord:
    """One journal line. `t` is in seconds since the anchor."""

    t: float
    kind: str
    data: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class Journal:
    """A journal's contents. `is_truncated`: an incomplete last line was dropped. `header` is None if the writer died
    before its first write."""

    header: JournalHeader | None
    records: Sequence[JournalRecord]
    is_truncated: bool

    def filter_records(self, kinds: Container[str]) -> Iterator[JournalRecord]:
        """Yield the records of these kinds without parsing the others."""
        if isinstance(self.records, _LazyRecords):
            return self.records.read_at(n for n, kind in enumerate(self.records.kinds) if kind in kinds)
        return (record for record in self.records if record.kind in kinds)


def read_journal(path: Path, max_in_memory_bytes: int = MAX_IN_MEMORY_BYTES) -> Journal:
    """Read the journal as it is now. Drop an incomplete last line; raise JournalError for any other damage."""
    with _open_journal(path) as file:
        raw = file.read(max_in_memory_bytes + 1)
        if len(raw) <= max_in_memory_bytes:
            return parse_journal(raw, str(path))
        file.seek(0)
        header, records = parse_journal(line := file.readline(), str(path)).header, _LazyRecords(path, len(line))
        while line.endswith(b"\n") and (line := file.readline()).endswith(b"\n"):
            records.index_line(line)
    return Journal(header, records, is_truncated=line != b"")


class _LazyRecords(Sequence[JournalRecord]):
    """Records that are read on demand. Only each record's kind and offset stay in memory."""

    def __init__(self, path: Path, first_byte: int) -> None:
        self._path, self._starts, self.kinds = path, array("q", (first_byte,)), list[str]()

    def index_line(self, line: bytes) -> None:
        self.kinds.append(sys.intern(self._parse_at(line, len(self)).kind))
        self._starts.append(self._starts[-1] + len(line))

    def read_at(self, numbers: Iterable[int]) -> Iterator[JournalRecord]:
        with _open_journal(self._path) as file:
            for number in numbers:
                file.seek(self._starts[number])
                yield self._parse_at(file.readline(), number)

    def _parse_at(self, line: bytes, number: int) -> JournalRecord:
        location = f"{self._path}:{number + 2}"
        return _parse_record(_decode_line(line, location), location)

    def __len__(self) -> int:
        return len(self.kinds)

    def __iter__(self) -> Iterator[JournalRecord]:
        return self.read_at(range(len(self)))

    def __getitem__(self, index: int | slice) -> Any:
        selected = range(len(self))[index]
        return tuple(self.read_at(selected)) if isinstance(selected, range) else next(self.read_at((selected,)))


@contextlib.contextmanager
def _open_journal(path: Path) -> Iterator[BinaryIO]:
    try:
        with open(path, "rb") as file:
            yield file
    except OSError as error:
        raise JournalError(f"{path}: cannot be read: {error.strerror}") from error


def parse_journal(raw: bytes, name: str) -> Journal:
    """Parse a journal from bytes. `name` appears in error messages."""
    *lines, rest = raw.split(b"\n")
    values = [_decode_line(line, f"{name}:{number}") for number, line in enumerate(lines, 1)]
    if not values:
        return Journal(None, (), is_truncated=True)
    header = _parse_header(values[0], f"{name}:1")
    records = tuple(_parse_record(value, f"{name}:{n}") for n, value in enumerate(values[1:], 2))
    return Journal(header, records, is_truncated=rest != b"")


def _decode_line(line: bytes, location: str) -> dict[str, object]:
    try:
        value = json.loads(line)
    except (ValueError, RecursionError) as error:
        raise JournalError(f"{location}: damaged: not JSON") from error
    if not isinstance(value, dict):
        raise JournalError(f"{location}: damaged: not a record")
    return value


def _parse_header(value: dict[str, object], location: str) -> JournalHeader:
    schema = value.get("schema")
    if value.pop("kind", None) != "header" or not isinstance(schema, int):
        raise JournalError(f"{location}: damaged: the first line is not a journal header")
    if schema > JOURNAL_SCHEMA:
        raise JournalError(
            f"{location}: schema {schema} is newer than this version supports ({JOURNAL_SCHEMA}); upgrade stressor"
        )
    types = {field.key: field.annotation for field in wire.get_fields(JournalHeader)}
    values: dict[str, Any] = {name: inner for name, inner in value.items() if name in types}
    for name in [name for name, inner in values.items() if not _matches_type(inner, types[name])]:
        if types[name] is not str:
            raise JournalError(f"{location}: damaged: the header is not complete: {name}")
        values[name] = ""
    try:
        return wire.from_dict(JournalHeader, {**values, "argv": tuple(values["argv"])})
    except (KeyError, TypeError) as error:
        raise JournalError(f"{location}: damaged: the header is not complete") from error


def _matches_type(value: object, kind: object) -> bool:
    if kind in (int, float):
        return isinstance(value, int | float) and abs(value) <= sys.float_info.max
    items = [value] if kind is str else value
    return isinstance(items, list) and all(isinstance(item, str) for item in items)


def _parse_record(value: dict[str, object], location: str) -> JournalRecord:
    t, kind, data = value.get("t"), value.get("kind"), value.get("data")
    if isinstance(t, bool) or not isinstance(t, int | float) or not abs(t) <= sys.float_info.max:
        raise JournalError(f"{location}: damaged: a record without a valid time")
    if not isinstance(kind, str) or not isinstance(data, dict):
        raise JournalError(f"{location}: damaged: a record without kind or data")
    return JournalRecord(float(t), kind, data)
