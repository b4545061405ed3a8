"""Read a journal, which may be truncated at any byte."""

import contextlib
import errno
import gzip
import json
import os
import re
import sys
import tempfile
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, wraps
from pathlib import Path
from typing import Any, BinaryIO, NoReturn, cast

from stressor.base import wire
from stressor.base.errors import JournalError
from stressor.engine.journal.digest import DigestBuilder, JournalDigest, digest_records
from stressor.engine.journal.records import FREQUENT_KINDS, PACKED_KINDS, JournalRecord, RecordKind
from stressor.engine.journal.sections import (
    KIND_BYTES,
    Section,
    find_sections,
    is_checkpoint,
    read_line,
    read_lines,
    trim_summary,
)
from stressor.engine.journal.unpacking import DAMAGE_ERRORS, RowDecoder, unpack_summary
from stressor.engine.journal.upgrade import upgrade_record

JOURNAL_SCHEMA, PACKED_SCHEMA = 1, 4
"""A run's journal has PACKED_SCHEMA. FORMAT.md says what each version added."""
SIMULATED_ARGV = ("stressor", "demo", "--simulated")
"""Every release records a simulated run with exactly this command line."""
MAX_IN_MEMORY_BYTES = 2**19
"""Larger journals are read from disk on demand, because unpacked records take a hundred times the file's size."""
MAX_PIPED_BYTES = 2**30
"""A pipe is copied to a temporary file, and an endless one must not fill the disk."""
_GZIP_MAGIC = b"\x1f\x8b"
_HEADER_START = b'{"kind":'
_RESULTS_MARK = f',"kind":"{RecordKind.RESULTS}"'.encode()


@wire.names(renamed={"user": "who", "origin": "whence"}, optional=["saved_plan_args"])
@dataclass(frozen=True, slots=True)
class JournalHeader:
    """A run's metadata.

    `anchor_unix_s` and `anchor_boot_s` are the same moment on the wall clock and on CLOCK_BOOTTIME of `host`; every `t`
    counts from it. `version` is stressor's. `revision` and `build_url` identify the CI job, if any.
    `saved_plan_args`: the phase file and options that a saved plan was made from.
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
    saved_plan_args: tuple[str, ...] = ()

    @property
    def is_simulated(self) -> bool:
        return tuple(self.argv) == SIMULATED_ARGV

    def upgrade_records(self, records: Iterable[JournalRecord]) -> Iterator[JournalRecord]:
        """Yield records of this header's journal in today's form."""
        for record in records:
            yield from upgrade_record(record, self.version, self.schema)


@dataclass(frozen=True)
class Journal:
    """A journal's contents, with packed rows as the records that they stand for. `is_truncated`: an incomplete last
    line was dropped. `header` is None if the writer died before its first write."""

    header: JournalHeader | None
    records: Sequence[JournalRecord]
    is_truncated: bool
    known_digest: JournalDigest | None = field(default=None, compare=False)
    _derived: dict[object, Any] = field(default_factory=dict, init=False, repr=False, compare=False)

    @classmethod
    def from_digest(cls, header: JournalHeader, digest: JournalDigest, is_truncated: bool) -> Journal:
        return cls(header, digest.records, is_truncated, digest)

    def with_record(self, record: JournalRecord) -> Journal:
        """Return this journal as if an infrequent `record` followed. A large one gains it only in its digest."""
        if not isinstance(self.records, _StoredRecords):
            return Journal(self.header, (*self.records, record), self.is_truncated)
        digest = replace(self.digest, records=[*self.digest.records, record], end_s=record.t, last_s=record.t)
        return replace(self, records=replace(self.records, digest=digest, last=(record,)))

    @cached_property
    def digest(self) -> JournalDigest:
        if isinstance(self.records, _StoredRecords):
            return self.records.digest
        return self.known_digest or digest_records(self.records)

    def filter_records(self, kinds: Collection[str]) -> Iterator[JournalRecord]:
        """Yield the records of these kinds. A large journal is read again only for FREQUENT_KINDS."""
        if not isinstance(self.records, _StoredRecords):
            return (record for record in self.records if record.kind in kinds)
        if FREQUENT_KINDS.isdisjoint(kinds):
            return (record for record in self.digest.records if record.kind in kinds)
        return self.records.read_records(kinds)

    def read_summarized(self, kinds: Collection[str]) -> Iterator[JournalRecord]:
        """Like `filter_records`, with a long soak's summaries in place of its packed rows.

        The records of a summary (see `unpack_summary`) follow the infrequent records of the same five minutes.
        """
        if isinstance(self.records, _StoredRecords):
            return self.records.read_records(kinds, use_summaries=self.records.may_use_summaries)
        return self.filter_records(kinds)


def cache_per_journal[T](derive: Callable[[Journal], T]) -> Callable[[Journal], T]:
    """Compute a result once for each journal, and keep it as long as the journal."""

    @wraps(derive)
    def get_derived(journal: Journal) -> T:
        if derive not in journal._derived:
            journal._derived[derive] = derive(journal)
        return cast(T, journal._derived[derive])

    return get_derived


def read_journal(path: Path, max_in_memory_bytes: int = MAX_IN_MEMORY_BYTES, *, use_summaries: bool = True) -> Journal:
    """Read the journal as it is now. Drop an incomplete last line; raise JournalError for a damaged record or row.

    With `use_summaries`, the digest of a long soak comes from its summaries, and the rows under them are not parsed.
    """
    with open_journal(path) as file:
        raw = file.read(max_in_memory_bytes + 1)
        if len(raw) <= max_in_memory_bytes:
            return parse_journal(raw, str(path))
        file.seek(0)
        header = parse_journal(read_line(file), str(path)).header
        if header is None:
            return Journal(None, (), is_truncated=True)
        sections, is_truncated = find_sections(file)
        builder, number, last = DigestBuilder(), 1, b""
        try:
            for number, line in read_lines(file, sections, use_summaries=use_summaries):
                if is_checkpoint(line):
                    builder.add_summary(parse_line(trim_summary(line, (RecordKind.SAMPLE_TAKEN,)), path, number))
                    continue
                record = parse_line(line, path, number)
                last = last if record.kind == RecordKind.CHECKPOINT else line
                if record.kind in PACKED_KINDS:
                    builder.add_rows(record)
                    continue
                for upgraded in header.upgrade_records((record,)):
                    builder.add_record(upgraded)
            digest = builder.finish()
            last_records = tuple(header.upgrade_records(_unpack(builder.decoder, last, path, number))) if last else ()
        except DAMAGE_ERRORS as error:
            raise JournalError(f"{path}:{number}: damaged: invalid packed rows in or before this line") from error
    stored = _StoredRecords(path, header, sections, use_summaries, digest, last_records[-1:])
    return Journal(header, stored, is_truncated)


@dataclass(frozen=True, slots=True)
class _StoredRecords(Sequence[JournalRecord]):
    """The records in the sections, read from disk each time. Only the last is kept."""

    path: Path
    header: JournalHeader
    sections: Sequence[Section]
    may_use_summaries: bool
    digest: JournalDigest
    last: Sequence[JournalRecord]

    def read_records(
        self, kinds: Collection[str] | None = None, *, use_summaries: bool = False
    ) -> Iterator[JournalRecord]:
        # Most lines have none of the kinds, and searching is twenty times faster than parsing.
        wanted = re.compile("|".join(map(re.escape, (*kinds, *PACKED_KINDS))).encode() if kinds else b"")
        decoder = RowDecoder()
        with open_journal(self.path) as file:
            for number, line in read_lines(file, self.sections, use_summaries=use_summaries):
                if wanted.search(line):
                    yield from self.header.upgrade_records(_unpack(decoder, line, self.path, number, kinds))

    def __iter__(self) -> Iterator[JournalRecord]:
        return self.read_records()

    def __bool__(self) -> bool:
        return bool(self.last)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def __reversed__(self) -> Iterator[JournalRecord]:
        return reversed(tuple(iter(self)))

    def __getitem__(self, index: int | slice) -> Any:
        return self.last[-1] if index == -1 else tuple(iter(self))[index]


@contextlib.contextmanager
def open_journal(path: Path) -> Iterator[BinaryIO]:
    """Open a file or a pipe at its start, and decompress it if it is gzipped. Raises JournalError."""
    try:
        source = _copy_pipe(path, path.stat().st_ino) if path.is_fifo() else path
        with open(source, "rb") as file:
            is_gzipped = file.peek().startswith(_GZIP_MAGIC)
            yield cast(BinaryIO, gzip.GzipFile(fileobj=file)) if is_gzipped else file
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise JournalError(f"{path}: damaged: cannot be decompressed: {error}") from error
    except OSError as error:
        raise JournalError(f"{path}: cannot be read: {error.strerror}") from error


@cache
def _copy_pipe(path: Path, _inode: int) -> str:
    """Return the path of a copy that lasts until exit: a pipe can be read once, and a journal is read repeatedly."""
    with open(path, "rb") as pipe, tempfile.TemporaryFile() as copy:
        while chunk := pipe.read(2**20):
            copy.write(chunk)
            if copy.tell() > MAX_PIPED_BYTES:
                raise OSError(errno.EFBIG, f"a pipe is limited to {MAX_PIPED_BYTES >> 30} GiB: name a file instead")
        if not copy.tell():
            raise OSError(errno.ENODATA, "the pipe is empty: check the command that writes to it")
        return f"/proc/self/fd/{os.dup(copy.fileno())}"


def parse_journal(raw: bytes, name: str, decoder: RowDecoder | None = None) -> Journal:
    """Parse a journal from bytes. `name` appears in error messages. `decoder` knows the lines that `raw` leaves out."""
    *lines, rest = raw.split(b"\n")
    if not lines:
        if not _HEADER_START.startswith(rest[: len(_HEADER_START)]):
            raise JournalError(f"{name}:1: damaged: the first line is not a journal header")
        return Journal(None, (), is_truncated=True)
    header, decoder = _parse_header(_decode_line(lines[0], name, 1), f"{name}:1"), decoder or RowDecoder()
    records: list[JournalRecord] = []
    for number, line in enumerate(lines[1:], 2):
        if not is_checkpoint(line):
            records += header.upgrade_records(_unpack(decoder, line, name, number))
    return Journal(header, tuple(records), is_truncated=rest != b"")


def _unpack(
    decoder: RowDecoder, line: bytes, name: object, number: int, kinds: Collection[str] | None = None
) -> Sequence[JournalRecord]:
    try:
        if kinds is not None and is_checkpoint(line):
            return unpack_summary(parse_line(trim_summary(line, kinds), name, number), kinds)
        record = parse_line(line, name, number)
        if record.kind not in PACKED_KINDS:
            return (record,) if kinds is None or record.kind in kinds else ()
        return decoder.unpack_line(record, kinds)
    except DAMAGE_ERRORS as error:
        raise JournalError(f"{name}:{number}: damaged: invalid packed rows") from error


def _reject_constant(name: str) -> NoReturn:
    """No release writes NaN or Infinity, and no analysis expects them."""
    raise ValueError(name)


_JSON_DECODER = json.JSONDecoder(parse_constant=_reject_constant)


def _decode_line(line: bytes, name: object, number: int) -> dict[str, object]:
    try:
        value = _JSON_DECODER.decode(line.decode("utf-8-sig" if number == 1 else "utf-8", "surrogatepass"))
    except (ValueError, RecursionError) as error:
        head, mark, _ = line.partition(_RESULTS_MARK)
        if mark and len(head) < KIND_BYTES:
            # Results can be computed again, so their damage must not cost the journal.
            return {**_decode_line(head + b"}", name, number), "kind": RecordKind.RESULTS, "data": {}}
        raise JournalError(f"{name}:{number}: damaged: not JSON") from error
    if not isinstance(value, dict):
        raise JournalError(f"{name}:{number}: damaged: not a record")
    return value


def _parse_header(value: dict[str, object], location: str) -> JournalHeader:
    schema = value.get("schema")
    if value.pop("kind", None) != "header" or not isinstance(schema, int):
        raise JournalError(f"{location}: damaged: the first line is not a journal header")
    if schema > PACKED_SCHEMA:
        raise JournalError(
            f"{location}: schema {schema} is newer than this version supports ({PACKED_SCHEMA}); upgrade stressor"
        )
    types = {field.key: field.annotation for field in wire.get_fields(JournalHeader)}
    values: dict[str, Any] = {name: inner for name, inner in value.items() if name in types}
    for name in [name for name, inner in values.items() if not _matches_type(inner, types[name])]:
        if types[name] is not str:
            raise JournalError(f"{location}: damaged: the header is not complete: {name}")
        values[name] = ""
    values["saved_plan_args"] = tuple(values.get("saved_plan_args", ()))
    try:
        return wire.from_dict(JournalHeader, {**values, "argv": tuple(values["argv"])})
    except (KeyError, TypeError) as error:
        raise JournalError(f"{location}: damaged: the header is not complete") from error


def _matches_type(value: object, kind: object) -> bool:
    if kind in (int, float):
        return isinstance(value, int | float) and abs(value) <= sys.float_info.max
    items = [value] if kind is str else value
    return isinstance(items, list) and all(isinstance(item, str) for item in items)


def parse_line(line: bytes, name: object, number: int) -> JournalRecord:
    """Parse line `number` of the journal `name`, without unpacking it. Raises JournalError."""
    value = _decode_line(line, name, number)
    t, kind, data = value.get("t"), value.get("kind"), value.get("data")
    if isinstance(t, bool) or not isinstance(t, (int, float)) or not abs(t) <= sys.float_info.max:
        raise JournalError(f"{name}:{number}: damaged: a record without a valid time")
    if not isinstance(kind, str) or not isinstance(data, dict):
        raise JournalError(f"{name}:{number}: damaged: a record without kind or data")
    return JournalRecord(float(t), kind, data)
