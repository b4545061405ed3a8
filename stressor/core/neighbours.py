"""Consecutive measurements are correlated, so they are batched."""

from collections.abc import Sequence
from itertools import pairwise
from typing import TypeVar

_T = TypeVar("_T")


def split_into_batches(values: Sequence[_T], max_batches: int) -> list[Sequence[_T]]:
    """Split `values` in order into at most `max_batches` batches whose sizes differ by at most one."""
    groups = min(len(values), max_batches)
    edges = [len(values) * index // groups for index in range(groups + 1)] if groups else []
    return [values[begin:end] for begin, end in pairwise(edges)]
