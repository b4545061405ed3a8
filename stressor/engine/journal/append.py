"""Append one record to a journal whose writer has closed it.

As a child process it takes the arguments PATH KIND, and JSON on stdin, so that a hung disk cannot keep the caller from
exiting.
"""

import json
import os
import sys
import time
from pathlib import Path

from stressor.base.errors import JournalError
from stressor.engine.journal.reader import Journal, parse_journal
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.sections import read_line
from stressor.engine.journal.writer import format_record


def append_record(path: Path, kind: str, data: object) -> None:
    """Raises OSError, and JournalError if the last line is incomplete: readers drop such a line
    only while it is the last."""
    with open(os.open(path, os.O_RDWR | os.O_APPEND | os.O_NOFOLLOW), "rb") as file:
        header = parse_journal(read_line(file), str(path)).header
        size = os.fstat(file.fileno()).st_size
        if header is None or os.pread(file.fileno(), 1, size - 1) != b"\n":
            raise JournalError(f"{path}: the last line is incomplete")
        at_s = time.clock_gettime(time.CLOCK_BOOTTIME) - header.anchor_boot_s
        _append_line(file.fileno(), format_record(kind, at_s, data))


def _append_line(descriptor: int, line: bytes) -> None:
    size = os.fstat(descriptor).st_size
    try:
        while line:
            line = line[os.write(descriptor, line) :]
        os.fsync(descriptor)
    except OSError:
        # An incomplete last line would make the journal look unclosed for ever, and block every later note.
        os.ftruncate(descriptor, size)
        raise


def is_closed(journal: Journal) -> bool:
    """A run that has not finished may still be writing, and a line after an incomplete one would damage the journal."""
    return not journal.is_truncated and any(journal.filter_records((RecordKind.FINISH,)))


def append_late_note(path: Path, journal: Journal, kind: str, data: object) -> None:
    """Append to a journal without a writer. The note takes the time of the last record, so the run keeps its length.

    Keep the modification time: it tells which run is the latest, and whether a run's pod can still start.
    """
    line = format_record(kind, journal.digest.last_s or 0.0, data)
    with open(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_NOFOLLOW), "ab") as file:
        before = os.fstat(file.fileno())
        _append_line(file.fileno(), line)
        os.utime(file.fileno(), ns=(before.st_atime_ns, before.st_mtime_ns))


if __name__ == "__main__":
    append_record(Path(sys.argv[1]), sys.argv[2], json.load(sys.stdin))
