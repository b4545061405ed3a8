"""Seeded randomness: the same seed reproduces the same order and interval (I9)."""

import hashlib
import struct
from collections.abc import Sequence
from operator import itemgetter
from typing import TypeVar

_Item = TypeVar("_Item")


def draw_uniform(seed: int, count: int) -> tuple[float, ...]:
    """Return `count` uniform numbers in [0, 1).

    Each has 53 bits of SHAKE-256 over the seed (FIPS 202), so they are the same on every machine and Python version.
    """
    stream = hashlib.shake_256(str(seed).encode()).digest(8 * count)
    return tuple((bits >> 11) * 2.0**-53 for (bits,) in struct.iter_unpack("<Q", stream))


def draw_permutations(items: Sequence[_Item], count: int, seed: int) -> tuple[tuple[_Item, ...], ...]:
    """Return `count` uniformly random permutations of `items`."""
    keys = draw_uniform(seed, count * len(items))
    blocks = (keys[begin : begin + len(items)] for begin in range(0, len(keys), len(items)))
    return tuple(
        tuple(item for _, item in sorted(zip(block, items, strict=True), key=itemgetter(0))) for block in blocks
    )
