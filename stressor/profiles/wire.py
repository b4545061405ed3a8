"""The envelope of a pprof profile: gzip around a protocol buffer (protobuf.dev, "Encoding").

Written for hostile input: whatever is damaged is a ProfileError, and nothing is copied or counted
before its size is known.
"""

import re
import zlib
from collections.abc import Iterator

from stressor.errors import ProfileError

MOST_BYTES = 16 * 2**20
"""What a profile may unpack to. A sample of a stack of 33 calls takes about 100 bytes, and the
tables are smaller: this is twice what the limits of decode.py let pass."""
MOST_GZIP_BYTES = MOST_BYTES // 2
"""What it may take before. gzip makes real ones four times smaller."""
MOST_RUN_BYTES = 2**14
"""What several numbers in one field may take: those of the deepest stack fit."""

_GZIP = b"\x1f\x8b"
_FIRST_BYTES = frozenset(
    [number << 3 | 2 for number in (1, 2, 3, 4, 5, 6, 11, 13)]
    + [number << 3 for number in (7, 8, 9, 10, 12, 13, 14, 15)]
)
"""The tags of the fields in profile.proto. Writers put the fields in any order."""
_CONTROL_BYTE = re.compile(rb"[\x00-\x08\x0e-\x1a]")
"""Every profile has some, and text has none. Tags alone do not tell: Go's first is the letter H."""
_MOST_SHIFT = 63
_WORD = 2**64 - 1
_VARINT, _FIXED64, _SPAN, _FIXED32 = 0, 1, 2, 5

Field = tuple[int, int, int | None]
"""A field's number, and its value with None, or where it begins and ends when it is a text, a
message, or several numbers in one."""


def unpacked(packed: bytes) -> bytes:
    """The protocol buffer. Raises ProfileError for what is none, cut short or too large."""
    if not packed.startswith(_GZIP):
        if not packed or packed[0] not in _FIRST_BYTES or not _CONTROL_BYTE.search(packed):
            raise ProfileError("no pprof profile. Is it a text, or an error's answer?")
        if len(packed) > MOST_BYTES:
            raise ProfileError(f"larger than {MOST_BYTES >> 20} MiB: record for less time")
        return packed
    if len(packed) > MOST_GZIP_BYTES:
        raise ProfileError(f"larger than {MOST_GZIP_BYTES >> 20} MiB: record for less time")
    stream = zlib.decompressobj(wbits=31)
    try:
        data = stream.decompress(packed, MOST_BYTES + 1)
    except zlib.error as error:
        raise ProfileError(f"damaged: {error}") from error
    if len(data) > MOST_BYTES:
        raise ProfileError(f"more than {MOST_BYTES >> 20} MiB unpacked: record for less time")
    if not stream.eof:
        raise ProfileError("cut short: record it again")
    if stream.unused_data.strip():
        raise ProfileError("damaged: something follows the profile")
    return data


def fields(data: bytes, at: int, end: int) -> Iterator[Field]:
    """Each field of the message between `at` and `end`. Fixed-width ones, which no profile has, are
    passed over. Raises ProfileError where the encoding is broken."""
    while at < end:
        tag, at = _varint(data, at, end)
        wire = tag & 7
        if wire == _VARINT:
            value, at = _varint(data, at, end)
            yield tag >> 3, value, None
        elif wire == _SPAN:
            size, at = _varint(data, at, end)
            _inside(at + size, end)
            yield tag >> 3, at, at + size
            at += size
        elif wire in (_FIXED64, _FIXED32):
            at += 8 if wire == _FIXED64 else 4
            _inside(at, end)
        else:
            raise ProfileError(f"damaged: no field begins at byte {at}")


def numbers(data: bytes, value: int, end: int | None) -> list[int]:
    """The numbers of a field that may be repeated: one alone, or several packed into one."""
    if end is None:
        return [value]
    if end - value > MOST_RUN_BYTES:
        raise ProfileError(f"a sample with {end - value} bytes of numbers: no CPU profile has such")
    found, at = [], value
    while at < end:
        # Most fit into one byte.
        number = data[at]
        if number < 0x80:
            at += 1
        else:
            number, at = _varint(data, at, end)
        found.append(number)
    return found


def signed(word: int) -> int:
    """An int64 as it was before it was written as 64 bits."""
    return word - 2**64 if word >> _MOST_SHIFT else word


def _varint(data: bytes, at: int, end: int) -> tuple[int, int]:
    value = shift = 0
    while at < end and shift <= _MOST_SHIFT:
        byte = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & _WORD, at
        shift += 7
    raise ProfileError(f"damaged: the number before byte {at} does not end")


def _inside(at: int, end: int) -> None:
    if at > end:
        raise ProfileError(f"damaged: a field ends {at - end} bytes behind its message")
