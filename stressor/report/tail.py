"""Read a journal incrementally while its run writes it.

A journal can reach a gigabyte within days. Re-reading it for every scrape would compete with the run for CPU and disk.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

from stressor.errors import JournalError
from stressor.journal.reader import JournalHeader, parse_journal
from stressor.journal.records import JournalRecord
from stressor.journal.unpacking import RowDecoder
from stressor.report.live import CompactedJournal, LiveRunStatus

READ_CHUNK_BYTES = 2**17


@dataclass(slots=True)
class LineTail:
    """Yields each complete line of a growing file once."""

    path: Path
    _read_to: int = 0

    def read_new_lines(self) -> Iterator[bytes]:
        """Yield new data in chunks of whole lines. A chunk is repeated if its consumer raised. Raises OSError."""
        with open(self.path, "rb") as file:
            file.seek(self._read_to)
            for lines in _read_whole_lines(file):
                yield lines
                self._read_to += len(lines)


@dataclass(slots=True)
class JournalTail:
    """Yields each record of a journal once. `header` is None until it has been written."""

    path: Path
    header: JournalHeader | None = None
    _head: bytes = b""
    _lines: LineTail = field(init=False)
    _decoder: RowDecoder = field(default_factory=RowDecoder, init=False)

    def __post_init__(self) -> None:
        self._lines = LineTail(self.path)

    def poll_records(self, on_records: Callable[[tuple[JournalRecord, ...]], None]) -> bool:
        """Pass new records to `on_records`, and return whether there were any. Raises JournalError."""
        has_grown = False
        try:
            for lines in self._lines.read_new_lines():
                on_records(self._parse_records(lines))
                has_grown = True
        except FileNotFoundError:
            # The lifeline file that names this journal may come from another machine.
            return False
        except OSError as error:
            raise JournalError(f"{self.path}: cannot be read: {error.strerror}") from error
        return has_grown

    def _parse_records(self, lines: bytes) -> tuple[JournalRecord, ...]:
        head = self._head or lines[: lines.index(b"\n") + 1]
        journal = parse_journal(self._head + lines, str(self.path), self._decoder)
        self.header, self._head = journal.header, head
        return tuple(journal.records)


@dataclass(slots=True)
class RunStatusTail:
    """Tracks a run's status from its growing journal."""

    path: Path
    _tail: JournalTail = field(init=False)
    _compacted: CompactedJournal = field(default_factory=CompactedJournal)
    _status: LiveRunStatus | None = None

    def __post_init__(self) -> None:
        self._tail = JournalTail(self.path)

    def poll_status(self) -> LiveRunStatus | None:
        """Return the current status; None if the journal has no header yet. Raises JournalError."""
        if self._tail.poll_records(self._compacted.apply_records) and self._tail.header is not None:
            self._status = self._compacted.build_status(self._tail.header)
        return self._status


def _read_whole_lines(file: BinaryIO) -> Iterator[bytes]:
    """Yield the rest of the file in chunks of whole lines, without a partial last line."""
    rest = b""
    while chunk := file.read(READ_CHUNK_BYTES):
        lines, end, rest = (rest + chunk).rpartition(b"\n")
        if end:
            yield lines + end
