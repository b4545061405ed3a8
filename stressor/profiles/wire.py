"""Decode pprof CPU profiles: gzip around a protocol buffer (profile.proto of github.com/google/pprof).

The input is untrusted. Any damage raises ProfileError, and sizes are checked before data is copied.
"""

import re
import zlib
from collections.abc import Iterator

from stressor.errors import ProfileError

MAX_PROFILE_BYTES = 16 * 2**20
"""A sample of 33 calls takes about 100 bytes and the tables are smaller, so this is twice what the decoder's other
limits allow."""
MAX_GZIP_BYTES = MAX_PROFILE_BYTES // 2
"""gzip shrinks real profiles to a quarter."""
MAX_PACKED_FIELD_BYTES = 2**14
"""Size limit of a packed repeated field. The deepest allowed stack fits."""

_GZIP_MAGIC = b"\x1f\x8b"
_FIRST_BYTES = frozenset(
    [number << 3 | 2 for number in (1, 2, 3, 4, 5, 6, 11, 13)]
    + [number << 3 for number in (7, 8, 9, 10, 12, 13, 14, 15)]
)
"""The tags of the fields in profile.proto. Writers put the fields in any order."""
_CONTROL_BYTE = re.compile(rb"[\x00-\x08\x0e-\x1a]")
"""Every profile has such bytes, and text has none. The tag is not enough: Go's first one is the letter H."""
_MAX_SHIFT = 63
_UINT64_MASK = 2**64 - 1
_VARINT, _FIXED64, _LENGTH_DELIMITED, _FIXED32 = 0, 1, 2, 5

ProtoField = tuple[int, int, int | None]
"""(number, value, None) for a varint; (number, start, end) for a string, message or packed field."""


def decompress_profile(packed: bytes) -> bytes:
    """Return the protocol buffer. Raises ProfileError if the input is not a profile, truncated or too large."""
    if not packed.startswith(_GZIP_MAGIC):
        if not packed or packed[0] not in _FIRST_BYTES or not _CONTROL_BYTE.search(packed):
            raise ProfileError("not a pprof profile. It may be text or an error response.")
        if len(packed) > MAX_PROFILE_BYTES:
            raise ProfileError(f"larger than {MAX_PROFILE_BYTES >> 20} MiB: record for less time")
        return packed
    if len(packed) > MAX_GZIP_BYTES:
        raise ProfileError(f"larger than {MAX_GZIP_BYTES >> 20} MiB: record for less time")
    stream = zlib.decompressobj(wbits=31)
    try:
        data = stream.decompress(packed, MAX_PROFILE_BYTES + 1)
    except zlib.error as error:
        raise ProfileError(f"damaged: {error}") from error
    if len(data) > MAX_PROFILE_BYTES:
        raise ProfileError(f"more than {MAX_PROFILE_BYTES >> 20} MiB unpacked: record for less time")
    if not stream.eof:
        raise ProfileError("truncated: record it again")
    if stream.unused_data.strip():
        raise ProfileError("damaged: trailing data after the profile")
    return data


def iter_fields(data: bytes, offset: int, end: int) -> Iterator[ProtoField]:
    """Yield the fields between `offset` and `end`. Raises ProfileError if the encoding is broken.

    Fixed-width fields, which profiles do not use, are skipped.
    """
    while offset < end:
        tag, offset = _read_varint(data, offset, end)
        wire_type = tag & 7
        if wire_type == _VARINT:
            value, offset = _read_varint(data, offset, end)
            yield tag >> 3, value, None
        elif wire_type == _LENGTH_DELIMITED:
            size, offset = _read_varint(data, offset, end)
            _check_bounds(offset + size, end)
            yield tag >> 3, offset, offset + size
            offset += size
        elif wire_type in (_FIXED64, _FIXED32):
            offset += 8 if wire_type == _FIXED64 else 4
            _check_bounds(offset, end)
        else:
            raise ProfileError(f"damaged: no field begins at byte {offset}")


def read_repeated_varints(data: bytes, value: int, end: int | None) -> list[int]:
    """Return the values of a repeated field, packed or not."""
    if end is None:
        return [value]
    if end - value > MAX_PACKED_FIELD_BYTES:
        raise ProfileError(
            f"a sample has {end - value} bytes of numbers (limit {MAX_PACKED_FIELD_BYTES}): not a CPU profile"
        )
    values, offset = [], value
    while offset < end:
        # Most fit into one byte.
        number = data[offset]
        if number < 0x80:
            offset += 1
        else:
            number, offset = _read_varint(data, offset, end)
        values.append(number)
    return values


def to_int64(value: int) -> int:
    """Interpret an unsigned 64-bit value as an int64."""
    return value - 2**64 if value >> _MAX_SHIFT else value


def _read_varint(data: bytes, offset: int, end: int) -> tuple[int, int]:
    value = shift = 0
    while offset < end and shift <= _MAX_SHIFT:
        byte = data[offset]
        offset += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & _UINT64_MASK, offset
        shift += 7
    raise ProfileError(f"damaged: unterminated number before byte {offset}")


def _check_bounds(offset: int, end: int) -> None:
    if offset > end:
        raise ProfileError(f"damaged: a field ends {offset - end} bytes after its message")
