"""Append one record to a journal whose writer has closed it.

Runs as a child process with the arguments PATH KIND JSON, so that a hung disk cannot keep the caller from exiting.
"""

import json
import os
import sys
import time
from pathlib import Path

from stressor.errors import JournalError
from stressor.journal.reader import parse_journal
from stressor.journal.writer import format_record


def append_record(path: Path, kind: str, data: object) -> None:
    """Raises OSError, and JournalError if the last line is incomplete: readers drop such a line
    only while it is the last."""
    with open(os.open(path, os.O_RDWR | os.O_APPEND | os.O_NOFOLLOW), "r+b") as file:
        header = parse_journal(file.readline(), str(path)).header
        size = os.fstat(file.fileno()).st_size
        if header is None or os.pread(file.fileno(), 1, size - 1) != b"\n":
            raise JournalError(f"{path}: the last line is incomplete")
        at_s = time.clock_gettime(time.CLOCK_BOOTTIME) - header.anchor_boot_s
        file.write(format_record(kind, at_s, data))
        file.flush()
        os.fsync(file.fileno())


if __name__ == "__main__":
    append_record(Path(sys.argv[1]), sys.argv[2], json.loads(sys.argv[3]))
