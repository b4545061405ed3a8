"""Read a journal incrementally while its run writes it.

A journal can reach a gigabyte within days. Re-reading it for every scrape would compete with the run for CPU and disk.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

from stressor.errors import JournalError
from stressor.journal import JournalHeader, JournalRecord, parse_journal
from stressor.report.live import Present, Stand

CHUNK = 2**20


@dataclass(slots=True)
class Growing:
    """Yields each complete line of a growing file once."""

    path: Path
    _read_to: int = 0

    def news(self) -> Iterator[bytes]:
        """Yield new data in chunks of whole lines. A chunk is repeated if its consumer raised. Raises OSError."""
        with open(self.path, "rb") as file:
            file.seek(self._read_to)
            for lines in _whole_lines(file):
                yield lines
                self._read_to += len(lines)


@dataclass(slots=True)
class Tail:
    """Yields each record of a journal once. `header` is None until it has been written."""

    path: Path
    header: JournalHeader | None = None
    _head: bytes = b""
    _growing: Growing = field(init=False)

    def __post_init__(self) -> None:
        self._growing = Growing(self.path)

    def go_on(self, take: Callable[[tuple[JournalRecord, ...]], None]) -> bool:
        """Pass new records to `on_records`, and return whether there were any. Raises JournalError."""
        has_grown = False
        try:
            for lines in self._growing.news():
                take(self._records(lines))
                has_grown = True
        except FileNotFoundError:
            # The lifeline file that names this journal may come from another machine.
            return False
        except OSError as error:
            raise JournalError(f"{self.path}: cannot be read: {error.strerror}") from error
        return has_grown

    def _records(self, lines: bytes) -> tuple[JournalRecord, ...]:
        head = self._head or lines[: lines.index(b"\n") + 1]
        journal = parse_journal(self._head + lines, str(self.path))
        self.header, self._head = journal.header, head
        return tuple(journal.records)


@dataclass(slots=True)
class Following:
    """Tracks a run's status from its growing journal."""

    path: Path
    _tail: Tail = field(init=False)
    _present: Present = field(default_factory=Present)
    _stand: Stand | None = None

    def __post_init__(self) -> None:
        self._tail = Tail(self.path)

    def stand(self) -> Stand | None:
        """Return the current status; None if the journal has no header yet. Raises JournalError."""
        if self._tail.go_on(self._present.take) and self._tail.header is not None:
            self._stand = self._present.stand(self._tail.header)
        return self._stand


def _whole_lines(file: BinaryIO) -> Iterator[bytes]:
    """Yield the rest of the file in chunks of whole lines, without a partial last line."""
    rest = b""
    while chunk := file.read(CHUNK):
        lines, end, rest = (rest + chunk).rpartition(b"\n")
        if end:
            yield lines + end
