"""Build pprof profiles with known content, following profile.proto."""

import gzip
from collections.abc import Iterable, Mapping, Sequence

Stacks = Mapping[tuple[str, ...], int]
"""Samples by stack, the outermost function first."""

PERIOD_NS = 10_000_000


def encode_varint(value: int) -> bytes:
    remaining, out = value % 2**64, bytearray()
    while remaining > 0x7F:
        out.append(remaining & 0x7F | 0x80)
        remaining >>= 7
    return bytes((*out, remaining))


def encode_number(field: int, value: int) -> bytes:
    return encode_varint(field << 3) + encode_varint(value)


def encode_bytes(field: int, content: bytes) -> bytes:
    return encode_varint(field << 3 | 2) + encode_varint(len(content)) + content


def encode_packed(field: int, values: Iterable[int]) -> bytes:
    return encode_bytes(field, b"".join(map(encode_varint, values)))


def encode_unpacked(field: int, values: Iterable[int]) -> bytes:
    return b"".join(encode_number(field, value) for value in values)


def encode_strings(texts: Iterable[str | bytes]) -> bytes:
    return b"".join(encode_bytes(6, text if isinstance(text, bytes) else text.encode()) for text in texts)


BASE_STRINGS = ("", "samples", "count", "cpu", "nanoseconds")
SAMPLE_TYPES = encode_bytes(1, encode_number(1, 1) + encode_number(2, 2)) + encode_bytes(
    1, encode_number(1, 3) + encode_number(2, 4)
)
"""samples/count and cpu/nanoseconds, as Go writes them, with KINDS as the first strings."""


def build_raw_profile(stacks: Stacks, duration_s: float = 10.0) -> bytes:
    """Build an uncompressed profile in which each function has one location."""
    names = sorted({name for stack in stacks for name in stack})
    ids = {name: index for index, name in enumerate(names, 1)}
    samples = (
        encode_bytes(
            2, encode_packed(1, (ids[name] for name in reversed(stack))) + encode_packed(2, build_sample_values(count))
        )
        for stack, count in stacks.items()
    )
    locations = (
        encode_bytes(4, encode_number(1, index) + encode_bytes(4, encode_number(1, index))) for index in ids.values()
    )
    functions = (encode_bytes(5, encode_number(1, index) + encode_number(2, index + 4)) for index in ids.values())
    trailer = encode_number(10, round(duration_s * 1e9)) + encode_number(12, PERIOD_NS)
    return b"".join((SAMPLE_TYPES, *samples, *locations, *functions, encode_strings((*BASE_STRINGS, *names)), trailer))


def build_sample_values(count: int) -> Sequence[int]:
    return count, count * PERIOD_NS


def build_profile_bytes(stacks: Stacks, duration_s: float = 10.0) -> bytes:
    """Build a gzip-compressed profile."""
    return gzip.compress(build_raw_profile(stacks, duration_s), 1, mtime=0)
