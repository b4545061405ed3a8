"""Chance from a seed: who keeps the seed gets the same order and the same interval again (I9)."""

import hashlib
import struct
from collections.abc import Sequence
from operator import itemgetter
from typing import TypeVar

_T = TypeVar("_T")


def numbers(seed: int, count: int) -> tuple[float, ...]:
    """`count` numbers from 0 up to, without, 1, evenly spread.

    They are the stream of SHAKE-256 over the seed (FIPS 202), 53 bits each, as many as a float
    holds: the same on every machine and with every Python.
    """
    stream = hashlib.shake_256(str(seed).encode()).digest(8 * count)
    return tuple((word >> 11) * 2.0**-53 for (word,) in struct.iter_unpack("<Q", stream))


def orders(items: Sequence[_T], count: int, seed: int) -> tuple[tuple[_T, ...], ...]:
    """`count` orders of `items`, each of all possible ones as likely as any other."""
    keys = numbers(seed, count * len(items))
    blocks = (keys[begin : begin + len(items)] for begin in range(0, len(keys), len(items)))
    return tuple(
        tuple(item for _, item in sorted(zip(block, items, strict=True), key=itemgetter(0))) for block in blocks
    )
