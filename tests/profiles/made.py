"""Build pprof profiles with known content, following profile.proto."""

import gzip
from collections.abc import Iterable, Mapping, Sequence

Stacks = Mapping[tuple[str, ...], int]
"""Samples by stack, the outermost function first."""

PERIOD_NS = 10_000_000


def varint(value: int) -> bytes:
    word, out = value % 2**64, bytearray()
    while word > 0x7F:
        out.append(word & 0x7F | 0x80)
        word >>= 7
    return bytes((*out, word))


def number(field: int, value: int) -> bytes:
    return varint(field << 3) + varint(value)


def span(field: int, content: bytes) -> bytes:
    return varint(field << 3 | 2) + varint(len(content)) + content


def packed(field: int, values: Iterable[int]) -> bytes:
    return span(field, b"".join(map(varint, values)))


def one_by_one(field: int, values: Iterable[int]) -> bytes:
    return b"".join(number(field, value) for value in values)


def strings(texts: Iterable[str | bytes]) -> bytes:
    return b"".join(span(6, text if isinstance(text, bytes) else text.encode()) for text in texts)


KINDS = ("", "samples", "count", "cpu", "nanoseconds")
HEAD = span(1, number(1, 1) + number(2, 2)) + span(1, number(1, 3) + number(2, 4))
"""samples/count and cpu/nanoseconds, as Go writes them, with KINDS as the first strings."""


def raw(stacks: Stacks, duration_s: float = 10.0) -> bytes:
    """Build an uncompressed profile in which each function has one location."""
    names = sorted({name for stack in stacks for name in stack})
    ids = {name: at for at, name in enumerate(names, 1)}
    samples = (
        span(2, packed(1, (ids[name] for name in reversed(stack))) + packed(2, values(count)))
        for stack, count in stacks.items()
    )
    places = (span(4, number(1, at) + span(4, number(1, at))) for at in ids.values())
    functions = (span(5, number(1, at) + number(2, at + 4)) for at in ids.values())
    ends = number(10, round(duration_s * 1e9)) + number(12, PERIOD_NS)
    return b"".join((HEAD, *samples, *places, *functions, strings((*KINDS, *names)), ends))


def values(count: int) -> Sequence[int]:
    return count, count * PERIOD_NS


def profile(stacks: Stacks, duration_s: float = 10.0) -> bytes:
    """Build a gzip-compressed profile."""
    return gzip.compress(raw(stacks, duration_s), 1, mtime=0)
