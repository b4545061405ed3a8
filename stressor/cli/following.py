"""Reading a journal while its run writes it, without reading anything twice.

A journal grows by a gigabyte in days. Who asks every quarter of a minute how the run stands must
not read it from its beginning each time: the run has the same CPU and the same disk.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO

from stressor.errors import JournalError
from stressor.journal import Header, Record, parse
from stressor.report.live import Present, Stand

CHUNK = 2**20


@dataclass(slots=True)
class Growing:
    """A file that somebody writes lines to. Each whole line is given once."""

    path: Path
    _read_to: int = 0

    def news(self) -> Iterator[bytes]:
        """What was written since the last time, by pieces that end with a line. A piece that its
        taker has failed on comes again. Raises OSError."""
        with open(self.path, "rb") as file:
            file.seek(self._read_to)
            for lines in _whole_lines(file):
                yield lines
                self._read_to += len(lines)


@dataclass(slots=True)
class Tail:
    """The records of one journal, each given once. `header` None: nothing has begun."""

    path: Path
    header: Header | None = None
    _head: bytes = b""
    _growing: Growing = field(init=False)

    def __post_init__(self) -> None:
        self._growing = Growing(self.path)

    def go_on(self, take: Callable[[tuple[Record, ...]], None]) -> bool:
        """Have `take` take what was written since the last time; whether there was anything.
        Raises JournalError."""
        has_grown = False
        try:
            for lines in self._growing.news():
                take(self._records(lines))
                has_grown = True
        except FileNotFoundError:
            # The lifeline file that names it may come from another machine.
            return False
        except OSError as error:
            raise JournalError(f"{self.path}: cannot be read: {error.strerror}") from error
        return has_grown

    def _records(self, lines: bytes) -> tuple[Record, ...]:
        head = self._head or lines[: lines.index(b"\n") + 1]
        journal = parse(self._head + lines, str(self.path))
        self.header, self._head = journal.header, head
        return tuple(journal.records)


@dataclass(slots=True)
class Following:
    """One journal, read as far as it was written."""

    path: Path
    _tail: Tail = field(init=False)
    _present: Present = field(default_factory=Present)
    _stand: Stand | None = None

    def __post_init__(self) -> None:
        self._tail = Tail(self.path)

    def stand(self) -> Stand | None:
        """How its run stands; None: nothing has begun. Raises JournalError."""
        if self._tail.go_on(self._present.take) and self._tail.header is not None:
            self._stand = self._present.stand(self._tail.header)
        return self._stand


def _whole_lines(file: BinaryIO) -> Iterator[bytes]:
    """The rest of the file by pieces that end with a line; not a last line that is half written."""
    rest = b""
    while chunk := file.read(CHUNK):
        lines, end, rest = (rest + chunk).rpartition(b"\n")
        if end:
            yield lines + end
