"""Decode pprof CPU profiles: gzip around a protocol buffer (profile.proto of github.com/google/pprof).

The input is untrusted. Any damage raises ProfileError, and sizes are checked before data is copied.
"""

import re
import zlib
from collections.abc import Iterator

from stressor.errors import ProfileError

MOST_BYTES = 16 * 2**20
"""A sample of 33 calls takes about 100 bytes and the tables are smaller, so this is twice what the decoder's other
limits allow."""
MOST_GZIP_BYTES = MOST_BYTES // 2
"""gzip shrinks real profiles to a quarter."""
MOST_RUN_BYTES = 2**14
"""Size limit of a packed repeated field. The deepest allowed stack fits."""

_GZIP = b"\x1f\x8b"
_FIRST_BYTES = frozenset(
    [number << 3 | 2 for number in (1, 2, 3, 4, 5, 6, 11, 13)]
    + [number << 3 for number in (7, 8, 9, 10, 12, 13, 14, 15)]
)
"""The tags of the fields in profile.proto. Writers put the fields in any order."""
_CONTROL_BYTE = re.compile(rb"[\x00-\x08\x0e-\x1a]")
"""Every profile has such bytes, and text has none. The tag is not enough: Go's first one is the letter H."""
_MOST_SHIFT = 63
_WORD = 2**64 - 1
_VARINT, _FIXED64, _SPAN, _FIXED32 = 0, 1, 2, 5

Field = tuple[int, int, int | None]
"""(number, value, None) for a varint; (number, start, end) for a string, message or packed field."""


def unpacked(packed: bytes) -> bytes:
    """Return the protocol buffer. Raises ProfileError if the input is not a profile, truncated or too large."""
    if not packed.startswith(_GZIP):
        if not packed or packed[0] not in _FIRST_BYTES or not _CONTROL_BYTE.search(packed):
            raise ProfileError("not a pprof profile. It may be text or an error response.")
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
        raise ProfileError("truncated: record it again")
    if stream.unused_data.strip():
        raise ProfileError("damaged: trailing data after the profile")
    return data


def fields(data: bytes, at: int, end: int) -> Iterator[Field]:
    """Yield the fields between `offset` and `end`. Raises ProfileError if the encoding is broken.

    Fixed-width fields, which profiles do not use, are skipped.
    """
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
    """Return the values of a repeated field, packed or not."""
    if end is None:
        return [value]
    if end - value > MOST_RUN_BYTES:
        raise ProfileError(f"a sample has {end - value} bytes of numbers (limit {MOST_RUN_BYTES}): not a CPU profile")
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
    """Interpret an unsigned 64-bit value as an int64."""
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
    raise ProfileError(f"damaged: unterminated number before byte {at}")


def _inside(at: int, end: int) -> None:
    if at > end:
        raise ProfileError(f"damaged: a field ends {at - end} bytes after its message")
