"""Parse the variable-length integers of protocol buffers (protobuf.dev/programming-guides/encoding)."""

_MAX_SHIFT = 63
_UINT64_MASK = 2**64 - 1


def parse_varint(data: bytes, offset: int, end: int) -> tuple[int, int]:
    """Return the unsigned 64-bit value at `offset`, and the offset after it.

    Raises ValueError if the number reaches beyond `end` or has more than ten bytes.
    """
    value = shift = 0
    while offset < end and shift <= _MAX_SHIFT:
        byte = data[offset]
        offset += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & _UINT64_MASK, offset
        shift += 7
    raise ValueError(f"unterminated number before byte {offset}")
