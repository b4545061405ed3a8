"""Seeded randomness: the same seed reproduces the same order and interval (I9)."""

import hashlib
import struct
from collections.abc import Sequence
from operator import itemgetter
from typing import TypeVar

_T = TypeVar("_Item")


def numbers(seed: int, count: int) -> tuple[float, ...]:
    """Return `count` uniform numbers in [0, 1).

    Each has 53 bits of SHAKE-256 over the seed (FIPS 202), so they are the same on every machine and Python version.
    """
    stream = hashlib.shake_256(str(seed).encode()).digest(8 * count)
    return tuple((word >> 11) * 2.0**-53 for (word,) in struct.iter_unpack("<Q", stream))


def orders(items: Sequence[_T], count: int, seed: int) -> tuple[tuple[_T, ...], ...]:
    """Return `count` uniformly random permutations of `items`."""
    keys = numbers(seed, count * len(items))
    blocks = (keys[begin : begin + len(items)] for begin in range(0, len(keys), len(items)))
    return tuple(
        tuple(item for _, item in sorted(zip(block, items, strict=True), key=itemgetter(0))) for block in blocks
    )
