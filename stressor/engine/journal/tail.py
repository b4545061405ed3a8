"""Read a journal incrementally while its run writes it.

A journal can reach a gigabyte within days. Re-reading it for every scrape would compete with the run for CPU and disk.
"""

import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import BinaryIO

from stressor.base.errors import JournalError
from stressor.engine.journal.reader import JournalHeader, parse_journal, parse_line
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.engine.journal.sections import find_sections, read_lines, trim_summary
from stressor.engine.journal.unpacking import DAMAGE_ERRORS, RowDecoder, unpack_summary

READ_CHUNK_BYTES = 2**17

RecordConsumer = Callable[[tuple[JournalRecord, ...]], None]


@dataclass(slots=True)
class LineTail:
    """Yields each complete line of a growing file once."""

    path: Path
    offset: int = 0

    def read_new_lines(self, end_offset: int = sys.maxsize) -> Iterator[bytes]:
        """Yield new data in chunks of whole lines. A chunk is repeated if its consumer raised. Raises OSError."""
        with open(self.path, "rb") as file:
            file.seek(self.offset)
            for lines in _read_whole_lines(file, end_offset):
                yield lines
                self.offset += len(lines)


@dataclass(slots=True)
class JournalTail:
    """Yields each record of a journal once. `header` is None until it has been written.

    With `use_summaries`, the first poll skips the packed rows under a long soak's summaries. It yields the summaries'
    probe windows instead, and no samples. The last five minutes of a hold always come from its rows.
    """

    path: Path
    use_summaries: bool = False
    header: JournalHeader | None = None
    _head: bytes = b""
    _lines: LineTail = field(init=False)
    _decoder: RowDecoder = field(default_factory=RowDecoder, init=False)

    def __post_init__(self) -> None:
        self._lines = LineTail(self.path)

    def poll_records(self, on_records: RecordConsumer) -> bool:
        """Pass new records to `on_records`, and return whether there were any. Raises JournalError."""
        start_offset = self._lines.offset
        try:
            if self.use_summaries and start_offset == 0:
                self._read_through_summaries(on_records)
            self._read_records(on_records)
        except FileNotFoundError:
            # The lifeline file that names this journal may come from another machine.
            return False
        except OSError as error:
            raise JournalError(f"{self.path}: cannot be read: {error.strerror}") from error
        return self._lines.offset > start_offset

    def _read_records(self, on_records: RecordConsumer, end_offset: int = sys.maxsize) -> None:
        for lines in self._lines.read_new_lines(end_offset):
            on_records(self._parse_records(lines))

    def _read_through_summaries(self, on_records: RecordConsumer) -> None:
        with open(self.path, "rb") as file:
            file.readline()
            sections, _ = find_sections(file)
            for section, following in pairwise(sections):
                if not section.is_summarized:
                    continue
                self._read_records(on_records, section.offset)
                *plain, (number, checkpoint) = read_lines(file, (section,), use_summaries=True)
                records = self._parse_records(b"".join(line for _, line in plain))
                on_records((*records, *self._parse_probe_summary(checkpoint, number)))
                self._lines.offset = following.offset

    def _parse_probe_summary(self, checkpoint: bytes, number: int) -> list[JournalRecord]:
        kinds = (RecordKind.PROBE_MEASURED,)
        try:
            return unpack_summary(parse_line(trim_summary(checkpoint, kinds), self.path, number), kinds)
        except DAMAGE_ERRORS as error:
            raise JournalError(f"{self.path}:{number}: damaged: invalid summary") from error

    def _parse_records(self, lines: bytes) -> tuple[JournalRecord, ...]:
        head = self._head or lines[: lines.index(b"\n") + 1]
        journal = parse_journal(self._head + lines, str(self.path), self._decoder)
        self.header, self._head = journal.header, head
        return tuple(journal.records)


def _read_whole_lines(file: BinaryIO, end_offset: int) -> Iterator[bytes]:
    """Yield the file up to `end_offset` in chunks of whole lines, without a partial last line."""
    rest = b""
    while chunk := file.read(min(READ_CHUNK_BYTES, end_offset - file.tell())):
        lines, end, rest = (rest + chunk).rpartition(b"\n")
        if end:
            yield lines + end
