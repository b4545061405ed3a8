"""Find the sections of a journal whose packed rows a summary can replace. A section ends with a checkpoint."""

import errno
import re
import zlib
from collections import Counter
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice, pairwise
from typing import BinaryIO

from stressor.engine.journal.records import RecordKind

MAX_LINE_BYTES = 256 * 2**20
"""As for a plan file. On 10,000 hosts, a soak's summary has about 17 MiB, and a plan with 80 steps on all about 40."""
MIN_SUMMARIES = 12
"""A hold of about an hour or less is read from its rows: summaries are too coarse to show its drift."""
MAX_PLAIN_LINES = 5000
"""A section with more is read in full. Otherwise every line of a journal of version 1 would be listed in memory."""
KIND_BYTES = 48
"""The writer puts a line's kind this near its start."""
PACKED_MARK = f'"kind":"{RecordKind.PACKED_ROWS}"'.encode()
CHECKPOINT_MARK = f'"kind":"{RecordKind.CHECKPOINT}"'.encode()
_TRAILER = re.compile(rb',"step":(?P<step>\d+),"lines":(?P<lines>\d+)(?P<unchecked>,"crc32":(?P<crc>\d+)}\n)')
_TRAILER_BYTES = 80


@dataclass(slots=True)
class Section:
    """`line_count` complete lines from byte `offset` on. `unpacked` has the number and offset of those without rows.
    `step` is that of its summary, if it has an intact one."""

    first_number: int
    offset: int
    line_count: int = 0
    unpacked: list[tuple[int, int]] = field(default_factory=list)
    step: int | None = None
    is_summarized: bool = False


def read_line(file: BinaryIO) -> bytes:
    """Return the next line, or nothing at the end of the file. Raises OSError, also for a line above the limit."""
    line = file.readline(MAX_LINE_BYTES + 1)
    if len(line) > MAX_LINE_BYTES:
        problem = f"the line at byte {file.tell() - len(line)} is longer than the limit of {MAX_LINE_BYTES >> 20} MiB"
        raise OSError(errno.EFBIG, f"{problem}. To read the records before it, cut a copy of the file there")
    return line


def iterate_lines(file: BinaryIO) -> Iterator[bytes]:
    while line := read_line(file):
        yield line


def add_summary_trailer(checkpoint: bytes, step: int, packed_lines: int) -> bytes:
    """Add what a reader needs to trust the line's summary without parsing it."""
    checked = checkpoint.removesuffix(b"}\n") + b',"step":%d,"lines":%d' % (step, packed_lines)
    return checked + b',"crc32":%d}\n' % zlib.crc32(checked)


def is_checkpoint(line: bytes) -> bool:
    """A checkpoint of version 2 does not count: later rows may need its definitions, so it is read like rows."""
    return CHECKPOINT_MARK in line[:KIND_BYTES] and b'"data":{"first":' not in line[: 2 * KIND_BYTES]


def trim_summary(checkpoint: bytes, kinds: Container[str]) -> bytes:
    """Return the line without the half of its summary that `kinds` do not need. Parsing it is slow."""
    # Quotes in a text are escaped, so these keys cannot be found inside one.
    head, series_key, rest = checkpoint.partition(b'"summary":{"series":')
    series, probe_key, probe_and_trailer = rest.partition(b',"probe":')
    if RecordKind.SAMPLE_TAKEN not in kinds:
        series = b"[]"
    if RecordKind.PROBE_MEASURED not in kinds:
        probe_and_trailer = b"[]}}}"
    return b"".join((head, series_key, series, probe_key, probe_and_trailer))


def find_sections(file: BinaryIO) -> tuple[list[Section], bool]:
    """Read the lines after the header. Return their sections, and whether an incomplete line follows."""
    section = Section(first_number=2, offset=file.tell())
    sections, is_truncated = [section], False
    for line in iterate_lines(file):
        if not line.endswith(b"\n"):
            is_truncated = True
            break
        section.line_count += 1
        if PACKED_MARK in line[:KIND_BYTES]:
            continue
        number = section.first_number + section.line_count - 1
        if len(section.unpacked) < MAX_PLAIN_LINES:
            section.unpacked.append((number, file.tell() - len(line)))
        if is_checkpoint(line):
            if len(section.unpacked) < MAX_PLAIN_LINES:
                section.step = _verify_summary(line, section.line_count - len(section.unpacked))
            section = Section(number + 1, file.tell())
            sections.append(section)
    _select_summaries(sections)
    for section in sections:
        if not section.is_summarized:
            section.unpacked.clear()
    return sections, is_truncated


def _verify_summary(line: bytes, packed_lines: int) -> int | None:
    """Return the summary's step. After a lost checkpoint, a section has more lines than its summary covers."""
    trailer = _TRAILER.search(line, len(line) - _TRAILER_BYTES)
    if trailer is None or int(trailer["lines"]) != packed_lines:
        return None
    is_intact = zlib.crc32(line[: trailer.start("unchecked")]) == int(trailer["crc"])
    return int(trailer["step"]) if is_intact else None


def _select_summaries(sections: Sequence[Section]) -> None:
    """A hold's last summary is not used, so the minutes before its end, a stop or a kill are read in full."""
    counts = Counter(section.step for section in sections)
    for section, following in pairwise(sections):
        if section.step is not None and counts[section.step] > MIN_SUMMARIES:
            section.is_summarized = following.step == section.step


def read_lines(file: BinaryIO, sections: Sequence[Section], *, use_summaries: bool) -> Iterator[tuple[int, bytes]]:
    """Yield the numbered lines. A checkpoint is among them only where it replaces the packed lines of its section."""
    for section in sections:
        if use_summaries and section.is_summarized:
            for number, offset in section.unpacked:
                file.seek(offset)
                yield number, read_line(file)
            continue
        file.seek(section.offset)
        for number, line in enumerate(islice(iterate_lines(file), section.line_count), section.first_number):
            if not is_checkpoint(line):
                yield number, line
