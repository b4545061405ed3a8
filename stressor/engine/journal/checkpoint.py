"""Read a long journal without the packed rows that its last checkpoint summarises."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from stressor.base.errors import JournalError
from stressor.engine.journal.digest import DigestBuilder, SignalTotals
from stressor.engine.journal.reader import JOURNAL_SCHEMA, Journal, open_journal, parse_journal, parse_line
from stressor.engine.journal.records import PACKED_KINDS, JournalRecord, RecordKind
from stressor.engine.journal.sections import CHECKPOINT_MARK, KIND_BYTES, PACKED_MARK, iterate_lines, read_line
from stressor.engine.journal.unpacking import DAMAGE_ERRORS


class RecentJournal(NamedTuple):
    """`journal` has only the records of its digest, whose series begin at the checkpoint. `totals` covers the samples
    before that."""

    journal: Journal
    totals: list[SignalTotals]


def read_since_checkpoint(path: Path) -> RecentJournal | None:
    """Return None if the journal has no checkpoint, or a damaged record: `read_journal` then names the line.

    Raises JournalError if it cannot be read.
    """
    builder, totals, is_truncated = DigestBuilder(), None, False
    with open_journal(path) as file:
        try:
            header = parse_journal(read_line(file), str(path)).header
            if header is None or header.schema == JOURNAL_SCHEMA:
                return None
            for line in _skip_summarised_lines(file):
                if is_truncated := not line.endswith(b"\n"):
                    break
                record = parse_line(line, path, 0)
                if record.kind == RecordKind.CHECKPOINT:
                    totals = _apply_checkpoint(builder, record)
                for upgraded in header.upgrade_records((record,)):
                    (builder.add_rows if record.kind in PACKED_KINDS else builder.add_record)(upgraded)
            digest = builder.finish()
        except (JournalError, *DAMAGE_ERRORS):
            return None
    return None if totals is None else RecentJournal(Journal.from_digest(header, digest, is_truncated), totals)


def _apply_checkpoint(builder: DigestBuilder, checkpoint: JournalRecord) -> list[SignalTotals]:
    """Add each guard's last acknowledgement, and return the totals."""
    data: Any = checkpoint.data
    builder.add_last_acknowledgements(checkpoint)
    return [_parse_totals(*row) for row in data["signals"]]


def _parse_totals(signal: Any, source: Any, count: Any, unknown: Any, *numbers: Any) -> SignalTotals:
    low, high, last, last_s = (None if number is None else float(number) for number in numbers)
    return SignalTotals(str(signal), str(source), int(count), int(unknown), low, high, last, last_s or 0.0)


def _skip_summarised_lines(file: BinaryIO) -> Iterator[bytes]:
    """Yield every plain line, and the packed lines from the last checkpoint on. Yield nothing without one."""
    plain: list[bytes] = []
    recent: list[bytes] = []
    has_checkpoint = False
    for line in iterate_lines(file):
        start = line[:KIND_BYTES]
        if CHECKPOINT_MARK in start and line.endswith(b"\n"):
            recent, has_checkpoint = plain.copy(), True
        elif PACKED_MARK not in start:
            plain.append(line)
        recent.append(line)
    return iter(recent if has_checkpoint else ())
